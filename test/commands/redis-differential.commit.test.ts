import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { ByteString } from '../../src/base/byte-string.ts';
import { encodeReply } from '../../src/resp/reply.ts';
import { Connection } from '../harness/connection.ts';
import { Prng } from '../harness/prng.ts';
import { replyEnd, sortedItems } from '../harness/replies.ts';
import { lacks } from '../harness/requirements.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';
import { seedOf } from '../seed.ts';
import { OnePartition } from './one-partition.ts';
import { RandomCommands, randomKeys } from './random-commands.ts';

/*
 * Runs the same random commands on Fencepost's keyspace and on redis-server 7.0. All replies must
 * be identical, and so must all keys at the end.
 */
const seed = seedOf();
const sequenceCount = Number(process.env.FENCEPOST_TEST_SEQUENCES ?? 100);
const commandsPerSequence = 400;
/** Allows for the two servers reading their clocks at different times. */
const clockToleranceMs = 3_000;
const patternSymbols = [...'abcABC', ...'**?[]^-\\', '\xe4', '\x00', '\n'];

describe.skipIf(lacks('redis-7.0'))('compared with redis-server 7.0', () => {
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

  test.each([2, 3] as const)('random commands get the same replies in RESP%d', async (protocol) => {
    await redis.sendRaw('HELLO', String(protocol));
    for (let sequence = 0; sequence < sequenceCount / 2; sequence += 1) {
      await redis.sendRaw('FLUSHALL');
      await compareSequence(redis, new Prng(seed + sequence * 2 + protocol), protocol);
    }
  });

  test.each(timeCommands)('%s accepts the same times', async (line) => {
    const own = new OnePartition();
    own.wallMs = Date.now();
    own.advanceClock(1);
    const numbers = edgeTimes(own.wallMs);
    for (const number of numbers) {
      const requests = [
        ...['FLUSHALL', 'SET k v', line.replace('N', `${number}`)],
        ...['EXISTS k', 'PTTL k', 'TTL k', 'PEXPIRETIME k', 'EXPIRETIME k'],
      ].map((each) => each.split(' '));
      const replies = await redis.sendAllRaw(requests);
      for (const [at, request] of requests.entries()) {
        const ownReply = encodeReply(own.run(...request), 2);
        const theirs = replies[at] ?? '';
        if (!areSame(request, ownReply, theirs)) {
          expect(ownReply, `${request.join(' ')} after ${requests[2]?.join(' ')}`).toBe(theirs);
        }
      }
    }
  });

  test.each(lookups)('%s has the same effect on the idle time of a key', async (line) => {
    const [dumped = ''] = (
      await redis.sendAllRaw([
        ['SET', 'k', 'v'],
        ['DUMP', 'k'],
      ])
    ).slice(-1);
    const payload = dumped.slice(dumped.indexOf('\r\n') + 2, -2);
    const own = new OnePartition();
    own.advanceClock(1_000);
    own.run('SET', 'k', 'v');
    own.advanceClock(100_000);
    const request = line.split(' ');
    const idleTime = ['OBJECT', 'IDLETIME', 'k'];
    const restore = ['RESTORE', 'k', '0', payload, 'REPLACE', 'IDLETIME', '100'];
    const theirs = (
      await redis.sendAllRaw([['CONFIG', 'RESETSTAT'], restore, request, idleTime])
    ).at(-1);
    own.run(...request);
    const isIdle = (reply = ''): boolean => Number(reply.slice(1)) >= 100;
    expect(isIdle(encodeReply(own.run(...idleTime), 2)), theirs).toBe(isIdle(theirs));
  });

  test('random patterns find the same keys', async () => {
    console.log(`FENCEPOST_SEED=${seed}`);
    const prng = new Prng(seed);
    const word = (lengthMax: number): ByteString =>
      Array.from({ length: prng.below(lengthMax + 1) }, () => prng.pick(patternSymbols)).join('');
    const own = new OnePartition();
    const pairs = Array.from({ length: 500 }, () => [word(6), 'v']).flat();
    const patterns = Array.from({ length: 5_000 }, () => ['KEYS', word(10)]);
    await redis.sendAllRaw([['HELLO', '2'], ['FLUSHALL'], ['MSET', ...pairs]]);
    own.run('MSET', ...pairs);
    const replies = await redis.sendAllRaw(patterns);
    for (const [at, pattern] of patterns.entries()) {
      const found = sortedItems(encodeReply(own.run(...pattern), 2));
      expect(found, JSON.stringify(pattern)).toEqual(sortedItems(replies[at] ?? ''));
    }
  });
});

/** Some of these commands reset the idle time of the key, and others don't. */
const lookups = [
  ...['GET k', 'MGET a k', 'STRLEN k', 'GETRANGE k 0 1', 'TOUCH k', 'GETEX k', 'EXPIRE k 100'],
  ...['SET k w NX', 'SETNX k w', 'SET k w XX', 'PERSIST k', 'APPEND k x', 'MSETNX k w'],
  ...['TTL k', 'PTTL k', 'EXPIRETIME k', 'EXISTS k', 'TYPE k', 'OBJECT ENCODING k', 'SCAN 0'],
  ...['OBJECT IDLETIME k', 'MEMORY USAGE k', 'KEYS k', 'WATCH k', 'RANDOMKEY'],
];

const timeCommands = [
  ...['SET k v EX N', 'SET k v PX N', 'SET k v EXAT N', 'SET k v PXAT N'],
  ...['GETEX k EX N', 'GETEX k PX N', 'GETEX k EXAT N', 'GETEX k PXAT N'],
  ...['SETEX k N v', 'PSETEX k N v', 'EXPIRE k N', 'PEXPIRE k N', 'EXPIREAT k N', 'PEXPIREAT k N'],
];

/**
 * Returns times near the limits of doubles and 64-bit integers, and times that reach these limits
 * when added to the current time.
 */
function edgeTimes(wallMs: number): readonly bigint[] {
  const int64Max = 2n ** 63n - 1n;
  const wall = BigInt(wallMs);
  // Keep some distance from the limit, because redis-server's clock advances during the test.
  const around = [-1_000_000n, 1_000_000n].map((ms) => int64Max - wall + ms);
  const edges = [0n, 2n ** 51n, 2n ** 53n, 2_702_159_776_422_297n, int64Max / 1000n, int64Max];
  // Omit 1: a key with a time to live of 1 could expire during the test.
  const near = edges.flatMap((edge) => [edge - 1n, edge, edge + 1n]).filter((time) => time !== 1n);
  const positive = [...near, ...around, ...around.map((ms) => ms / 1000n), wall, wall * 2n];
  return positive.flatMap((number) => [number, -number]);
}

async function compareSequence(redis: Connection, prng: Prng, protocol: 2 | 3): Promise<void> {
  const own = new OnePartition();
  own.wallMs = Date.now();
  own.advanceClock(1);
  const random = new RandomCommands(prng, own.wallMs);
  const requests = drawRequests(random);
  const replies = await redis.sendAllRaw(requests);
  for (const [at, request] of requests.entries()) {
    const ownReply = encodeReply(own.run(...request), protocol);
    const theirs = replies[at] ?? '';
    if (areSame(request, ownReply, theirs)) continue;
    expect
      .soft(JSON.stringify(ownReply), `reply ${at} to ${JSON.stringify(request)}`)
      .toBe(JSON.stringify(theirs));
    throw new Error(`the replies differ after these commands: ${listOf(requests, at)}`);
  }
}

/** Generates random commands, followed by commands that read the value and expiry of every key. */
function drawRequests(random: RandomCommands): readonly (readonly ByteString[])[] {
  const requests: (readonly ByteString[])[] = [];
  while (requests.length < commandsPerSequence) {
    const request = random.next();
    requests.push(request);
    // If SET has an expiry in the past, Redis 7.0 deletes the key only when it is accessed again.
    if (request.some((arg) => /^(ex|px)at$/i.test(arg))) {
      requests.push(['EXISTS', request[1] ?? '']);
    }
  }
  for (const key of randomKeys) requests.push(['GET', key], ['PTTL', key]);
  return requests;
}

function areSame(request: readonly ByteString[], own: ByteString, theirs: ByteString): boolean {
  if (own === theirs) return true;
  const [command = '', subcommand = ''] = request.map((arg) => arg.toUpperCase());
  switch (command) {
    case 'TTL':
    case 'PTTL':
    case 'EXPIRETIME':
    case 'PEXPIRETIME':
      return areClose(own, theirs);
    case 'KEYS':
      return sortedItems(own).join() === sortedItems(theirs).join();
    case 'SCAN':
      // Cursors other than 0 differ between the servers.
      if (!/^[+-]?0*$/.test(subcommand)) return own.startsWith('*2') && theirs.startsWith('*2');
      return scanText(own) === scanText(theirs);
    case 'RANDOMKEY':
      return own.startsWith('$') && theirs.startsWith('$') && !own.startsWith('$-1');
    case 'MEMORY':
      return own.startsWith(':') && theirs.startsWith(':');
    case 'OBJECT':
      // Redis uses the encoding `raw` after APPEND, and shares small integers between keys.
      if (subcommand === 'ENCODING') return theirs === '$3\r\nraw\r\n';
      return /^:\d+\r\n$/.test(own) && /^:\d+\r\n$/.test(theirs);
    default:
      return false;
  }
}

function areClose(own: ByteString, theirs: ByteString): boolean {
  const [first, second] = [own, theirs].map((reply) => Number(reply.slice(1)));
  if (first === undefined || second === undefined || first < 0 || second < 0) return false;
  return Math.abs(first - second) <= clockToleranceMs;
}

/** Returns the cursor and the sorted keys. */
function scanText(reply: ByteString): string {
  const cursorAt = reply.indexOf('\r\n') + 2;
  const itemsAt = replyEnd(reply, cursorAt) ?? reply.length;
  return `${reply.slice(cursorAt, itemsAt)} ${sortedItems(reply.slice(itemsAt)).join()}`;
}

function listOf(requests: readonly (readonly ByteString[])[], end: number): string {
  return requests
    .slice(Math.max(0, end - 15), end + 1)
    .map((request) => JSON.stringify(request))
    .join('\n');
}
