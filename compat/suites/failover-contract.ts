import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { expect } from 'vitest';
import { messageOf } from '../../src/base/errors.ts';
import { CriticalSection } from '../../test/checker/critical-section.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { type HeldLock, type LockSession, pollMs } from '../adapters/lock-client.ts';
import type { ContractContext } from './contract.ts';

/*
 * The contract for a failover, as the clients of a healthy node see it: no exception, no lost lock
 * and no lock left behind. No outcome may be unknown, so nothing here retries.
 */

export interface LeaderFault {
  /** Makes the leader fail. */
  inject(): Promise<void>;
  /** Called once the clients are served again. Lets the former leader return, if it can. */
  end(): Promise<void>;
}

/** Longer than the check, so that a lock that is left behind is still there at its end. */
const longTtlMs = 120_000;
/** redis-semaphore's default. It extends the latest of all libraries, two seconds before expiry. */
const extendedTtlMs = 10_000;
/** The locks that a library extends start this far apart, so that some are due during the fault. */
const staggerMs = 400;
const waitMs = 30_000;
const ownLockCount = 4;
const contenderCount = 2;
/** How often each client acquires and releases its lock before, during and after the fault. */
const roundsPerPhase = 3;

/** Clients acquire, extend and release locks without a pause while the leader fails. */
export async function survivesFault(context: ContractContext, fault: LeaderFault): Promise<void> {
  const clients = new BusyClients(context);
  try {
    const kept = context.client.extendsAutomatically === true ? await clients.keepLocks() : [];
    await clients.start();
    await clients.untilServed();
    await fault.inject();
    await clients.untilServed().finally(() => fault.end());
    await clients.untilServed();
    await clients.stop();
    await Promise.all(kept.map((lock) => clients.attempt(() => checkKept(context, lock))));
    await clients.checkFree();
  } finally {
    await clients.close();
  }
  expect(clients.failures, 'what the application noticed').toEqual([]);
}

interface KeptLock {
  readonly key: string;
  readonly held: HeldLock;
  readonly token: unknown;
}

class BusyClients {
  readonly failures: string[] = [];
  readonly #context: ContractContext;
  readonly #sessions: LockSession[] = [];
  readonly #names = new Set<string>();
  /** The completed rounds of each client; infinite once it has failed. */
  readonly #rounds: number[] = [];
  readonly #running: Promise<void>[] = [];
  #isStopping = false;

  constructor(context: ContractContext) {
    this.#context = context;
  }

  /** Acquires locks that the library must extend until the end. */
  async keepLocks(): Promise<readonly KeptLock[]> {
    const session = await this.#open();
    const kept: KeptLock[] = [];
    for (let ms = 0; ms < 0.8 * extendedTtlMs; ms += staggerMs) {
      const name = this.#newName();
      const key = this.#context.client.storedKey?.(name) ?? name;
      const held = await takeFree(session, name, extendedTtlMs);
      kept.push({ key, held, token: await tokenOf(this.#context, key) });
      await delay(staggerMs);
    }
    return kept;
  }

  async start(): Promise<void> {
    const { extendsAutomatically = false, lacksExtension = false } = this.#context.client;
    for (let count = 0; count < ownLockCount; count += 1) {
      const name = this.#newName();
      await this.#repeat(async (session) => {
        const held = await takeFree(session, name, longTtlMs);
        const extendsNow = !extendsAutomatically && !lacksExtension;
        if (extendsNow && !(await held.extend(longTtlMs))) throw new Error('lost at an extension');
        await release(held);
      });
    }
    const contended = this.#newName();
    const section = new CriticalSection();
    for (let count = 1; count <= contenderCount; count += 1) {
      await this.#repeat(async (session) => {
        const held = await session.acquire(contended, { ttlMs: longTtlMs, waitMs });
        section.enter(`contender ${count}`, undefined);
        await delay(pollMs);
        section.leave(`contender ${count}`);
        await release(held);
        if (section.violations.length > 0) throw new Error(`two holders: ${section.violations}`);
        // Lets a contender that polls have its turn.
        await delay(3 * pollMs);
      });
    }
  }

  async untilServed(): Promise<void> {
    const goals = this.#rounds.map((count) => count + roundsPerPhase);
    const isDone = (): boolean => this.#rounds.every((count, at) => count >= (goals[at] ?? 0));
    await eventually('every client is served', 2 * waitMs, () => isDone() || undefined);
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#running);
  }

  /** Each lock must be free, and only for one client: a semaphore could also gain a permit. */
  async checkFree(): Promise<void> {
    const [first, second] = [await this.#open(), await this.#open()];
    for (const name of this.#names) {
      await this.attempt(async () => {
        const held = await first.tryAcquire(name, longTtlMs);
        if (held === undefined) throw new Error('a lock was left behind');
        if ((await second.tryAcquire(name, longTtlMs)) !== undefined) {
          throw new Error('two holders at the end');
        }
        await release(held);
      });
    }
  }

  async close(): Promise<void> {
    await this.stop();
    await Promise.all(this.#sessions.map((session) => session.close()));
  }

  /** Records a failure. Returns whether the action succeeded. */
  async attempt(action: () => Promise<void>): Promise<boolean> {
    try {
      await action();
      return true;
    } catch (failure) {
      this.failures.push(messageOf(failure));
      return false;
    }
  }

  async #repeat(round: (session: LockSession) => Promise<void>): Promise<void> {
    const session = await this.#open();
    const at = this.#rounds.push(0) - 1;
    const run = async (): Promise<void> => {
      for (let count = 1; !this.#isStopping; count += 1) {
        if (!(await this.attempt(() => round(session)))) break;
        this.#rounds[at] = count;
      }
      this.#rounds[at] = Number.POSITIVE_INFINITY;
    };
    this.#running.push(run());
  }

  async #open(): Promise<LockSession> {
    const session = await this.#context.client.open(this.#context.endpoint);
    this.#sessions.push(session);
    return session;
  }

  #newName(): string {
    const name = `compat:${randomUUID()}`;
    this.#names.add(name);
    return name;
  }
}

/** Waits until the library extends the lease again, which must still be the same one. */
async function checkKept(context: ContractContext, { key, held, token }: KeptLock): Promise<void> {
  let leftMs = Number.POSITIVE_INFINITY;
  for (;;) {
    const nextMs = Number(await context.observer.call('PTTL', key));
    if (nextMs < 0) throw new Error('a lock that the library extends has expired');
    if (nextMs > leftMs) break;
    leftMs = nextMs;
    await delay(staggerMs);
  }
  if ((await tokenOf(context, key)) !== token) throw new Error('a lock has another token');
  await release(held);
}

async function tokenOf({ observer }: ContractContext, key: string): Promise<unknown> {
  const fields = [await observer.call('KGET', key)].flat();
  return fields[fields.indexOf('token') + 1];
}

async function takeFree(session: LockSession, name: string, ttlMs: number): Promise<HeldLock> {
  const held = await session.tryAcquire(name, ttlMs);
  if (held === undefined) throw new Error('a free lock was refused');
  return held;
}

async function release(held: HeldLock): Promise<void> {
  if ((await held.release()) === false) throw new Error('lost at the release');
}
