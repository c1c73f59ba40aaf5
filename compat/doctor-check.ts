import { expect } from 'vitest';
import { findingsIn, type ReportedFinding } from '../test/harness/findings.ts';
import type { HeldLock, LockClient, LockSession } from './lock-client.ts';
import type { LockObserver } from './lock-observer.ts';
import { targetKind } from './target.ts';

/*
 * Every check of a correct library also tests the doctor, which must raise no false alarm. On a
 * busy machine or during a fault, a short lease can really be late or close. So the client's calls
 * are timed, and such a finding is accepted only if the client's own clock allows for it.
 */

interface Examined {
  readonly client: LockClient;
  readonly observer: LockObserver;
}

export interface ExaminedCheck<Context> {
  /** Set if a client uses its lease after another one has acquired the lock. */
  readonly hasLateHolder?: boolean;
  run(context: Context): Promise<void>;
}

/** Client and server both truncate times to milliseconds. */
const roundingMs = 2;

/** Runs the check, and compares the doctor's new findings with what the client really did. */
export async function runWithDoctor<Context extends Examined>(
  check: ExaminedCheck<Context>,
  context: Context,
): Promise<void> {
  if (targetKind !== 'fencepost') return await check.run(context);
  const { client, observer } = context;
  const possibleKinds = new Set<string>();
  const known = new Set((await readFindings(observer)).map(versionOf));
  await check.run({ ...context, client: timedClient(client, possibleKinds) });
  const findings = (await readFindings(observer)).filter((each) => !known.has(versionOf(each)));
  const falseAlarms = findings.filter(({ kind }) => !possibleKinds.has(kind));
  expect(falseAlarms, 'false alarms of the doctor').toEqual([]);
  if (check.hasLateHolder === true && client.extendsByAcquiring !== true) {
    expect(findings, 'the findings').toMatchObject([{ kind: 'late-holder', isSerious: true }]);
  }
}

export async function readFindings(observer: LockObserver): Promise<readonly ReportedFinding[]> {
  return findingsIn(await observer.call('KDOCTOR'));
}

/** Changes when a finding is added to the group. */
function versionOf({ kind, pattern, clientName, lastMs }: ReportedFinding): string {
  return JSON.stringify([kind, pattern, clientName, lastMs]);
}

/** Adds the kinds of findings that the timing of the client's calls would justify. */
function timedClient(client: LockClient, possibleKinds: Set<string>): LockClient {
  const timed = (held: HeldLock, sentAtMs: number, ttlMs: number): HeldLock => {
    // The server's lease starts after the request was sent, so it lasts at least as long.
    let lease = { sentAtMs, ttlMs };
    const noteAge = (outcome: boolean | undefined): void => {
      const ageMs = performance.now() - lease.sentAtMs + roundingMs;
      const isKept = client.extendsAutomatically === true && outcome !== false;
      if (ageMs > 0.9 * lease.ttlMs) possibleKinds.add('close-call');
      if (ageMs > lease.ttlMs && !isKept) possibleKinds.add('late-holder');
    };
    const noting = async <T extends boolean | undefined>(call: Promise<T>): Promise<T> => {
      noteAge(await call.catch(() => false));
      return await call;
    };
    return {
      ...held,
      extend: async (newTtlMs) => {
        const next = { sentAtMs: performance.now(), ttlMs: newTtlMs };
        const isExtended = await noting(held.extend(newTtlMs));
        if (isExtended) lease = next;
        return isExtended;
      },
      release: () => noting(held.release()),
    };
  };
  const timedSession = (session: LockSession): LockSession => ({
    ...session,
    tryAcquire: async (name, ttlMs) => {
      const sentAtMs = performance.now();
      const held = await session.tryAcquire(name, ttlMs);
      return held && timed(held, sentAtMs, ttlMs);
    },
    acquire: async (name, options) => {
      const sentAtMs = performance.now();
      return timed(await session.acquire(name, options), sentAtMs, options.ttlMs);
    },
  });
  return { ...client, open: async (...endpoints) => timedSession(await client.open(...endpoints)) };
}
