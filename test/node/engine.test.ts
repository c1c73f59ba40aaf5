import { expect, onTestFinished, test } from 'vitest';
import { assert } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import { timing } from '../../src/base/timing.ts';
import { isStalled } from '../../src/cluster/health-report.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { NEVER, tokenOf } from '../../src/keyspace/lease.ts';
import { Engine } from '../../src/node/engine.ts';
import { Partition } from '../../src/partition/partition.ts';
import type { Message } from '../../src/raft/message.ts';
import { Raft } from '../../src/raft/raft.ts';
import {
  indexOf,
  NO_REPLICA,
  nodeOf,
  type ReplicaId,
  replicaOf,
  termOf,
} from '../../src/raft/types.ts';
import type { RaftPacket } from '../../src/transport/packet.ts';
import { Prng } from '../harness/prng.ts';
import { TestWaiter } from '../partition/test-waiter.ts';

const self = replicaOf(1, 1);
const from = replicaOf(2, 1);
// The engine reads only the `kind` of a message.
const accepted = { kind: 'append-accepted' } as Message;
const entries = { kind: 'append-entries' } as Message;

/** An engine with one group that has output after every message, and may announce one commit. */
function engineOfOne(announcements: object[] = []) {
  const events: string[] = [];
  const messages: object[] = [];
  let hasOutput = false;
  const raft = {
    self,
    get hasOutput() {
      return hasOutput;
    },
    get hasOutputToSend() {
      return hasOutput;
    },
    step: (_from: ReplicaId, { kind }: Message) => {
      events.push(`step ${kind}`);
      hasOutput = true;
    },
    takeOutput: () => {
      hasOutput = false;
      return { hardState: undefined, entries: [], messages: messages.splice(0) };
    },
  };
  const partition = {
    id: 0,
    raft,
    noteAppended: () => undefined,
    advance: () => {
      events.push('advance');
      hasOutput = messages.push(...announcements.splice(0)) > 0;
    },
    endTurn: () => events.push('propose'),
  };
  const engine = new Engine({
    // The engine uses only these properties of a group.
    partitions: [partition as unknown as Partition],
    store: { append: () => undefined },
    send: () => events.push('send'),
    flush: () => events.push('flush'),
    onOutput: () => undefined,
    onProgress: () => undefined,
    timeEntryTicks: 20,
    tickMs: 50,
    heartbeatTicks: 3,
  });
  const receive = (...frame: readonly Message[]): void => {
    for (const message of frame) {
      engine.receive({ kind: 'raft', partition: 0, from, to: self, message });
    }
    engine.endFrame();
  };
  return { engine, events, receive };
}

test('a confirmed reply is sent before the turn ends, without a proposal', () => {
  const { engine, events, receive } = engineOfOne();
  receive(accepted, accepted);
  expect(events).toEqual(['step append-accepted', 'step append-accepted', 'advance', 'flush']);
  events.length = 0;
  engine.endFrame();
  engine.endTurn();
  expect(events).toEqual(['propose', 'flush']);
});

test('the replies of a commit leave before its announcement', () => {
  const { events, receive } = engineOfOne([{ to: from, message: { kind: 'heartbeat' } }]);
  receive(accepted);
  expect(events.slice(1)).toEqual(['advance', 'flush', 'send', 'advance', 'flush']);
});

test('appended entries wait for the end of the turn, so that several frames share one sync', () => {
  const { engine, events, receive } = engineOfOne();
  receive(entries);
  receive(entries);
  expect(events).toEqual(['step append-entries', 'step append-entries']);
  engine.endTurn();
  expect(events.slice(2)).toEqual(['propose', 'advance', 'flush']);
});

const tickMs = 50;

/** One node with its replicas of two groups, and a disk that can stall. */
class Machine {
  readonly partitions: readonly [Partition, Partition];
  readonly engine: Engine;
  isStalled = false;
  /** The number of records that were passed to the disk. */
  writeCount = 0;
  /** Ends the followers' batch. Only a test lets that time pass. */
  endBatch: (() => void) | undefined;
  #inFlight: (() => void)[] = [];
  #unwritten: (() => void) | undefined;

  constructor(id: number, send: (packet: RaftPacket) => void, hasBatches: boolean) {
    this.partitions = [partitionOf(id, 0), partitionOf(id, 1)];
    const after = (ms: number, callback: () => void): void => {
      expect([ms, this.endBatch]).toEqual([timing.batchMs, undefined]);
      this.endBatch = callback;
    };
    this.engine = new Engine({
      partitions: this.partitions,
      store: {
        append: (_appends, onDurable, options) => {
          this.writeCount += 1;
          this.#inFlight.push(onDurable);
          this.#unwritten = options?.onWritten;
        },
      },
      send,
      flush: () => undefined,
      onOutput: () => undefined,
      onProgress: () => undefined,
      ...(hasBatches && { after }),
      timeEntryTicks: 20,
      tickMs,
      heartbeatTicks: 3,
    });
  }

  get partition(): Partition {
    return this.partitions[0];
  }

  get isBusy(): boolean {
    return !this.isStalled && this.#inFlight.length > 0;
  }

  /** Completes the write of the last record, even if its sync is stalled. */
  write(): boolean {
    const onWritten = this.#unwritten;
    this.#unwritten = undefined;
    onWritten?.();
    return onWritten !== undefined;
  }

  completeWrites(): void {
    const completed = this.isStalled ? [] : this.#inFlight;
    if (!this.isStalled) this.#inFlight = [];
    for (const onDurable of completed) onDurable();
  }
}

function partitionOf(nodeId: number, id: number): Partition {
  const voters = [1, 2, 3].map((voter) => replicaOf(voter, 1));
  const raft = new Raft({
    self: replicaOf(nodeId, 1),
    configuration: { voters, outgoing: [], learners: [] },
    hardState: { term: termOf(0), votedFor: NO_REPLICA },
    snapshot: { index: indexOf(0), term: termOf(0), timeMs: 0 },
    entries: [],
    electionTimeoutTicks: 10,
    heartbeatTicks: 3,
    prng: new Prng(nodeId),
  });
  return new Partition({
    id,
    raft,
    keyspace: new Keyspace(new CommittedState(16), { leaseGuardPercent: 0 }),
    appliedIndex: indexOf(0),
    appliedTerm: termOf(0),
    appliedTimeMs: 0,
    monotonicMs: 0,
    graceMs: 0,
    lostToken: tokenOf(0),
  });
}

/** Three nodes that deliver every message immediately. Node 1 leads. */
class MachineGroup {
  readonly machines: readonly Machine[];
  #network: RaftPacket[] = [];
  #timeMs = 0;

  constructor({ hasBatches = false } = {}) {
    const send = (packet: RaftPacket): unknown => this.#network.push(packet);
    this.machines = [1, 2, 3].map((id) => new Machine(id, send, hasBatches));
    for (const { raft } of this.machines[0]?.partitions ?? []) raft.campaign();
    this.run(1);
    expect(this.leader).toBe(1);
    this.endBatch();
    this.endBatch();
  }

  /** Lets `timing.batchMs` pass on node 1. */
  endBatch(): void {
    const leader = this.machine(1);
    const { endBatch } = leader;
    leader.endBatch = undefined;
    endBatch?.();
    this.settle();
  }

  /** Returns the node whose partition serves clients, or 0 if there is none. */
  get leader(): number {
    return this.leaderOf(0);
  }

  leaderOf(id: 0 | 1): number {
    return 1 + this.machines.findIndex(({ partitions }) => partitions[id].servingTerm > 0);
  }

  get term(): number {
    return Math.max(...this.machines.map(({ partition }) => partition.raft.term));
  }

  machine(id: number): Machine {
    const machine = this.machines[id - 1];
    assert(machine !== undefined, `there is no node ${id}`);
    return machine;
  }

  run(ticks: number): void {
    for (let tick = 0; tick < ticks; tick += 1) {
      this.#timeMs += tickMs;
      for (const { engine } of this.machines) {
        engine.setTime(this.#timeMs, this.#timeMs);
        engine.tick();
      }
      this.settle();
    }
  }

  /** Delivers messages and writes to disk until only stalled disks have work left. */
  settle(): void {
    for (;;) {
      for (const { engine } of this.machines) engine.endTurn();
      const packets = this.#network;
      this.#network = [];
      const hasWritten = this.machines.map((machine) => machine.write()).includes(true);
      const isBusy = hasWritten || this.machines.some((machine) => machine.isBusy);
      if (packets.length === 0 && !isBusy) return;
      for (const machine of this.machines) machine.completeWrites();
      for (const packet of packets) this.machine(nodeOf(packet.to)).engine.receive(packet);
    }
  }

  /** Acquires a lock for a client, in a separate turn. */
  grant(key: string, id: 0 | 1 = 0, isEarly = false): TestWaiter {
    const partition = this.machine(this.leaderOf(id)).partitions[id];
    partition.keyspace.put(0, key, 'owner', NEVER);
    const outcome = new TestWaiter(isEarly);
    partition.withhold(outcome);
    this.settle();
    return outcome;
  }
}

/** Several election timeouts. */
const longTicks = 35;

test('a leader whose disk stalls replies after two ticks, and keeps its followers', () => {
  const group = new MachineGroup();
  const { term } = group;
  const leader = group.machine(1);
  leader.isStalled = true;
  const outcomes = Array.from({ length: 100 }, (_, at) =>
    group.grant(`lock ${at}`, at % 2 ? 1 : 0),
  );
  expect(outcomes.filter(({ ready }) => ready)).toHaveLength(1);
  group.run(2);
  expect(outcomes.every(({ fate }) => fate === 'released')).toBe(true);
  group.run(4 * longTicks);
  expect([group.leader, group.term, group.grant('next').ready]).toEqual([1, term, true]);
  leader.isStalled = false;
  group.settle();
  for (const { raft } of leader.partitions) expect(raft.durableIndex).toBe(raft.lastIndex);
});

test('a leader keeps only a limited size of entries that wait for its disk', () => {
  const { unwrittenBytesMax } = limits;
  onTestFinished(() => void Object.assign(limits, { unwrittenBytesMax }));
  Object.assign(limits, { unwrittenBytesMax: 4 * 1024 * 1024 });
  const group = new MachineGroup();
  group.machine(1).isStalled = true;
  group.grant('first');
  group.run(2);
  const name = 'x'.repeat(1024 * 1024);
  const count = limits.unwrittenBytesMax / name.length;
  const outcomes = Array.from({ length: count + 2 }, (_, at) => group.grant(`${at}${name}`));
  expect(outcomes.filter(({ ready }) => ready)).toHaveLength(count);
});

test('a follower with a stalled disk answers heartbeats but acknowledges no entries', () => {
  const group = new MachineGroup();
  const { raft } = group.machine(1).partition;
  group.machine(2).isStalled = true;
  const { lastIndex } = raft;
  expect(group.grant('lock').ready).toBe(true);
  group.run(longTicks);
  const peer = raft.progress().find(({ id }) => id === replicaOf(2, 1));
  expect(peer).toMatchObject({ isActive: true, isCaughtUp: false, matchIndex: lastIndex });
});

test('a leader whose disk stalls can transfer leadership, and leaves no outcome in doubt', () => {
  const group = new MachineGroup();
  const leader = group.machine(1);
  leader.isStalled = true;
  const outcomes = [group.grant('first'), group.grant('second')];
  group.run(2);
  leader.partition.raft.transferLeadership(replicaOf(2, 1));
  group.settle();
  expect([group.leader, outcomes.every(({ ready }) => ready)]).toEqual([2, true]);
  expect(group.grant('next').ready).toBe(true);
  const { term } = group;
  leader.isStalled = false;
  group.run(longTicks);
  expect([group.term, leader.partition.keyspace.committed.size(0)]).toEqual([term, 3]);
});

test('an idle cluster regularly writes an entry, so that a stalled disk shows', () => {
  const group = new MachineGroup();
  const follower = group.machine(2);
  follower.isStalled = true;
  group.run(20 * timing.probeChecks + timing.diskStallMs / tickMs);
  expect(group.machines.map(({ engine }) => isStalled(engine.diskTimes))).toEqual([
    false,
    true,
    false,
  ]);
});

test('a leader that no other node can replace continues when its disk recovers', () => {
  const group = new MachineGroup();
  const { term } = group;
  for (const id of [1, 2]) group.machine(id).isStalled = true;
  const outcome = group.grant('lock');
  group.run(4 * longTicks);
  expect(outcome.ready).toBe(false);
  for (const id of [1, 2]) group.machine(id).isStalled = false;
  group.settle();
  expect(outcome.ready).toBe(true);
  expect([group.leader, group.term]).toEqual([1, term]);
});

test('early replies need no sync, and several writes can wait for one', () => {
  const group = new MachineGroup();
  // The first reply waits until the token ceiling is committed.
  expect(group.grant('a', 0, true).ready).toBe(true);
  for (const machine of group.machines) machine.isStalled = true;
  const before = group.machine(2).writeCount;
  const early = [group.grant('b', 0, true), group.grant('c', 0, true), group.grant('d', 0, true)];
  expect(early.map(({ ready }) => ready)).toEqual([true, true, true]);
  expect(group.machine(2).writeCount).toBe(before + 3);
  const durable = group.grant('e');
  expect(durable.ready).toBe(false);
  for (const machine of group.machines) machine.isStalled = false;
  group.settle();
  expect(durable.ready).toBe(true);
});

test('a durable reply never overtakes the sync, and starts no second write', () => {
  const group = new MachineGroup();
  group.grant('a', 0, true);
  for (const machine of group.machines) machine.isStalled = true;
  const before = group.machine(1).writeCount;
  expect([group.grant('b').ready, group.grant('c').ready]).toEqual([false, false]);
  expect(group.machine(1).writeCount).toBe(before + 1);
});

test('the follower that no commit needs writes a hundred entries at once', () => {
  const group = new MachineGroup({ hasBatches: true });
  group.grant('first');
  const before = group.machines.map(({ writeCount }) => writeCount);
  for (let at = 0; at < 100; at += 1) expect(group.grant(`lock ${at}`).ready).toBe(true);
  group.endBatch();
  const writes = group.machines.map(({ writeCount }, at) => writeCount - (before[at] ?? 0));
  expect(writes).toEqual([100, 100, 1]);
  expect(new Set(group.machines.map(({ partition }) => partition.raft.durableIndex)).size).toBe(1);
});

test('after a pause, no timer runs and every follower gets the next entry at once', () => {
  const group = new MachineGroup({ hasBatches: true });
  group.grant('first');
  group.grant('second');
  group.endBatch();
  group.endBatch();
  expect(group.machine(1).endBatch).toBeUndefined();
  group.grant('third');
  expect(new Set(group.machines.map(({ partition }) => partition.raft.durableIndex)).size).toBe(1);
});

test('if the quick follower stalls, only one reply waits for a batch', () => {
  const group = new MachineGroup({ hasBatches: true });
  group.grant('first');
  group.machine(2).isStalled = true;
  const outcome = group.grant('second');
  expect(outcome.ready).toBe(false);
  group.endBatch();
  expect(outcome.ready).toBe(true);
  for (let at = 0; at < 100; at += 1) expect(group.grant(`lock ${at}`).ready).toBe(true);
});

test("while the leader's disk is late, both followers get each entry at once", () => {
  const group = new MachineGroup({ hasBatches: true });
  group.grant('first');
  group.machine(1).isStalled = true;
  const outcome = group.grant('second');
  group.endBatch();
  expect(outcome.ready).toBe(true);
  group.run(2);
  for (let at = 0; at < 100; at += 1) expect(group.grant(`lock ${at}`).ready).toBe(true);
});

test('a follower without subscribers applies messages and changes when the batch ends', () => {
  const group = new MachineGroup({ hasBatches: true });
  const applied: string[] = [];
  group.machine(3).partition.onEffect = ({ kind }) => applied.push(kind);
  group.grant('first');
  group.grant('second');
  for (const id of [2, 3]) group.machine(1).partition.peerInterests.set(id, 'nothing');
  group.machine(1).partition.keyspace.publish('channel', 'message');
  group.settle();
  expect(applied).not.toContain('publish');
  group.endBatch();
  expect(applied).toEqual(['put', 'put', 'publish']);
});

test('a transfer to the batched follower does not wait for the batch', () => {
  const group = new MachineGroup({ hasBatches: true });
  group.grant('first');
  group.grant('second');
  group.machine(1).partition.raft.transferLeadership(replicaOf(3, 1));
  group.settle();
  expect(group.leader).toBe(3);
});
