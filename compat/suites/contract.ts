import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { expect } from 'vitest';
import { CriticalSection } from '../../test/checker/critical-section.ts';
import { elapse } from '../../test/harness/elapse.ts';
import {
  type Endpoint,
  type HeldLock,
  type LockClient,
  type LockSession,
  pollMs,
  type WaitOptions,
} from '../adapters/lock-client.ts';
import type { LockObserver, ObservedLock } from '../harness/lock-observer.ts';

/*
 * The contract between the server and every lock library. Its checks are functions rather than
 * tests, so that the negative control can run them with broken clients and expect them to fail.
 */

export interface ContractCheck {
  readonly name: string;
  /** Restricts the check to clients whose locks are extended by the caller or by the library. */
  readonly extendedBy?: 'caller' | 'library';
  /** Excludes clients that can't extend a lock. */
  readonly requiresExtension?: boolean;
  /** See `ExaminedCheck`. */
  readonly hasLateHolder?: boolean;
  run(context: ContractContext): Promise<void>;
}

export interface ContractContext {
  readonly client: LockClient;
  readonly endpoint: Endpoint;
  readonly observer: LockObserver;
  /** Set if the client requests each lock from several servers. */
  readonly isRedlock?: boolean;
}

/** Never expires during a check. */
const longTtlMs = 30_000;
/** Short enough for checks to wait until the lease expires. */
const shortTtlMs = 400;
/** A Redlock library acquires the lock from all servers, one after the other, before it expires. */
const shortRedlockTtlMs = 2_000;
/** Long enough for libraries whose extension timer fires late on a busy machine. */
const extendedTtlMs = 1_000;
const waitMs = 20_000;
const contenderCount = 5;
const roundsPerContender = 3;
/** Client and server both truncate times to milliseconds. */
const roundingMs = 2;

export const lockContract: readonly ContractCheck[] = [
  { name: 'a free lock is granted for the requested time', run: grantsFreeLock },
  { name: 'a held lock cannot be acquired and keeps its owner', run: refusesHeldLock },
  {
    name: 'an extension changes the expiry and keeps the owner and the token',
    extendedBy: 'caller',
    requiresExtension: true,
    run: extendsLease,
  },
  {
    name: 'a lease that the library extends does not expire',
    extendedBy: 'library',
    run: keepsLease,
  },
  { name: 'a released lock is free immediately', run: releasesLock },
  {
    name: 'a waiter gets the lock when the lease expires, not earlier',
    extendedBy: 'caller',
    run: expiresLease,
  },
  {
    name: 'a former owner can neither extend nor release the next lease',
    extendedBy: 'caller',
    hasLateHolder: true,
    run: ignoresFormerOwner,
  },
  { name: 'a waiter gets the lock when it is released', run: servesWaiter },
  { name: 'a lease outlives the connection of its owner', run: outlivesConnection },
  { name: 'two clients never hold the lock at the same time', run: excludesContenders },
];

/** Returns the checks that apply to the client. */
export function contractOf(client: LockClient): readonly ContractCheck[] {
  const excluded = client.extendsAutomatically === true ? 'caller' : 'library';
  return lockContract.filter(
    ({ extendedBy, requiresExtension }) =>
      extendedBy !== excluded && !(requiresExtension === true && client.lacksExtension === true),
  );
}

async function grantsFreeLock(context: ContractContext): Promise<void> {
  await withSessions(context, 1, async ([session], name) => {
    await takeFree(session, name, longTtlMs);
    const lock = await observe(context, name);
    expect(lock.owner).not.toBeNull();
    expectTtlAbout(lock, longTtlMs);
  });
}

async function refusesHeldLock(context: ContractContext): Promise<void> {
  await withSessions(context, 2, async ([first, second], name) => {
    await takeFree(first, name, longTtlMs);
    const before = await observe(context, name);
    expect(await second?.tryAcquire(name, 2 * longTtlMs)).toBeUndefined();
    expect(await first?.tryAcquire(name, 2 * longTtlMs)).toBeUndefined();
    const after = await observe(context, name);
    expect({ ...after, ttlMs: 0 }).toEqual({ ...before, ttlMs: 0 });
    expectTtlAbout(after, longTtlMs);
  });
}

async function extendsLease(context: ContractContext): Promise<void> {
  await withSessions(context, 2, async ([first, second], name) => {
    const held = await takeFree(first, name, longTtlMs);
    const before = await observe(context, name);
    expect(await held.extend(3 * longTtlMs)).toBe(true);
    const after = await observe(context, name);
    expectTtlAbout(after, 3 * longTtlMs);
    expect({ ...after, ttlMs: 0 }).toEqual({ ...before, ttlMs: 0 });
    expect(await second?.tryAcquire(name, longTtlMs)).toBeUndefined();
  });
}

async function keepsLease(context: ContractContext): Promise<void> {
  await withSessions(context, 2, async ([first, second], name) => {
    const held = await takeFree(first, name, extendedTtlMs);
    const before = await observe(context, name);
    const stopMs = performance.now() + 2 * extendedTtlMs;
    while (performance.now() < stopMs) {
      expect(await second?.tryAcquire(name, longTtlMs)).toBeUndefined();
      await delay(pollMs);
    }
    const after = await observe(context, name);
    expect({ ...after, ttlMs: 0 }).toEqual({ ...before, ttlMs: 0 });
    expect(await held.release()).not.toBe(false);
    expect((await observe(context, name)).owner).toBeNull();
  });
}

async function releasesLock(context: ContractContext): Promise<void> {
  await withSessions(context, 2, async ([first, second], name) => {
    const held = await takeFree(first, name, longTtlMs);
    const before = await observe(context, name);
    expect(await held.release()).not.toBe(false);
    expect((await observe(context, name)).owner).toBeNull();
    const next = await takeFree(second, name, longTtlMs);
    expectLaterToken(before, await observe(context, name));
    expect(await next.release()).not.toBe(false);
  });
}

async function expiresLease(context: ContractContext): Promise<void> {
  const ttlMs = shortTtlOf(context);
  await withSessions(context, 2, async ([first, second], name) => {
    const sentAtMs = performance.now();
    await takeFree(first, name, ttlMs);
    const before = await observe(context, name);
    await acquireContended(context, second, name, { ttlMs: longTtlMs, waitMs });
    // The lease started after the request was sent, so it can't expire sooner than this.
    expect(performance.now() - sentAtMs).toBeGreaterThanOrEqual(ttlMs - roundingMs);
    const after = await observe(context, name);
    expectTtlAbout(after, longTtlMs);
    // On a busy machine, the first lease may expire before or while it is observed.
    if (before.token !== undefined) expectLaterToken(before, after);
  });
}

async function ignoresFormerOwner(context: ContractContext): Promise<void> {
  const ttlMs = shortTtlOf(context);
  await withSessions(context, 2, async ([first, second], name) => {
    const former = await takeFree(first, name, ttlMs);
    // The doctor sees no expiry if the waiter removes the owner just before the key expires.
    await elapse(1.1 * ttlMs);
    await acquireContended(context, second, name, { ttlMs: longTtlMs, waitMs });
    const before = await observe(context, name);
    if (context.client.lacksExtension !== true) {
      expect(await former.extend(3 * longTtlMs)).toBe(false);
    }
    expect(await former.release()).not.toBe(true);
    const after = await observe(context, name);
    expect({ ...after, ttlMs: 0 }).toEqual({ ...before, ttlMs: 0 });
    expectTtlAbout(after, longTtlMs);
  });
}

function shortTtlOf({ isRedlock = false }: ContractContext): number {
  return isRedlock ? shortRedlockTtlMs : shortTtlMs;
}

async function servesWaiter(context: ContractContext): Promise<void> {
  await withSessions(context, 2, async ([first, second], name) => {
    const held = await takeFree(first, name, longTtlMs);
    let released = false;
    const wait = async (): Promise<void> => {
      const next = await acquireContended(context, second, name, { ttlMs: longTtlMs, waitMs });
      expect(released).toBe(true);
      await next.release();
    };
    const release = async (): Promise<void> => {
      // During these round trips, the waiter is refused at least once.
      await observe(context, name);
      released = true;
      expect(await held.release()).not.toBe(false);
    };
    await Promise.all([wait(), release()]);
    expect((await observe(context, name)).owner).toBeNull();
  });
}

async function outlivesConnection(context: ContractContext): Promise<void> {
  await withSessions(context, 1, async ([other], name) => {
    const session = await context.client.open(context.endpoint);
    await takeFree(session, name, longTtlMs);
    await session.close();
    expect(await other?.tryAcquire(name, longTtlMs)).toBeUndefined();
    expectTtlAbout(await observe(context, name), longTtlMs);
  });
}

async function excludesContenders(context: ContractContext): Promise<void> {
  const section = new CriticalSection();
  const counter = `count:${randomUUID()}`;
  await withSessions(context, contenderCount, async (sessions, name) => {
    const contenders = sessions.map(async (session, index) => {
      for (let round = 1; round <= roundsPerContender; round += 1) {
        const visitor = `contender ${index + 1} in round ${round}`;
        const held = await acquireContended(context, session, name, { ttlMs: longTtlMs, waitMs });
        section.enter(visitor, (await observe(context, name)).token);
        await context.observer.countUp(counter);
        section.leave(visitor);
        expect(await held.release()).not.toBe(false);
      }
    });
    await Promise.all(contenders);
    expect(section.violations).toEqual([]);
    expect(section.visits).toBe(contenderCount * roundsPerContender);
    expect(await context.observer.readCount(counter)).toBe(contenderCount * roundsPerContender);
  });
}

/**
 * Waits for a lock that another client holds or wants. With Redlock, an attempt may get the vote of
 * only one server, because the others have voted for a rival or still have the previous lease. Some
 * libraries keep this vote, but don't count it in their next attempt, and then fail until it
 * expires. Therefore, a Redlock client makes separate attempts, at random intervals.
 */
export async function acquireContended(
  { isRedlock = false }: Pick<ContractContext, 'isRedlock'>,
  session: LockSession | undefined,
  name: string,
  options: WaitOptions,
): Promise<HeldLock> {
  if (session === undefined) throw new Error('the session is not open');
  if (!isRedlock) return await session.acquire(name, options);
  const deadlineMs = performance.now() + options.waitMs;
  while (performance.now() < deadlineMs) {
    const held = await session.tryAcquire(name, options.ttlMs);
    if (held !== undefined) return held;
    await delay(2 * pollMs * Math.random());
  }
  throw new Error(`the lock was not acquired within ${options.waitMs} ms`);
}

/** Calls `use` with new connections and a new lock name, and closes the connections. */
async function withSessions(
  { client, endpoint }: ContractContext,
  count: number,
  use: (sessions: readonly LockSession[], name: string) => Promise<void>,
): Promise<void> {
  const sessions: LockSession[] = [];
  try {
    for (let index = 0; index < count; index += 1) {
      sessions.push(await client.open(endpoint));
    }
    await use(sessions, `compat:${randomUUID()}`);
  } finally {
    await Promise.all(sessions.map((session) => session.close()));
  }
}

async function takeFree(
  session: LockSession | undefined,
  name: string,
  ttlMs: number,
): Promise<HeldLock> {
  const held = await session?.tryAcquire(name, ttlMs);
  if (held === undefined) {
    throw new Error(`${name} is free but could not be acquired`);
  }
  return held;
}

function observe({ client, observer }: ContractContext, name: string): Promise<ObservedLock> {
  return observer.observe(client.storedKey?.(name) ?? name);
}

/** The time to live decreases after the request, but is never higher than requested. */
function expectTtlAbout({ ttlMs }: ObservedLock, requestedMs: number): void {
  expect(ttlMs).toBeGreaterThan(requestedMs - longTtlMs / 3);
  expect(ttlMs).toBeLessThanOrEqual(requestedMs);
}

function expectLaterToken(before: ObservedLock, after: ObservedLock): void {
  if (before.token !== undefined || after.token !== undefined) {
    expect(after.token).toBeGreaterThan(before.token ?? Number.POSITIVE_INFINITY);
  }
}
