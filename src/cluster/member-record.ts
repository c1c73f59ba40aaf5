import { randomBytes } from 'node:crypto';
import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { CommittedState } from '../keyspace/committed-state.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import { type Lease, NEVER } from '../keyspace/lease.ts';
import type { PeerAddress, PeerHello } from '../transport/handshake.ts';

/**
 * A member of the cluster, as recorded at an operator's request. The partition leaders change their
 * configurations to match.
 *
 * Partition 0 stores the record as leases without expiry in its database 0, which holds no client
 * keys. For example, the value of `member:3` is `voter 1 10.0.0.3:17379`. Removed nodes stay on
 * record because their replicas have voted, and their ids must not be reused.
 */
export interface Member {
  readonly nodeId: number;
  /** The target role in every partition. A new voter is a learner until it has caught up. */
  readonly role: 'learner' | 'voter' | 'removed';
  /** The highest incarnation that has connected; 0 if none has. */
  readonly incarnation: number;
  /** The `host:port` for peer connections. */
  readonly address: string;
}

export const memberDb = 0;

const prefix = 'member:';

const roles = ['learner', 'voter', 'removed'] as const;

export function memberKey(nodeId: number): ByteString {
  return `${prefix}${nodeId}`;
}

export function memberValue({ role, incarnation, address }: Omit<Member, 'nodeId'>): ByteString {
  return `${role} ${incarnation} ${address}`;
}

/** Returns whether a lease of partition 0 describes the cluster's members. */
export function describesMembers({ db, key }: Pick<Lease, 'db' | 'key'>): boolean {
  if (db !== memberDb) return false;
  // Only the data of earlier releases has the protocol's version.
  return key === 'protocol-version' || /^(member|grant|maxmemory|settings):/.test(key);
}

/** Returns all recorded members, including removed ones, ordered by id. */
export function membersOf(committed: CommittedState): readonly Member[] {
  const members: Member[] = [];
  for (const lease of committed.list(memberDb)) {
    const member = findMemberIn(lease);
    if (member !== undefined) members.push(member);
  }
  return members.sort((left, right) => left.nodeId - right.nodeId);
}

/** Returns the member that a lease of partition 0 describes, if it describes one. */
export function findMemberIn({ db, key, value }: Lease): Member | undefined {
  const isMember = db === memberDb && key.startsWith(prefix);
  return isMember ? memberOf(Number(key.slice(prefix.length)), value) : undefined;
}

/**
 * Returns a node's record including uncommitted changes. The leader of partition 0 uses it so that
 * a later write doesn't undo one that is still in flight.
 */
export function findMember(keyspace: Keyspace, nodeId: number): Member | undefined {
  const value = keyspace.find(memberDb, memberKey(nodeId))?.value;
  return value === undefined ? undefined : memberOf(nodeId, value);
}

/** Records a member unless the record is already up to date. Only for the leader of partition 0. */
export function recordMember(keyspace: Keyspace, member: Member): void {
  const key = memberKey(member.nodeId);
  const value = memberValue(member);
  if (keyspace.find(memberDb, key)?.value === value) return;
  keyspace.put(memberDb, key, value, NEVER);
}

function memberOf(nodeId: number, value: ByteString): Member {
  const [word, incarnation, address = ''] = value.split(' ');
  const role = roles.find((each) => each === word) ?? 'learner';
  return { nodeId, role, incarnation: Number(incarnation), address };
}

/**
 * Whether no other node is a voter. Includes uncommitted changes, because two operators may remove
 * different voters at the same time.
 */
export function isLastVoter(
  keyspace: Keyspace,
  members: readonly Member[],
  nodeId: number,
): boolean {
  return !members.some(
    (each) => each.nodeId !== nodeId && findMember(keyspace, each.nodeId)?.role === 'voter',
  );
}

/**
 * A request by a node without data for an unused incarnation.
 *
 * The node generates a random claim for this attempt and sends it to its peers with the incarnation
 * it asks for. A peer's own record may be out of date, so it forwards the claim to the leader of
 * partition 0, which assigns each incarnation at most once through a log entry. A peer accepts the
 * node once that entry is committed and contains this claim. Even a stale assignment is unique for
 * its incarnation, so a partitioned peer can delay a node but never admit two with the same
 * incarnation.
 */
export interface Claim {
  readonly nodeId: number;
  readonly incarnation: number;
  readonly claim: string;
}

/** The incarnation of every founder of a cluster. */
export const firstIncarnation = 1;

/** The last incarnation assigned to a node. `claim` is empty for a founder. */
export type Assignment = Pick<Claim, 'incarnation' | 'claim'>;

const claimPattern = /^[0-9a-f]{32}$/;

export function newClaim(): string {
  return randomBytes(16).toString('hex');
}

export function isClaim(text: string): boolean {
  return claimPattern.test(text);
}

/** Returns the claim of a node without data; undefined for a node that has data. */
export function findClaim({ waiting }: PeerHello): string | undefined {
  return waiting !== undefined && isClaim(waiting.claim) ? waiting.claim : undefined;
}

const keyPrefix = 'grant:';

/**
 * Limits assignments to node ids that never became members, because anyone with the secret could
 * request many.
 */
export const assignmentCountMax = 16 * limits.peerCountMax;

/**
 * Returns a node's last assignment: the committed one from a `CommittedState`, or one that may
 * still be uncommitted from a `Keyspace`.
 */
export function findAssignment(
  state: Pick<CommittedState | Keyspace, 'find'>,
  nodeId: number,
): Assignment | undefined {
  const value = state.find(memberDb, `${keyPrefix}${nodeId}`)?.value;
  if (value === undefined) return undefined;
  const [incarnation, claim = ''] = value.split(' ');
  return { incarnation: Number(incarnation), claim };
}

/** Returns the highest incarnation that is recorded or assigned for a node; 0 if there is none. */
export function usedIncarnation(
  member: { readonly incarnation: number } | undefined,
  assignment: Assignment | undefined,
): number {
  return Math.max(member?.incarnation ?? 0, assignment?.incarnation ?? 0);
}

/** Assigns an incarnation unless it is already in use. Only for the leader of partition 0. */
export function assignIncarnation(keyspace: Keyspace, { nodeId, incarnation, claim }: Claim): void {
  const member = findMember(keyspace, nodeId);
  const assignment = findAssignment(keyspace, nodeId);
  if (incarnation <= usedIncarnation(member, assignment) || incarnation > limits.incarnationMax)
    return;
  const isNew = member === undefined && assignment === undefined;
  if (isNew && assignmentCount(keyspace.committed) >= assignmentCountMax) return;
  putAssignment(keyspace, { nodeId, incarnation, claim });
}

/**
 * Writes the first member record of a cluster. It assigns the first incarnation to every founder,
 * connected or not, because the partitions' configurations already contain it. So a node with an
 * empty folder can't claim it afterwards.
 */
export function recordFounders(keyspace: Keyspace, founders: readonly PeerAddress[]): void {
  for (const { nodeId, address } of founders) {
    if (findMember(keyspace, nodeId) !== undefined) continue;
    recordMember(keyspace, { nodeId, role: 'voter', incarnation: 0, address });
    putAssignment(keyspace, { nodeId, incarnation: firstIncarnation, claim: '' });
  }
}

function putAssignment(keyspace: Keyspace, { nodeId, incarnation, claim }: Claim): void {
  keyspace.put(memberDb, `${keyPrefix}${nodeId}`, `${incarnation} ${claim}`, NEVER);
}

function assignmentCount(committed: CommittedState): number {
  let count = 0;
  for (const { key } of committed.list(memberDb)) if (key.startsWith(keyPrefix)) count += 1;
  return count;
}

interface RecordState {
  readonly members: readonly Member[];
  readonly founders: readonly PeerAddress[];
  /** Returns the incarnation from a node's last hello; 0 if it never connected. */
  readonly incarnationOf: (nodeId: number) => number;
}

/**
 * Updates the member record as the leader of partition 0: adds the founders first, then records the
 * latest incarnation with which each member has connected.
 */
export function keepRecord(
  keyspace: Keyspace,
  { members, founders, incarnationOf }: RecordState,
): void {
  if (members.length === 0) recordFounders(keyspace, founders);
  for (const { nodeId } of members.length === 0 ? founders : members) {
    const member = findMember(keyspace, nodeId);
    // A removed node that reconnects is recorded only once it is added again.
    if (member === undefined || member.role === 'removed') continue;
    const incarnation = incarnationOf(nodeId);
    if (incarnation > member.incarnation) recordMember(keyspace, { ...member, incarnation });
  }
}
