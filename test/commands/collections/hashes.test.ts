import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { encodeReply } from '../../../src/resp/reply.ts';
import { OnePartition } from '../one-partition.ts';

function tokenOf(partition: OnePartition, key: string): number | undefined {
  return partition.keyspace.find(0, key)?.token;
}

test('creating a hash grants a token, and later changes keep the token and the expiry', () => {
  const partition = new OnePartition();
  partition.run('SET', 'other', 'x');
  partition.run('HINCRBY', 'lock', 'owner', '1');
  expect(tokenOf(partition, 'lock')).toBe(2);
  partition.run('PEXPIRE', 'lock', '5000');
  partition.run('HINCRBY', 'lock', 'owner', '1');
  partition.run('HSET', 'lock', 'mode', 'read');
  expect(tokenOf(partition, 'lock')).toBe(2);
  expect(partition.run('PTTL', 'lock')).toMatchObject({ value: 5000 });
  expect(partition.run('HDEL', 'lock', 'owner', 'mode')).toMatchObject({ value: 2 });
  expect(partition.run('EXISTS', 'lock')).toMatchObject({ value: 0 });
  partition.run('HINCRBY', 'lock', 'owner', '1');
  expect(tokenOf(partition, 'lock')).toBe(3);
});

test('KGET returns the token of a hash and no owner', () => {
  const partition = new OnePartition();
  partition.run('HSET', 'lock', 'owner', '1');
  expect(encodeReply(partition.run('KGET', 'lock'), 2)).toContain(
    '$5\r\nowner\r\n$-1\r\n$5\r\ntoken\r\n:1\r\n$6\r\nttl-ms\r\n:-1\r\n',
  );
});

test('SET replaces a hash with a new token, even if the value has the same bytes', () => {
  const partition = new OnePartition();
  partition.run('HSET', 'k', 'f', '1');
  partition.run('SET', 'k', partition.keyspace.find(0, 'k')?.value ?? '');
  expect(tokenOf(partition, 'k')).toBe(2);
  expect(partition.run('TYPE', 'k')).toMatchObject({ text: 'string' });
});

test.each([
  'KEXTEND h me 1000',
  'KUNLOCK h me',
  'DELIFEQ h me',
  'SET h me IFEQ me',
  'SET h me IFNE me',
])('%s fails for a hash', (line) => {
  const partition = new OnePartition();
  partition.run('HSET', 'h', 'f', '1');
  expect(partition.runLine(line)).toMatchObject({ text: expect.stringMatching(/^WRONGTYPE /) });
  expect(tokenOf(partition, 'h')).toBe(1);
});

test('DELEX deletes a hash only without a condition', () => {
  const partition = new OnePartition();
  partition.run('HSET', 'h', 'f', '1');
  const text = 'ERR Key should be of string type if conditions are specified';
  expect(partition.run('DELEX', 'h', 'IFEQ', 'f')).toEqual({ kind: 'error', text });
  expect(partition.run('DELEX', 'h')).toMatchObject({ value: 1 });
});

test('a hash that exceeds a limit is not changed', () => {
  const partition = new OnePartition();
  for (let start = 0; start < limits.elementCountMax; start += 1_000) {
    const fields = Array.from({ length: 1_000 }, (_, at) => [`${start + at}`, 'v']);
    partition.run('HSET', 'h', ...fields.flat());
  }
  expect(partition.run('HSET', 'h', 'more', 'v')).toMatchObject({ kind: 'error' });
  expect(partition.run('HLEN', 'h')).toMatchObject({ value: limits.elementCountMax });
  const long = 'v'.repeat(limits.valueBytesMax - 10);
  const count = limits.collectionBytesMax / limits.valueBytesMax;
  for (let at = 0; at < count; at += 1) partition.run('HSET', 'long', `${at}`, long);
  expect(partition.run('HSET', 'long', 'g', 'v'.repeat(200))).toMatchObject({ kind: 'error' });
  expect(partition.run('HLEN', 'long')).toMatchObject({ value: count });
});

test.each(['HSET', 'SADD', 'ZADD'])(
  '%s refuses long elements, which a Map finds slowly',
  (name) => {
    const partition = new OnePartition();
    const script = `return redis.call('${name}', KEYS[1], ${name === 'SADD' ? '' : '1,'} ARGV[1])`;
    const addElement = (length: number) =>
      partition.run('EVAL', script, '1', 'k', 'x'.repeat(length));
    expect(addElement(limits.keyBytesMax)).toMatchObject({ value: 1 });
    expect(addElement(limits.keyBytesMax + 1)).toMatchObject({
      text: expect.stringContaining(`longer than ${limits.keyBytesMax} bytes`),
    });
  },
);
