/* The data that passes from Redis to Fencepost. Names and values are lossless text. */

/** For each type that Fencepost has, the commands that return a key's size and its value. */
export const keyTypes = {
  string: { size: 'STRLEN', read: ['GET'], wordsPerElement: 1 },
  hash: { size: 'HLEN', read: ['HGETALL'], wordsPerElement: 2 },
  list: { size: 'LLEN', read: ['LRANGE', 0, -1], wordsPerElement: 1 },
  set: { size: 'SCARD', read: ['SMEMBERS'], wordsPerElement: 1 },
  zset: { size: 'ZCARD', read: ['ZRANGE', 0, -1, 'WITHSCORES'], wordsPerElement: 2 },
} as const;

export type KeyType = keyof typeof keyTypes;

/** The value and the expiry that a key had at one moment. */
export interface KeyCopy {
  readonly kind: 'copy';
  readonly key: string;
  readonly type: KeyType;
  /** The reply to the type's `read`, as a list. */
  readonly words: readonly string[];
  /** -1 without an expiry. */
  readonly ttlMs: number;
}

export type SkipReason = 'conflict' | 'unsupported' | 'too-large' | 'changing' | 'refused';

/** The result for one key. `gone` means that it expired or was deleted during the scan. */
export type Outcome =
  | {
      readonly kind: 'copied' | 'raised' | 'extended' | 'unchanged' | 'gone';
      readonly key: string;
      readonly detail?: string;
    }
  | {
      readonly kind: 'skipped';
      readonly key: string;
      readonly reason: SkipReason;
      readonly detail: string;
    };

export function skipped(key: string, reason: SkipReason, detail: string): Outcome {
  return { kind: 'skipped', key, reason, detail };
}

export function isKeyType(type: string): type is KeyType {
  return Object.hasOwn(keyTypes, type);
}

/** Splits a list into runs of at most `weightMax`. A heavier item gets a run of its own. */
export function splitByWeight<Item>(
  items: readonly Item[],
  weightMax: number,
  weigh: (item: Item) => number,
): readonly (readonly Item[])[] {
  const runs: Item[][] = [];
  let weight = Number.POSITIVE_INFINITY;
  for (const item of items) {
    const added = weigh(item);
    if (weight + added > weightMax) {
      runs.push([]);
      weight = 0;
    }
    runs.at(-1)?.push(item);
    weight += added;
  }
  return runs;
}
