import { assert } from '../base/errors.ts';
import { checkConfiguration, encodeConfiguration, isJoint } from './configuration.ts';
import { hasCommittedInTerm, quorumValue, trackMembers } from './progress.ts';
import { confirmReads } from './reads.ts';
import type { Leadership, Replica } from './replica.ts';
import { appendEntry } from './replication.ts';
import { abandonLeadership, findSuccessor } from './transfer.ts';
import { type Configuration, type Index, indexOf, type ReplicaId } from './types.ts';

/**
 * Membership changes (thesis 4).
 *
 * Learners don't count towards a quorum (4.2.1), so adding or removing them takes one entry. A
 * change of the voters uses a joint configuration (4.3): from the entry C_old,new on, every
 * decision needs a majority of both the old and the new voters. Once that entry is committed, the
 * leader appends C_new. A later leader that finds an incomplete change does the same. The leader
 * that began the change may also withdraw it.
 *
 * Only one change runs at a time (4.1), and none before the leader has committed an entry of its
 * own term. Otherwise two leaders could commit with majorities that don't overlap (Ongaro,
 * raft-dev, 10 July 2015; `test/mutants/classes.ts`, B3).
 */

export type MemberTarget = Pick<Configuration, 'voters' | 'learners'>;

/**
 * Starts a change and returns the index of its first entry, or 'busy' while another change is
 * incomplete.
 */
export function proposeConfiguration(
  replica: Replica,
  target: MemberTarget,
  timeMs: number,
): Index | undefined | 'busy' {
  const { leadership, configuration } = replica;
  if (leadership === undefined || leadership.transfer !== undefined) return undefined;
  if (!hasCommittedInTerm(replica) || isChanging(replica)) return 'busy';
  const voters = sorted(target.voters);
  const outgoing = sameIds(voters, sorted(configuration.voters)) ? [] : configuration.voters;
  const next = { voters, outgoing, learners: sorted(target.learners) };
  assert(voters.length > 0, 'a group has at least one voter');
  checkConfiguration(next);
  return appendConfiguration(replica, leadership, next, timeMs);
}

/** Returns whether a change is in progress. It ends when its last entry is committed. */
export function isChanging(replica: Replica): boolean {
  return isJoint(replica.configuration) || replica.configurations.latestIndex > replica.commitIndex;
}

/**
 * Continues a change once its latest configuration is committed: leaves the joint configuration, or
 * steps down if this leader was removed.
 */
export function advanceMembershipChange(replica: Replica): void {
  const { leadership, configuration } = replica;
  if (leadership === undefined || !hasCommittedInTerm(replica)) return;
  if (replica.configurations.latestIndex > replica.commitIndex) return;
  if (isJoint(configuration)) {
    const next = { ...configuration, outgoing: [] };
    appendConfiguration(replica, leadership, next, replica.timeMs);
  } else if (!replica.isVoter) {
    // Don't step down earlier: before C_new is committed, the new voters can't elect a leader
    // without this one (thesis 4.2.2).
    abandonLeadership(replica, findSuccessor(replica, leadership));
  }
}

/**
 * Returns to the old configuration if a majority of the old voters is active. The leader calls this
 * when a majority of the new voters doesn't reply or doesn't write the joint entry in time. They
 * may have lost their disks since the change began, and the joint configuration would leave the
 * group without a leader forever.
 *
 * This is safe only for the leader that appended the joint entry, and only until it commits that
 * entry. Until then, every quorum, with or without either entry, contains a majority of the old
 * voters, so any two quorums overlap. A later leader can't know whether the joint entry was
 * committed and the new voters have continued on their own.
 *
 * @returns whether the change was withdrawn; if not, the leader has lost its majority
 */
export function withdrawChange(replica: Replica, leadership: Leadership): boolean {
  const { configuration, configurations, commitIndex } = replica;
  const { latestIndex } = configurations;
  if (!isJoint(configuration) || latestIndex <= commitIndex) return false;
  if (latestIndex <= leadership.noopIndex) return false;
  const before = configurations.at(indexOf(latestIndex - 1));
  const isActive = (voter: ReplicaId): number =>
    voter === replica.self || leadership.peers.get(voter)?.isRecentlyActive === true ? 1 : 0;
  if (quorumValue(before, isActive) === 0) return false;
  appendConfiguration(replica, leadership, before, replica.timeMs);
  return true;
}

function appendConfiguration(
  replica: Replica,
  leadership: Leadership,
  configuration: Configuration,
  timeMs: number,
): Index {
  const payload = encodeConfiguration(configuration);
  const index = appendEntry(replica, 'configuration', payload, timeMs);
  leadership.checksSinceChange = 0;
  const before = leadership.peers;
  leadership.peers = trackMembers(replica, before, index);
  for (const peer of leadership.peers.values()) {
    // New members could not reply before they were added, so give them until the next quorum check.
    if (!before.has(peer.id)) peer.isActive = true;
  }
  // With fewer voters, the existing replies may already form a majority.
  confirmReads(replica, leadership);
  return index;
}

function sorted(ids: readonly ReplicaId[]): readonly ReplicaId[] {
  return [...ids].sort((left, right) => left - right);
}

function sameIds(left: readonly ReplicaId[], right: readonly ReplicaId[]): boolean {
  return left.length === right.length && left.every((id, at) => id === right[at]);
}
