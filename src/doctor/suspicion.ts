import type { Lease } from '../keyspace/lease.ts';
import { findAcquirer, hasOwnName, isSameClient, isSameProcess } from './client.ts';
import type { Examination } from './examination.ts';
import { isRegular } from './habits.ts';
import type { Lapse } from './lapses.ts';
import { looksRandom, ownersOf } from './owners.ts';
import type { Action } from './wording.ts';

/** The lapse that a request seems to belong to. */
export interface Suspicion {
  readonly lapse: Lapse;
  /** False if a correct program could have sent the request. */
  readonly isProven: boolean;
  /** Whether only the connection distinguishes the sender from the holder, as it does in a pool. */
  readonly mayBePool?: boolean;
}

/** A key whose last leases have all expired is a throttle or a cache, as far as proof goes. */
const expiredInARowMax = 3;

/**
 * Decides whether a request comes from a holder whose lease has ended, and whether that is proven.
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
  const all = state.lapses.of(subject, keyspace.nowMs);
  // A request that has failed or was blocked may be sent again.
  const own = all.filter(({ holder, isReleased, metToken }) => {
    return (!isReleased || metToken === current?.token) && isSameClient(holder, sender);
  });
  if (own.length === 0) return undefined;
  const named = own.findLast(({ owners }) => request.names(owners));
  if (current !== undefined && request.names(ownersOf(current))) {
    // An owner such as `1` says nothing if the late holder had it too.
    if (looksRandom(current.value) || named?.owners[0] !== current.value) return undefined;
  } else if (named !== undefined && !named.isRetried) return { lapse: named, isProven: true };

  const { clients, connections } = state.habitsOf(subject.key);
  if (isRegular(clients)) return undefined;
  const locks = own.filter(({ isLock }) => isLock);
  const here = locks.findLast(({ holder }) => holder.address === sender.address);
  const lapse = here ?? locks.at(-1);
  if (lapse === undefined) return undefined;
  const holder = current && findAcquirer(current);
  const isOwnClient = isSameClient(sender, holder);
  if (isOwnClient) {
    // Only its connection can distinguish the sender from the holder, and a pool blurs that.
    if (here === undefined || isSameProcess(sender, holder)) return undefined;
    if (isRegular(connections) || action === 'extend') return undefined;
    if (action !== 'check') return { lapse, isProven: false, mayBePool: true };
  }
  if (!isSameProcess(sender, lapse.holder)) {
    return current === undefined && !hasOwnName(sender) && lapse.ending !== 'expired'
      ? undefined
      : { lapse, isProven: false };
  }
  const releasedToken = state.lapses.find(subject.key)?.lastReleased?.token ?? 0;
  const expired = all.filter((it) => it.ending === 'expired' && it.lease.token > releasedToken);
  const isPlain = clients === 0 && !(isOwnClient && connections > 0);
  return { lapse, isProven: expired.length < expiredInARowMax && isProof(lapse, isPlain, current) };
}

/** @param isPlain whether no lease of such a key has been handed over */
function isProof({ ending, owners }: Lapse, isPlain: boolean, current: Lease | undefined): boolean {
  // A cache may have been filled with NX before the flush, and be invalidated after it.
  if (ending === 'flushed') return isPlain && owners.some(looksRandom);
  // The change that ended this lease has counted as a handover. In a handover, each lease gets one
  // release, so only a release that finds the key free is one too many.
  return ending === 'suspected' ? current === undefined : isPlain;
}
