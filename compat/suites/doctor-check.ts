import { expect } from 'vitest';
import { findingsIn, type ReportedFinding } from '../../test/harness/findings.ts';
import type { HeldLock, LockClient, LockSession } from '../adapters/lock-client.ts';
import type { LockObserver } from '../harness/lock-observer.ts';
import { targetKind } from '../harness/target.ts';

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

/** The server's lease starts after the request was sent, so it lasts at least as long. */
interface TimedLease {
  readonly sentAtMs: number;
  readonly ttlMs: number;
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
  const possibleKinds = new Set<string>(client.lacksExpiry === true ? ['no-expiry'] : []);
  const known = new Set((await readFindings(observer)).map(versionOf));
  const names = new Set<string>();
  await check.run({ ...context, client: timedClient(client, possibleKinds, names) });
  // Earlier checks on the same server leave locks behind, which really are stuck a minute later.
  const isLeftover = ({ kind, key }: ReportedFinding): boolean =>
    kind === 'stuck-lock' && ![...names].some((name) => key.includes(name));
  const findings = (await readFindings(observer)).filter(
    (each) => !known.has(versionOf(each)) && !isLeftover(each),
  );
  const falseAlarms = findings.filter(({ kind }) => !possibleKinds.has(kind));
  const messages = falseAlarms.map(({ message }) => message).join(' ');
  expect(falseAlarms, `false alarms of the doctor: ${messages}`).toEqual([]);
  if (check.hasLateHolder === true && client.hidesLateHolder !== true) {
    // A client that compares the owner itself, as after WATCH, never names it in a late request.
    const isSerious = findings[0]?.message.includes('checked the owner') !== true;
    expect(findings, 'the findings').toMatchObject([{ kind: 'late-holder', isSerious }]);
  }
}

export async function readFindings(observer: LockObserver): Promise<readonly ReportedFinding[]> {
  return findingsIn(await observer.call('KDOCTOR'));
}

/** Changes when a finding is added to the group. */
function versionOf({ kind, pattern, clientName, lastMs }: ReportedFinding): string {
  return JSON.stringify([kind, pattern, clientName, lastMs]);
}

/** Adds the client's locks, and the kinds of findings that the timing of its calls justifies. */
function timedClient(
  client: LockClient,
  possibleKinds: Set<string>,
  names: Set<string>,
): LockClient {
  /** @param isKept whether the library may have extended the lease */
  const noteAge = ({ sentAtMs, ttlMs }: TimedLease, isKept = false): void => {
    const ageMs = performance.now() - sentAtMs + roundingMs;
    if (ageMs > 0.9 * ttlMs) possibleKinds.add('close-call');
    if (ageMs > ttlMs && !isKept) possibleKinds.add('late-holder');
  };
  const timed = (held: HeldLock, first: TimedLease): HeldLock => {
    let lease = first;
    const noting = async <T extends boolean | undefined>(call: Promise<T>): Promise<T> => {
      const outcome = await call.catch(() => false);
      noteAge(lease, client.extendsAutomatically === true && outcome !== false);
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
  const acquiring = async <T extends HeldLock | undefined>(
    name: string,
    ttlMs: number,
    acquire: () => Promise<T>,
  ): Promise<T | HeldLock> => {
    names.add(name);
    const lease = { sentAtMs: performance.now(), ttlMs };
    const attempt = acquire();
    const held = await attempt.catch(() => undefined);
    if (held !== undefined) return timed(held, lease);
    // A Redlock library gives up an attempt that has taken too long, and releases what it got.
    noteAge(lease);
    return await attempt;
  };
  const timedSession = (session: LockSession): LockSession => ({
    ...session,
    tryAcquire: (name, ttlMs) => acquiring(name, ttlMs, () => session.tryAcquire(name, ttlMs)),
    acquire: (name, options) =>
      acquiring(name, options.ttlMs, () => session.acquire(name, options)),
  });
  return { ...client, open: async (...endpoints) => timedSession(await client.open(...endpoints)) };
}
