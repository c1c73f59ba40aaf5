import { expect, test } from 'vitest';
import { encodeReply } from '../../../src/resp/reply.ts';
import { OnePartition } from '../one-partition.ts';

function ask(partition: OnePartition, line: string): string {
  return encodeReply(partition.runLine(line), 2).trim();
}

test('KFENCE accepts the largest token of a resource again, and refuses smaller ones', () => {
  const partition = new OnePartition();
  partition.advanceClock(1);
  expect(ask(partition, 'KFENCE disk 7')).toBe(':1');
  expect(ask(partition, 'KFENCE disk 7')).toBe(':1');
  expect(ask(partition, 'KFENCE disk 6')).toBe(':0');
  expect(ask(partition, 'KFENCE other 6')).toBe(':1');
  expect(ask(partition, 'KFENCE disk 9007199254740993')).toBe(':1');
  expect(ask(partition, 'KFENCE disk 9007199254740992')).toBe(':0');
});

test('KFENCE rejects a token that is no integer', () => {
  const partition = new OnePartition();
  expect(ask(partition, 'KFENCE disk x')).toMatch(/^-ERR value is not an integer/);
});

test('KFENCE keeps its tokens apart from keys, until the database is flushed', () => {
  const partition = new OnePartition();
  partition.advanceClock(1);
  ask(partition, 'KFENCE disk 7');
  for (const line of ['DBSIZE', 'EXISTS disk fence:disk']) expect(ask(partition, line)).toBe(':0');
  expect(ask(partition, 'KEYS *')).toBe('*0');
  expect(ask(partition, 'SCAN 0')).toMatch(/\*0$/);
  ask(partition, 'DEL disk');
  ask(partition, 'SELECT 1');
  ask(partition, 'FLUSHDB');
  ask(partition, 'SELECT 0');
  expect(ask(partition, 'KFENCE disk 6')).toBe(':0');
  ask(partition, 'FLUSHDB');
  expect(ask(partition, 'KFENCE disk 6')).toBe(':1');
  ask(partition, 'FLUSHALL');
  expect(ask(partition, 'KFENCE disk 5')).toBe(':1');
});
