import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { allCommands } from '../../../src/policies/hooks.ts';
import { Connection } from '../../harness/connection.ts';
import { Prng } from '../../harness/prng.ts';
import { replyItems } from '../../harness/replies.ts';
import { lacks } from '../../harness/requirements.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';
import { seedOf } from '../../seed.ts';
import { compareReplies } from './collection-comparison.ts';

const size = 3_000;

type Request = readonly string[];

function listRequests(prng: Prng): readonly Request[] {
  const key = (): string => prng.pick(['a', 'b']);
  const value = (): string => `v${prng.below(prng.oneIn(2) ? 5 : 1_000)}`;
  const index = (): number => prng.between(-size - 100, size + 100);
  const count = (): number => prng.below(20);
  const end = (): string => prng.pick(['LEFT', 'RIGHT']);
  const lines = [
    () =>
      `${prng.pick(['LPUSH', 'RPUSHX'])} ${key()} ${Array.from({ length: 30 }, value).join(' ')}`,
    () => `${prng.pick(['LPOP', 'RPOP'])} ${key()} ${count()}`,
    () => `${prng.pick(['BLPOP', 'BRPOP'])} missing ${key()} 1`,
    () => `LINDEX ${key()} ${index()}`,
    () => `LSET ${key()} ${index()} ${value()}`,
    () => `LRANGE ${key()} ${index()} ${index()}`,
    () => `LTRIM ${key()} ${prng.below(3)} ${-1 - prng.below(3)}`,
    () => `LREM ${key()} ${prng.between(-10, 10)} ${value()}`,
    () => `LINSERT ${key()} ${prng.pick(['BEFORE', 'AFTER'])} ${value()} ${value()}`,
    () => `LPOS ${key()} ${value()} RANK ${prng.between(-30, 30)} COUNT ${count()}`,
    () => `LPOS ${key()} ${value()} RANK ${prng.pick([1, -1])} COUNT 0 MAXLEN ${prng.below(size)}`,
    () => `LMOVE ${key()} ${key()} ${end()} ${end()}`,
    () => `BLMOVE ${key()} ${key()} ${end()} ${end()} 1`,
    () => `RPOPLPUSH ${key()} ${key()}`,
    () => `BRPOPLPUSH ${key()} ${key()} 1`,
    () => `${prng.pick(['LMPOP', 'BLMPOP 1'])} 2 missing ${key()} ${end()} COUNT ${count()}`,
    () => `LLEN ${key()}`,
  ];
  return [
    ...['a', 'b'].map((name) => ['RPUSH', name, ...Array.from({ length: size }, value)]),
    ...Array.from({ length: 1_000 }, () => prng.pick(lines)().split(' ')),
    // Always the same gap, until the list has no position left in it.
    ['LSET', 'a', '100', 'pivot'],
    ...Array.from({ length: 300 }, (_, at) => ['LINSERT', 'a', 'AFTER', 'pivot', `${at}`]),
    ...['a', 'b'].map((name) => ['LRANGE', name, '0', '-1']),
  ];
}

/** Redis returns the fields of a large hash in no particular order, so the script sorts them. */
const sortedReply = `
  local all = redis.call(unpack(ARGV))
  if ARGV[1] == 'HSCAN' then all = all[2] end
  table.sort(all)
  return all`;

function hashRequests(prng: Prng): readonly Request[] {
  const field = (): string => `f${prng.below(size * 1.2)}`;
  const lines = [
    () => `${prng.pick(['HSET', 'HMSET'])} h ${field()} ${prng.below(100)} ${field()} x`,
    () => `${prng.pick(['HSETNX', 'HINCRBY', 'HINCRBYFLOAT'])} h ${field()} ${prng.below(100)}`,
    () => `HINCRBYFLOAT h ${field()} 0.${prng.below(1_000)}`,
    () => `${prng.pick(['HGET', 'HEXISTS', 'HSTRLEN'])} h ${field()}`,
    () => `${prng.pick(['HMGET', 'HDEL'])} h ${field()} ${field()}`,
    () => 'HLEN h',
  ];
  const reads = [
    ...['HKEYS h', 'HVALS h', 'HGETALL h', 'HRANDFIELD h 9999', 'HRANDFIELD h 9999 WITHVALUES'],
    ...['HSCAN h 0 COUNT 9999', 'HSCAN h 0 COUNT 9999 MATCH f1*7'],
  ];
  return [
    ['HSET', 'h', ...Array.from({ length: size }, (_, at) => [`f${at}`, `${at}`]).flat()],
    ...Array.from({ length: 2_000 }, () => prng.pick(lines)().split(' ')),
    ...reads.map((line) => ['EVAL', sortedReply, '1', 'h', ...line.split(' ')]),
  ];
}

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

  test.each(['list', 'hash'])('no %s command is missing, except SORT', async (name) => {
    const reply = await redis.sendRaw('COMMAND', 'LIST', 'FILTERBY', 'ACLCAT', name);
    const theirs = replyItems(reply).map((item) => item.split('\r\n')[1]);
    const missing = theirs.filter((each) => !allCommands.some((own) => own.name === each));
    expect(theirs.length).toBeGreaterThan(10);
    expect(missing.sort()).toEqual(name === 'list' ? ['sort', 'sort_ro'] : []);
  });

  describe.each([2, 3] as const)('in RESP%d', (protocol) => {
    test.for([
      ['lists', listRequests],
      ['hashes', hashRequests],
    ] as const)('random commands for large %s get the same replies', async ([, requestsOf]) => {
      await redis.sendRaw('HELLO', String(protocol));
      await compareReplies(redis, requestsOf(new Prng(seedOf() + protocol)), protocol);
    });
  });
});
