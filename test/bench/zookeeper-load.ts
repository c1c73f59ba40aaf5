import { connect, type Socket } from 'node:net';
import type { LoadResult } from './load-result.ts';
import { type PairJob, PairNames, runPairs } from './pair-load.ts';

export interface ZooKeeperJob extends PairJob {
  /** Each client uses one of these ports. */
  readonly ports: readonly number[];
  /** The number of the first client. Concurrent load processes need distinct keys. */
  readonly firstClient: number;
}

/** Runs ZooKeeper's cheapest lock: creates an empty ephemeral znode, and deletes it. */
export async function runZooKeeper(job: ZooKeeperJob): Promise<LoadResult> {
  return await runPairs(job, async (at) => {
    const number = job.firstClient + at;
    const client = await ZooKeeperClient.open(job.ports[number % job.ports.length] ?? 0);
    const names = new PairNames(number);
    let path = '';
    return {
      acquire: () => {
        path = `/${names.next().key}`;
        return client.create(path);
      },
      release: () => client.delete(path),
      close: () => client.close(),
    };
  });
}

const opcodes = { create: 1, delete: 2, closeSession: -11 } as const;
const errorNames: Readonly<Record<number, string>> = { [-101]: 'NoNode', [-110]: 'NodeExists' };
const sessionTimeoutMs = 30_000;
const allPermissions = 31;
const openAcl = int32(1) + int32(allPermissions) + sized('world') + sized('anyone');
const ephemeral = int32(1);
const anyVersion = int32(-1);

/**
 * One session, with one request in flight and no pings. `zookeeper.jute` in ZooKeeper's source
 * defines the messages. Like the client in `quorum-load.ts`, it uses `onread` and latin1 strings,
 * so that both loads take a similar share of the cores.
 */
export class ZooKeeperClient {
  readonly #socket: Socket;
  #xid = 0;
  #received = '';
  #pending: { resolve(reply: string): void; reject(failure: Error): void } | undefined;

  private constructor(port: number) {
    const buffer = Buffer.allocUnsafe(4_096);
    const callback = (length: number): boolean => {
      this.#read(buffer.toString('latin1', 0, length));
      return true;
    };
    const onread = { buffer, callback };
    this.#socket = connect({ host: '127.0.0.1', port, noDelay: true, onread });
    this.#socket.on('error', (failure) => this.#pending?.reject(failure));
    this.#socket.on('close', () => this.#pending?.reject(closedError()));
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

  create(path: string): Promise<void> {
    return this.#ask('create', sized(path) + sized('') + openAcl + ephemeral, sized(path));
  }

  delete(path: string): Promise<void> {
    return this.#ask('delete', sized(path) + anyVersion);
  }

  /** Closes an idle session, which would otherwise expire during a later measurement. */
  async close(): Promise<void> {
    try {
      const isIdle = this.#pending === undefined && !this.#socket.destroyed;
      if (isIdle) await this.#ask('closeSession', '');
    } finally {
      this.#socket.destroy();
    }
  }

  /** A reply has the request's xid, a zxid of eight bytes, an error code, and then its body. */
  async #ask(name: keyof typeof opcodes, body: string, expectedBody = ''): Promise<void> {
    this.#xid += 1;
    const xid = this.#xid;
    const reply = await this.#send(int32(xid) + int32(opcodes[name]) + body);
    const code = readInt32(reply, 12);
    if (code !== 0) throw new Error(`ZooKeeper refused ${name}: ${errorNames[code] ?? code}`);
    if (readInt32(reply, 0) !== xid || reply.slice(16) !== expectedBody) {
      throw new Error(`unexpected reply of ZooKeeper to ${name}: ${JSON.stringify(reply)}`);
    }
  }

  #send(message: string): Promise<string> {
    if (this.#socket.destroyed) return Promise.reject(closedError());
    return new Promise((resolve, reject) => {
      this.#pending = { resolve, reject };
      this.#socket.write(sized(message), 'latin1');
    });
  }

  #read(chunk: string): void {
    this.#received += chunk;
    if (this.#received.length < 4 + readInt32(this.#received, 0)) return;
    this.#pending?.resolve(this.#received.slice(4));
    this.#pending = undefined;
    this.#received = '';
  }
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
