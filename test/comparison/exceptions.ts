import { limits } from '../../src/base/limits.ts';
import { copyOf, type Delivery, lagSince, mayHaveWritten, type Owner } from './model.ts';

/*
 * The cases in which the server can't tell a list from one address, and chooses safety. The manual
 * lists them in docs/design/votes.md#a-lock-that-stays. They depend only on the requests that the
 * nodes have read, and each leaves out what the server can know.
 */

const severalNodes = 'one address has acquired through several nodes';

/**
 * Returns the name of the case that lets the owner's lock stay until `endMs`, if there is one.
 *
 * @param lagMs see `copyOf`
 * @param freeMs when a rival would get the lock from separate servers
 */
export function findException(
  owner: Owner,
  endMs: number,
  { lagMs, freeMs = 0 }: { readonly lagMs: number; readonly freeMs?: number },
): string | undefined {
  if (owner.group.isBalanced) return isOutvoted(owner, lagMs) ? severalNodes : undefined;
  // With one address, each of these requests would have to leave such a lease.
  const causes = owner.deliveries.filter(
    (each) =>
      mayHaveWritten(each) &&
      endMs <= each.doneMs + (each.intent.ttlMs ?? 0) + lagSince(each, lagMs),
  );
  const isLast = (each: Delivery): boolean => !isFollowedByWeaker(owner, each);
  // An extension has to apply as long as a majority of the nodes has missed the release.
  const extendsHold = (each: Delivery): boolean =>
    each.intent.op === 'extend' && each.readMs < freeMs;
  const last = causes.filter(
    (each) => isLast(each) && (extendsHold(each) || !isKnownToBeLate(owner, each)),
  );
  if (last.length === 0) return undefined;
  return owner.askedMs > 0 || last.some(extendsHold)
    ? 'a minority has asked for more'
    : 'an acquisition follows the releases';
}

/**
 * Returns whether the last request through a node is an extension that has found the owner's write
 * lock. It then votes for that, even if a separate server would have only the read lock.
 */
export function extendsWriteLock(owner: Owner, nodeId: number): boolean {
  const last = owner.through(nodeId).findLast(mayHaveWritten);
  if (last?.intent.op !== 'extend') return false;
  const earlier = owner.deliveries.filter((each) => mayAcquire(each) && each.readAt < last.doneAt);
  const writers = nodesOf(earlier).filter((otherId) => {
    return earlier.findLast(({ wire }) => wire.nodeId === otherId)?.intent.isShared !== true;
  });
  return 2 * writers.length > nodesOf(earlier).length;
}

/** Returns the name of the case in which a request that one server accepts is refused. */
export function findRefusal(owner: Owner, refused: Delivery): string | undefined {
  const { intent, wire, readAt } = refused;
  if (refused.outcome !== 'refused' || intent.op === 'release' || !looksLikeList(owner)) return;
  const earlier = owner.deliveries.filter((each) => each !== refused && mayHaveWritten(each));
  if (intent.op === 'acquire') {
    const lastAt = Math.max(...earlier.filter(mayAcquire).map((each) => each.readAt), 0);
    const releases = earlier.filter((each) => each.intent.op === 'release' && each.doneAt > lastAt);
    const isMissed = !releases.some((each) => {
      return (
        each.wire.nodeId === wire.nodeId && each.outcome === 'succeeded' && each.doneAt < readAt
      );
    });
    const others = nodesOf(earlier.filter((each) => each.intent.op === 'release'));
    const isLate = isMissed && others.filter((nodeId) => nodeId !== wire.nodeId).length > 1;
    return isLate ? 'an acquisition looks older than the releases' : undefined;
  }
  // The owner's next lease may come from a late acquisition.
  const hasReleased = earlier.some((each) => each.intent.op === 'release');
  const hasEnded = hasReleased || followsExpiredList(earlier);
  return owner.group.isBalanced && hasEnded ? severalNodes : undefined;
}

/** Returns whether an acquisition has followed the expiry of a lease with several votes. */
function followsExpiredList(writes: readonly Delivery[]): boolean {
  return writes.filter(mayAcquire).some(({ readAt, doneMs }) => {
    const before = writes.filter((each) => each.readAt < readAt);
    const isOver = before.every(({ readMs, intent }) => readMs + (intent.ttlMs ?? 0) <= doneMs);
    return isOver && nodesOf(before.filter(mayAcquire)).length > 1;
  });
}

/** Returns whether most of the nodes that the owner has used have missed its weakening. */
function isOutvoted(owner: Owner, lagMs: number): boolean {
  const asked = copyOf(owner.deliveries, lagMs);
  if (!looksLikeList(owner) || (owner.group.hasOneHold && asked.latestMs === 0)) return false;
  const stronger = nodesOf(owner.deliveries).filter((nodeId) => {
    const { latestMs, mayBeAlone } = copyOf(owner.through(nodeId), lagMs);
    return latestMs > asked.latestMs || (latestMs > 0 && mayBeAlone && !asked.mayBeAlone);
  });
  // An acquisition with an unknown outcome may have left no vote.
  const granted = owner.deliveries.filter(
    (each) => mayAcquire(each) && each.outcome === 'succeeded',
  );
  const used = new Set([...stronger, ...nodesOf(granted)]);
  return stronger.length >= 2 && 2 * stronger.length > used.size;
}

function looksLikeList({ group, deliveries }: Owner): boolean {
  return group.hasVotes && nodesOf(deliveries.filter(mayAcquire)).length > 1;
}

/** Returns whether a majority of the used nodes has certainly asked for less since a request. */
function isFollowedByWeaker(owner: Owner, request: Delivery): boolean {
  const writes = owner.deliveries.filter(mayHaveWritten);
  const endMs = request.readMs + (request.intent.ttlMs ?? 0);
  const isWeaker = ({ intent, doneMs }: Delivery): boolean => doneMs + (intent.ttlMs ?? 0) < endMs;
  const isCertain = (each: Delivery): boolean =>
    each.readAt > request.doneAt && each.outcome === 'succeeded' && each.intent.op !== 'acquire';
  const stronger = nodesOf(writes).filter((nodeId) => {
    const last = writes.findLast(({ wire }) => wire.nodeId === nodeId);
    return last !== undefined && !isWeaker(last);
  });
  const used = nodesOf(writes.filter((each) => each.outcome === 'succeeded'));
  const isOverruled = 2 * stronger.length <= new Set([...used, ...stronger]).size;
  return isOverruled && writes.some((each) => isCertain(each) && isWeaker(each));
}

/** Returns whether the server has all it needs to refuse an acquisition of a finished owner. */
function isKnownToBeLate(owner: Owner, request: Delivery): boolean {
  if (owner.askedMs > 0) return false;
  if (!mayAcquire(request) || (request.isAbandoned && request.intent.acceptsBoth === true)) {
    // An extension may have found the lease of an acquisition that couldn't be refused.
    const before = owner.deliveries.filter((each) => each.readAt < request.readAt);
    const cause = before.findLast((each) => mayAcquire(each) && !each.isAbandoned);
    const isRelease = (each: Delivery): boolean => each.intent.op === 'release';
    if (cause === undefined || !before.some((it) => isRelease(it) && it.readAt < cause.readAt))
      return true;
    return isKnownToBeLate(owner, cause);
  }
  if (request.isAbandoned) return true;
  const earlier = owner.deliveries.filter(
    (each) => each.doneAt < request.readAt && each.outcome === 'succeeded',
  );
  const last = earlier.findLast(mayAcquire);
  if (last === undefined || request.doneMs - last.readMs > limits.votesMsMin) return false;
  const since = earlier.slice(
    earlier.findLastIndex((each) => each.readAt < last.readAt && each.intent.op === 'release') + 1,
  );
  const releases = nodesOf(since.filter((each) => each.intent.op === 'release'));
  if (nodesOf(since.filter(mayAcquire)).length < 2) return false;
  if (owner.group.hasOneHold) return releases.length > 0;
  const isOvertaken = owner
    .through(request.wire.nodeId)
    .some(({ intent, readAt }) => intent.op === 'release' && readAt > last.readAt);
  return releases.length > 1 && !isOvertaken;
}

function mayAcquire(delivery: Delivery): boolean {
  const { op, acceptsBoth = false } = delivery.intent;
  return mayHaveWritten(delivery) && (op === 'acquire' || acceptsBoth);
}

function nodesOf(deliveries: readonly Delivery[]): readonly number[] {
  return [...new Set(deliveries.map(({ wire }) => wire.nodeId))];
}
