import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { ByteString } from '../../../src/base/byte-string.ts';
import { Connection } from '../../harness/connection.ts';
import { Prng } from '../../harness/prng.ts';
import { sortedItems } from '../../harness/replies.ts';
import { lacks } from '../../harness/requirements.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';
import { replyBytes } from '../../script/reply-bytes.ts';
import { seedOf } from '../../seed.ts';
import { OnePartition } from '../one-partition.ts';

/** Draws arguments for random commands. The few keys make the commands affect each other. */
export class Draw {
  readonly prng: Prng;

  constructor(prng: Prng) {
    this.prng = prng;
  }

  key = (): ByteString => this.prng.pick(keys);

  /** Returns a field, member or element. */
  member = (): ByteString => this.prng.pick(members);

  /** Returns an integer, or occasionally a text that only resembles one. */
  integer = (): ByteString =>
    this.prng.oneIn(6) ? this.prng.pick(junk) : String(this.prng.between(-5, 6));

  /** Calls `make` one to four times. */
  several(make: () => ByteString | readonly ByteString[]): readonly ByteString[] {
    return Array.from({ length: this.prng.between(1, 5) }, make).flat();
  }
}

export type Shape = (draw: Draw) => readonly ByteString[];

const keys: readonly ByteString[] = ['a', 'b', 'c', '\x00\xff\r\n"'];

/** At most 64 bytes long, because Redis doesn't keep the order of longer ones. */
const members: readonly ByteString[] = [
  ...['', 'x', 'y', 'z', '0', '1', '7', '-1', '007', '\x00\xff\r\n', 'owner:1', 'f'.repeat(64)],
  ...['9223372036854775807', '-9223372036854775808', '9007199254740993', '3.5'],
];

const junk: readonly ByteString[] = [
  ...['', '+1', '1.5', 'x', ' 1', '9223372036854775807', '-9223372036854775808'],
  ...['9223372036854775808', '01', '-0', '1e3', 'inf', '-inf', 'nan'],
];

/** Commands for keys of any type, and commands for strings, which fail for collections. */
const otherShapes: readonly Shape[] = [
  ({ key, member }) => ['SET', key(), member()],
  ({ key, member, prng }) => ['SET', key(), member(), prng.pick(['NX', 'XX', 'GET', 'KEEPTTL'])],
  ({ key, prng }) => [prng.pick(['GET', 'GETDEL', 'STRLEN', 'INCR', 'GETEX']), key()],
  ({ key, member, prng }) => [prng.pick(['GETSET', 'APPEND', 'SETNX']), key(), member()],
  ({ key }) => ['GETRANGE', key(), '0', '1'],
  ({ key }) => ['MGET', key(), key()],
  ({ key, prng }) => [prng.pick(['DEL', 'EXISTS', 'TYPE', 'PERSIST', 'PTTL']), key()],
  ({ key }) => ['TYPE', key()],
  ({ key }) => ['OBJECT', 'ENCODING', key()],
  ({ key, prng }) => [prng.pick(['RENAME', 'RENAMENX']), key(), key()],
  ({ key, prng }) => ['PEXPIRE', key(), prng.pick(['100000000', '900000000', '-1'])],
  ({ prng }) => ['SCAN', '0', 'COUNT', '100', 'TYPE', prng.pick(types)],
];

const types = ['string', 'hash', 'LIST', 'set', 'zset', 'x'];

const sequenceCount = Number(process.env.FENCEPOST_TEST_SEQUENCES ?? 60);
const commandsPerSequence = 300;

/** Allows for the two servers reading their clocks at different times. */
const clockToleranceMs = 3_000;

interface Comparison {
  /** Draw the commands of the type. */
  readonly shapes: readonly Shape[];
  /** Reads the whole collection, for example `['HGETALL']`. The key follows the first word. */
  readonly readAll: readonly [ByteString, ...ByteString[]];
}

/**
 * Defines tests that run the same random commands on Fencepost's keyspace and on redis-server 7.0:
 * those of one type, mixed with commands for strings and for keys. All replies must be identical,
 * and so must the types, contents and expiries of all keys at the end.
 */
export function compareCollections(title: string, { shapes, readAll }: Comparison): void {
  describe.skipIf(lacks('redis-7.0'))(`random commands for ${title}`, () => {
    const seed = seedOf();
    let server: ServerProcess;
    let redis: Connection;

    beforeAll(async () => {
      server = await startServer({ kind: 'redis' });
      redis = await Connection.open(server.port);
    });

    afterAll(async () => {
      redis?.close();
      await server?.stop();
    });

    test.each([2, 3] as const)('get the same replies as from Redis in RESP%d', async (protocol) => {
      await redis.sendRaw('HELLO', String(protocol));
      for (let sequence = 0; sequence < sequenceCount / 2; sequence += 1) {
        const draw = new Draw(new Prng(seed + sequence * 2 + protocol));
        const requests = Array.from({ length: commandsPerSequence }, () =>
          draw.prng.pick(draw.prng.oneIn(3) ? otherShapes : shapes)(draw),
        );
        const [command, ...rest] = readAll;
        for (const key of keys) {
          requests.push(['TYPE', key], ['GET', key], [command, key, ...rest], ['PTTL', key]);
        }
        await compareReplies(redis, requests, protocol);
      }
    });
  });
}

/** Runs the requests on empty keyspaces of Fencepost and Redis, and expects the same replies. */
export async function compareReplies(
  redis: Connection,
  requests: readonly (readonly ByteString[])[],
  protocol: 2 | 3,
): Promise<void> {
  const own = new OnePartition();
  own.wallMs = Date.now();
  own.advanceClock(1);
  await redis.sendRaw('FLUSHALL');
  const replies = await redis.sendAllRaw(requests);
  for (const [at, request] of requests.entries()) {
    const ownReply = replyBytes(own.run(...request), protocol);
    const theirs = replies[at] ?? '';
    if (areSame(request, ownReply, theirs)) continue;
    const earlier = requests
      .slice(Math.max(0, at - 15), at + 1)
      .map((each) => JSON.stringify(each));
    expect(JSON.stringify(ownReply), earlier.join('\n')).toBe(JSON.stringify(theirs));
  }
}

function areSame([command]: readonly ByteString[], own: ByteString, theirs: ByteString): boolean {
  if (own === theirs) return true;
  switch (command) {
    case 'PTTL': {
      const [first = 0, second = 0] = [own, theirs].map((reply) => Number(reply.slice(1)));
      return first > 0 && second > 0 && Math.abs(first - second) <= clockToleranceMs;
    }
    case 'SCAN':
      return sortedItems(own.slice(11)).join() === sortedItems(theirs.slice(11)).join();
    case 'SDIFF':
    case 'SINTER':
    case 'SMEMBERS':
    case 'SPOP':
    case 'SRANDMEMBER':
    case 'SUNION':
      return (
        firstLine(own) === firstLine(theirs) &&
        sortedItems(own).join() === sortedItems(theirs).join()
      );
    case 'OBJECT':
      // Redis uses the encoding `raw` after APPEND, and keeps `hashtable` when a set shrinks.
      return (
        theirs === '$3\r\nraw\r\n' ||
        (own === '$6\r\nintset\r\n' && theirs === '$9\r\nhashtable\r\n')
      );
    default:
      return false;
  }
}

/** Returns the type and the length of a reply, or an error. */
function firstLine(reply: ByteString): ByteString {
  return reply.slice(0, reply.indexOf('\r\n'));
}
