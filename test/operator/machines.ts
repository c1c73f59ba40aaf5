import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import fs from 'node:fs';
import { join } from 'node:path';
import { Store } from '../../src/store/store.ts';
import { askOnce } from '../harness/connection.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { commandIn } from '../harness/product.ts';
import { askRaftInfo } from '../harness/raft-info.ts';
import { RunningProcess } from '../harness/running-process.ts';
import { ServerProcess } from '../harness/server-process.ts';
import type { Loss, Violation } from './checker.ts';
import { lossesIn, type Origin } from './model.ts';

/** A site is a set of machines with their own addresses. A move leads to the next one. */
export const siteCount = 3;
export const machinesPerSite = 4;
export const portCount = 2 * siteCount * machinesPerSite;

export interface Machine {
  readonly id: number;
  readonly name: string;
  /** The peer port is the next one. */
  readonly port: number;
  readonly folder: string;
  process?: ServerProcess | undefined;
  origin?: Origin | undefined;
  /** Whether its last process has exited with 64. */
  isRefused?: boolean;
}

export interface WorldOptions {
  readonly build: string;
  readonly folder: string;
  readonly firstPort: number;
  readonly trace: (line: string) => void;
}

const replyMsMax = 2_000;
const commandMsMax = 15_000;
/** A follower may not have written its latest entries yet. */
const writeMsMax = 300;

/** The machines, their service manager, and the model's record of what happened to them. */
export class World {
  readonly machines: Machine[] = [];
  readonly losses: Loss[] = [];
  readonly violations: Violation[] = [];
  readonly note: (text: string) => void;
  site = 0;
  /** The ids in `--peers`. A single node has only its own, and starts without that flag. */
  members: readonly number[] = [1];
  #healthyAtMs = 0;
  #clusterId = '';
  #fileCount = 0;
  readonly #stopped = new Set<number>();
  readonly #options: WorldOptions;
  readonly #startMs = monotonicMs();

  constructor(options: WorldOptions) {
    this.#options = options;
    this.note = (text) => options.trace(`${Math.round(this.nowMs)} ms: ${text}`);
    fs.writeFileSync(this.#secretFile, randomBytes(32).toString('hex'), { mode: 0o600 });
    for (let at = 0; at < siteCount * machinesPerSite; at += 1) {
      const id = (at % machinesPerSite) + 1;
      const name = `${'abc'[Math.floor(at / machinesPerSite)]}${id}`;
      const folder = join(options.folder, name);
      this.machines.push({ id, name, port: options.firstPort + 2 * at, folder });
    }
  }

  get nowMs(): number {
    return monotonicMs() - this.#startMs;
  }

  get nodes(): readonly Machine[] {
    return this.members.map((id) => this.machine(id));
  }

  get peers(): string {
    return this.nodes.map(({ id, port }) => `${id}=127.0.0.1:${port + 1}`).join();
  }

  get clusterFlags(): readonly string[] {
    return ['--peers', this.peers, '--cluster-secret-file', this.#secretFile];
  }

  get #secretFile(): string {
    return join(this.#options.folder, 'secret');
  }

  machine(id: number): Machine {
    const machine = this.machines[this.site * machinesPerSite + id - 1];
    if (machine === undefined) throw new Error(`there is no machine ${id}`);
    return machine;
  }

  newPath(name: string): string {
    this.#fileCount += 1;
    return join(this.#options.folder, `${name}-${this.#fileCount}`);
  }

  /** Returns the time before which a machine's folder has all grants. */
  completeUntilMs({ origin }: Machine): number {
    if (origin === undefined) return this.#healthyAtMs;
    return origin.kind === 'empty' ? 0 : origin.completeUntilMs;
  }

  /** Starts the nodes that aren't running. */
  start(machines: readonly Machine[] = this.nodes): void {
    for (const machine of machines.filter(({ process }) => process === undefined)) {
      this.#recordLosses();
      const own = ['--node-id', `${machine.id}`, ...this.clusterFlags];
      this.#launch(machine, this.members.length === 1 ? [] : own);
    }
  }

  async stop(machines: readonly Machine[], signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
    const stops = machines.map(async (machine) => {
      const { process } = machine;
      if (process === undefined) return;
      machine.process = undefined;
      this.#stopped.add(machine.id);
      const killLater = setTimeout(() => process.signal('SIGKILL'), commandMsMax);
      await process.end(signal);
      clearTimeout(killLater);
    });
    await Promise.all(stops);
  }

  async empty(machines: readonly Machine[]): Promise<void> {
    await this.stop(machines);
    for (const machine of machines) {
      fs.rmSync(machine.folder, { recursive: true, force: true });
      machine.origin = { kind: 'empty' };
    }
  }

  /** Copies a folder as of one moment, and returns the path of the copy. */
  copy({ folder, process }: Pick<Machine, 'folder' | 'process'>, to = this.newPath('copy')) {
    process?.signal('SIGSTOP');
    try {
      execFileSync('cp', ['-a', folder, to], { stdio: 'ignore' });
    } finally {
      process?.signal('SIGCONT');
    }
    return to;
  }

  /** Runs `fencepost`, and returns whether it succeeded. */
  async run(...args: readonly string[]): Promise<boolean> {
    const command = [process.execPath, commandIn(this.#options.build), ...args];
    const child = new RunningProcess({ command });
    const killLater = setTimeout(() => child.signal('SIGKILL'), commandMsMax);
    const { code } = await child.ended();
    clearTimeout(killLater);
    this.note(`fencepost ${args.slice(0, 3).join(' ')}: exit ${code}, ${child.output.trim()}`);
    if (child.output.includes('AssertionError')) {
      this.violations.push({ kind: 'crash', text: `${args[0]}: ${child.output}` });
    }
    return code === 0;
  }

  /** Waits until a condition holds. Returns false if the time ran out. */
  async until(waitMs: number, holds: () => Promise<boolean> | boolean): Promise<boolean> {
    for (const endMs = this.nowMs + waitMs; this.nowMs < endMs; await elapse(100)) {
      if (await holds()) return true;
    }
    return false;
  }

  /** Waits until the nodes answer, whatever they say, or have given up. */
  async untilStarted(machines: readonly Machine[] = this.nodes): Promise<void> {
    for (const machine of machines) {
      const answers = async () => (await askOnce(machine, ['PING'], replyMsMax)) !== undefined;
      await this.until(commandMsMax, async () => machine.process === undefined || answers());
    }
  }

  /** Checks that all members vote in one cluster and have all its grants, which ends excuses. */
  async confirmHealth(): Promise<boolean> {
    const { nodes, nowMs } = this;
    const clusterIds = new Set(nodes.map(({ folder }) => findClusterId(folder)));
    const [clusterId] = clusterIds;
    if (clusterIds.size > 1 || clusterId === undefined) return false;
    for (const node of nodes) {
      // A read waits until its node has confirmed that there is a leader.
      if ((await askOnce(node, ['GET', 'probe'], replyMsMax)) !== null) return false;
      const status = await askOnce(node, ['FENCEPOST', 'STATUS'], replyMsMax);
      if (nodes.length > 1 && !allVote(`${status}`, this.members)) return false;
    }
    const ask = async () => Promise.all(nodes.map((node) => askRaftInfo(node, replyMsMax)));
    const before = (await ask()).map((replicas) => replicas?.[1]);
    await elapse(writeMsMax);
    const commit = Math.max(...before.map((replica) => replica?.commit ?? Infinity));
    const isCurrent = (await ask()).every((replicas) => {
      const { applied = 0, leader = 0, term = 0 } = replicas?.[1] ?? {};
      return applied >= commit && leader === before[0]?.leader && term === before[0].term;
    });
    if (!isCurrent) return false;
    for (const node of nodes) node.origin = undefined;
    this.#stopped.clear();
    this.#healthyAtMs = nowMs;
    this.#clusterId = clusterId;
    return true;
  }

  #recordLosses(): void {
    const { nowMs, members } = this;
    const here = this.machines.filter((machine) => machine === this.machine(machine.id));
    const losses = lossesIn({
      origins: new Map(here.flatMap(({ id, origin }) => (origin ? [[id, origin] as const] : []))),
      healthyAtMs: this.#healthyAtMs,
      clusterId: this.#clusterId,
      stopped: this.#stopped,
      nowMs,
    });
    this.losses.push(...losses);
    const clusterId = this.#clusterId;
    if (losses.every((loss) => loss.clusterId === clusterId)) return;
    for (const node of this.nodes) {
      node.origin ??= { kind: 'left behind', clusterId, completeUntilMs: 0, members };
    }
  }

  /** Like systemd with the manual's unit, restarts a node after exit code 1, but not after 64. */
  #launch(machine: Machine, args: readonly string[]): void {
    const { name, port, folder: dataFolder } = machine;
    const { build } = this.#options;
    const server = new ServerProcess({ build, args }, { port, dataFolder, ownFolder: false });
    const rivals = this.#rivalsOf(machine);
    Object.assign(machine, { process: server, isRefused: false });
    this.note(`${name} starts`);
    server.child.once('close', (code) => {
      const output = server.output.trim();
      this.note(`${name} exits with ${code}\n${output.replace(/^/gm, `    ${name}| `)}`);
      const text = `${name} exited with ${code}: ${output.slice(-600)}`;
      const isCrash = code === null ? server.hasCrashed : ![0, 1, 64].includes(code);
      if (isCrash) this.violations.push({ kind: 'crash', text });
      if (machine.process !== server) return;
      const rivalCount = this.#rivalsOf(machine).filter((it) => rivals.includes(it)).length;
      if (code === 1 && 2 * rivalCount > this.members.length) {
        this.violations.push({ kind: 'restart loop', text });
      }
      Object.assign(machine, { process: undefined, isRefused: code === 64 });
      this.#stopped.add(machine.id);
      if (code !== 1) return;
      this.#recordLosses();
      this.#launch(machine, args);
    });
  }

  /** Returns the running members whose folders belong to another cluster than this machine's. */
  #rivalsOf({ folder }: Machine): readonly ServerProcess[] {
    const own = findClusterId(folder);
    return this.nodes.flatMap(({ folder: other, process }) => {
      const isOther = own !== undefined && (findClusterId(other) ?? own) !== own;
      return isOther && process !== undefined ? [process] : [];
    });
  }
}

export function findClusterId(folder: string): string | undefined {
  try {
    return Store.findIdentity(folder)?.clusterId;
  } catch {
    // Its node is writing the file.
    return undefined;
  }
}

function allVote(status: string, members: readonly number[]): boolean {
  const lists = [...status.matchAll(/voters=[\d/]*,learners=[\d/]*,outgoing=[\d/]*/g)];
  const expected = `voters=${members.join('/')},learners=,outgoing=`;
  return lists.length > 0 && lists.every(([list]) => list === expected);
}
