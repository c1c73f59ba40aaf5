import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import { votesVersion } from '../base/versions.ts';
import type { RedlockProblem, SessionPort } from '../commands/context.ts';
import { holderOf } from '../keyspace/grant.ts';
import type { Lease } from '../keyspace/lease.ts';
import { mayBeUnique } from '../keyspace/votes.ts';
import type { PartitionContext } from './partition-map.ts';

/** A command that returned nil or 0. */
interface RefusedRequest {
  readonly session: Pick<SessionPort, 'peerAddress' | 'db'>;
  readonly commandName: ByteString;
  readonly args: readonly ByteString[];
}

interface Refusal {
  readonly owner: ByteString;
  readonly nodeId: number;
  readonly peerAddress: string;
  readonly atMs: number;
}

/**
 * Reports Redlock libraries that can't reach their quorum. Such a library requests the same lock
 * with the same owner from each of its addresses. Unless each request gets a vote, the first one
 * succeeds, and the others are refused, although the lock already has the requested owner.
 *
 * Other clients hardly ever cause two such refusals. After a lost reply, a client may repeat its
 * request, but only once. Workers that use the same value, such as `locked` or the ID of a job, are
 * ignored if the value is short or if they run on different machines.
 */
export class RedlockDetector {
  /** The last such refusal for each lock. */
  readonly #refusals = new RecentMap<ByteString, Refusal>(limits.refusedLockCountMax);

  /** Called with each command that returned nil or 0. */
  check(context: PartitionContext, { session, commandName, args }: RefusedRequest): void {
    const { keyspace, nodeId, server } = context;
    const keyAt = keyPositions.get(commandName);
    if (keyAt === undefined) return;
    const key = args[keyAt] ?? '';
    // The script of `@sesamecare-oss/redlock` selects a database, by default 0.
    const lease = keyspace.peek(session.db, key) ?? keyspace.peek(0, key);
    if (lease === undefined || !args.includes(lease.value, keyAt + 1)) return;
    const owner = lease.value;
    if (key.length + owner.length > limits.lockBytesMax) return;
    if (!mayBeUnique(owner) && server.uniqueOwners?.(key) !== true) return;
    const refusal = { owner, nodeId, peerAddress: session.peerAddress, atMs: keyspace.nowMs };
    const name = `${lease.db} ${key}`;
    const last = this.#refusals.find(name);
    this.#refusals.set(name, refusal, 1);
    if (last === undefined || !areOneAttempt(last, refusal)) return;
    const problem =
      last.nodeId === nodeId
        ? findProblemAtOneNode(lease, last, refusal)
        : findProblemAtTwoNodes(context, lease);
    if (problem !== undefined) server.observer.redlockDetected(key, problem);
  }
}

/** The position of the first key in the commands with which Redlock libraries acquire locks. */
const keyPositions: ReadonlyMap<ByteString, number> = new Map([
  ['set', 1],
  ['eval', 3],
  ['evalsha', 3],
]);

/** A library sends the requests of one attempt at the same time, or one right after the other. */
const sameAttemptMs = 1_000;

function areOneAttempt(first: Refusal, second: Refusal): boolean {
  if (first.owner !== second.owner || second.atMs - first.atMs > sameAttemptMs) return false;
  return hostOf(first) === hostOf(second);
}

/** Ignores clients that poll: their refusals share a connection, or come long after the grant. */
function findProblemAtOneNode(
  lease: Lease,
  first: Refusal,
  second: Refusal,
): RedlockProblem | undefined {
  const holder = holderOf(lease);
  if (holder === undefined || !mayBeUnique(lease.value)) return undefined;
  if (hostOf(holder) !== hostOf(second) || second.atMs - holder.sinceMs > sameAttemptMs) {
    return undefined;
  }
  const isPolling = first.peerAddress === second.peerAddress && second.atMs > holder.sinceMs;
  return isPolling ? undefined : 'same-node';
}

function findProblemAtTwoNodes(
  { keyspace, protocolVersion }: PartitionContext,
  { db, key, value: owner }: Lease,
): RedlockProblem | undefined {
  if (!mayBeUnique(owner)) return 'short-owner';
  // Both nodes already have a vote, from an earlier attempt.
  if (keyspace.findVotes({ db, key, owner }) !== undefined) return undefined;
  return protocolVersion < votesVersion ? 'old-members' : 'no-setting';
}

function hostOf({ peerAddress }: Pick<Refusal, 'peerAddress'>): string {
  return peerAddress.replace(/:[0-9]+$/, '');
}
