import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Caller } from '../../commands/context.ts';
import { isAcquired, nodeOfGrant } from '../../keyspace/grant.ts';
import { type ErrorReply, ownError, type Reply } from '../../resp/reply.ts';
import { isHeldBy } from './levels.ts';
import { idOf, type VoteMask } from './vote-mask.ts';

/*
 * The Redlock port promises the replies of a separate server, which needs votes. So it refuses an
 * acquisition whose votes can't be counted. Otherwise Redsync would take the refusal for
 * contention, and Symfony would get a lock that an old release can end.
 * `policies/redlock/redlock-port.ts` refuses the releases whose votes can't be counted.
 */

const USE_DATABASES =
  'use the client port, with one address or with a database for each address ' +
  '(databases 1, 2 and 3 for three addresses)';

const UNFIT_OWNER = ownError(
  'unsupported',
  `ERR the Redlock port needs a random owner of ${limits.uniqueOwnerBytesMin} to ` +
    `${limits.uniqueOwnerBytesMax} bytes; for other values, ${USE_DATABASES}`,
);

const LONG_KEY = ownError(
  'size',
  `ERR on the Redlock port, the name of a lock has at most ${limits.uniqueKeyBytesMax} bytes; ` +
    `for longer names, ${USE_DATABASES}`,
);

export const OTHER_PORT = ownError(
  'unsupported',
  'ERR this owner has taken the lock through the client port; every address of a Redlock ' +
    `library must use the Redlock port, or else ${USE_DATABASES}`,
);

export const OWNER_NOT_NAMED = ownError(
  'unsupported',
  "ERR on the Redlock port, a request that ends or shortens a list's lease must name its owner, " +
    `so the lock stays held; release with a script that compares the owner, or ${USE_DATABASES}`,
);

export const STAYS_TAKEN = ownError(
  'unsupported',
  "ERR on the Redlock port, a value that has replaced a list's lease stays until that lease " +
    `would have ended; replace it in a script that compares the owner, or ${USE_DATABASES}`,
);

export const FLUSHES_LIST = ownError(
  'unsupported',
  `ERR the Redlock port doesn't flush the lease of a Redlock list; ${USE_DATABASES}`,
);

export const OUTDATED = ownError(
  'late',
  'TRYAGAIN the lock was not acquired, because this request may be older than its release',
);

const refusals: ReadonlySet<Reply> = new Set([
  UNFIT_OWNER,
  LONG_KEY,
  OTHER_PORT,
  OWNER_NOT_NAMED,
  STAYS_TAKEN,
  FLUSHES_LIST,
  OUTDATED,
]);

export function isPortRefusal(caller: Caller, reply: ErrorReply): boolean {
  return caller.usesRedlockPort === true && refusals.has(reply);
}

/**
 * Returns an error if the run has locked a key, and that key or its owner can't have votes.
 *
 * @param key the request's first key. A script's further keys may hold data about the lock.
 */
export function findUnfitLock(mask: VoteMask, key: ByteString | undefined): ErrorReply | undefined {
  const used = mask.usedKeys.find((each) => each.isWritten && each.key === key);
  const lease = used && mask.leaseAfterRun(used);
  if (lease === undefined || !isAcquired(lease)) return undefined;
  if (lease.key.length > limits.uniqueKeyBytesMax) return LONG_KEY;
  const { owners, values, context } = mask.request;
  if (owners.some((owner) => isHeldBy(lease, owner))) return undefined;
  context.meter.step(values.length);
  return values.some((value) => isHeldBy(lease, value)) ? UNFIT_OWNER : undefined;
}

/** Returns the ids of the keys that the request's owner held before the run, but without votes. */
export function findHeldWithoutVotes(mask: VoteMask): ReadonlySet<ByteString> | undefined {
  const found = mask.usedKeys.filter(({ real, tally }) => {
    if (real === undefined || tally !== undefined || nodeOfGrant(real) !== 0) return false;
    return mask.request.owners.some((owner) => isHeldBy(real, owner));
  });
  return found.length === 0 ? undefined : new Set(found.map(idOf));
}
