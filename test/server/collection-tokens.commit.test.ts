import { afterAll, beforeAll, beforeEach, describe, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

let server: ServerProcess;
let client: Connection;
let other: Connection;

beforeAll(async () => {
  server = await startServer({ args: ['--max-ttl', '60'] });
  [client, other] = [await Connection.open(server.port), await Connection.open(server.port)];
});

beforeEach(() => client.send('FLUSHALL'));

afterAll(async () => {
  client?.close();
  other?.close();
  await server?.stop();
});

/** Runs commands that are separated by semicolons, and returns the last reply. */
async function run(lines: string, sender = client): Promise<unknown> {
  let reply: unknown;
  for (const line of lines.split('; ')) reply = await sender.send(...line.split(' '));
  return reply;
}

async function tokenAfter(lines: string, sender = client): Promise<number> {
  await run(lines, sender);
  const fields = (await run('KGET k')) as unknown[];
  return Number(fields[fields.indexOf('token') + 1]);
}

describe.each([
  ['packed', 'A'],
  ['large', 'A'.repeat(500)],
])('a %s collection', (_name, a) => {
  test.each([
    ['HSET k A 1', 'HSET k B 1; HDEL k A'],
    ['HSET k owner A', 'HSET k owner B'],
    ['HINCRBY k A 1', 'HINCRBY k A -1; HINCRBY k B 1'],
    ['ZADD k 1 A 1 write', 'ZREM k write; ZADD k 2 B; ZREM k A; ZADD k 2 write'],
    ['ZADD k 1 A 2 B', 'ZREMRANGEBYSCORE k -inf 1; ZADD k 2 write'],
    ['SADD k A', 'SADD k B; SREM k A'],
    ['RPUSH k A B', 'LPOP k'],
  ])('after %s gets a larger token from %s', async (first, second) => {
    const token = await tokenAfter(first.replaceAll(/\bA\b/g, a));
    expect(await tokenAfter(second.replaceAll(/\bA\b/g, a))).toBeGreaterThan(token);
  });

  test('gets a larger token for each new element, but one for a whole acquisition', async () => {
    const first = await tokenAfter(`ZADD k 1 ${a}`);
    const second = await tokenAfter('ZADD k 2 B');
    const replies = await run('MULTI; ZADD k 3 C; KGET k; ZADD k 3 write; KGET k; EXEC');
    const [, third, , fourth] = (replies as unknown[][]).map((lock) => lock[3]);
    expect(second).toBeGreaterThan(first);
    expect(third).toBeGreaterThan(second);
    expect(fourth).toBe(third);
  });

  test.each([
    ['HINCRBY k A 1', 'HINCRBY k A 1; HINCRBY k A -1; PEXPIRE k 5000; HSET k A 3'],
    ['HSET k owner A until 1700000000', 'HSET k owner A until 1700000030'],
    ['ZADD k 1 A 1 write', 'ZREMRANGEBYSCORE k -inf 0; ZADD k 2 A 2 write; ZINCRBY k 1 A'],
    ['RPUSH k A', 'RPUSH k A; RPOP k'],
  ])('after %s keeps its token through %s, on any connection', async (first, second) => {
    const token = await tokenAfter(first.replaceAll(/\bA\b/g, a));
    expect(await tokenAfter(second.replaceAll(/\bA\b/g, a), other)).toBe(token);
  });
});

test('the history shows one lock while the owners of a collection change', async () => {
  await run('HSET history A 1');
  await run('HSET history B 1; HDEL history A; HDEL history B', other);
  const events = (await run('KHISTORY history')) as unknown[][];
  expect(events.map(([, kind]) => kind)).toEqual(['granted', 'released']);
});

describe('--max-ttl', () => {
  test.each([
    'INCR k',
    'DECRBY k 2; INCRBY k 5',
    'SET k 0; INCR k',
    'SET k 7; INCRBY k 0',
    'SET j 0; RENAME j k; INCR k',
    'SET k 0 EX 30; PERSIST k; INCR k',
    'HINCRBY k tokens 1',
    'ZINCRBY k 1 tokens',
    'HSET k tokens 0; HINCRBY k tokens 1',
  ])('never resets the counter of %s', async (lines) => {
    expect(await run(`${lines}; TTL k`)).toBe(-1);
  });

  test.each([
    'SETNX k 1',
    'HSET k A 1',
    'INCR k; EXPIRE k 60; INCR k',
    'SET k 0 EX 60; INCR k',
    'SET k 0; EXPIRE k 60; INCR k',
    'HSET k A 1; EXPIRE k 60; HINCRBY k A 1',
  ])('keeps the expiry after %s', async (lines) => {
    expect(await run(`${lines}; TTL k`)).toBeGreaterThan(0);
  });
});
