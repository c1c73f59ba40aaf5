import { describe, expect, test } from 'vitest';
import type { ControlMessage } from '../../src/cluster/control-message.ts';
import { MemberMemories } from '../../src/cluster/member-memory.ts';
import { type Member, recordMember } from '../../src/cluster/member-record.ts';
import { outOfMemory } from '../../src/commands/context.ts';
import { takeCheckpoint } from '../../src/keyspace/checkpoint.ts';
import { Collection } from '../../src/keyspace/collections/collection.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { NEVER } from '../../src/keyspace/lease.ts';
import { effectiveBytesMax, Memory, usableHeapBytes } from '../../src/node/memory.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { callerWith } from '../caller.ts';

const megabyte = 1024 * 1024;

/** The measurement uses only these properties of a partition. */
function partitionOf(id: number, logBytes = 0): Partition {
  const keyspace = new Keyspace(new CommittedState(1), { leaseGuardPercent: 0 });
  return { id, ready: true, keyspace, raft: { logBytes } } as unknown as Partition;
}

let lastIndex = 0;

function commit({ keyspace }: Partition): void {
  lastIndex += 1;
  keyspace.seal(lastIndex);
  keyspace.commit(lastIndex, 0);
}

function fill(partition: Partition, bytes: number): void {
  for (let at = 0; at < bytes; at += megabyte) {
    partition.keyspace.put(0, `key${at}`, 'x'.repeat(megabyte), NEVER);
  }
  commit(partition);
}

describe('the memory of a node', () => {
  function memoryOf(
    partitions: readonly Partition[],
    bytesMax: number,
    { heapBytesMax = Infinity, ownBytesMax = Infinity, connectionBytes = 0 } = {},
  ) {
    const lines: string[] = [];
    const memory = new Memory({
      partitions,
      smallest: () => ({ nodeId: 2, bytesMax }),
      ownBytesMax: () => ownBytesMax,
      connectionBytes: () => connectionBytes,
      heapBytesMax,
      log: (message, _, level = 'info') => lines.push(`${level} ${message}`),
    });
    memory.update();
    return { memory, lines };
  }

  test('limits all partitions together, including the log but not the meta group', () => {
    const partitions = [partitionOf(0), partitionOf(1), partitionOf(2, 3 * megabyte)];
    for (const partition of partitions) fill(partition, 4 * megabyte);
    const isFull = () => partitions.map(({ keyspace }) => keyspace.isFull);
    memoryOf(partitions, 17 * megabyte);
    expect(isFull()).toEqual([false, false, false]);
    memoryOf(partitions, 14 * megabyte);
    expect(isFull()).toEqual([false, true, true]);
  });

  test("counts connections towards the node's own limit, not that of a smaller member", () => {
    const partition = partitionOf(1);
    fill(partition, megabyte);
    const connectionBytes = 20 * megabyte;
    memoryOf([partition], 10 * megabyte, { connectionBytes, ownBytesMax: 30 * megabyte });
    expect(partition.keyspace.isFull).toBe(false);
    memoryOf([partition], 10 * megabyte, { connectionBytes, ownBytesMax: 20 * megabyte });
    expect(partition.keyspace.isFull).toBe(true);
  });

  test('keeps a reserve for locks that a long log cannot use up', () => {
    const partition = partitionOf(1, 100 * megabyte);
    const grantsLock = () => {
      const savepoint = partition.keyspace.savepoint();
      partition.keyspace.put(0, 'lock', 'owner', 5_000);
      const fits = partition.keyspace.fitsReserve(savepoint);
      partition.keyspace.rollback(savepoint);
      return fits;
    };
    fill(partition, 10 * megabyte);
    memoryOf([partition], 10 * megabyte);
    expect([partition.keyspace.isFull, grantsLock()]).toEqual([true, true]);
    fill(partition, 20 * megabyte);
    memoryOf([partition], 10 * megabyte);
    expect([partition.keyspace.isFull, grantsLock()]).toEqual([true, false]);
  });

  test("keeps no reserve for locks whose strings would be on V8's heap", () => {
    const partition = partitionOf(1);
    const { keyspace } = partition;
    fill(partition, megabyte);
    memoryOf([partition], 100 * megabyte, { heapBytesMax: megabyte });
    const heldBytes = keyspace.committed.longLeaseBytes;
    let grantedBytes = 0;
    for (let bytes = 64; bytes <= 1_024; bytes += 64) {
      const savepoint = keyspace.savepoint();
      keyspace.enter(callerWith(), `1000:${'x'.repeat(8)}:${Number.MAX_SAFE_INTEGER.toString(36)}`);
      keyspace.put(0, `lock${bytes}`.padEnd(40), 'x'.repeat(bytes - 40), 5_000);
      if (keyspace.fitsReserve(savepoint)) grantedBytes = bytes;
      else keyspace.rollback(savepoint);
    }
    commit(partition);
    expect(grantedBytes).toBeGreaterThanOrEqual(384);
    expect(keyspace.committed.longLeaseBytes).toBe(heldBytes);
  });

  test("is also full once long values take up too much of V8's heap", () => {
    const partition = partitionOf(1);
    partition.keyspace.put(0, 'k', 'x'.repeat(5 * megabyte), NEVER);
    commit(partition);
    memoryOf([partition], 100 * megabyte, { heapBytesMax: 20 * megabyte });
    expect(partition.keyspace.isFull).toBe(false);
    const { memory, lines } = memoryOf([partition], 100 * megabyte, {
      heapBytesMax: 10 * megabyte,
    });
    expect(partition.keyspace.isFull).toBe(true);
    expect(effectiveBytesMax(memory.status)).toBe(4 * megabyte);
    expect(lines).toEqual([expect.stringMatching(/^warn memory is full.*V8's heap/)]);
    expect(outOfMemory(partition.keyspace).text).toMatch(/^OOM .* 'maxmemory'\. .*V8's heap/);
    const small = memoryOf([partition], megabyte, { heapBytesMax: 10 * megabyte });
    expect(effectiveBytesMax(small.memory.status)).toBe(megabyte);
    expect(outOfMemory(partition.keyspace).text).not.toContain('heap');
  });

  test('counts old versions of a collection until a checkpoint has freed them', () => {
    const partition = partitionOf(1);
    const { keyspace } = partition;
    const { memory } = memoryOf([partitionOf(0), partition], 100 * megabyte, {
      heapBytesMax: 3 * megabyte,
    });
    /** Sets the scores of the first members, and returns whether that is allowed. */
    const update = (count: number): boolean => {
      const savepoint = keyspace.savepoint();
      const lease = keyspace.find(0, 'z');
      const draft = (lease?.elements ?? new Collection('zset')).draft();
      for (let at = 0; at < count; at += 1) draft.setScore(`${at}`, lastIndex);
      keyspace.putCollection(0, 'z', draft, lease);
      const isAllowed = !keyspace.isFull || keyspace.fitsReserve(savepoint);
      commit(partition);
      memory.update();
      return isAllowed;
    };
    update(5_000);
    Array.from(takeCheckpoint(keyspace.committed).changes);
    const { heapBytes } = memory.status;
    update(100);
    expect([memory.status.heapBytes, memory.findRetaining()]).toEqual([heapBytes, undefined]);
    update(2_000);
    expect(memory.findRetaining()).toBe(partition);
    expect([keyspace.isFull, update(5_000), update(1)]).toEqual([true, true, false]);
    const { changes } = takeCheckpoint(keyspace.committed);
    expect(memory.status.heapBytes).toBeGreaterThan(1.8 * heapBytes);
    Array.from(changes);
    memory.update();
    expect([memory.status.heapBytes, keyspace.isFull]).toEqual([heapBytes, false]);
  });

  test('takes the share of a small heap from its old generation', () => {
    expect(usableHeapBytes('--max-old-space-size=999 --max_old_space_size=128')).toBe(
      96 * megabyte,
    );
  });

  test('reports once that it is full, even at startup, and once that it has room again', () => {
    const partition = partitionOf(1);
    fill(partition, 10 * megabyte);
    const { memory, lines } = memoryOf([partition], 9 * megabyte);
    memory.update();
    expect(lines).toEqual([
      'warn memory is full: refusing commands that add data, except for locks',
    ]);
    partition.keyspace.flush(0);
    commit(partition);
    memory.update();
    memory.update();
    expect(lines.slice(1)).toEqual(['info memory is available again: accepting all commands']);
  });
});

describe('the smallest maxmemory of all members', () => {
  const members: readonly Member[] = [1, 2, 3].map((nodeId) => ({
    nodeId,
    role: 'voter',
    incarnation: 1,
    address: `host${nodeId}:1`,
  }));

  /** Nodes 1 to 3 with one meta group, which node 1 leads. */
  function cluster(bytesMax: number[]) {
    const meta = partitionOf(0);
    const followed = { ...meta, ready: false } as Partition;
    for (const member of members) recordMember(meta.keyspace, member);
    commit(meta);
    const unreachable = new Set<number>();
    const nodes: MemberMemories[] = bytesMax.map((_, at) => nodeOf(at + 1));
    function nodeOf(nodeId: number): MemberMemories {
      return new MemberMemories({
        nodeId,
        meta: nodeId === 1 ? meta : followed,
        ownBytesMax: () => bytesMax[nodeId - 1] ?? 0,
        pass: (request: ControlMessage) => {
          if (request.kind === 'maxmemory' && !unreachable.has(nodeId)) nodes[0]?.record(request);
        },
        onProgress: () => undefined,
      });
    }
    const look = (of = members) => {
      for (let round = 0; round < 2; round += 1) {
        for (const node of nodes) node.check(of);
        if (meta.keyspace.effectCount > 0) commit(meta);
      }
      return nodes.map(({ smallest }) => smallest.bytesMax);
    };
    return { look, unreachable, restart: (nodeId: number) => (nodes[nodeId - 1] = nodeOf(nodeId)) };
  }

  test('applies to all members, even after CONFIG SET on one of them', () => {
    const bytesMax = [300, 100, 200];
    const { look } = cluster(bytesMax);
    expect(look()).toEqual([100, 100, 100]);
    bytesMax[1] = 400;
    expect(look()).toEqual([200, 200, 200]);
    bytesMax[0] = 50;
    expect(look()).toEqual([50, 50, 50]);
  });

  test('is remembered while its member is unreachable, and after the others restart', () => {
    const bytesMax = [300, 100, 200];
    const { look, unreachable, restart } = cluster(bytesMax);
    look();
    unreachable.add(2);
    bytesMax[1] = 400;
    restart(1);
    restart(3);
    const [first, , third] = look();
    expect([first, third]).toEqual([100, 100]);
  });

  test('no longer counts after its member is removed', () => {
    const { look } = cluster([300, 100, 200]);
    look();
    const remaining = members.map((member) =>
      member.nodeId === 2 ? { ...member, role: 'removed' as const } : member,
    );
    expect(look(remaining)[0]).toBe(200);
  });
});
