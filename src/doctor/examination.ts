import type { ByteString } from '../base/byte-string.ts';
import { assertNever } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import {
  grantedAtMs,
  isClaimed,
  isForSession,
  isGrantTo,
  peerAddressOf,
} from '../keyspace/grant.ts';
import { findHold } from '../keyspace/holders.ts';
import { type Holder, type Lease, NEVER } from '../keyspace/lease.ts';
import { type Change, changeOfExpiry, type Observation } from '../keyspace/lock-watcher.ts';
import { findAcquirer, isSameClient } from './client.ts';
import {
  type Call,
  type ClientRequest,
  type DoctorState,
  isScript,
  valuesOf,
} from './client-request.ts';
import type { Withheld } from './guard.ts';
import { isReleasedInDoubt, type Lapse } from './lapses.ts';
import { looksLikeData, looksRandom, ownersOf } from './owners.ts';
import type { Reporter } from './reporter.ts';

/*
 * Finds the faults in a request that has just run. design/doctor.md has the reasons for the rules.
 */

/** The functions of the examination that need the commands themselves. */
export interface CommandRunner {
  /** Returns the keys of a call; none if it can't change them. */
  keysOf(call: Call): readonly ByteString[];
  /** Finds out what the call would have done to these leases; see `execution/dry-run.ts`. */
  runDry(call: Call, leases: readonly Lease[]): readonly Intent[];
}

export type Intent = 'acquire' | 'release' | 'extend' | 'nothing';

/** Returns whether no rule applies to a change. That is true of most releases and renewals. */
export function isRoutine(
  { lapses, recent }: DoctorState,
  caller: Holder,
  { lease, change }: ObservedChange,
  nowMs: number,
): boolean {
  const { key, token } = lease;
  if (change === 'replace' || change === 'shorten') return false;
  if (mayBeClose(lease, nowMs) || lapses.has(key)) return false;
  const isKnown =
    change === 'extend' ||
    isGrantTo(lease, caller) ||
    recent.areRelated(peerAddressOf(lease), caller.peerAddress);
  return isKnown && !recent.hasRead(caller, key, token, nowMs);
}

/** Remembers the new expiry of a lease that stays, unless a script is still creating it. */
export function noteExpiry({ recent }: DoctorState, seen: ObservedChange, nowMs: number): void {
  const { lease, expiresAtMs } = seen;
  if (expiresAtMs === NEVER || (lease.expiresAtMs === NEVER && grantedAtMs(lease) === nowMs))
    return;
  recent.noteExtension(lease.key, { atMs: nowMs, expiresAtMs });
}

type ObservedChange = Extract<Observation, { kind: 'change' }>;

/** No time to live is longer than the whole lease. */
function mayBeClose(lease: Lease, nowMs: number): boolean {
  const { expiresAtMs } = lease;
  return expiresAtMs !== NEVER && 10 * (expiresAtMs - nowMs) < expiresAtMs - grantedAtMs(lease);
}

/** Examines one thing that the request did to a key. */
export function examineObservation(report: Reporter, seen: Observation | Withheld): void {
  switch (seen.kind) {
    case 'change':
      return examineChange(report, seen);
    case 'force':
      if (report.request.state.isLock(seen.lease)) report.victim(seen.lease, 'forced');
      return;
    case 'count':
      return disregard(report.request, seen.lease);
    case 'refusal':
      return examineRefusal(report, seen.lease);
    case 'miss':
      return examineMiss(report, seen);
    case 'read':
      return examineRead(report, seen);
    case 'withheld':
      return report.withheld(seen);
    default:
      return assertNever(seen);
  }
}

/** Finds late holders that name their owner, as correct libraries do, and so change nothing. */
export function examineOwners(report: Reporter, call: Call, runner: CommandRunner): void {
  const { request } = report;
  const { keyspace, state } = request;
  const named: Lapse[] = [];
  for (const key of runner.keysOf(call)) {
    for (const lapse of state.lapses.of(key, keyspace.nowMs)) {
      if (isNamedBy(request, call, lapse) && !report.hasJudged(lapse)) named.push(lapse);
    }
  }
  if (named.length === 0 || !report.mayRunDry()) return;
  const leases = named.map(({ lease }) => lease);
  const intents = runner.runDry(call, leases);
  for (const [at, lapse] of named.entries()) {
    const intent = intents[at] ?? 'nothing';
    if (intent === 'acquire' || (intent !== 'nothing' && report.hasUsedOwner(lapse))) {
      lapse.isRetried = true;
    } else if (intent !== 'nothing' && !report.hasJudged(lapse)) {
      if (intent === 'release' && isReleasedInDoubt(lapse)) endDoubt(report, lapse);
      report.late(lapse, intent);
    }
  }
}

/** The late holder has released only now, so the withheld release came from the next one. */
function endDoubt(report: Reporter, { lease: { key }, conflict }: Lapse): void {
  if (conflict === undefined) return;
  const { state, keyspace } = report.request;
  const next = state.lapses.of(key, keyspace.nowMs).find((it) => it.lease.token === conflict.token);
  if (next === undefined) state.recent.mark(conflict, 'waived');
  else if (isReleasedInDoubt(next)) endDoubt(report, next);
  else report.settled(next);
}

function isNamedBy(request: ClientRequest, call: Call, lapse: Lapse): boolean {
  const { isRetried, isReleased, isLock, owners, holder } = lapse;
  if (isRetried || (isReleased && !isReleasedInDoubt(lapse)) || !request.names(owners))
    return false;
  // A plain command with a random value may as well update a cache.
  const isKnown = isLock || isClaimed(lapse.lease) || lapse.ending !== 'expired';
  if (!isKnown && !isScript(call)) return false;
  if (request.calls.length > 1 && !valuesOf(call).some((each) => owners.includes(each)))
    return false;
  return isSameClient(holder, request.sender) || owners.some(looksRandom);
}

function examineChange(report: Reporter, seen: ObservedChange): void {
  const { request } = report;
  const { lease, change } = seen;
  const suspicion = request.suspect(lease);
  if (suspicion === undefined) examineOrdinary(report, lease, change);
  else if (suspicion.isCertain) examineTaking(report, lease, suspicion.lapse);
  noteExpiry(request.state, seen, request.keyspace.nowMs);
}

function examineTaking(report: Reporter, lease: Lease, lapse: Lapse): void {
  const change = findNetChange(report.request, lease);
  // Throttles may set the expiry again after each attempt, whether or not it succeeded.
  if (change === undefined || (change === 'extend' && lapse.wasRefused)) return;
  report.taken(lapse, lease, change);
}

/** Examines a change that comes from no late holder. */
function examineOrdinary(report: Reporter, lease: Lease, change: Change): void {
  const { request } = report;
  const { recent } = request.state;
  if (change === 'replace') return examineOverwrite(report, lease);
  if (change === 'shorten') return waive(request, lease);
  if (lease.expiresAtMs === NEVER) return;
  examineCloseCall(report, lease, change);
  if (!request.state.isLock(lease)) return;
  if (request.hasChecked(lease) && looksRandom(lease.value)) {
    recent.noteChecker(request.sender, lease.key);
  }
  if (change !== 'release') return;
  for (const lapse of request.ownLapses(lease)) {
    // The second release proves that the one in doubt came from a late holder.
    const isSecond = isReleasedInDoubt(lapse) && lapse.conflict?.token === lease.token;
    if (isSecond) report.confirmed(lapse, lease);
  }
  if (!isGrantTo(lease, request.caller)) examineHandover(request, lease);
}

/** Learns from a release through another connection than that of the grant. */
function examineHandover(request: ClientRequest, lease: Lease): void {
  const { state, caller } = request;
  const holder = findAcquirer(lease);
  if (holder !== undefined && isSameClient(holder, request.sender)) {
    state.recent.notePool(holder.address, caller.peerAddress);
  } else if (!request.names(ownersOf(lease))) {
    // Clients delete this key for each other, so a DEL doesn't show whose lease it means.
    disregard(request, lease);
  }
}

/** Closes the lapses of a key that isn't used as a lock after all, unless it is guarded. */
function disregard({ state, keyspace }: ClientRequest, { db, key }: Lease): void {
  if (state.guards(key)) return;
  for (const lapse of state.lapses.of(key, keyspace.nowMs)) {
    lapse.isReleased ||= lapse.lease.db === db;
  }
}

function examineOverwrite(report: Reporter, lease: Lease): void {
  const { request } = report;
  if (lease.expiresAtMs === NEVER || !(request.state.isLock(lease) || looksRandom(lease.value)))
    return;
  const after = request.keyspace.peek(lease.db, lease.key);
  if (after === undefined || after.token === lease.token) return;
  const isOwn = request.state.recent.isSameProgram(request.sender, findAcquirer(lease));
  if (isOwn || request.names(ownersOf(lease))) {
    if (changeOfExpiry(lease, after.expiresAtMs) === 'shorten') waive(request, after);
    return;
  }
  // A cache may use NX, or hold random values. Only both together show a lock at once.
  const areOwners = after.expiresAtMs !== NEVER && [lease.value, after.value].every(looksRandom);
  if (areOwners && isClaimed(lease)) report.overwritten(lease);
  else if (areOwners || isClaimed(lease)) report.victim(lease, 'overwritten');
}

/** A holder that shortens its lease lets it expire on purpose, as ShedLock's `lockAtLeastFor`. */
function waive({ state }: ClientRequest, lease: Lease): void {
  state.recent.mark(lease, 'waived');
}

function examineCloseCall(report: Reporter, lease: Lease, change: Change): void {
  const { request } = report;
  const { recent } = request.state;
  const { nowMs } = request.keyspace;
  // A node renews the locks of its sessions, and the doctor doesn't see those extensions.
  if (!mayBeClose(lease, nowMs) || isForSession(lease)) return;
  const leftMs = lease.expiresAtMs - nowMs;
  const lengthMs = recent.findTtlMs(lease);
  if (lengthMs === undefined || lengthMs < limits.lockMsMin || 10 * leftMs >= lengthMs) return;
  if (recent.findMark(lease) !== undefined || recent.mayBeRetry(nowMs, lease)) return;
  const owners = ownersOf(lease);
  const isNamed = request.names(owners);
  // A waiter of Symfony removes an owner whose time is over, while the key still has its margin.
  const mustName = lease.type !== 'string' && request.hasScript && owners.length > 0;
  const isHolder = request.state.isLock(lease)
    ? isNamed || (!mustName && isSameClient(request.sender, findAcquirer(lease)))
    : isNamed && request.hasScript && owners.some(looksRandom);
  if (!isHolder || report.wasRefused(lease) || findNetChange(request, lease) === undefined) return;
  report.closeCall(lease, change, { leftMs, lengthMs });
}

function examineRefusal(report: Reporter, lease: Lease): void {
  const { request } = report;
  const { recent } = request.state;
  const { value } = lease;
  for (const lapse of request.ownLapses(lease)) {
    lapse.wasRefused = true;
    lapse.isRetried ||= request.names(lapse.owners);
  }
  if (lease.type !== 'string') return;
  if (lease.expiresAtMs === NEVER) {
    // Counters are created with SETNX key 0.
    const isLock = isClaimed(lease) && value !== '0' && !looksLikeData(value);
    const isContended = isLock && !isGrantTo(lease, request.caller);
    const mark = recent.findMark(lease);
    if (isContended && mark !== 'no-expiry' && mark !== 'no-quorum') report.noExpiry(lease);
  } else if (request.names([value])) {
    if (recent.findMark(lease) !== undefined) return;
    const isOwn = looksRandom(value) || recent.isSameProgram(request.sender, findAcquirer(lease));
    if (isOwn) recent.mark(lease, 'unaware');
  }
}

/** Examines a DEL of a free key. It may reset a throttle, which has no owner and no release. */
function examineMiss(report: Reporter, at: Pick<Lease, 'db' | 'key'>): void {
  const { request } = report;
  const { recent } = request.state;
  const lapse = request.likeliest(request.ownLapses(at));
  if (lapse === undefined || lapse.isReleased) return;
  const isEvident =
    (lapse.next?.isReleased === true || lapse.owners.some(looksRandom)) &&
    lapse.ending === 'expired' &&
    recent.isSameProgram(request.sender, lapse.holder) &&
    !recent.mayBeRetry(request.keyspace.nowMs);
  // Threads with one constant owner seem to retry, but then no release would be left over.
  const isLeftOver =
    lapse.next?.isReleased === true && lapse.doubtUntilMs >= request.keyspace.nowMs;
  if (isEvident && isLeftOver && !lapse.owners.some(looksRandom)) lapse.isRetried = false;
  if (isEvident) report.late(lapse, 'release');
  else report.settled(lapse);
}

/** Some clients compare the owner themselves, so a GET is all that the server sees of a release. */
function examineRead(report: Reporter, seen: Extract<Observation, { kind: 'read' }>): void {
  const { request } = report;
  const { keyspace, state, caller } = request;
  const { recent } = state;
  const { db, key, lease } = seen;
  recent.noteReading(caller, key, { token: lease?.token ?? 0, atMs: keyspace.nowMs });
  const lapse = request.ownLapses(seen).findLast(({ isReported, isReleased, holder }) => {
    return !isReported && !isReleased && recent.isSameProgram(request.sender, holder);
  });
  if (lapse === undefined) return;
  // The client may be about to release a later lease of its own.
  if (lease !== undefined && recent.isSameProgram(request.sender, findAcquirer(lease))) return;
  const isChecker = lapse.owners.some(looksRandom) && recent.isChecker(request.sender, key);
  if (isChecker || keyspace.isWatched(db, key)) report.late(lapse, 'check');
}

/** Returns how the lease has changed after all, because a request may be partly rolled back. */
function findNetChange({ keyspace }: ClientRequest, before: Lease): Change | undefined {
  const lease = keyspace.peek(before.db, before.key);
  const isHold = lease?.type === 'holders' && before.type === 'string';
  const after = isHold ? findHold(lease, before.value) : lease;
  if (after === undefined) return 'release';
  if (after.token !== before.token) return 'replace';
  if (after.expiresAtMs === before.expiresAtMs) return undefined;
  return changeOfExpiry(before, after.expiresAtMs);
}
