import { connect, type Socket } from 'node:net';
import type { LoadResult } from './load-result.ts';
import {
  batchWrites,
  type PairClient,
  type PairJob,
  PairNames,
  runPairs,
  shareConnections,
} from './pair-load.ts';

export interface ZooKeeperJob extends PairJob {
  /** Each client uses one of these ports. */
  readonly ports: readonly number[];
  /** The number of the first client. Concurrent load processes need distinct keys. */
  readonly firstClient: number;
}

export async function runZooKeeper(job: ZooKeeperJob): Promise<LoadResult> {
  const { ports, firstClient } = job;
  const sessionOf = shareConnections(job, (at) =>
    ZooKeeperClient.open(ports[(firstClient + at) % ports.length] ?? 0),
  );
  return await runPairs(job, async (at) =>
    (await sessionOf(at)).clientOf(new PairNames(firstClient + at)),
  );
}

const opcodes = { create: 1, delete: 2, getData: 4, getChildren: 8, closeSession: -11 } as const;
const noNode = -101;
const nodeExists = -110;
const errorNames: Readonly<Record<number, string>> = {
  [noNode]: 'NoNode',
  [nodeExists]: 'NodeExists',
};
const watchEventXid = -1;
const sessionTimeoutMs = 30_000;
const allPermissions = 31;
const openAcl = int32(1) + int32(allPermissions) + sized('world') + sized('anyone');
const persistent = int32(0);
const ephemeral = int32(1);
const ephemeralSequential = int32(3);
const [noWatch, watch] = ['\0', '\x01'];
const anyVersion = int32(-1);

/**
 * One session without pings, which callers can share. `zookeeper.jute` in ZooKeeper's source
 * defines the messages. Like the client in `quorum-load.ts`, it uses `onread` and latin1 strings,
 * so that both loads take a similar share of the cores.
 */
export class ZooKeeperClient {
  readonly #socket: Socket;
  readonly #write: (request: string) => void;
  #xid = 0;
  #received = '';
  /** ZooKeeper replies in order. */
  readonly #pending: { resolve(reply: string): void; reject(failure: Error): void }[] = [];

  /** Ends the wait for a watch event, which the closing of the connection also does. */
  #wake: () => void = () => {};

  private constructor(port: number) {
    const buffer = Buffer.allocUnsafe(16_384);
    const callback = (length: number): boolean => {
      this.#read(buffer.toString('latin1', 0, length));
      return true;
    };
    const onread = { buffer, callback };
    this.#socket = connect({ host: '127.0.0.1', port, noDelay: true, onread });
    this.#write = batchWrites(this.#socket);
    const fail = (failure: Error): void => {
      for (const { reject } of this.#pending.splice(0)) reject(failure);
    };
    this.#socket.on('error', fail);
    this.#socket.on('close', () => {
      fail(closedError());
      this.#wake();
    });
  }

  static async open(port: number): Promise<ZooKeeperClient> {
    const client = new ZooKeeperClient(port);
    const protocolVersion = int32(0);
    const lastZxid = '\0'.repeat(8);
    const newSession = '\0'.repeat(8) + sized('\0'.repeat(16));
    const isReadOnly = '\0';
    const reply = await client.#send(
      protocolVersion + lastZxid + int32(sessionTimeoutMs) + newSession + isReadOnly,
    );
    const grantedTimeoutMs = readInt32(reply, 4);
    if (grantedTimeoutMs > 0) return client;
    client.#socket.destroy();
    throw new Error(`ZooKeeper on port ${port} refused a session`);
  }

  /** Runs ZooKeeper's cheapest lock: creates an empty ephemeral znode, and deletes it. */
  clientOf(names: PairNames): PairClient {
    let path = '';
    return {
      acquire: () => {
        path = `/${names.next().key}`;
        return this.create(path);
      },
      release: () => this.delete(path),
      close: () => this.close(),
    };
  }

  async create(path: string): Promise<void> {
    const reply = await this.#ask('create', sized(path) + sized('') + openAcl + ephemeral);
    if (reply !== sized(path)) throw new Error(`ZooKeeper created ${reply} instead of ${path}`);
  }

  async delete(path: string): Promise<void> {
    await this.#ask('delete', sized(path) + anyVersion);
  }

  async ensureParent(path: string): Promise<void> {
    await this.#ask('create', sized(path) + sized('') + openAcl + persistent, nodeExists);
  }

  /**
   * Follows the recipe "Locks" of ZooKeeper's manual. Like Curator, it watches with `getData`,
   * which leaves no watch on a missing znode.
   *
   * @returns the znode to delete for the release
   */
  async lock(parent: string): Promise<string> {
    const request = sized(`${parent}/lock-`) + sized('') + openAcl + ephemeralSequential;
    const own = (await this.#ask('create', request))?.slice(4) ?? '';
    for (;;) {
      const children = readStrings((await this.#ask('getChildren', sized(parent) + noWatch)) ?? '');
      const position = children.sort().indexOf(own.slice(parent.length + 1));
      if (position === -1) throw new Error(`ZooKeeper doesn't list ${own}`);
      if (position === 0) return own;
      const deleted = new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
      const predecessor = sized(`${parent}/${children[position - 1]}`);
      if ((await this.#ask('getData', predecessor + watch, noNode)) !== undefined) await deleted;
    }
  }

  /** Closes an idle session, which would otherwise expire during a later measurement. */
  async close(): Promise<void> {
    const isIdle = this.#pending.length === 0 && !this.#socket.destroyed;
    // ZooKeeper closes the connection with the session, and its own client ignores errors here too.
    if (isIdle) await this.#ask('closeSession', '').catch(() => undefined);
    this.#socket.destroy();
  }

  /**
   * A reply has the request's xid, a zxid of eight bytes, an error code, and then its body.
   *
   * @returns the body, or undefined if the reply is the error `tolerated`
   */
  async #ask(
    name: keyof typeof opcodes,
    body: string,
    tolerated?: number,
  ): Promise<string | undefined> {
    this.#xid += 1;
    const xid = this.#xid;
    const reply = await this.#send(int32(xid) + int32(opcodes[name]) + body);
    if (readInt32(reply, 0) !== xid) {
      throw new Error(`unexpected reply of ZooKeeper to ${name}: ${JSON.stringify(reply)}`);
    }
    const code = readInt32(reply, 12);
    if (code === tolerated) return undefined;
    if (code !== 0) throw new Error(`ZooKeeper refused ${name}: ${errorNames[code] ?? code}`);
    return reply.slice(16);
  }

  #send(message: string): Promise<string> {
    if (this.#socket.destroyed) return Promise.reject(closedError());
    return new Promise((resolve, reject) => {
      this.#pending.push({ resolve, reject });
      this.#write(sized(message));
    });
  }

  #read(chunk: string): void {
    this.#received += chunk;
    while (this.#received.length >= 4) {
      const end = 4 + readInt32(this.#received, 0);
      if (this.#received.length < end) return;
      const message = this.#received.slice(4, end);
      this.#received = this.#received.slice(end);
      if (readInt32(message, 0) === watchEventXid) this.#wake();
      else this.#pending.shift()?.resolve(message);
    }
  }
}

/** Decodes a count, followed by that many strings. */
function readStrings(bytes: string): string[] {
  const strings: string[] = [];
  for (let at = 4; at < bytes.length;) {
    const end = at + 4 + readInt32(bytes, at);
    strings.push(bytes.slice(at + 4, end));
    at = end;
  }
  return strings;
}

function closedError(): Error {
  return new Error('the connection to ZooKeeper has closed');
}

function sized(bytes: string): string {
  return int32(bytes.length) + bytes;
}

function int32(value: number): string {
  return String.fromCharCode(value >>> 24, (value >> 16) & 255, (value >> 8) & 255, value & 255);
}

function readInt32(bytes: string, start: number): number {
  let value = 0;
  for (let at = start; at < start + 4; at += 1) value = (value << 8) | bytes.charCodeAt(at);
  return value;
}
