import type { ByteString } from '../../base/byte-string.ts';
import { isCollection } from '../../keyspace/lease.ts';
import {
  array,
  type ErrorReply,
  error,
  integer,
  type Reply,
  WRONG_TYPE,
} from '../../resp/reply.ts';
import { int64Max, NOT_AN_INTEGER, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import { type Command, KEY, ONE_KEY } from '../command.ts';
import type { KeyContext } from '../context.ts';

/**
 * github.com/brandur/redis-cell. Limits a rate with the generic cell rate algorithm: the key stores
 * the time at which the whole burst is available again, in nanoseconds of log time. A request moves
 * this time forward, and is refused if that would exceed the burst.
 */
export const throttle: Command = {
  name: 'cl.throttle',
  arity: -5,
  flags: ['write', 'denyoom', 'fast'],
  keys: ONE_KEY,
  purpose: 'edit',
  group: 'generic',
  since: 'fencepost 0.1.0',
  summary: 'Limits the rate of an action, with the same arguments and replies as redis-cell.',
  complexity: 'O(1)',
  arguments: [
    KEY,
    { name: 'max-burst', type: 'integer' },
    { name: 'count', type: 'integer' },
    { name: 'period', type: 'integer' },
    { name: 'quantity', type: 'integer', optional: true },
  ],
  runs: 'keys',
  execute(context, [, key = '', ...texts]) {
    if (texts.length > 4) return SYNTAX_ERROR;
    const rate = parseRate(texts);
    return 'kind' in rate ? rate : limit(context, key, rate);
  },
};

/** All times are in nanoseconds. */
interface Rate {
  /** The maximum number of actions at the same time. */
  readonly burst: bigint;
  /** The time after which another action is possible. */
  readonly interval: bigint;
  readonly quantity: bigint;
}

const NOT_POSITIVE = error('ERR value is out of range, must be positive');

function parseRate(texts: readonly ByteString[]): Rate | ErrorReply {
  const numbers: bigint[] = [];
  for (const text of texts) {
    const number = parseInteger(text);
    if (number === undefined) return cellError(`Couldn't parse as integer: ${text}`);
    if (number < 0) return NOT_POSITIVE;
    numbers.push(BigInt(number));
  }
  const [maxBurst = 0n, count = 0n, period = 0n, quantity = 1n] = numbers;
  const interval = count === 0n ? 0n : (period * nanosPerSecond) / count;
  if (interval === 0n) return cellError('Zero rates are not supported');
  const burst = maxBurst + 1n;
  // The stored time is a 64-bit integer.
  if (interval * (burst + quantity) > int64Max / 2n) return NOT_AN_INTEGER;
  return { burst, interval, quantity };
}

function cellError(text: string): ErrorReply {
  return error(`Cell error: Store error: ${text.replace(/[\r\n]/g, ' ')}`);
}

function limit(
  { keyspace, db }: KeyContext,
  key: ByteString,
  { burst, interval, quantity }: Rate,
): Reply {
  const lease = keyspace.find(db, key);
  if (isCollection(lease)) return WRONG_TYPE;
  const stored = parseInteger(lease?.value ?? '0');
  if (stored === undefined) return NOT_AN_INTEGER;
  const now = BigInt(keyspace.nowMs) * nanosPerMs;
  const full = BigInt(stored) > now ? BigInt(stored) : now;
  const next = full + interval * quantity;
  const excess = next - now - interval * burst;
  const isLimited = excess > 0n;
  const reset = (isLimited ? full : next) - now;
  if (!isLimited && next > full) {
    const expiresAtMs = Number((next + nanosPerMs - 1n) / nanosPerMs);
    keyspace.putRateLimit(db, key, String(next), expiresAtMs);
  }
  const left = interval * burst - reset;
  const mayRetry = isLimited && quantity <= burst;
  return array(
    [
      isLimited ? 1n : 0n,
      burst,
      left > 0n ? left / interval : 0n,
      mayRetry ? toSeconds(excess) : -1n,
      toSeconds(reset),
    ].map((value) => integer(value)),
  );
}

const nanosPerMs = 1_000_000n;

const nanosPerSecond = 1_000_000_000n;

/** Rounds up to the next second, but ignores fractions of a millisecond. */
function toSeconds(nanos: bigint): bigint {
  return (nanos / nanosPerMs + 999n) / 1000n;
}
