import { isDeepStrictEqual } from 'node:util';
import { CriticalSection } from '../checker/critical-section.ts';
import { Connection, type PlainReply } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import type { NodeGroup } from '../harness/node-group.ts';
import { releaseScript, sha1Hex } from '../harness/request.ts';
import { SharedLoad } from '../harness/shared-load.ts';

/** Long enough that no lease expires, and no client gives up waiting, during a test. */
const longMs = '600000';
const replyMsMax = 30_000;
const pauseMs = 10;

/** One connection of the load. */
interface Client {
  /** A new owner for each round. */
  readonly owner: string;
  /** @throws Error if the reply is an error */
  send(...args: readonly string[]): Promise<PlainReply>;
  /** @throws Error if the reply is a different one */
  expect(expected: PlainReply, ...args: readonly string[]): Promise<void>;
  /** Records that the client holds a lock while `work` runs. */
  hold(key: string, token: PlainReply, work?: () => Promise<void>): Promise<void>;
  /** Checks that a counter, which only the holder of a lock increments, has lost no update. */
  count(name: string, value: PlainReply): void;
}

const acquireHash = `
  if redis.call('exists', KEYS[1]) == 1 then return nil end
  redis.call('hincrby', KEYS[1], ARGV[1], 1)
  redis.call('pexpire', KEYS[1], ARGV[2])
  return redis.call('kget', KEYS[1])[4]`;

/** The ways to use a lock. Each returns false if the lock was taken. */
const styles: Readonly<Record<string, (client: Client) => Promise<boolean>>> = {
  async 'SET and a cached script'({ owner, send, expect, hold }) {
    if ((await send('SET', 'plain', owner, 'NX', 'PX', longMs)) === null) return false;
    await hold('plain', await tokenOf(send, 'plain'), () => expect(owner, 'GET', 'plain'));
    await expect(1, 'EVALSHA', sha1Hex(releaseScript), '1', 'plain', owner);
    return true;
  },

  async 'waiting, with a fence and a guarded value'({ owner, send, expect, hold, count }) {
    const token = await send('KLOCK', 'queue', owner, longMs, 'WAIT', longMs);
    await hold('queue', token, async () => {
      await expect(token, 'KEXTEND', 'queue', owner, longMs);
      await expect(1, 'KFENCE', 'printer', String(token));
      const next = Number(await send('KREAD', 'queue')) + 1;
      await expect('OK', 'KWRITE', 'queue', String(next), 'OWNER', owner);
      count('KWRITE', next);
    });
    await expect(1, 'KUNLOCK', 'queue', owner);
    return true;
  },

  async 'a hash in a script'({ owner, send, expect, hold }) {
    const token = await send('EVAL', acquireHash, '1', 'hash', owner, longMs);
    if (token === null) return false;
    await hold('hash', token, async () => {
      await expect(2, 'HINCRBY', 'hash', owner, '1');
      await expect(1, 'PEXPIRE', 'hash', longMs);
      await expect([owner, '2'], 'HGETALL', 'hash');
    });
    await expect(1, 'HDEL', 'hash', owner);
    return true;
  },

  async 'a transaction with collections'({ owner, send, expect, hold, count }) {
    const tokens = await send('KMLOCK', '2', '{t}a', '{t}b', owner, longMs, 'WAIT', longMs);
    await hold('{t}a', Array.isArray(tokens) ? tokens[0] : tokens, async () => {
      await expect('OK', 'MULTI');
      await expect('QUEUED', 'INCR', '{t}count');
      await expect('QUEUED', 'RPUSH', '{t}list', owner);
      await expect('QUEUED', 'LTRIM', '{t}list', '-10', '-1');
      await expect('QUEUED', 'SADD', '{t}set', owner);
      await expect('QUEUED', 'ZADD', '{t}zset', '1', owner);
      const replies = await send('EXEC');
      count('INCR', Array.isArray(replies) ? replies[0] : replies);
      await expect(owner, 'LINDEX', '{t}list', '-1');
      await expect(1, 'SREM', '{t}set', owner);
      await expect(1, 'ZREM', '{t}zset', owner);
    });
    await expect(2, 'KMUNLOCK', '2', '{t}a', '{t}b', owner);
    return true;
  },

  async 'a permit, and a watched key'({ owner, send, expect, hold }) {
    const token = await send('KLOCK', 'permit', owner, longMs, 'LIMIT', '1', 'WAIT', longMs);
    await hold('permit', token, async () => {
      // A change of leaders aborts the transaction, which then must have had no effect.
      await expect('OK', 'WATCH', 'watched');
      const before = await send('GET', 'watched');
      await expect('OK', 'MULTI');
      await expect('QUEUED', 'SET', 'watched', owner);
      const replies = await send('EXEC');
      await expect(replies === null ? before : owner, 'GET', 'watched');
    });
    await expect(1, 'KUNLOCK', 'permit', owner);
    return true;
  },

  async 'an ephemeral lock'({ owner, send, expect, hold }) {
    const token = await send('KLOCK', 'quick', owner, longMs, 'EPHEMERAL');
    if (token === null) return false;
    await hold('quick', token);
    await expect(1, 'KUNLOCK', 'quick', owner, 'EPHEMERAL');
    return true;
  },
};

interface Worker {
  readonly name: string;
  readonly port: number;
  done: Promise<void>;
  /** The number of the last round in which it got its lock. */
  grantedRound: number;
  isStopped: boolean;
}

/**
 * Uses locks in every style through every attached node, on connections that never retry. Each
 * error reply, lost connection or unexpected reply is a problem, and so are two holders, a token
 * that doesn't grow, and a lost update. A `SharedLoad` runs on the same nodes, and must lose no
 * permit.
 */
export class MixedLoad {
  readonly #errors: string[] = [];
  readonly #sections = new Map<string, CriticalSection>();
  readonly #counters = new Map<string, number>();
  #workers: Worker[] = [];
  #roundCount = 0;
  #shared: SharedLoad | undefined;

  /** The scripts that the server must know before the load starts. */
  static readonly scripts: readonly string[] = [releaseScript];

  /** Starts a load through the given nodes, and waits until every worker has had its lock. */
  static async start(group: NodeGroup, ids: readonly number[]): Promise<MixedLoad> {
    for (const source of MixedLoad.scripts) await group.ask(ids[0] ?? 1, 'SCRIPT', 'LOAD', source);
    const load = new MixedLoad();
    await load.attach(ids.map((id) => group.portOf(id)));
    await load.progress();
    return load;
  }

  get problems(): readonly string[] {
    const violations = [...this.#sections].flatMap(([key, section]) =>
      section.violations.map((violation) => `${key}: ${violation}`),
    );
    return [...this.#errors, ...(this.#shared?.errors ?? []), ...violations];
  }

  /** Starts one worker for each style on each of the nodes. */
  async attach(ports: readonly number[]): Promise<void> {
    for (const port of ports) {
      for (const [style, round] of Object.entries(styles)) {
        const name = `${style} on port ${port}`;
        const worker = {
          name,
          port,
          done: Promise.resolve(),
          grantedRound: 0,
          isStopped: false,
        };
        worker.done = this.#work(worker, round);
        this.#workers.push(worker);
      }
    }
    await this.#restartShared();
  }

  /** Lets the workers of nodes finish their rounds, as a load balancer would before a restart. */
  async detach(ports: readonly number[]): Promise<void> {
    const leaving = this.#workers.filter(({ port }) => ports.includes(port));
    this.#workers = this.#workers.filter((worker) => !leaving.includes(worker));
    for (const worker of leaving) worker.isStopped = true;
    await Promise.all([...leaving.map(({ done }) => done), this.#restartShared()]);
  }

  async stop(): Promise<void> {
    await this.detach(this.#ports);
  }

  /** Waits until every worker has acquired and released its lock again. Rejects on a problem. */
  async progress(): Promise<void> {
    const lastRound = this.#roundCount;
    await this.#shared?.progress();
    for (const worker of this.#workers) {
      await eventually(`${worker.name} gets its lock`, 2 * replyMsMax, () => {
        if (this.problems.length > 0) throw new Error(this.problems.join('\n'));
        return worker.grantedRound > lastRound ? true : undefined;
      });
    }
  }

  get #ports(): readonly number[] {
    return [...new Set(this.#workers.map(({ port }) => port))];
  }

  /** Its pools use two nodes each, so it begins again whenever the nodes change. */
  async #restartShared(): Promise<void> {
    const last = this.#shared;
    const ports = this.#ports;
    try {
      const lostCount = (await last?.stop()) ?? 0;
      if (lostCount > 0) this.#errors.push(`${lostCount} shared permits or locks were lost`);
    } catch (failure) {
      this.#errors.push(`the shared permits can't be counted: ${failure}`);
    }
    this.#errors.push(...(last?.errors ?? []));
    this.#shared = undefined;
    if (ports.length === 0) return;
    this.#shared = await SharedLoad.start({ ports, prefix: 'shared:', clientCount: 1 });
  }

  async #work(worker: Worker, round: (client: Client) => Promise<boolean>): Promise<void> {
    let connection: Connection | undefined;
    try {
      connection = await Connection.open(worker.port);
      while (!worker.isStopped) {
        this.#roundCount += 1;
        const number = this.#roundCount;
        const wasGranted = await round(this.#clientOf(connection, `owner-${number}`));
        if (wasGranted) worker.grantedRound = number;
        // The last holder pauses for longer, so that the workers that poll take turns.
        await elapse(wasGranted ? 6 * pauseMs : pauseMs);
      }
    } catch (failure) {
      this.#errors.push(`${worker.name}: ${failure}`);
    } finally {
      connection?.close();
    }
  }

  #clientOf(connection: Connection, owner: string): Client {
    const send: Client['send'] = async (...args) => {
      const reply = await connection.ask(args, replyMsMax);
      const failure = [reply].flat().find((part) => part instanceof Error);
      if (failure !== undefined) throw new Error(`${args[0]} returned ${failure}`);
      return reply;
    };
    return {
      owner,
      send,
      async expect(expected, ...args) {
        const reply = await send(...args);
        if (isDeepStrictEqual(reply, expected)) return;
        throw new Error(`${args.join(' ')} returned ${reply} instead of ${expected}`);
      },
      hold: async (key, token, work = () => elapse(pauseMs)) => {
        if (typeof token !== 'number') throw new Error(`${key} has the token ${token}`);
        const section = this.#sections.get(key) ?? new CriticalSection();
        this.#sections.set(key, section);
        section.enter(owner, token);
        await work();
        section.leave(owner);
      },
      count: (name, value) => {
        // An earlier load may have used the counter.
        const last = this.#counters.get(name);
        const expected = last === undefined ? Number(value) : last + 1;
        if (value !== expected) throw new Error(`${name} counted ${value} instead of ${expected}`);
        this.#counters.set(name, expected);
      },
    };
  }
}

/** Calls `use` under a load through the given nodes. Rejects if that load has a problem. */
export async function undisturbed(
  group: NodeGroup,
  ids: readonly number[],
  use: () => Promise<void>,
): Promise<void> {
  const load = await MixedLoad.start(group, ids);
  try {
    await use();
    await load.progress();
  } finally {
    await load.stop();
  }
  if (load.problems.length > 0) throw new Error(load.problems.join('\n'));
}

async function tokenOf(send: Client['send'], key: string): Promise<PlainReply> {
  const reply = await send('KGET', key);
  return Array.isArray(reply) ? reply[3] : reply;
}
