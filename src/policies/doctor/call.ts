import type { ByteString } from '../../base/byte-string.ts';
import type { Holder, Lease } from '../../keyspace/lease.ts';

/** A command of a request. */
export interface Call {
  readonly db: number;
  readonly args: readonly ByteString[];
}

/** A request of a client. A transaction has run only if its watched keys were unchanged. */
export type ClientWork = { readonly caller: Holder } & (
  | ({ readonly kind: 'command' } & Call)
  | {
      readonly kind: 'transaction';
      readonly queue: readonly Call[];
      readonly watched: readonly Pick<Lease, 'db' | 'key'>[];
    }
);

/** Returns whether a SET has `IFEQ` or `IFDEQ`. Every SET gets here, so this allocates nothing. */
export function hasComparison(args: readonly ByteString[]): boolean {
  for (let at = 3; at < args.length - 1; at += 1) {
    const option = args[at] ?? '';
    if (option.length > 3 && comparisonOption.test(option)) return true;
  }
  return false;
}

const comparisonOption = /^ifd?eq$/i;
