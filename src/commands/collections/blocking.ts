import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { stepsPerKey } from '../../base/meter.ts';
import type { CollectionType } from '../../keyspace/lease.ts';
import { type ErrorReply, error, NULL_ARRAY, type Reply, WRONG_TYPE } from '../../resp/reply.ts';
import { int64Max, parseInteger, SYNTAX_ERROR } from '../arguments.ts';
import type { ArgumentDoc, CommandInfo } from '../command.ts';
import type { KeyContext } from '../context.ts';
import { parseScore } from './score-ranges.ts';

/*
 * Pops from the first of several lists or sorted sets, and their blocking forms. A blocking command
 * only returns nil. The leader then queues it, and runs it again when a key changes (`WaitQueue`).
 */

export const TIMEOUT: ArgumentDoc = { name: 'timeout', type: 'double' };

/** The option of LMPOP and ZMPOP. */
export const POP_COUNT: ArgumentDoc = {
  name: 'count',
  type: 'integer',
  token: 'COUNT',
  optional: true,
};

/**
 * Returns `wait` for a command that waits until one of its keys has a type.
 *
 * @param timeoutAt the position of the timeout; -1 is the last argument
 */
export function waitFor(type: CollectionType, timeoutAt: number): NonNullable<CommandInfo['wait']> {
  return {
    msMaxOf(args) {
      const ms = parseTimeout(args.at(timeoutAt) ?? '');
      return typeof ms === 'number' ? ms : undefined;
    },
    canRun: (lease) => lease?.type === type,
  };
}

/** Returns an error if a timeout is invalid. */
export function refuseTimeout(text: ByteString): ErrorReply | undefined {
  const ms = parseTimeout(text);
  return typeof ms === 'number' ? undefined : ms;
}

/** Converts a timeout from seconds to ms. A timeout of 0 never ends. */
function parseTimeout(text: ByteString): number | ErrorReply {
  const seconds = parseScore(text);
  if (seconds === undefined) return error('ERR timeout is not a float or out of range');
  if (seconds < 0) return error('ERR timeout is negative');
  if (seconds * 1000 > int64Max) return error('ERR timeout is out of range');
  return Math.ceil(seconds * 1000) || Number.POSITIVE_INFINITY;
}

/** The arguments of LMPOP and ZMPOP. */
export interface MultiPop<End extends string> {
  readonly keys: readonly ByteString[];
  readonly end: End;
  /** At least 1. */
  readonly count: number;
}

/**
 * Parses `[timeout] numkeys key [key ...] end [COUNT count]`. As in Redis, the timeout is checked
 * last.
 *
 * @param ends the valid words for `end`, in upper case
 */
export function parseMultiPop<End extends string>(
  args: readonly ByteString[],
  { ends, hasTimeout }: { readonly ends: readonly End[]; readonly hasTimeout: boolean },
): MultiPop<End> | ErrorReply {
  const firstKeyAt = hasTimeout ? 3 : 2;
  const keyCount = parseInteger(args[firstKeyAt - 1] ?? '');
  if (keyCount === undefined || keyCount < 1) return error('ERR numkeys should be greater than 0');
  const endAt = firstKeyAt + Number(keyCount);
  const [endText = '', option, countText, ...more] = args.slice(endAt, endAt + 4);
  const end = ends.find((each) => each === asciiUpper(endText));
  if (end === undefined) return SYNTAX_ERROR;
  const hasCount = countText !== undefined && asciiUpper(option ?? '') === 'COUNT';
  if (option !== undefined && !hasCount) return SYNTAX_ERROR;
  const count = parseInteger(countText ?? '1');
  if (count === undefined || count < 1) return error('ERR count should be greater than 0');
  if (more.length > 0) return SYNTAX_ERROR;
  const refusal = hasTimeout ? refuseTimeout(args[1] ?? '') : undefined;
  return refusal ?? { keys: args.slice(firstKeyAt, endAt), end, count: Number(count) };
}

/**
 * Calls `pop` for the first key that exists, or returns nil. While a client waits, its keys may get
 * values of other types, which it ignores.
 */
export function popFirst(
  { keyspace, db, meter, hasWaited }: KeyContext,
  keys: readonly ByteString[],
  type: CollectionType,
  pop: (key: ByteString) => Reply,
): Reply {
  for (const key of keys) {
    meter.step(stepsPerKey);
    const lease = keyspace.find(db, key);
    if (lease?.type === type) return pop(key);
    if (lease !== undefined && !hasWaited) return WRONG_TYPE;
  }
  return NULL_ARRAY;
}
