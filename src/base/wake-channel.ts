import type { ByteString } from './byte-string.ts';

/**
 * Marks the channel of `KLOCK … NOTIFY`. It may stand anywhere in the name, because some libraries
 * put a prefix before every channel.
 */
export const wakeMark = '__fencepost__:wake:';

/** A message on such a channel is an owner. No owner is empty, so this one means all of them. */
export const WAKE_ALL = '';

export function isWakeChannel(channel: ByteString): boolean {
  return channel.includes(wakeMark);
}
