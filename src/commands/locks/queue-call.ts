import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { isWakeChannel, wakeMark } from '../../base/wake-channel.ts';
import { type ErrorReply, error, ownError } from '../../resp/reply.ts';
import type { Ticket } from '../connection/work.ts';
import type { OwnedLocks } from './async-waits.ts';

/** The options of a wait that belongs to its owner. `execution/places.ts` has the mechanism. */
export interface QueueOptions {
  /** `QUEUE`: the ticket of the last reply, or `0`. */
  readonly ticket: ByteString | undefined;
  /** `NOTIFY`: the channel on which the leader announces the owner's turn. */
  readonly channel: ByteString | undefined;
}

/** A valid `KLOCK` or `KMLOCK` with `QUEUE`. */
export interface QueueCall extends OwnedLocks, Pick<QueueOptions, 'channel'> {
  readonly db: number;
  /** Undefined for `QUEUE 0`. */
  readonly ticket: Ticket | undefined;
}

export function findQueueError({ ticket, channel }: QueueOptions): ErrorReply | undefined {
  if (ticket === undefined) return channel === undefined ? undefined : NOTIFY_WITHOUT_QUEUE;
  if (ticket !== '0' && !ticketPattern.test(ticket)) return INVALID_TICKET;
  if (channel === undefined) return undefined;
  if (channel.length > limits.keyBytesMax) return CHANNEL_TOO_LONG;
  return isWakeChannel(channel) ? undefined : INVALID_CHANNEL;
}

export function encodeTicket({ term, sequence, sinceMs }: Ticket): ByteString {
  return `${term}-${sequence}-${sinceMs}`;
}

export function decodeTicket(text: ByteString): Ticket | undefined {
  const [, term, sequence, sinceMs] = ticketPattern.exec(text) ?? [];
  if (term === undefined) return undefined;
  return { term: Number(term), sequence: Number(sequence), sinceMs: Number(sinceMs) };
}

const ticketPattern = /^([1-9]\d{0,15})-(\d{1,16})-(\d{1,16})$/;

const NOTIFY_WITHOUT_QUEUE = error('ERR NOTIFY needs QUEUE');

const INVALID_TICKET = error('ERR QUEUE needs 0, or the ticket from its last reply');

/** No client could subscribe to such a channel. */
const CHANNEL_TOO_LONG = ownError(
  'size',
  `ERR the channel of NOTIFY can have at most ${limits.keyBytesMax} bytes`,
);

const INVALID_CHANNEL = error(`ERR the channel of NOTIFY must contain ${wakeMark}`);
