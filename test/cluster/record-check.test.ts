import { beforeEach, expect, test } from 'vitest';
import { RecordCheck } from '../../src/cluster/membership.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { NO_REPLICA, replicaOf, termOf } from '../../src/raft/types.ts';
import { type ErrorReply, error } from '../../src/resp/reply.ts';

/** The replica of partition 0, which another node leads, and a partition that this node leads. */
const partitionOf = (id: number) => ({
  id,
  ready: id > 0,
  raft: { term: termOf(3), leader: replicaOf(1, 1) },
});

let meta: ReturnType<typeof partitionOf>;
let led: ReturnType<typeof partitionOf>;
let check: RecordCheck;
/** Ends each catch-up with partition 0 that the check has started. */
let catchUps: ((failure?: ErrorReply) => void)[];

beforeEach(() => {
  [meta, led] = [partitionOf(0), partitionOf(1)];
  catchUps = [];
  check = new RecordCheck(seen(meta), (done) => catchUps.push(done));
});

/** The check uses only these properties of a partition. */
function seen(partition: ReturnType<typeof partitionOf>): Partition {
  return partition as unknown as Partition;
}

function look(count = 1): void {
  for (let second = 0; second < count; second += 1) check.check([seen(meta), seen(led)]);
}

const isCurrent = (): boolean => check.isCurrent(seen(led));

test('the record is used only after the replica of partition 0 has caught up', () => {
  look(2);
  expect([catchUps.length, isCurrent()]).toEqual([1, false]);
  catchUps[0]?.(error('CLUSTERDOWN'));
  expect(isCurrent()).toBe(false);
  look();
  catchUps[1]?.();
  expect(isCurrent()).toBe(true);
  look();
  expect(catchUps).toHaveLength(2);
});

test('the leader of partition 0 always has the current record for it', () => {
  meta.ready = true;
  expect(check.isCurrent(seen(meta))).toBe(true);
});

test('a leader checks the record again in each new term', () => {
  look();
  catchUps[0]?.();
  expect(isCurrent()).toBe(true);
  led.raft.term = termOf(4);
  expect(isCurrent()).toBe(false);
});

test('a check that began in an earlier term does not count for a later one', () => {
  look();
  led.raft.term = termOf(4);
  look();
  catchUps[0]?.();
  expect(isCurrent()).toBe(false);
  look();
  catchUps[1]?.();
  expect(isCurrent()).toBe(true);
});

test('a leader that cannot catch up transfers its partition to another node', () => {
  const hasTimedOut = (): boolean => check.hasTimedOut(seen(led));
  look(10);
  expect(hasTimedOut()).toBe(false);
  look();
  expect(hasTimedOut()).toBe(true);
  led.raft.term = termOf(4);
  look();
  expect(hasTimedOut()).toBe(false);
});

test('a node that finds no leader of partition 0 stops using its record after a while', () => {
  look();
  catchUps[0]?.();
  meta.raft.leader = NO_REPLICA;
  look(10);
  expect(isCurrent()).toBe(true);
  look();
  expect(isCurrent()).toBe(false);
});
