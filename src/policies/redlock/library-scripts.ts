import type { ByteString } from '../../base/byte-string.ts';
import type { KeyContext } from '../../commands/context.ts';
import { redlock4Scripts, redlock5Scripts } from '../../script/known-scripts.ts';

/*
 * Recognizes Redlock libraries by the SHA-1 of their scripts, so that a list of the client ports
 * gets votes without a setting.
 */

/** What is certain about the library that has sent a script. */
export type Library =
  /** It always creates a random owner itself. */
  | 'unique'
  /** In addition, it never uses an owner again after it has sent a release. */
  | 'one-hold'
  /** The script is a release, and the library takes a new owner for its next attempt. */
  | 'last-release'
  /** The script is an extension, which a list sends only once it has a quorum. */
  | 'after-quorum';

/**
 * The scripts of node-redlock 4 and 5, and of their forks. Many programs share those of older
 * versions.
 */
const nodeRedlockScripts: ReadonlyMap<ByteString, Library> = new Map([
  ...redlock4Scripts.map(({ sha1 }) => [sha1, 'unique'] as const),
  // The script with which redlock 4.0.0 acquires a lock. Votes then apply to all other scripts.
  ['d01fb69e6ecc8bad3ca9bacba9f4f9e96862313f', 'unique'],
  ...redlock5Scripts.map(({ sha1 }) => [sha1, 'one-hold'] as const),
]);

/**
 * These libraries' acquisitions accept their own owner, so a list of the client ports gets the
 * lock, and without votes an old request could end it. Programs with one address send the same
 * scripts, and may acquire again through any node, which looks like a list. So each library has a
 * second script that keeps the locks of those programs from staying.
 */
export const clientPortScripts: ReadonlyMap<ByteString, Library> = new Map([
  // Symfony Lock 5.2 to 8.1, each with and without TIME: `save` and `saveRead`.
  ['6fdee501a3714553b74c0d67687b921b90b05d18', 'unique'],
  ['abdbb1413a25737fc4cfb9cf79ace1a22dad6ab3', 'unique'],
  ['b5745b5be27d9033eb5d3eb254df2faf502b88df', 'unique'],
  ['dee54f77398d3c6d122b4111f3af8ccf1a93ac93', 'unique'],
  // `putOffExpiration` follows each acquisition. An owner with only one vote by then is no list.
  ['63be12a3515941092212f15c08327d60916de9fa', 'after-quorum'],
  ['fe7bee082a8220c6b621ace999a1ab57c4ab5145', 'after-quorum'],
  // redlock-rb 0.2.0 to 1.2.1: lock and unlock.
  ['a90bf4be8a6e440e3cc24540eb2f9ff1e16fbcc3', 'unique'],
  ['963db4d9f0ccfdb859098be0b29f8b41dc02ed97', 'last-release'],
  // redlock-rb 1.2.2 to 2.0.6.
  ['ceb2b2062e40c51a2b3963fd078bc71f11bdc65c', 'unique'],
  ['8e4905cee18e7c3188d10f2b8b170e403baed34f', 'last-release'],
]);

/** @param key the script's first key */
export function findLibrary(
  { caller, server, meter }: KeyContext,
  sha1: ByteString,
  key: ByteString,
): Library | undefined {
  const library = clientPortScripts.get(sha1);
  if (library === undefined) return nodeRedlockScripts.get(sha1);
  // The Redlock port and `unique-owners` count all votes, and make no exception for one address.
  const countsAll = caller.usesRedlockPort === true || server.uniqueOwners?.(key, meter) === true;
  return countsAll ? undefined : library;
}
