import { expect, test } from 'vitest';
import { tokenFloorAt } from '../../../src/recovery/clock-tokens.ts';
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
});

function lock(partition: OnePartition, owner: string): string {
  return ask(partition, `KLOCK job ${owner} 60000`).slice(1);
}

test.each(['FLUSHDB', 'FLUSHALL'])('after %s, KFENCE rejects every earlier token', (flush) => {
  const partition = new OnePartition();
  for (const owner of ['first', 'second', 'third']) {
    const token = lock(partition, owner);
    expect(ask(partition, `KFENCE disk ${token}`)).toBe(':1');
    ask(partition, flush);
    expect(ask(partition, `KFENCE disk ${token}`)).toBe(':0');
    expect(ask(partition, `KFENCE unseen ${token}`)).toBe(':0');
    expect(ask(partition, 'DBSIZE')).toBe(':0');
  }
});

test('a flush fences the holders of a database in which KFENCE has seen no token', () => {
  const partition = new OnePartition();
  const token = lock(partition, 'first');
  ask(partition, 'FLUSHDB');
  expect(ask(partition, `KFENCE disk ${token}`)).toBe(':0');
  ask(partition, 'SELECT 1');
  expect(ask(partition, `KFENCE disk ${token}`)).toBe(':1');
});

test('a flush rejects no token of another partition that counts without the clock', () => {
  const partition = new OnePartition({ owns: (keys) => keys.length < 2 });
  lock(partition, 'first');
  ask(partition, 'FLUSHDB');
  expect(ask(partition, 'KFENCE disk 1')).toBe(':1');
});

test.each([
  { clock: 'is a minute behind the tokens', lostMs: 60_000, reply: ':1' },
  { clock: 'shows 1970', lostMs: Date.UTC(2027, 0), reply: ':1' },
  { clock: 'is a second behind the tokens', lostMs: 1_000, reply: ':0' },
])('a flush of several partitions, if the clock $clock', ({ lostMs, reply }) => {
  let wallMs = Date.UTC(2027, 0);
  const tokenFloor = () => tokenFloorAt(wallMs);
  const partition = new OnePartition({ owns: (keys) => keys.length < 2, tokenFloor });
  // Another partition that has had fewer grants would issue this token after the flush.
  const token = lock(partition, 'first');
  wallMs -= lostMs;
  ask(partition, 'FLUSHDB');
  expect(ask(partition, `KFENCE disk ${token}`)).toBe(reply);
});
