import type { ByteString } from '../base/byte-string.ts';
import type { Element } from './collections/element.ts';
import { packedGrantOf } from './grant.ts';
import { type Lease, tokenOf } from './lease.ts';

/** One hold of a lock. An ordinary lease is its own hold. */
export type Hold = Pick<Lease, 'token' | 'expiresAtMs' | 'serverExpiresAtMs' | 'grant'>;

export interface OwnedHold extends Hold {
  readonly owner: ByteString;
}

/**
 * Returns the value of a holder's element, whose name is the owner and whose score is
 * `serverExpiresAtMs`. The grant comes first, so that a hold can be found by its request id.
 */
export function valueOfHold(hold: Omit<Hold, 'serverExpiresAtMs'>): ByteString {
  return `${hold.grant} ${hold.token} ${hold.expiresAtMs}`;
}

export function holdOf({ name, value, score }: Element): OwnedHold {
  const second = value.lastIndexOf(' ');
  const first = value.lastIndexOf(' ', second - 1);
  return {
    owner: name,
    token: tokenOf(Number(value.slice(first + 1, second))),
    expiresAtMs: Number(value.slice(second + 1)),
    serverExpiresAtMs: score,
    grant: packedGrantOf(value.slice(0, first)),
  };
}
