import type { DurationFormat } from '../base/duration-text.ts';
import { limits } from '../base/limits.ts';
import { displayText, encodeText } from '../base/lossless-text.ts';
import { isMinimumHold } from '../base/minimum-hold.ts';
import type { HolderInfo, LockInfo } from '../client/lock-info.ts';
import { isInTransit } from '../client/owners.ts';
import type { HolderFacts, LockFacts, RefusedClient } from './lock-details.ts';

/* States the facts about a lock for people. The command line and the dashboard show these texts. */

/** Why the state of a connection is unknown. */
export interface Doubts {
  readonly isOverHttp: boolean;
  /** The IDs of the nodes that haven't answered; undefined if no node could be asked. */
  readonly silentIds: readonly string[] | undefined;
  /** Set for a Redlock library that may still have its connections to other nodes. */
  readonly mayUseOtherNodes: boolean;
}

export function connectionTextOf(
  holder: HolderInfo & HolderFacts,
  doubts: Doubts,
  format: DurationFormat,
): string {
  const text = ownConnectionText(holder, doubts, format);
  if (isInTransit(holder.owner ?? ''))
    return `It keeps the lock on purpose, until another process takes it over. ${text}`;
  if (isKept(holder)) return `It keeps the lock on purpose, even after its job has ended. ${text}`;
  if (!holder.mayHaveOthers) return text;
  const others = 'Other clients may hold the lock now, as with a semaphore, and forcing frees all';
  return `This client created the key. ${text} ${others}.`;
}

/** Returns whether a holder keeps its lease on purpose, even after it has exited. */
export function isKept({ owner, heldMs, ttlMs }: HolderInfo): boolean {
  if (isInTransit(owner ?? '')) return true;
  return heldMs !== null && ttlMs >= 0 && isMinimumHold(owner, heldMs + ttlMs);
}

function ownConnectionText(
  holder: HolderInfo & HolderFacts,
  doubts: Doubts,
  format: DurationFormat,
): string {
  const { connection, idleMs, closedMs } = holder;
  const { isOverHttp, silentIds } = doubts;
  if (connection === 'open') {
    // During a minimum hold, extensions leave the expiry as it is, so the server misses them.
    if (isKept(holder)) return 'Its connection is open.';
    return `Its connection is open, and it sent its last command ${format(idleMs ?? 0)} ago.`;
  }
  if (!holder.clientAddress) return "Its connection is unknown, because the lease doesn't name it.";
  if (isOverHttp)
    return 'It acquired the lock over HTTP, so no connection shows whether it is alive.';
  if (silentIds === undefined) {
    return "Its connection is unknown, because this server or user can't run KCLIENTS.";
  }
  if (doubts.mayUseOtherNodes && connection === 'closed') {
    const others = 'It is a Redlock library, and may be alive on its connections to other nodes.';
    return `${others} Only the one that took the lock is known to be gone. ${listNameText(holder)}`;
  }
  const when =
    closedMs === null ? 'is closed, unless the holder uses HTTP' : `closed ${format(closedMs)} ago`;
  if (connection === 'closed') return `Its connection ${when}. ${namesakesText(holder)}`;
  const nodes = `${silentIds.length === 1 ? 'node' : 'nodes'} ${silentIds.join(' and ')}`;
  const seen = closedMs === null ? 'is not open on any node that answers' : `seems to have ${when}`;
  const doubt = `It is unknown whether it is connected to ${nodes}, which gave no answer.`;
  return `Its connection ${seen}. ${doubt} ${namesakesText(holder)}`;
}

function listNameText({ clientName }: HolderInfo): string {
  if (clientName) return 'A client of that name is connected from its host.';
  return "The client has no name, so its other connections can't be recognized.";
}

function namesakesText({ clientName, sameNameCount }: HolderInfo & HolderFacts): string {
  if (!clientName)
    return "The client has no name, so it can't be recognized if it has reconnected.";
  if (sameNameCount === 0) return 'No client of that name is connected from its host.';
  return 'But a client of that name is connected from its host, so it may have reconnected.';
}

export function extensionTextOf(
  { extendedMs, extendedBy, extensionsKnownMs }: HolderFacts,
  format: DurationFormat,
): string {
  if (extendedMs !== null && extendedBy !== null) {
    const other = `${displayText(extendedBy)}, which may be a rival or the holder's pool`;
    const time = format(extendedMs);
    return `The lease was last extended ${time} ago by another connection, of ${other}.`;
  }
  if (extendedMs !== null) return `It last extended the lease ${format(extendedMs)} ago.`;
  if (extensionsKnownMs === null) return 'It has never extended the lease.';
  if (extensionsKnownMs === 0) return 'It is unknown when it last extended the lease.';
  const time = format(extensionsKnownMs);
  return `It hasn't extended the lease in the last ${time}. Earlier extensions are unknown.`;
}

type BlockedLock = Pick<LockInfo, 'name' | 'waiters'> & LockFacts;

export function blockedTextOf(lock: BlockedLock, format: DurationFormat): string {
  const { waiters } = lock;
  const queue = waiters === 1 ? '1 client waits' : `${waiters} clients wait`;
  const refusals = refusalsText(lock, format);
  return waiters === 0 ? refusals : `${queue} in the queue. ${refusals}`;
}

function refusalsText(
  { name, refusals, refusalsKnownMs, refusedClients }: BlockedLock,
  format: DurationFormat,
): string {
  if (encodeText(name).length > limits.lockBytesMax) {
    return "The server doesn't track the refusals of a lock with such a long name.";
  }
  if (refusals === 0 && refusalsKnownMs === 0) {
    return 'It is unknown whether clients have been refused.';
  }
  const isWhole = refusalsKnownMs === null;
  const period = isWhole ? 'during this lease' : `in the last ${format(refusalsKnownMs)}`;
  const gap = isWhole ? '' : ' Earlier refusals are unknown, for example after a failover.';
  if (refusals === 0) return `No client has been refused ${period}.${gap}`;
  const lastMs = Math.min(...refusedClients.map((client) => client.lastMs));
  const namedCount = refusedClients.reduce((sum, { count }) => sum + count, 0);
  const others = namedCount < refusals ? [`others (${times(refusals - namedCount)})`] : [];
  const names = [...refusedClients.map(refusedText), ...others].join(', ');
  // On a lock with a queue, the count continues until a refused client gets the lock.
  const total = isWhole ? times(refusals) : `${times(refusals)} ${period}`;
  const count = `Clients have been refused ${total}, last ${format(lastMs)} ago`;
  return `${count}: ${names}.${gap}`;
}

function refusedText({ clientName, clientHost, count }: RefusedClient): string {
  const name = clientName === '' ? clientHost : `${displayText(clientName)} on ${clientHost}`;
  return `${name} (${times(count)})`;
}

function times(count: number): string {
  return count === 1 ? 'once' : `${count} times`;
}
