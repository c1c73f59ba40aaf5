import { splitAddress } from '../../base/address.ts';
import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { RecentMap } from '../../base/recent-map.ts';
import { clusterOf, findRedlockAddress } from '../../commands/server/cluster-view.ts';
import { isExtension, isKeyEffect } from '../../keyspace/effect.ts';
import { holderOf } from '../../keyspace/grant.ts';
import type { Lease } from '../../keyspace/lease.ts';
import type { ErrorReply, Reply } from '../../resp/reply.ts';
import type { PolicyContext } from '../context.ts';
import { hasComparison } from '../doctor/call.ts';
import { type Copies, sameAttemptMs } from '../doctor/copies.ts';
import { HashLists } from '../doctor/hash-lists.ts';
import { looksLikeData } from '../doctor/owners.ts';
import type { RedlockProblem, RedlockReport } from '../doctor/wording.ts';
import { isHeldBy, mayBeUnique } from './levels.ts';
import { type ListRequest, RefusedLists } from './refused-lists.ts';
import { findTally } from './vote-record.ts';
import { hasVote } from './votes.ts';

/** A request that found its lock held by its own owner. */
interface Repeat {
  readonly owner: ByteString;
  readonly nodeId: number;
  readonly peerAddress: string;
  readonly atMs: number;
}

/**
 * Reports Redlock libraries whose requests get no votes. Such a library requests the same lock with
 * the same owner from each of its addresses. The first request succeeds, and the others find that
 * the lock already has their owner. Most libraries then never get a lock. Those whose scripts
 * accept their own owner do, but an old release can end it.
 *
 * Other clients hardly ever cause two such requests. After a lost reply, a client may repeat its
 * request, but only once. Workers that use the same value, such as `locked` or the ID of a job, are
 * ignored if the value is short or serialized, or if they run on different machines.
 */
export class RedlockDetector {
  /** The last such request for each lock. */
  readonly #repeats = new RecentMap<ByteString, Repeat>(limits.refusedLockCountMax);
  readonly #hashLists = new HashLists();
  readonly #refusedLists = new RefusedLists();

  /** Called after each command. Returns the lock and the problem, if there is one. */
  check(
    context: PolicyContext,
    commandName: ByteString,
    args: readonly ByteString[],
    reply: Reply,
    firstEffect: number,
    copies: Copies,
  ): RedlockReport | undefined {
    const { keyspace, caller, db, nodeId, server } = context;
    const keyAt = keyPositions.get(commandName);
    if (keyAt === undefined) return undefined;
    const hashList = nodeId !== 0 && this.#hashLists.check(context, args, firstEffect);
    if (hashList) return hashList;
    const isRefused = keyspace.effectCount === firstEffect;
    if (isRefused && commandName !== 'set') this.#noteMiss(context, args);
    if (isRefused ? !mayBeRefusal(reply) : !mayBeRepeat(context, firstEffect)) return undefined;
    // A client repeats a handover through another node, and meets the owner that it has set.
    if (isRefused && commandName === 'set' && hasComparison(args)) return undefined;
    const key = args[keyAt] ?? '';
    const lease = keyspace.peek(db, key) ?? findSelected(context, key, copies);
    if (lease === undefined) return undefined;
    const values = args.slice(Math.max(keyAt + 1, args.length - limits.ownerArgumentCountMax));
    const owner = values.findLast((value) => isHeldBy(lease, value));
    if (owner === undefined || key.length + owner.length > limits.lockBytesMax) return undefined;
    const mayBeConstant = !mayBeUnique(owner) || looksLikeData(owner);
    if (mayBeConstant && server.uniqueOwners?.(key) !== true) return undefined;
    const repeat = { owner, nodeId, peerAddress: caller.peerAddress, atMs: keyspace.nowMs };
    const name = `${lease.db} ${key}`;
    const last = this.#repeats.find(name);
    this.#repeats.set(name, repeat, 1);
    if (last === undefined || !areOneAttempt(last, repeat)) return undefined;
    // A holder may extend its lock through several nodes, or request it again in each round of an
    // election. Only a list does so right after the grant.
    if (!followsGrant(lease, repeat)) return undefined;
    if (last.nodeId !== nodeId) {
      const problem = findProblem(context, lease, owner, isRefused && commandName === 'set');
      return problem && reportOf(context, lease, problem);
    }
    // The refusals of a client that polls or retries share a connection.
    const isListedAgain =
      isRefused && mayBeUnique(owner) && last.peerAddress !== repeat.peerAddress;
    return isListedAgain ? reportOf(context, lease, 'same-node') : undefined;
  }

  /** Returns the error that replaces the reply to a reported request without effects, if any. */
  explain(context: PolicyContext, { lease, problem }: RedlockReport): ErrorReply | undefined {
    if (problem !== 'client-port' || lease.type !== 'string') return undefined;
    return this.#refusedLists.explain(listRequestOf(context, lease, lease.value));
  }

  /** Called for a script without effects. Only a release has just a key and an owner. */
  #noteMiss(context: PolicyContext, args: readonly ByteString[]): void {
    if (this.#refusedLists.isEmpty || args.length !== 5) return;
    const { keyspace, db } = context;
    const [, , , key = '', owner = ''] = args;
    if (isHeldBy(keyspace.peek(db, key), owner)) return;
    this.#refusedLists.noteMiss(listRequestOf(context, { db, key }, owner));
  }
}

/** The position of the first key in the commands with which Redlock libraries acquire locks. */
const keyPositions: ReadonlyMap<ByteString, number> = new Map([
  ['set', 1],
  ['eval', 3],
  ['evalsha', 3],
]);

/** The script of `@sesamecare-oss/redlock` selects a database, by default 0. */
function findSelected(
  { keyspace, db }: PolicyContext,
  key: ByteString,
  copies: Copies,
): Lease | undefined {
  const lease = keyspace.peek(0, key);
  // In a list with the databases 0, 1 and 2, that lease is another copy.
  return lease && copies.databasesOf(lease).includes(db) ? undefined : lease;
}

function mayBeRefusal(reply: Reply): boolean {
  return reply.kind === 'null' || (reply.kind === 'integer' && reply.value === 0);
}

/** Returns whether a command has extended a lease that another connection had acquired. */
function mayBeRepeat({ keyspace: { effects }, nodeId }: PolicyContext, start: number): boolean {
  const last = effects.at(-1);
  if (nodeId === 0 || last === undefined || !isKeyEffect(last) || !isExtension(last)) return false;
  const own = effects.slice(start);
  // A semaphore's script also ends with an extension when it has taken a new permit.
  const hasNewToken = own.some((effect) => 'minted' in effect && effect.minted);
  return !hasNewToken && own.some(({ kind }) => kind === 'actor');
}

function areOneAttempt(first: Repeat, second: Repeat): boolean {
  if (first.owner !== second.owner || second.atMs - first.atMs > sameAttemptMs) return false;
  return hostOf(first) === hostOf(second);
}

function followsGrant(lease: Lease, repeat: Repeat): boolean {
  const holder = holderOf(lease);
  if (holder === undefined || repeat.atMs - holder.sinceMs > sameAttemptMs) return false;
  return hostOf(holder) === hostOf(repeat);
}

function findProblem(
  { keyspace, caller, nodeId }: PolicyContext,
  lease: Lease,
  owner: ByteString,
  isRefusedSet: boolean,
): RedlockProblem | undefined {
  // The Redlock port names these problems in its replies.
  if (caller.usesRedlockPort === true) return undefined;
  if (!mayBeUnique(owner)) return 'short-owner';
  const { db, key } = lease;
  const tally = findTally(keyspace, { db, key, owner }, lease);
  if (tally === undefined) return 'client-port';
  // With a vote, this is a list's second attempt. Without one, the list has both kinds of ports.
  const isMixed = isRefusedSet && !hasVote(tally.votes, { nodeId, nowMs: keyspace.nowMs });
  return isMixed ? 'client-port' : undefined;
}

function reportOf({ server }: PolicyContext, lease: Lease, problem: RedlockProblem): RedlockReport {
  const voters = clusterOf(server)
    .nodes()
    .filter(({ role }) => role !== 'learner');
  const addresses = voters.flatMap((node) => findRedlockAddress(node) ?? []);
  // A list of two nodes would stop working if either of them fails.
  return { lease, problem, addresses: addresses.length === voters.length ? addresses : [] };
}

function listRequestOf(
  { caller, nodeId, keyspace }: PolicyContext,
  { db, key }: Pick<Lease, 'db' | 'key'>,
  owner: ByteString,
): ListRequest {
  return { name: `${hostOf(caller)} ${db} ${key}`, owner, nodeId, atMs: keyspace.nowMs };
}

function hostOf({ peerAddress }: Pick<Repeat, 'peerAddress'>): string {
  return splitAddress(peerAddress).host;
}
