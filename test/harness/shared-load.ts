import { Connection, type PlainReply } from './connection.ts';
import { elapse, monotonicMs } from './elapse.ts';
import { eventually } from './eventually.ts';
import { releaseScript } from './request.ts';

export interface SharedLoadOptions {
  /** The nodes that the clients use. */
  readonly ports: readonly number[];
  /** The start of every key. No such key may exist yet. */
  readonly prefix: string;
  /** The number of clients of each kind on each node. */
  readonly clientCount: number;
}

/**
 * Clients on several nodes that change the same keys, without a lock around those changes. They
 * wait for every reply and never retry, so a node that delays their requests must still run each
 * exactly once, although other clients have written the key since. A client stops at its first
 * error.
 */
export class SharedLoad {
  /** Error replies, unexpected replies and lost connections. */
  readonly errors: string[] = [];
  /** How long the slowest request took, which shows whether a fault has reached the clients. */
  longestWaitMs = 0;
  readonly #options: SharedLoadOptions;
  readonly #workers: Worker[] = [];
  readonly #loops: Promise<void>[] = [];
  /** Every client can have a permit, so none is ever refused. */
  readonly #permitCount: number;
  #stopped: Promise<number> | undefined;
  #isStopping = false;

  private constructor(options: SharedLoadOptions) {
    this.#options = options;
    this.#permitCount = options.ports.length * options.clientCount;
  }

  /** Creates the permits, and waits until every client has finished a round. */
  static async start(options: SharedLoadOptions): Promise<SharedLoad> {
    const load = new SharedLoad(options);
    const { ports, prefix, clientCount } = options;
    const permits = Array.from({ length: load.#permitCount }, (_, at) => `permit-${at}`);
    await load.#askForCounts([
      ['INCRBY', `${prefix}semaphore`, `${permits.length}`],
      ['RPUSH', `${prefix}list`, ...permits],
    ]);
    for (const [at, port] of ports.entries()) {
      const nextPort = ports[(at + 1) % ports.length] ?? port;
      for (let count = 0; count < clientCount; count += 1) {
        for (const [kind, round] of Object.entries(kinds)) {
          const id = load.#workers.length;
          const worker = { id, kind, round, port, nextPort, roundCount: 0, hasFailed: false };
          load.#workers.push(worker);
          load.#loops.push(load.#work(worker));
        }
      }
    }
    await load.progress();
    return load;
  }

  /** Waits until every client has begun and finished another round, or has failed. */
  async progress(): Promise<void> {
    const goals = this.#workers.map((worker) => ({ worker, count: worker.roundCount + 2 }));
    for (const { worker, count } of goals) {
      await eventually(`${nameOf(worker)} finishes a round`, 2 * replyMsMax, () =>
        worker.hasFailed || worker.roundCount >= count ? true : undefined,
      );
    }
  }

  /**
   * Lets the clients finish their rounds, and deletes the permits.
   *
   * @returns the number of permits that were lost or doubled, and of locks that were left
   */
  stop(): Promise<number> {
    this.#stopped ??= this.#stopAndCount();
    return this.#stopped;
  }

  async #stopAndCount(): Promise<number> {
    this.#isStopping = true;
    await Promise.all(this.#loops);
    const { prefix } = this.#options;
    const [semaphore = 0, list = 0, ...leftCounts] = await this.#askForCounts([
      ['INCRBY', `${prefix}semaphore`, '0'],
      ['LLEN', `${prefix}list`],
      ['ZCARD', `${prefix}holders`],
      ...this.#workers
        .filter(({ round }) => round === usePool)
        .map(({ id }) => ['DEL', `${prefix}lock:${id}`]),
    ]);
    await this.#askForCounts(['semaphore', 'list', 'holders'].map((key) => ['DEL', prefix + key]));
    const lostCounts = [semaphore, list].map((count) => Math.abs(this.#permitCount - count));
    return [...lostCounts, ...leftCounts].reduce((sum, count) => sum + count, 0);
  }

  async #work(worker: Worker): Promise<void> {
    const { id, round, port, nextPort } = worker;
    const connections = new Map<number, Connection>();
    const sendTo =
      (to: number): Send =>
      async (isExpected, ...args) => {
        const connection = connections.get(to) ?? (await Connection.open(to));
        connections.set(to, connection);
        const sentMs = monotonicMs();
        const reply = await connection.ask(args, replyMsMax);
        const waitMs = Math.round(monotonicMs() - sentMs);
        this.longestWaitMs = Math.max(this.longestWaitMs, waitMs);
        if (!isExpected(reply)) throw new Error(`${args[0]} returned ${reply} after ${waitMs} ms`);
        // Different pauses keep the clients from taking and returning their permits in step.
        await elapse(pauseMsMin + ((7 * id) % pauseMsMin));
        return reply;
      };
    const client = { id, prefix: this.#options.prefix, send: sendTo(port) };
    try {
      while (!this.#isStopping) {
        const owner = `owner-${id}-${worker.roundCount}`;
        await round({ ...client, owner, sendToNext: sendTo(nextPort) });
        worker.roundCount += 1;
      }
    } catch (failure) {
      worker.hasFailed = true;
      this.errors.push(`${nameOf(worker)}: ${failure}`);
    } finally {
      for (const connection of connections.values()) connection.close();
    }
  }

  /** @throws Error if a reply isn't an integer */
  async #askForCounts(requests: readonly (readonly string[])[]): Promise<readonly number[]> {
    const connection = await Connection.open(this.#options.ports[0] ?? 0);
    try {
      return (await connection.sendAll(requests)).map((reply, at) => {
        if (typeof reply === 'number') return reply;
        throw new Error(`${requests[at]?.join(' ')} returned ${reply}`);
      });
    } finally {
      connection.close();
    }
  }
}

const replyMsMax = 30_000;
const pauseMsMin = 20;

interface Worker {
  readonly id: number;
  readonly kind: string;
  readonly round: (client: Client) => Promise<void>;
  readonly port: number;
  readonly nextPort: number;
  roundCount: number;
  hasFailed: boolean;
}

function nameOf({ kind, port }: Worker): string {
  return `${kind} on port ${port}`;
}

/** @throws Error if the reply isn't an expected one */
type Send = (isExpected: (reply: PlainReply) => boolean, ...args: string[]) => Promise<PlainReply>;

interface Client {
  readonly id: number;
  readonly prefix: string;
  /** A new owner for each round. */
  readonly owner: string;
  readonly send: Send;
  /** Uses the next node of the load. */
  readonly sendToNext: Send;
}

const isOne = (reply: PlainReply): boolean => reply === 1;
const isCount = (reply: PlainReply): boolean => typeof reply === 'number';

const takePermit = `
  if tonumber(redis.call('get', KEYS[1])) < 1 then return 0 end
  redis.call('decrby', KEYS[1], 1)
  return 1`;

/** Each function takes a permit or a lock, and gives it back. */
const kinds: Readonly<Record<string, Worker['round']>> = {
  async 'a counting semaphore'({ prefix, send }) {
    await send(isOne, 'EVAL', takePermit, '1', `${prefix}semaphore`);
    await send(isCount, 'INCRBY', `${prefix}semaphore`, '1');
  },

  async 'a sorted set of holders'({ id, prefix, owner, send }) {
    await send(isOne, 'ZADD', `${prefix}holders`, `${id}`, owner);
    await send(isOne, 'ZREM', `${prefix}holders`, owner);
  },

  async 'a list of permits'({ prefix, send }) {
    const permit = await send((reply) => typeof reply === 'string', 'LPOP', `${prefix}list`);
    await send(isCount, 'RPUSH', `${prefix}list`, String(permit));
  },

  'a lock in a pool': usePool,
};

/** To a paused node, this release looks like an old one: the lease began during the pause. */
async function usePool({ id, prefix, owner, send, sendToNext }: Client): Promise<void> {
  const key = `${prefix}lock:${id}`;
  await send((reply) => reply === 'OK', 'SET', key, owner, 'NX', 'PX', '600000');
  await sendToNext(isOne, 'EVAL', releaseScript, '1', key, owner);
}
