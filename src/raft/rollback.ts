import { assertNever } from '../base/errors.ts';
import type { AppendEntries, Heartbeat, Message } from './message.ts';
import type { Replica } from './replica.ts';
import { findPeer } from './replication.ts';
import { type Entry, indexOf, type ReplicaId, type Term } from './types.ts';

/**
 * Finds proof that this replica has forgotten something that it had stored and told others, as
 * after a restored snapshot of its volume or machine. It may then have forgotten a vote too.
 *
 * Every rule rests on a fact that survives crashes and holds for late, repeated and reordered
 * messages: terms and committed entries never leave a disk, and a leader's log only grows. Early
 * replies prove nothing, because a power failure may lose their entries.
 *
 * @returns what the message shows to be missing; undefined if it shows nothing
 */
export function findRollback(
  replica: Replica,
  from: ReplicaId,
  message: Message,
): string | undefined {
  switch (message.kind) {
    case 'heartbeat':
      return findInHeartbeat(replica, message);
    case 'append-entries':
      return findInAppend(replica, message);
    case 'append-accepted': {
      const { leadership, term, log } = replica;
      const isOwn = message.term === term && findPeer(leadership, from, message.session);
      if (!isOwn || message.matchIndex <= log.lastIndex) return findInReply(replica, message);
      return `it had sent entry ${message.matchIndex}, but its log ends at ${log.lastIndex}`;
    }
    case 'append-written':
    case 'append-rejected':
    case 'heartbeat-reply':
      return findInReply(replica, message);
    case 'request-vote-reply':
      return message.granted ? findInReply(replica, message) : undefined;
    case 'pre-vote':
    case 'pre-vote-reply':
    case 'request-vote':
    case 'stale-term':
    case 'timeout-now':
      return undefined;
    default:
      return assertNever(message);
  }
}

/**
 * Finds proof that a leader lacks an entry that this replica has committed, because old copies of
 * other replicas have elected it. If this replica followed it, the two logs would be spliced.
 *
 * @param entry an entry of the leader's log, or the last one of its snapshot
 */
export function findFork(
  replica: Replica,
  leaderTerm: Term,
  { index, term }: Pick<Entry, 'index' | 'term'>,
): string | undefined {
  const { log, commitIndex } = replica;
  if (leaderTerm < replica.term || index > commitIndex) return undefined;
  // A compacted entry has at most the term of the log's base.
  const known = log.findTerm(index);
  const fits = known === undefined ? term <= (log.findTerm(log.baseIndex) ?? 0) : term === known;
  return fits ? undefined : `its entry ${index} has the term ${term}`;
}

/** A heartbeat commits only entries that this replica has acknowledged in the same term. */
function findInHeartbeat({ log, term }: Replica, heartbeat: Heartbeat): string | undefined {
  const { commitIndex } = heartbeat;
  if (commitIndex > log.lastIndex) {
    return `it had acknowledged entry ${commitIndex}, but its log ends at ${log.lastIndex}`;
  }
  if (commitIndex === 0 || heartbeat.term <= term) return undefined;
  return `it had acknowledged entries in term ${heartbeat.term}, but its term is ${term}`;
}

/** The log is long enough, but has entries that the acknowledged ones had replaced. */
function findInAppend(replica: Replica, message: AppendEntries): string | undefined {
  const { log, acknowledgedIndex } = replica;
  const { previousIndex, previousTerm, entries } = message;
  if (message.term < replica.term || previousIndex > acknowledgedIndex) return undefined;
  // Where two logs have the same term, they match up to there (thesis 3.5).
  const count = Math.min(entries.length, acknowledgedIndex - previousIndex);
  const index = indexOf(previousIndex + count);
  const term = entries[count - 1]?.term ?? previousTerm;
  const found = log.findTerm(index);
  if (index <= replica.commitIndex || found === term) return undefined;
  return `it had acknowledged entry ${index} of term ${term}, but has one of term ${found}`;
}

/** Only the candidate or leader of a term gets these replies, and it has stored that term. */
function findInReply({ term }: Replica, reply: Message): string | undefined {
  if (reply.term <= term) return undefined;
  return `it had stood for election in term ${reply.term}, but its term is ${term}`;
}
