import RedisParser from 'redis-parser';
import type { ByteString } from '../../src/base/byte-string.ts';

/** A RESP2 reply. Error replies are returned as an `Error`; they don't reject the promise. */
export type PlainReply = string | number | null | Error | readonly PlainReply[];

/** Parses a complete RESP2 reply. */
export function parseReply(bytes: ByteString): PlainReply {
  let parsed: PlainReply = null;
  const take = (reply: unknown): void => {
    // `as`: with the default options, redis-parser returns only these types.
    parsed = reply as PlainReply;
  };
  new RedisParser({ returnReply: take, returnError: take }).execute(Buffer.from(bytes, 'latin1'));
  return parsed;
}

/** Returns the end of the reply that starts at `start`, or undefined if it is incomplete. */
export function replyEnd(text: ByteString, start: number): number | undefined {
  // Redis nests thousands of arrays for a table that contains itself, which is too deep to recurse.
  let end = start;
  for (let missingCount = 1; missingCount > 0; missingCount -= 1) {
    const lineEnd = text.indexOf('\r\n', end);
    if (lineEnd === -1) return undefined;
    const mark = text[end] ?? '';
    const count = Number(text.slice(end + 1, lineEnd));
    end = lineEnd + 2;
    if ('$=!'.includes(mark) && count >= 0) end += count + 2;
    if ('*%~>'.includes(mark) && count > 0) missingCount += mark === '%' ? 2 * count : count;
  }
  return end <= text.length ? end : undefined;
}

/** Splits an array reply into its items. */
export function replyItems(reply: ByteString): readonly ByteString[] {
  const items: ByteString[] = [];
  let at = reply.indexOf('\r\n') + 2;
  while (at < reply.length) {
    const end = replyEnd(reply, at) ?? reply.length;
    items.push(reply.slice(at, end));
    at = end;
  }
  return items;
}

/** Returns the sorted items of an array, for replies without a defined order. */
export function sortedItems(reply: ByteString): readonly ByteString[] {
  return [...replyItems(reply)].sort();
}

/** Matches the invalidation of all keys. */
export const everything = '\r\n_\r\n';

/**
 * Returns the keys of the invalidations, in order; `everything` stands for all keys. Redis sends
 * several keys in one message, and Fencepost one.
 */
export function invalidatedKeys(messages: readonly ByteString[]): readonly ByteString[] {
  return messages.flatMap((message) => {
    const [, items] = message.split(/invalidate\r\n/);
    if (items === undefined) return [message];
    if (items === '_\r\n' || items === '$-1\r\n') return [everything];
    return items.split('\r\n').filter((_, at) => at > 0 && at % 2 === 0);
  });
}

/** Replaces the time and the address in each line of MONITOR. */
export function withoutTimes(text: ByteString): ByteString {
  return text
    .replace(/^\+\d+\.\d{6} \[(\d+) [0-9.]+:\d+\]/gm, '[$1 client]')
    .replace(/^\+\d+\.\d{6} (?=\[\d+ lua\])/gm, '');
}

/** Returns the lines of MONITOR, without their times and with `client` for each address. */
export function monitorLines(messages: readonly ByteString[]): readonly ByteString[] {
  return messages.map((message) => withoutTimes(message).slice(0, -2));
}
