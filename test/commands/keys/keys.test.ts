import { describe, expect, test } from 'vitest';
import { dbsize, keys, randomkey } from '../../../src/commands/keys/keys.ts';
import {
  bulk,
  bulks,
  encodeReply,
  error,
  integer,
  NULL,
  type Reply,
} from '../../../src/resp/reply.ts';
import { OnePartition } from '../one-partition.ts';

function text(reply: Reply): string {
  return encodeReply(reply, 2).replaceAll('\r\n', ' ').trim();
}

function scanAll(partition: OnePartition, ...options: string[]): string[] {
  const found: string[] = [];
  let cursor = '0';
  do {
    const reply = partition.run('SCAN', cursor, ...options);
    if (reply.kind !== 'array') throw new TypeError('SCAN did not return an array');
    const [next, page] = reply.items;
    if (next?.kind !== 'bulk' || page?.kind !== 'array')
      throw new TypeError('the reply of SCAN is malformed');
    cursor = next.value;
    for (const item of page.items) if (item.kind === 'bulk') found.push(item.value);
  } while (cursor !== '0');
  return found.sort();
}

describe('SCAN', () => {
  test('returns every key exactly once, whatever the COUNT', () => {
    const partition = new OnePartition();
    const names = Array.from({ length: 57 }, (_, at) => `k${at}`).sort();
    for (const name of names) partition.run('SET', name, 'v');
    for (const count of ['1', '7', '1000']) {
      expect(scanAll(partition, 'COUNT', count)).toEqual(names);
    }
    expect(scanAll(partition)).toEqual(names);
    expect(scanAll(partition, 'MATCH', 'k5?')).toEqual(names.filter((name) => /^k5.$/.test(name)));
    expect(scanAll(partition, 'TYPE', 'list')).toEqual([]);
  });

  test('omits expired keys and keys in other databases', () => {
    const partition = new OnePartition();
    partition.advanceClock(1);
    partition.runLine('SET here 1');
    partition.runLine('SET gone 1 PX 10');
    partition.session.db = 3;
    partition.runLine('SET elsewhere 1');
    partition.session.db = 0;
    partition.advanceClock(10);
    expect(scanAll(partition)).toEqual(['here']);
  });
});

describe('a pattern that takes quadratic time', () => {
  const refusal = '-ERR matching a long key against this pattern takes too long';
  const pattern = `*${'a'.repeat(30_000)}b`;

  test.each([
    ['KEYS', pattern],
    ['SCAN', '0', 'MATCH', pattern],
  ])("is rejected by %s if the database contains a long key that doesn't match", (...request) => {
    const partition = new OnePartition();
    partition.run('SET', 'a'.repeat(60_000), 'v');
    expect(text(partition.run(...request))).toBe(refusal);
    partition.run('FLUSHALL');
    partition.run('SET', `${'a'.repeat(30_000)}b`, 'v');
    expect(text(partition.run(...request))).toContain('aaab');
  });

  test('is rejected if at least one partition rejects it', () => {
    const refused = error(refusal.slice(1));
    expect(keys.runs === 'every' && keys.merge([bulks(['a']), refused])).toBe(refused);
  });
});

describe('database-wide commands', () => {
  test('FLUSHDB clears one database, and FLUSHALL clears all of them', () => {
    const partition = new OnePartition();
    for (const db of [0, 3]) {
      partition.session.db = db;
      partition.runLine('SET a 1');
    }
    partition.runLine('FLUSHDB');
    expect(text(partition.runLine('DBSIZE'))).toBe(':0');
    partition.session.db = 0;
    expect(text(partition.runLine('DBSIZE'))).toBe(':1');
    partition.runLine('FLUSHALL ASYNC');
    expect(text(partition.runLine('DBSIZE'))).toBe(':0');
  });

  test('flushing a server that has granted no token has no effect', () => {
    const partition = new OnePartition();
    const before = partition.keyspace.committed.stateDigest;
    partition.runLine('FLUSHALL');
    expect(partition.keyspace.committed.stateDigest).toBe(before);
    expect(partition.keyspace.oldestPendingIndex).toBe(0);
  });

  test('FLUSHALL does not reset the tokens', () => {
    const partition = new OnePartition();
    partition.advanceClock(1);
    partition.runLine('KLOCK a me 1000');
    partition.runLine('FLUSHALL');
    // The floor of KFENCE takes a token in each of the 16 databases.
    expect(text(partition.runLine('KLOCK a me 1000'))).toBe(':18');
  });

  test('RANDOMKEY eventually returns every key', () => {
    const partition = new OnePartition();
    expect(text(partition.runLine('RANDOMKEY'))).toBe('$-1');
    for (const name of ['a', 'b', 'c']) partition.run('SET', name, 'v');
    const seen = new Set<string>();
    for (let at = 0; at < 100; at += 1) {
      partition.advanceClock(1);
      seen.add(text(partition.runLine('RANDOMKEY')));
    }
    expect([...seen].sort()).toEqual(['$1 a', '$1 b', '$1 c']);
  });
});

describe('the replies from several partitions', () => {
  test('are merged', () => {
    if (dbsize.runs !== 'every' || keys.runs !== 'every' || randomkey.runs !== 'every') {
      throw new TypeError('these commands run on every partition');
    }
    expect(dbsize.merge([integer(2), integer(3)])).toEqual(integer(5));
    expect(keys.merge([bulks(['a']), bulks([]), bulks(['b', 'c'])])).toEqual(
      bulks(['a', 'b', 'c']),
    );
    expect(randomkey.merge([NULL, NULL])).toEqual(NULL);
    expect(randomkey.merge([NULL, bulk('k')])).toEqual(bulk('k'));
  });
});

describe('OBJECT and MEMORY', () => {
  test('OBJECT ENCODING returns the same encodings as Redis', () => {
    const partition = new OnePartition();
    partition.run('MSET', 'int', '12', 'embstr', 'x'.repeat(44), 'raw', 'x'.repeat(45));
    for (const name of ['int', 'embstr', 'raw']) {
      expect(partition.run('OBJECT', 'ENCODING', name)).toEqual(bulk(name));
    }
    expect(text(partition.runLine('OBJECT ENCODING none'))).toBe('$-1');
  });

  test('MEMORY USAGE grows with the size of the value', () => {
    const partition = new OnePartition();
    partition.run('MSET', 'a', '', 'b', 'x'.repeat(1000));
    const usage = (key: string): number => {
      const reply = partition.run('MEMORY', 'USAGE', key);
      return reply.kind === 'integer' ? Number(reply.value) : -1;
    };
    expect(usage('b') - usage('a')).toBe(1000);
    expect(usage('none')).toBe(-1);
  });
});
