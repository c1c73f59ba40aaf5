import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { isSameClient, type Sender } from './client.ts';

/**
 * The evidence that the leases of a key pattern aren't released by the connection that acquired
 * them. The doctor and the guard each keep their own, by the same rule: a handover adds
 * `handoverWeight`, and a release by the holder takes one away.
 */
export interface Habits {
  /** Other clients release the leases, as with unique jobs, or the keys are counters or caches. */
  readonly clients: number;
  /** Other connections of the same client release them, as in a pool. */
  readonly connections: number;
}

export const NO_HABITS: Habits = { clients: 0, connections: 0 };

const handoverWeight = 8;

/** Two handovers in close succession reach this weight, and a single DEL by an operator doesn't. */
const regularWeight = 12;

/** About 50 releases by their holders undo any number of handovers. */
export const weightMax = 64;

export function isRegular(weight: number): boolean {
  return weight >= regularWeight;
}

/** Returns the kind of a handover; undefined if the sender is the holder's own connection. */
export function findHandover(holder: Sender | undefined, sender: Sender): keyof Habits | undefined {
  if (!isSameClient(sender, holder)) return 'clients';
  return sender.address === holder?.address ? undefined : 'connections';
}

/** @param count negative to take back a handover that has turned out to be a fault */
export function withHandovers(habits: Habits, kind: keyof Habits, count = 1): Habits {
  const weight = Math.min(Math.max(habits[kind] + count * handoverWeight, 0), weightMax);
  return weight === habits[kind] ? habits : { ...habits, [kind]: weight };
}

export function afterRelease(habits: Habits, handover: keyof Habits | undefined): Habits {
  if (handover === 'clients') return withHandovers(habits, handover);
  const clients = Math.max(habits.clients - 1, 0);
  if (handover === undefined) return { clients, connections: Math.max(habits.connections - 1, 0) };
  return withHandovers({ clients, connections: habits.connections }, handover);
}

/** Returns a number below `limits.keyPatternCountMax` that the keys of one pattern share. */
export function patternIdOf(key: ByteString): number {
  return (patternHashOf(key) >>> 6) % limits.keyPatternCountMax;
}

/**
 * Returns a hash of the key without its IDs, with 30 bits. The words before an ID stay, as in
 * `job-17` and `job17`. Unlike `patternOf`, it is quick enough for every release.
 */
export function patternHashOf(key: ByteString): number {
  // Laravel's throttle keeps a timer next to its counter. Alone, it would look like a lock.
  const length = key.length - (key.endsWith(':timer') ? ':timer'.length : 0);
  const end = Math.min(length, limits.keyPatternBytesMax);
  let hash = 0;
  let beforePart = 0;
  let beforeWord = 0;
  let isId = false;
  for (let at = 0; at < end; at += 1) {
    const code = key.charCodeAt(at);
    if (isSeparator[code] === 1) {
      beforePart = hash;
      beforeWord = hash;
      isId = false;
    } else if (code === 0x40) {
      hash = beforePart;
      beforeWord = beforePart;
      isId = true;
    } else if (isDigit[code] === 1) isId = true;
    else hash = isId ? beforeWord : Math.imul(hash ^ code, 0x01000193);
    if (endsWord[code] === 1) beforeWord = hash;
  }
  return Math.imul(hash, 0x9e3779b1) >>> 2;
}

/** The hyphen isn't one, because the short groups of a UUID often have no digit. */
const isSeparator = tableOf(':/|,;#={}()[] _');
const isDigit = tableOf('0123456789');
const endsWord = tableOf('-.');

/** Returns a table with a 1 at the code of each of the characters. */
function tableOf(characters: string): Uint8Array {
  return Uint8Array.from({ length: 256 }, (_, code) =>
    Number(characters.includes(String.fromCharCode(code))),
  );
}
