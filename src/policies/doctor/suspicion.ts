import { isAcquired } from '../../keyspace/grant.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { findAcquirer, isSameClient, isSameProcess } from './client.ts';
import type { Examination } from './examination.ts';
import { isRegular } from './habits.ts';
import type { Lapse } from './lapses.ts';
import { isNumber, ownersOf } from './owners.ts';
import { looksRandom } from './random-owners.ts';
import type { Action } from './wording.ts';

/** The lapse that a request seems to belong to. */
export interface Suspicion {
  readonly lapse: Lapse;
  /** Whether the request certainly belongs to an ended lease of a lock. Only that is serious. */
  readonly isProven: boolean;
  /** Set if it comes from the process of the lapse, so that it shouldn't count as a handover. */
  readonly isLikely?: boolean;
}

/** A key whose last leases have all expired is a throttle or a cache, as far as proof goes. */
const expiredInARowMax = 3;

/**
 * Decides whether a request comes from a holder whose lease has ended, and whether that is proven.
 * There are two proofs: the request names the owner of that lease, or it has removed the lease of
 * another client. A connection proves nothing, because the threads of a pool share it.
 *
 * @param current the lease that the request has met; undefined if the key was free
 */
export function findSuspicion(
  request: Examination,
  subject: Pick<Lease, 'db' | 'key'>,
  current: Lease | undefined,
  action: Action,
): Suspicion | undefined {
  const { state, sender, keyspace } = request;
  // A request that has failed or was blocked may be sent again.
  const own = state.lapses
    .of(subject, keyspace.nowMs)
    .filter(({ holder, isReleased, metToken }) => {
      return (!isReleased || metToken === current?.token) && isSameClient(holder, sender);
    });
  if (own.length === 0) return undefined;
  const named = own.findLast(({ owners }) => request.names(owners));
  if (current !== undefined && request.names(ownersOf(current))) {
    // An owner such as `1` says nothing if the lapsed holder had it too.
    if (looksRandom(current.value) || named?.owners[0] !== current.value) return undefined;
  } else if (named !== undefined && !named.isRetried) return suspicionOfNamed(request, named);

  const { clients, connections } = state.habitsOf(subject.key);
  if (isRegular(clients)) return undefined;
  const locks = own.filter((it) => it.isLock || (action === 'check' && wasOverwritten(it)));
  const here = locks.findLast(({ holder }) => holder.address === sender.address);
  const lapse = here ?? locks.at(-1);
  if (lapse === undefined) return undefined;
  const holder = current && findAcquirer(current);
  const isOwnClient = isSameClient(sender, holder);
  if (isOwnClient) {
    // Only its connection can distinguish the sender from the holder, and a pool blurs that.
    if (here === undefined || isSameProcess(sender, holder)) return undefined;
    if (isRegular(connections) || action === 'extend') return undefined;
  }
  const isOwnProcess = isSameProcess(sender, lapse.holder);
  if (!isOwnProcess && current === undefined && lapse.ending !== 'expired') return undefined;
  const isLikely = isOwnProcess && (clients === 0 || isOwnClient);
  const isLateHolder = isLikely && !mayBeNoLock(request, lapse, current);
  // A read does no harm, so a weak suspicion isn't worth a finding.
  if (action === 'check' && !isLateHolder) return undefined;
  const isRemoved = keyspace.findStored(subject.db, subject.key)?.token !== current?.token;
  const isOtherClient = holder !== undefined && !isOwnClient;
  return { lapse, isProven: isLateHolder && isRemoved && isOtherClient, isLikely };
}

/** Attributes a request to the lapse whose owner it names. */
export function suspicionOfNamed({ state }: Examination, lapse: Lapse): Suspicion {
  return { lapse, isProven: !lapse.hasCommonOwner && !state.recent.isPlainValue(lapse.lease) };
}

function wasOverwritten({ ending, lease }: Lapse): boolean {
  return ending === 'overwritten' && isAcquired(lease);
}

/** Returns whether the request may finish a job, reset a throttle or invalidate a cache. */
function mayBeNoLock(request: Examination, lapse: Lapse, current: Lease | undefined): boolean {
  const { lease, owners, ending } = lapse;
  // A worker that finishes a unique job may have lost a lease, or have just enqueued a duplicate.
  if (ending === 'suspected' || ending === 'unowned') return true;
  // All clients of a throttle store the same value, and any of them may reset it.
  if (lease.value === current?.value) return true;
  if (owners.some(looksRandom)) return false;
  if (ending === 'flushed') return true;
  if (current !== undefined && isNumber(lease.value)) return true;
  const { all = [] } = request.state.lapses.find(lease.key) ?? {};
  const { lastReleased } = request.state.lapses.findEnds(lease) ?? {};
  const since = all.filter((it) => it.lease.token > (lastReleased?.token ?? 0));
  return (
    since.filter((it) => it.ending === 'expired' && it.lease.db === lease.db).length >=
    expiredInARowMax
  );
}
