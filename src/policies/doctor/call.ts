import type { ByteString } from '../../base/byte-string.ts';
import type { Holder, Lease } from '../../keyspace/lease.ts';
import type { Purpose } from '../../keyspace/lock-watcher.ts';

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

/** What a call would have done to a lease that has ended. */
export type Intent = 'acquire' | 'release' | 'extend' | 'nothing';

/** The functions of the examination that need the commands or the node's clock. */
export interface CommandRunner {
  msSince(monotonicMs: number): number;
  purposeOf(call: Call): Purpose;
  keysOf(call: Call): readonly ByteString[];
  /** Finds out what the call would have done to these leases; see `policies/doctor/dry-run.ts`. */
  runDry(call: Call, leases: readonly Lease[]): readonly Intent[];
}

/** Returns whether a SET has `IFEQ` or `IFDEQ`. Every SET gets here, so this allocates nothing. */
export function hasComparison(args: readonly ByteString[]): boolean {
  for (let at = 3; at < args.length - 1; at += 1) {
    const option = args[at] ?? '';
    if (option.length > 3 && comparisonOption.test(option)) return true;
  }
  return false;
}

const comparisonOption = /^ifd?eq$/i;
