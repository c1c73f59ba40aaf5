import { expect, test } from 'vitest';
import { encodeReply } from '../../../src/resp/reply.ts';
import { OnePartition } from '../one-partition.ts';

test('creating a sorted set grants a token, and changes keep the token and the expiry', () => {
  const partition = new OnePartition();
  const token = (): number | undefined => partition.keyspace.find(0, 'lock')?.token;
  partition.run('SET', 'other', 'x');
  partition.run('ZADD', 'lock', '1', 'owner');
  expect(token()).toBe(2);
  partition.run('PEXPIRE', 'lock', '5000');
  partition.run('ZINCRBY', 'lock', '1', 'owner');
  partition.run('ZADD', 'lock', '1', 'waiter');
  expect(token()).toBe(2);
  expect(partition.run('PTTL', 'lock')).toMatchObject({ value: 5000 });
  expect(partition.run('ZREMRANGEBYSCORE', 'lock', '-inf', '+inf')).toMatchObject({ value: 2 });
  expect(partition.run('EXISTS', 'lock')).toMatchObject({ value: 0 });
  partition.run('ZADD', 'lock', '1', 'owner');
  expect(token()).toBe(3);
});

test.each([
  ['0.1', '0.1'],
  ['1795257603.123', '1795257603.123'],
  ['1e-7', '1e-07'],
  ['-inf', '-inf'],
])('the score %s is printed as %s', (score, text) => {
  const partition = new OnePartition();
  partition.run('ZADD', 'z', score, 'm');
  const reply = partition.run('ZSCORE', 'z', 'm');
  expect(encodeReply(reply, 2)).toBe(`$${text.length}\r\n${text}\r\n`);
  expect(encodeReply(reply, 3)).toBe(`,${text}\r\n`);
});

test('adding fractional scores rounds like Redis', () => {
  const partition = new OnePartition();
  partition.run('ZADD', 'z', '0.1', 'm');
  expect(partition.run('ZINCRBY', 'z', '0.2', 'm')).toEqual({ kind: 'double', value: 0.1 + 0.2 });
});
