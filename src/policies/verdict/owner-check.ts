import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { type Command, purposeOf } from '../../commands/command.ts';
import { collectionOf } from '../../keyspace/collections/packed.ts';
import type { Lease } from '../../keyspace/lease.ts';

/**
 * Returns whether a command that deletes the lease has named its owner, as DELIFEQ and every lock
 * library's script do. A late holder names its own owner, or none.
 */
export function checksOwner(command: Command, args: readonly ByteString[], lease: Lease): boolean {
  const purpose = purposeOf(command, args);
  // In `DEL a b` and `PEXPIRE a 0`, an argument equals the owner only by chance.
  if (purpose !== 'script' && purpose !== 'edit' && purpose !== 'store') return false;
  // The first key of a script follows its source and `numkeys`. A further key may be the owner.
  const isNamed = (text: ByteString) => lastIndexIn(args, text) >= (purpose === 'script' ? 4 : 2);
  // DELEX with IFDEQ has the owner's digest.
  if (lease.type === 'string') return isNamed(lease.value) || /^ifdeq$/i.test(args[2] ?? '');
  // Only KUNLOCK releases one of several holders, and it says so itself.
  if (lease.type === 'holders') return false;
  // Redisson's owner is the name of a field. Its value is a count, which any script may have.
  return collectionOf(lease)
    .slice(0, limits.ownerArgumentCountMax)
    .some(({ name, value }) => isNamed(name) || (/\D/.test(value) && isNamed(value)));
}

const indexes = new WeakMap<readonly ByteString[], ReadonlyMap<ByteString, number>>();

/** A long request gets an index, because a search for each of its keys takes quadratic time. */
export function lastIndexIn(args: readonly ByteString[], value: ByteString): number {
  if (args.length <= limits.ownerArgumentCountMax) return args.lastIndexOf(value);
  const index = indexes.getOrInsertComputed(args, () => new Map(args.map((arg, at) => [arg, at])));
  return index.get(value) ?? -1;
}
