import { expect, test } from 'vitest';
import { array, bulk, encodeReply } from '../../../src/resp/reply.ts';
import { OnePartition } from '../one-partition.ts';

/** Returns the numbers of an array reply, or the text of any other reply. */
function ask(partition: OnePartition, line: string): readonly number[] | string {
  const reply = partition.runLine(line);
  if (reply.kind !== 'array') return encodeReply(reply, 2).trim();
  return reply.items.map((item) => (item.kind === 'integer' ? Number(item.value) : Number.NaN));
}

function onePartition(leaseGuardPercent = 0): OnePartition {
  const partition = new OnePartition({ leaseGuardPercent });
  partition.advanceClock(1);
  return partition;
}

test('CL.THROTTLE replies as in the documentation of redis-cell', () => {
  expect(ask(onePartition(), 'CL.THROTTLE user123 15 30 60')).toEqual([0, 16, 15, -1, 2]);
});

test.each([0, 10])('CL.THROTTLE refuses what exceeds the burst (lease guard %i %%)', (guard) => {
  const partition = onePartition(guard);
  const take = (quantity: number): unknown => ask(partition, `CL.THROTTLE a 4 10 10 ${quantity}`);
  // More than the burst is never possible, so there is no time after which to try again.
  expect(take(6)).toEqual([1, 5, 5, -1, 0]);
  expect(take(1)).toEqual([0, 5, 4, -1, 1]);
  expect(take(4)).toEqual([0, 5, 0, -1, 5]);
  expect(take(1)).toEqual([1, 5, 0, 1, 5]);
  partition.advanceClock(3_000);
  expect(take(1)).toEqual([0, 5, 2, -1, 3]);
  partition.advanceClock(100);
  expect(take(1)).toEqual([0, 5, 1, -1, 4]);
  expect(take(0)).toEqual([0, 5, 1, -1, 4]);
  expect(take(5)).toEqual([1, 5, 1, 4, 4]);
  partition.advanceClock(3_900);
  expect(take(0)).toEqual([0, 5, 5, -1, 0]);
  expect(take(5)).toEqual([0, 5, 0, -1, 5]);
});

test('CL.THROTTLE stores nothing once the whole burst is available again', () => {
  const partition = onePartition();
  ask(partition, 'CL.THROTTLE a 4 1 1');
  expect(ask(partition, 'PTTL a')).toBe(':1000');
  partition.advanceClock(1_000);
  expect(ask(partition, 'EXISTS a')).toBe(':0');
  ask(partition, 'CL.THROTTLE a 4 1 1 0');
  expect(ask(partition, 'EXISTS a')).toBe(':0');
});

test('a rate limit is a key, but not a lock', () => {
  const partition = onePartition();
  const take = (): unknown => ask(partition, 'CL.THROTTLE a 4 1 1');
  take();
  take();
  expect(ask(partition, 'PTTL a')).toBe(':2000');
  expect(partition.runLine('KLOCKS')).toEqual(array([bulk('0'), array([])]));
  expect(ask(partition, 'DEL a')).toBe(':1');
  take();
  partition.advanceClock(1_000);
  expect(ask(partition, 'EXISTS a')).toBe(':0');
  expect(partition.runLine('KHISTORY a')).toEqual(array([]));
  const { events } = partition.keyspace.history.counts;
  expect(Object.values(events).filter((count) => count > 0)).toEqual([]);
});

test.each([
  ['a x 1 1', "Cell error: Store error: Couldn't parse as integer: x"],
  ['a 1 0 1', 'Cell error: Store error: Zero rates are not supported'],
  ['a 1 1 0', 'Cell error: Store error: Zero rates are not supported'],
  ['a 1 -1 1', 'ERR value is out of range, must be positive'],
  ['a 9223372036854775807 1 1', 'ERR value is not an integer or out of range'],
  ['a 1 1 1 1 1', 'ERR syntax error'],
  ['lock 1 1 1', 'ERR value is not an integer or out of range'],
  ['hash 1 1 1', 'WRONGTYPE Operation against a key holding the wrong kind of value'],
])('CL.THROTTLE %s returns an error and changes nothing', (args, message) => {
  const partition = onePartition();
  ask(partition, 'SET lock me');
  ask(partition, 'HSET hash a b');
  expect(ask(partition, `CL.THROTTLE ${args}`)).toBe(`-${message}`);
  expect(ask(partition, 'DBSIZE')).toBe(':2');
});
