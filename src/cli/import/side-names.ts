import { createHash } from 'node:crypto';
import { limits } from '../../base/limits.ts';
import { decodeText, encodeText } from '../../base/lossless-text.ts';
import { slotOf } from '../../keyspace/slot.ts';

/*
 * The names under which an import stores its drafts and records. Each starts with its key, so it
 * has the same permissions, and is in the key's slot, so one script can change both. Later imports
 * must find the records of earlier ones: never change how these names are made.
 */

/** Returns the name of the record of a key, or of a field in its hash. */
export function recordNameOf(key: string, field?: string): string {
  return sideNameOf(key, field === undefined ? '' : digestOf(field));
}

/** @param id distinguishes the names of one key. It has no braces, which would make a hash tag */
export function sideNameOf(key: string, id: string): string {
  const bytes = encodeText(key).toString('latin1');
  const start = bytes.length > keptBytesMax ? bytes.slice(0, keptBytesMax) + digestOf(key) : bytes;
  const prefix = `${start}:import:${id}`;
  return decodeText(prefix + suffixOf(slotOf(prefix + zeros) ^ slotOf(bytes)));
}

/** Leaves room for the rest of the name. */
const keptBytesMax = limits.keyBytesMax - 200;

function digestOf(text: string): string {
  return createHash('sha1').update(encodeText(text)).digest('base64url');
}

const zeros = '0000';

/** The first suffix for each change of the slot that has been found so far. */
const suffixes = new Map<number, string>();

let triedCount = 0;

/**
 * Returns a suffix that flips these bits of a name's slot if it replaces `zeros`. A CRC is linear,
 * so the suffix is the same for all names, and a million keys need only one search.
 */
function suffixOf(flipped: number): string {
  for (;;) {
    const found = suffixes.get(flipped);
    if (found !== undefined) return found;
    const suffix = triedCount.toString(36).padStart(zeros.length, '0');
    triedCount += 1;
    const bits = slotOf(suffix) ^ slotOf(zeros);
    if (!suffixes.has(bits)) suffixes.set(bits, suffix);
  }
}
