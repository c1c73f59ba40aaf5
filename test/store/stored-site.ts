import fs from 'node:fs';
import path from 'node:path';
import { brotliCompressSync, brotliDecompressSync, constants } from 'node:zlib';
import { expect, onTestFinished } from 'vitest';
import type { PlainReply } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { repositoryFolder } from '../harness/product.ts';

export interface SiteShape {
  readonly nodeCount: number;
  readonly partitionCount: number;
}

export type Request = readonly string[];

export const settleMsMax = 120_000;

/** A single node or a cluster whose data folders work with any ports. It stops after the test. */
export class Site {
  readonly group: NodeGroup;
  readonly ids: readonly number[];
  readonly #env: Record<string, string>;

  private constructor(group: NodeGroup, env: Record<string, string>) {
    this.group = group;
    this.#env = env;
    this.ids = [...group.places.keys()];
  }

  static async create(shape: SiteShape): Promise<Site> {
    const env = { PEER_PORTS: '', FENCEPOST_COMMAND_TIME_LIMIT: '1000' };
    const group = await NodeGroup.choose({ ...shape, env });
    env.PEER_PORTS = [...group.places.values()].map(({ peerPort }) => peerPort).join();
    onTestFinished(async ({ task }) => {
      if (task.result?.state === 'fail') console.error(await group.diagnostics());
      await Promise.all(group.running.map((id) => group.end(id, 'SIGKILL')));
      await group.stop();
    });
    const site = new Site(group, env);
    site.useBuild(repositoryFolder());
    return site;
  }

  /** Uses a build for all later starts. Releases keep their own timeouts. */
  useBuild(checkout: string): void {
    const isOwn = checkout === repositoryFolder();
    this.#env.NODE_OPTIONS = ['peer-ports', ...(isOwn ? ['patient-node'] : [])]
      .map((name) => `--import=${new URL(`../harness/${name}.js`, import.meta.url)}`)
      .join(' ');
    this.group.useBuild(checkout);
  }

  /** Starts a node with flags that all releases accept. */
  async start(id: number, moreFlags: readonly string[] = []): Promise<void> {
    const peers = this.ids.map((each) => `${each}=127.0.0.1:${each}`).join();
    const cluster = this.ids.length === 1 ? [] : ['--node-id', `${id}`, '--peers', peers];
    const partitions = ['--partitions', `${this.group.partitionCount}`];
    await this.group.start(id, [...cluster, ...partitions, ...moreFlags]);
  }

  async startAll(moreFlags: readonly string[] = []): Promise<void> {
    await Promise.all(this.ids.map((id) => this.start(id, moreFlags)));
    if (this.ids.length > 1) await this.group.untilSettled(settleMsMax);
  }

  /** Stops all nodes at the same time. */
  async endAll(signal: NodeJS.Signals): Promise<void> {
    await Promise.all(this.ids.map((id) => this.group.end(id, signal)));
  }

  /** Sends requests one after the other, on a new connection to a node. */
  async send(requests: readonly Request[], id = 1): Promise<readonly PlainReply[]> {
    const connection = await this.group.connect(id);
    const replies: PlainReply[] = [];
    for (const args of requests) replies.push(await connection.send(...args));
    connection.close();
    return replies;
  }

  /** Like `send`, but no reply may be an error. */
  async run(requests: readonly Request[], id = 1): Promise<readonly PlainReply[]> {
    const replies = await this.send(requests, id);
    expect(replies.filter((reply) => reply instanceof Error)).toEqual([]);
    return replies;
  }

  /** Pipelines many requests. */
  async runMany(requests: readonly Request[], id = 1): Promise<readonly PlainReply[]> {
    const connection = await this.group.connect(id);
    const replies: PlainReply[] = [];
    for (let at = 0; at < requests.length; at += 1_000) {
      replies.push(...(await connection.sendAll(requests.slice(at, at + 1_000))));
    }
    connection.close();
    expect(replies.filter((reply) => reply instanceof Error)).toEqual([]);
    return replies;
  }

  async checkpointCount(id: number): Promise<number> {
    const info = String(await this.group.ask(id, 'INFO'));
    return Number(/^checkpoints:(\d+)/m.exec(info)?.[1]);
  }

  /** Lets a node lead some partitions, so that the replies come from its copy of the data. */
  async lead(id: number, partitions: readonly number[]): Promise<void> {
    for (const partition of partitions) {
      await eventually(`node ${id} leads partition ${partition}`, settleMsMax, async () => {
        const reply = await this.group.ask(id, 'FENCEPOST', 'TRANSFER', `${partition}`, `${id}`);
        return reply === 'OK' ? true : undefined;
      });
    }
  }

  /** Returns all files except the reserved disk space and LevelDB's own lock and log files. */
  readFiles(): Readonly<Record<string, string>> {
    const { folder } = this.group;
    const files = fs
      .readdirSync(folder, { recursive: true, encoding: 'utf8' })
      .filter((name) => !/^secret$|ballast$|LOCK$|LOG(\.old)?$/.test(name))
      .filter((name) => fs.statSync(path.join(folder, name)).isFile())
      .map((name) => [name, fs.readFileSync(path.join(folder, name), 'base64')]);
    return Object.fromEntries(files);
  }

  removeFile(name: string): void {
    fs.rmSync(path.join(this.group.folder, name), { recursive: true, force: true });
  }

  writeFiles(files: Readonly<Record<string, string>>): void {
    for (const [name, content] of Object.entries(files)) {
      const file = path.join(this.group.folder, name);
      fs.mkdirSync(path.dirname(file), { recursive: true });
      fs.writeFileSync(file, content, 'base64');
    }
  }
}

/** The window is large enough to find the similarities between the nodes of a cluster. */
export function writeArchive(file: URL, content: unknown): void {
  const params = { [constants.BROTLI_PARAM_QUALITY]: 9, [constants.BROTLI_PARAM_LGWIN]: 24 };
  fs.writeFileSync(file, brotliCompressSync(JSON.stringify(content), { params }));
}

export function readArchive<Content>(file: URL): Content {
  return JSON.parse(brotliDecompressSync(fs.readFileSync(file)).toString());
}
