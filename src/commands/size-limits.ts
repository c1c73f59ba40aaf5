import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { type ErrorReply, ownError } from '../resp/reply.ts';
import { type Command, keysOf } from './command.ts';

export const VALUE_TOO_LONG = ownError(
  'size',
  `ERR string exceeds maximum allowed size (${limits.valueBytesMax} bytes)`,
);

const KEY_TOO_LONG = ownError('size', `ERR key is longer than ${limits.keyBytesMax} bytes`);

const ELEMENT_TOO_LONG = ownError(
  'size',
  `ERR an element of a hash or set is longer than ${limits.keyBytesMax} bytes`,
);

/** Groups whose commands use their arguments as keys of a JavaScript `Map` or `Set`. */
const mapGroups = new Set<Command['group']>(['hash', 'set', 'sorted-set']);

/** Returns an error if a key, an element or a value exceeds its size limit. */
export function refuseLongArguments(
  command: Command,
  args: readonly ByteString[],
): ErrorReply | undefined {
  let longest = 0;
  for (const arg of args) longest = arg.length > longest ? arg.length : longest;
  if (longest <= limits.keyBytesMax) return undefined;
  if (longest > limits.valueBytesMax) return VALUE_TOO_LONG;
  if (mapGroups.has(command.group)) return ELEMENT_TOO_LONG;
  const keys = keysOf(command, args) ?? [];
  const isTooLong = (key: ByteString, at: number): boolean =>
    key.length > (needsShortKey(command, at) ? limits.keyBytesMax : limits.storedKeyBytesMax);
  return keys.some(isTooLong) ? KEY_TOO_LONG : undefined;
}

/**
 * Whether the command can create its key number `at`, wait for it, or use it as a channel. All
 * others accept the longer keys of an earlier release, so that those locks can be released. The
 * commands of a script are checked one by one.
 */
function needsShortKey({ flags, keyUse, wait }: Command, at: number): boolean {
  const use = typeof keyUse === 'object' ? keyUse[at] : keyUse;
  const overwrites = use?.startsWith('OW') === true;
  return flags.includes('denyoom') || overwrites || wait !== undefined || use === 'not_key';
}

/** Whether only an earlier release can have stored this key. Keep many of them out of a `Map`. */
export function isLongKey(key: ByteString): boolean {
  return key.length > limits.keyBytesMax;
}
