import { randomUUID } from 'node:crypto';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { Redis } from 'ioredis';
import { expect, onTestFinished } from 'vitest';
import { FencepostClient, type Lock } from '../../../src/index.ts';
import { CriticalSection } from '../../checker/critical-section.ts';
import { elapse } from '../../harness/elapse.ts';
import { releaseScript } from '../../harness/request.ts';

export interface Access {
  readonly nodes: readonly { readonly host: string; readonly port: number }[];
  readonly login?: {
    readonly username: string;
    readonly password: string;
    readonly tls: { readonly ca: string };
  };
}

/** No lease expires during the test, so a lock that is left behind stops all its waiters. */
const patient = { ttlMs: 600_000, waitMs: 600_000 };

const locks = [
  { name: 'busy-a', callerCount: 5 },
  { name: 'busy-b', callerCount: 5 },
  { name: 'quiet', callerCount: 1 },
] as const;

const pollMs = 200;

type ClientKind = 'old' | 'new' | 'plain';

interface Turn {
  readonly kind: ClientKind;
  readonly caller: string;
}

/**
 * Clients of the last release and of this build, and plain `SET NX` through ioredis, which take the
 * same locks in turns. Each `FencepostClient` also holds one lock throughout, and extends it.
 */
export class Callers {
  readonly #clients: FencepostClient[] = [];
  readonly #connections: Redis[] = [];
  readonly #kept: Lock[] = [];
  readonly #locks = locks.map((lock) => ({ ...lock, section: new CriticalSection() }));
  readonly #failures: string[] = [];
  readonly #loops: Promise<void>[] = [];
  readonly #callers: string[] = [];
  readonly #served = new Set<string>();
  readonly #turnCounts = { old: 0, new: 0, plain: 0 };
  #isFinished = false;

  /** Starts three clients of each kind, which prefer different nodes. */
  static async start(oldBuild: string, { nodes, login }: Access): Promise<Callers> {
    const old = await import(pathToFileURL(join(oldBuild, 'dist/client/client.js')).href);
    expect(old.FencepostClient).not.toBe(FencepostClient);
    const callers = new Callers();
    onTestFinished(() => callers.#close());
    for (const first of nodes.keys()) {
      const order = [...nodes.slice(first), ...nodes.slice(0, first)];
      const addresses = order.map(({ host, port }) => `${host}:${port}`);
      const options = { nodes: addresses, timeoutMs: 30_000, ...login };
      await callers.#addClient('old', first, new old.FencepostClient(options));
      await callers.#addClient('new', first, new FencepostClient(options));
      callers.#addPoller(first, connectAsInManual(order, login));
    }
    await callers.progress();
    return callers;
  }

  /**
   * Waits until every caller has had its lock again. Checks that others are waiting, and that the
   * kept locks still have their owners and tokens.
   */
  async progress(): Promise<void> {
    this.#served.clear();
    const unserved = () =>
      this.#problems.length > 0 ? [] : this.#callers.filter((it) => !this.#served.has(it));
    await expect.poll(unserved, { timeout: 90_000 }).toEqual([]);
    expect(this.#problems).toEqual([]);
    const [{ name, callerCount }] = locks;
    const countWaiters = async () => (await this.#clients[1]?.get(name))?.waiters;
    await expect.poll(countWaiters).toBeGreaterThan(callerCount);
    for (const { name, owner, token } of this.#kept) {
      expect(await this.#clients[1]?.get(name), name).toMatchObject({ owner, token });
    }
  }

  /** Lets every caller finish its turn, and releases the locks that were held throughout. */
  async finish(): Promise<void> {
    this.#isFinished = true;
    await Promise.all(this.#loops);
    console.log('locks taken by each kind of client:', this.#turnCounts);
    expect(this.#problems).toEqual([]);
    for (const lock of this.#kept) expect(await lock.release(), lock.name).toBe(true);
  }

  get #problems(): readonly string[] {
    return [...this.#failures, ...this.#locks.flatMap(({ section }) => section.violations)];
  }

  async #addClient(kind: ClientKind, number: number, client: FencepostClient): Promise<void> {
    const label = `${kind} ${number}`;
    this.#clients.push(client);
    this.#kept.push(await client.acquire(`kept by ${label}`, { ttlMs: 30_000 }));
    for (const { name, callerCount, section } of this.#locks) {
      for (let at = 0; at < callerCount; at += 1) {
        const caller = `${label}, ${name} ${at}`;
        this.#callers.push(caller);
        this.#repeat(caller, 0, () =>
          client.using(name, patient, ({ token }) => this.#work(section, { kind, caller }, token)),
        );
      }
    }
  }

  #addPoller(number: number, redis: Redis): void {
    this.#connections.push(redis);
    let closeCount = 0;
    redis.on('close', () => closeCount++);
    // As with Redis, ioredis repeats a command whose reply was lost with its connection. The copy
    // then gets a refusal, although the first command has succeeded.
    const send = async (...args: [string, ...(string | number)[]]) => {
      const before = closeCount;
      const reply = await redis.call(...args);
      return { reply, mayBeRepeated: closeCount > before };
    };
    for (const { name, section } of this.#locks) {
      const caller = `plain ${number}, ${name}`;
      this.#callers.push(caller);
      this.#repeat(caller, pollMs, async () => {
        const owner = randomUUID();
        const release = () => send('EVAL', releaseScript, 1, name, owner);
        const taken = await send('SET', name, owner, 'NX', 'PX', patient.ttlMs).catch(refuseIfLate);
        if (taken.reply === null) {
          if (taken.mayBeRepeated) await release();
          return;
        }
        const [, holder, , token] = [await redis.call('KGET', name)].flat();
        expect(holder).toBe(owner);
        await this.#work(section, { kind: 'plain', caller }, Number(token));
        const released = await release();
        if (!released.mayBeRepeated) expect(released.reply).toBe(1);
      });
    }
  }

  async #work(section: CriticalSection, { kind, caller }: Turn, token: number): Promise<void> {
    expect(token).toBeGreaterThan(0);
    section.enter(caller, token);
    await elapse(20);
    section.leave(caller);
    this.#served.add(caller);
    this.#turnCounts[kind] += 1;
  }

  #repeat(caller: string, pauseMs: number, takeTurn: () => Promise<void>): void {
    const loop = async (): Promise<void> => {
      for (; !this.#isFinished; await elapse(pauseMs)) await takeTurn();
    };
    this.#loops.push(loop().catch((failure) => void this.#failures.push(`${caller}: ${failure}`)));
  }

  async #close(): Promise<void> {
    this.#isFinished = true;
    for (const redis of this.#connections) redis.disconnect();
    await Promise.all(this.#clients.map((client) => client.close()));
  }
}

/** ioredis hangs up when the leader changes, so the server may drop a `SET` that is in flight. */
function refuseIfLate(failure: Error) {
  if (failure.message.split(' ')[0] !== 'LATE') throw failure;
  return { reply: null, mayBeRepeated: false };
}

/** Lists the nodes as Sentinels, as docs/use/connect.md does, but without its timeouts. */
function connectAsInManual(nodes: Access['nodes'], login: Access['login']): Redis {
  const secured = login && {
    ...login,
    sentinelUsername: login.username,
    sentinelPassword: login.password,
    sentinelTLS: login.tls,
    enableTLSForSentinelMode: true,
  };
  const options = { sentinels: [...nodes], name: 'mymaster', failoverDetector: true };
  // ioredis reports each failed connection, and then tries another node.
  return new Redis({ ...options, ...secured }).on('error', () => {});
}
