import { assertNever, FencepostError } from '../base/errors.ts';
import { decodeEffects, type Effect, findReceipts } from '../keyspace/effect.ts';
import type { Entry } from '../raft/types.ts';
import { decodeReceipts, type Receipt } from './receipts.ts';

/** The content of a log entry. */
export interface Decoded {
  readonly entry: Entry;
  readonly effects: readonly Effect[];
  readonly receipts: readonly Receipt[];
}

/** Usually enough for all uncommitted entries. */
const keptCount = 256;

/**
 * Decodes entries from another leader on arrival, because invalid ones can't be rejected once they
 * are committed. A ring buffer keeps the decoded effects by index. Entries that were overwritten
 * there are decoded again.
 */
export class DecodedEffects {
  readonly #databaseCount: number;
  readonly #ring = new Array<Decoded | undefined>(keptCount).fill(undefined);

  constructor(databaseCount: number) {
    this.#databaseCount = databaseCount;
  }

  /** @throws FencepostError if an entry is invalid */
  admit(entries: readonly Entry[]): void {
    for (const entry of entries) {
      if (entry.kind !== 'effects') continue;
      const decoded = decode(entry);
      for (const effect of decoded.effects) this.#checkDatabase(effect);
      this.#ring[entry.index % keptCount] = decoded;
    }
  }

  /** Returns the content of a committed entry, and decodes it if it isn't in the ring buffer. */
  take(entry: Entry): Decoded {
    const place = entry.index % keptCount;
    const decoded = this.#ring[place];
    if (decoded?.entry !== entry) return decode(entry);
    this.#ring[place] = undefined;
    return decoded;
  }

  #checkDatabase(effect: Effect): void {
    const db = databaseOf(effect);
    if (db === undefined || db < this.#databaseCount) return;
    throw new FencepostError('PEER_PROTOCOL', `an effect in database ${db}`);
  }
}

function decode(entry: Entry): Decoded {
  const effects = decodeEffects(entry.payload);
  const receipts = findReceipts(entry.payload);
  return { entry, effects, receipts: receipts === undefined ? [] : decodeReceipts(receipts) };
}

function databaseOf(effect: Effect): number | undefined {
  switch (effect.kind) {
    case 'put':
    case 'set-expiry':
      return effect.lease.db;
    case 'edit':
    case 'delete':
    case 'expire':
    case 'flush':
      return effect.db;
    case 'raise-token':
    case 'token-ceiling':
    case 'publish':
    case 'spublish':
    case 'author':
    case 'force':
    case 'actor':
    case 'script':
    case 'flush-scripts':
      return undefined;
    default:
      return assertNever(effect);
  }
}
