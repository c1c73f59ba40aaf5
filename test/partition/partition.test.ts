import { describe, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { tokenOf } from '../../src/keyspace/lease.ts';
import { Partition } from '../../src/partition/partition.ts';
import { Raft } from '../../src/raft/raft.ts';
import type { Output } from '../../src/raft/replica.ts';
import { type Entry, indexOf, NO_REPLICA, replicaIdOf, termOf } from '../../src/raft/types.ts';
import { Prng } from '../harness/prng.ts';
import { SmallCluster } from '../harness/small-cluster.ts';
import { TestWaiter } from './test-waiter.ts';

const self = replicaIdOf(2 ** 20 + 1);

/** A partition with one replica, whose disk completes writes only when the test says so. */
class Bench {
  readonly messages: string[] = [];
  readonly disk: Entry[];
  readonly partition: Partition;
  #written: Output[] = [];

  constructor(
    recovered: readonly Entry[] = [],
    monotonicMs = 0,
    lostToken = 0,
    checkpoint = { index: indexOf(0), term: termOf(0), timeMs: 0 },
    tokenFloor: (() => number) | undefined = undefined,
  ) {
    this.disk = [...recovered];
    const raft = new Raft({
      self,
      configuration: { voters: [self], outgoing: [], learners: [] },
      hardState: { term: recovered.at(-1)?.term ?? checkpoint.term, votedFor: NO_REPLICA },
      snapshot: checkpoint,
      entries: recovered,
      electionTimeoutTicks: 10,
      heartbeatTicks: 1,
      prng: new Prng(1),
    });
    this.partition = new Partition({
      id: 1,
      raft,
      keyspace: new Keyspace(new CommittedState(16), { leaseGuardPercent: 0, tokenFloor }),
      appliedIndex: checkpoint.index,
      appliedTerm: checkpoint.term,
      appliedTimeMs: checkpoint.timeMs,
      monotonicMs,
      graceMs: 2_000,
      lostToken: tokenOf(lostToken),
      listener: { onPublish: ({ message }) => this.messages.push(message) },
    });
  }

  lead(monotonicMs = 0): this {
    this.partition.setTime(monotonicMs);
    this.partition.raft.campaign();
    this.settle();
    return this;
  }

  /** Elects the replica. The disk syncs its no-op only when `finish` is called. */
  electOnly(monotonicMs: number): { readonly partition: Partition; readonly finish: () => void } {
    this.partition.setTime(monotonicMs);
    this.partition.raft.campaign();
    this.write();
    this.sync();
    this.write();
    return { partition: this.partition, finish: () => this.settle() };
  }

  /** Writes all outputs to the disk without syncing them. */
  write(): void {
    const { raft } = this.partition;
    while (raft.hasOutput) {
      const output = raft.takeOutput();
      this.partition.noteAppended(output.entries);
      if (output.entries.length > 0 || output.hardState !== undefined) this.#written.push(output);
      this.partition.advance(output);
    }
  }

  /** Reports everything that was written as being in the page cache. */
  reachPageCache(): void {
    for (const { entries } of this.#written) {
      const last = entries.at(-1);
      if (last !== undefined) this.partition.raft.written(last.index, last.term);
    }
    this.write();
  }

  /** Syncs everything that was written to the disk. */
  sync(): void {
    const { raft } = this.partition;
    const written = this.#written;
    this.#written = [];
    for (const { hardState, entries } of written) {
      this.disk.push(...entries);
      const last = entries.at(-1);
      if (hardState !== undefined) raft.saved(hardState);
      if (last !== undefined) raft.appended(last.index, last.term);
    }
  }

  settle(): void {
    this.write();
    while (this.#written.length > 0) {
      this.sync();
      this.write();
    }
  }

  /** Executes `run` in a separate turn and returns the outcome. */
  turn(
    monotonicMs: number,
    run: (keyspace: Keyspace) => void,
    mayExpire = true,
    isEarly = false,
  ): TestWaiter {
    this.partition.setTime(monotonicMs, mayExpire ? monotonicMs : 0);
    run(this.partition.keyspace);
    const outcome = new TestWaiter(isEarly);
    this.partition.withhold(outcome);
    this.partition.endTurn();
    this.write();
    return outcome;
  }
}

test('a time entry that reaches the disk late in a turn does not set the clock back', () => {
  const bench = new Bench().lead();
  bench.turn(0, (keyspace) => keyspace.put(0, 'k', 'me', 60_000));
  bench.settle();
  const { partition } = bench;
  partition.setTime(5_000);
  partition.maybeProposeTime(8, 1_000);
  partition.setTime(5_004, 0);
  const before = partition.keyspace.nowMs;
  bench.settle();
  partition.setTime(5_005);
  expect(partition.keyspace.nowMs).toBe(before + 1);
});

describe('with a token floor', () => {
  const start = () => {
    const clock = { floor: 1_000 };
    return { clock, bench: new Bench([], 0, 0, undefined, () => clock.floor).lead() };
  };

  test('each grant is above the floor of its moment, and a replay has the same tokens', () => {
    const { clock, bench } = start();
    const tokens: number[] = [];
    bench.turn(1, (keyspace) => {
      for (const floor of [1_000, 1_000, 2_000, 5, 3_000]) {
        clock.floor = floor;
        tokens.push(keyspace.put(0, `k${tokens.length}`, 'me', 1_000).token);
      }
    });
    clock.floor = 4_000;
    bench.turn(1, (keyspace) => tokens.push(keyspace.join(0, 'k5', 'me', 1_000, 'shared')));
    bench.settle();
    expect(tokens).toEqual([1_001, 1_002, 2_001, 2_002, 3_001, 4_001]);
    const { keyspace } = new Bench(bench.disk).lead().partition;
    expect(tokens.map((_, at) => keyspace.find(0, `k${at}`)?.token)).toEqual(tokens);
  });

  test('nothing is written unless a token is granted', () => {
    const { bench } = start();
    const entryCount = bench.disk.length;
    bench.turn(1, (keyspace) => {
      const savepoint = keyspace.savepoint();
      keyspace.put(0, 'k', 'me', 1_000);
      keyspace.rollback(savepoint);
    });
    bench.settle();
    expect([bench.disk.length, bench.partition.keyspace.lastToken]).toEqual([entryCount, 0]);
  });

  test('a leap in the same turn as a grant keeps the order of tokens', () => {
    const { bench } = start();
    bench.turn(1, (keyspace) => {
      keyspace.put(0, 'a', 'me', 1_000);
      bench.partition.raiseLostToken(tokenOf(5_000));
      keyspace.put(0, 'b', 'me', 1_000);
    });
    bench.settle();
    expect(bench.partition.keyspace.committed.find(0, 'b')?.token).toBe(5_001);
  });
});

describe('early outcomes', () => {
  const take = (bench: Bench, key: string): TestWaiter =>
    bench.turn(1, (keyspace) => keyspace.put(0, key, 'me', 1_000), true, true);

  test('need no sync once the token ceiling is committed', () => {
    const bench = new Bench().lead();
    const first = take(bench, 'a');
    bench.reachPageCache();
    expect(first.ready).toBe(false);
    bench.settle();
    expect(first.ready).toBe(true);
    const second = take(bench, 'b');
    const durable = bench.turn(1, (keyspace) => keyspace.put(0, 'c', 'me', 1_000));
    expect(second.ready).toBe(false);
    bench.reachPageCache();
    expect([second.ready, durable.ready]).toEqual([true, false]);
  });

  test('never share their tokens with later grants, even if a power failure loses them', () => {
    const bench = new Bench().lead();
    take(bench, 'a');
    bench.settle();
    take(bench, 'b');
    bench.reachPageCache();
    const known = bench.partition.keyspace.lastToken;
    const { partition } = new Bench(bench.disk).lead();
    expect(partition.keyspace.find(0, 'b')).toBeUndefined();
    expect(partition.keyspace.put(0, 'c', 'you', 1_000).token).toBeGreaterThan(known);
  });

  test('raise the token ceiling before the tokens reach it', () => {
    const bench = new Bench().lead();
    const { earlyTokenCount } = limits;
    Object.assign(limits, { earlyTokenCount: 4 });
    onTestFinished(() => void Object.assign(limits, { earlyTokenCount }));
    take(bench, 'first');
    bench.settle();
    for (let at = 0; at < 20; at += 1) {
      const outcome = take(bench, `k${at}`);
      bench.reachPageCache();
      expect(outcome.ready).toBe(true);
      bench.settle();
    }
  });
});

describe('held outcomes', () => {
  test('a write gets its reply only after its entry is synced', () => {
    const bench = new Bench().lead();
    const outcome = bench.turn(1, (keyspace) => keyspace.put(0, 'k', 'me', 1_000));
    expect(outcome.ready).toBe(false);
    bench.sync();
    bench.write();
    expect(outcome.ready).toBe(true);
  });

  test('a read waits only until the writes that it saw are synced', () => {
    const bench = new Bench().lead();
    bench.turn(1, (keyspace) => keyspace.put(0, 'k', 'me', 1_000));
    const early = bench.turn(2, (keyspace) => keyspace.find(0, 'k'));
    expect(early.ready).toBe(false);
    bench.settle();
    expect(early.ready).toBe(true);
    const late = bench.turn(3, (keyspace) => keyspace.find(0, 'k'));
    expect(late.ready).toBe(true);
  });

  test('after a failure, all waiting commands are lost', () => {
    const bench = new Bench().lead();
    const outcome = bench.turn(1, (keyspace) => keyspace.put(0, 'k', 'me', 1_000));
    bench.partition.giveUp('the log could not be written');
    expect(outcome.fate).toBe('failed');
    expect(bench.partition.ready).toBe(false);
  });

  test('while the disk is busy, read-only turns end and others stay open', () => {
    const bench = new Bench().lead();
    const { partition } = bench;
    const hold = (): TestWaiter => {
      const outcome = new TestWaiter();
      partition.withhold(outcome);
      partition.endTurn('busy');
      bench.write();
      return outcome;
    };
    expect(hold().ready).toBe(true);
    partition.keyspace.put(0, 'k', 'me', 1_000);
    const change = hold();
    expect([change.ready, partition.keyspace.effectCount]).toEqual([false, 1]);
    partition.endTurn();
    bench.settle();
    expect(change.ready).toBe(true);
  });

  test('a message reaches subscribers only when its entry is committed', () => {
    const bench = new Bench().lead();
    bench.turn(1, (keyspace) => keyspace.publish('channel', 'released'));
    expect(bench.messages).toEqual([]);
    bench.settle();
    expect(bench.messages).toEqual(['released']);
  });
});

describe('time', () => {
  test('a lease expires on time through an effect in the log', () => {
    const bench = new Bench().lead();
    bench.turn(10, (keyspace) => keyspace.put(0, 'k', 'me', keyspace.nowMs + 100));
    bench.settle();
    bench.partition.setTime(109);
    expect(bench.partition.expireDue()).toBe(false);
    expect(bench.partition.keyspace.find(0, 'k')).toBeDefined();
    bench.partition.setTime(110);
    bench.partition.expireDue();
    expect(bench.partition.keyspace.effects).toMatchObject([
      { kind: 'expire', key: 'k', token: 1 },
    ]);
    bench.partition.endTurn();
    bench.settle();
    expect(bench.partition.keyspace.committed.size(0)).toBe(0);
  });

  test('two large values end a turn, because every replica applies an entry in one step', () => {
    const bench = new Bench().lead();
    const value = 'v'.repeat(600_000);
    bench.turn(10, (keyspace) => {
      keyspace.put(0, 'first', value, keyspace.nowMs + 100);
      expect(bench.partition.full).toBe(false);
      keyspace.put(0, 'second', value, keyspace.nowMs + 100);
      expect(bench.partition.full).toBe(true);
    });
  });

  test('17,000 leases with 12 KB names that are due together expire on every replica', () => {
    // Reduce the number of leases and all limits by a factor of 100, or the test would take a
    // minute.
    const scale = 100;
    const { expirationsPerTurnMax, entryBytesMax, peerPacketBytesMax } = limits;
    const real = { expirationsPerTurnMax, entryBytesMax, peerPacketBytesMax };
    const scaled = Object.entries(real).map(([name, limit]) => [name, limit / scale]);
    Object.assign(limits, Object.fromEntries(scaled));
    onTestFinished(() => void Object.assign(limits, real));

    const cluster = new SmallCluster().lead(1);
    const leader = cluster.node(1).partition(1);
    const endMs = leader.keyspace.nowMs + 60_000;
    const longName = 'n'.repeat(12_000);
    for (let at = 0; at < 17_000 / scale; at += 1) {
      leader.keyspace.put(0, `${at}:${longName}`, 'owner', endMs);
      if (leader.full) cluster.settle();
    }
    cluster.run(59_000);
    cluster.timeMs += 2_000;
    leader.setTime(cluster.timeMs);
    // While the disk is slow, many ticks fall into one turn.
    for (let tick = 0; tick < 17; tick += 1) leader.expireDue();
    cluster.run(20_000);
    const counts = cluster.nodes.map((node) => node.partition(1).keyspace.committed.size(0));
    expect(counts).toEqual([0, 0, 0]);
  });

  test('leases that are due together expire in entries of bounded size on a slow disk', () => {
    const bench = new Bench().lead();
    const { expirationsPerTurnMax } = limits;
    const count = 2.5 * expirationsPerTurnMax;
    bench.turn(10, (keyspace) => {
      for (let at = 0; at < count; at += 1) keyspace.put(0, `k${at}`, 'me', keyspace.nowMs + 100);
    });
    bench.settle();
    const { partition } = bench;
    partition.setTime(110);
    const expiredCounts = [1, 2, 3].map(() => {
      for (let tick = 0; tick < 5; tick += 1) {
        partition.expireDue();
        partition.endTurn('busy');
      }
      const { effectCount } = partition.keyspace;
      partition.endTurn();
      bench.settle();
      return effectCount;
    });
    expect(expiredCounts).toEqual([1, 1, 0.5].map((turns) => turns * expirationsPerTurnMax));
  });

  test('nothing expires while the event loop is late, and a waiting renewal succeeds', () => {
    const bench = new Bench().lead();
    bench.turn(10, (keyspace) => keyspace.put(0, 'k', 'me', keyspace.nowMs + 100));
    bench.settle();
    bench.turn(
      500,
      (keyspace) => {
        expect(bench.partition.expireDue()).toBe(false);
        const lease = keyspace.find(0, 'k');
        expect(lease?.value).toBe('me');
        if (lease !== undefined) keyspace.setExpiry(lease, keyspace.nowMs + 100);
      },
      false,
    );
    bench.settle();
    bench.partition.setTime(599);
    expect(bench.partition.keyspace.find(0, 'k')?.token).toBe(1);
    bench.partition.setTime(600);
    expect(bench.partition.keyspace.find(0, 'k')).toBeUndefined();
  });

  test('a lease granted in a late turn lasts for its full TTL', () => {
    const bench = new Bench().lead();
    bench.turn(5_000, (keyspace) => keyspace.put(0, 'k', 'me', keyspace.nowMs + 100), false);
    bench.settle();
    bench.partition.setTime(5_099);
    expect(bench.partition.keyspace.find(0, 'k')).toBeDefined();
    bench.partition.setTime(5_100);
    expect(bench.partition.keyspace.find(0, 'k')).toBeUndefined();
  });

  test('after a restart, log time continues from the last entry after a grace period', () => {
    const before = new Bench().lead();
    before.turn(1_000, (keyspace) => keyspace.put(0, 'k', 'me', keyspace.nowMs + 5_000));
    before.settle();
    const stampedMs = before.disk.at(-1)?.timeMs ?? 0;

    const after = new Bench(before.disk, 70_000).lead(70_000);
    expect(after.partition.ready).toBe(true);
    const remainingMs = (monotonicMs: number): number => {
      after.partition.setTime(monotonicMs);
      const lease = after.partition.keyspace.find(0, 'k');
      return (lease?.expiresAtMs ?? 0) - after.partition.keyspace.nowMs;
    };
    expect(after.partition.keyspace.nowMs).toBe(stampedMs);
    expect(remainingMs(71_999)).toBe(5_000);
    expect(remainingMs(72_000)).toBe(5_000);
    expect(remainingMs(73_000)).toBe(4_000);
    expect(after.partition.keyspace.lastToken).toBe(1);
  });

  test('the grace period starts when the leader is ready', () => {
    const before = new Bench().lead();
    before.turn(1_000, (keyspace) => keyspace.put(0, 'k', 'me', keyspace.nowMs + 5_000));
    before.settle();
    const stampedMs = before.disk.at(-1)?.timeMs ?? 0;

    const { partition, ...after } = new Bench(before.disk, 70_000).electOnly(70_000);
    expect(partition.ready).toBe(false);
    partition.setTime(73_000);
    after.finish();
    expect(partition.ready).toBe(true);
    partition.setTime(75_000);
    expect(partition.keyspace.nowMs).toBe(stampedMs);
    partition.setTime(75_500);
    expect(partition.keyspace.nowMs).toBe(stampedMs + 500);
  });

  test('a leader that becomes ready while the loop is late expires nothing yet', () => {
    const before = new Bench().lead();
    before.turn(1_000, (keyspace) => keyspace.put(0, 'k', 'me', keyspace.nowMs + 100));
    before.turn(1_000, (keyspace) => keyspace.put(0, 'other', 'me', keyspace.nowMs + 9_000));
    before.turn(5_000, (keyspace) => keyspace.put(0, 'third', 'me', keyspace.nowMs + 9_000), false);
    before.settle();

    for (const readyInTurn of [false, true]) {
      const bench = new Bench(before.disk, 70_000);
      const { partition } = bench;
      const { finish } = bench.electOnly(70_000);
      if (readyInTurn) partition.setTime(70_500, 0);
      finish();
      if (!readyInTurn) partition.setTime(70_500, 0);
      expect(partition.ready).toBe(true);
      expect(partition.expireDue()).toBe(false);
      expect(partition.keyspace.find(0, 'k')?.value).toBe('me');
      partition.setTime(70_501);
      expect(partition.keyspace.find(0, 'k')).toBeUndefined();
    }
  });

  test('without leases there is no grace period after a restart', () => {
    const bench = new Bench([], 70_000).lead(70_000);
    const startMs = bench.partition.keyspace.nowMs;
    bench.partition.setTime(70_500);
    expect(bench.partition.keyspace.nowMs - startMs).toBe(500);
  });

  test('an idle leader proposes time entries only while leases exist', () => {
    const bench = new Bench().lead();
    const written = bench.disk.length;
    bench.partition.setTime(5_000);
    bench.partition.maybeProposeTime(8, 1_000);
    bench.settle();
    expect(bench.disk.length).toBe(written);
    bench.turn(5_001, (keyspace) => keyspace.put(0, 'k', 'me', keyspace.nowMs + 60_000));
    bench.settle();
    bench.partition.setTime(5_900);
    bench.partition.maybeProposeTime(8, 1_000);
    bench.settle();
    expect(bench.disk.at(-1)?.kind).toBe('effects');
    bench.partition.setTime(6_001);
    bench.partition.maybeProposeTime(8, 1_000);
    bench.settle();
    expect(bench.disk.at(-1)).toMatchObject({ kind: 'time', timeMs: 6_001 });
  });

  test.each([
    [10_000, 1],
    [50_000, 2],
    [100_000, 4],
    [3_600_000, 8],
  ])('log time advances less often for long leases: %i ms, every %i s', (ms, seconds) => {
    const bench = new Bench().lead();
    const put = (key: string, ttlMs: number, atMs: number) => {
      bench.turn(atMs, (keyspace) => keyspace.put(0, key, 'me', keyspace.nowMs + ttlMs));
      bench.settle();
    };
    put('last', 3_600_000, 0);
    put('first', ms, 1);
    for (let look = 1; look <= 9; look += 1) {
      bench.partition.setTime(look * 1_000);
      bench.partition.maybeProposeTime(look, 1_000);
      bench.settle();
    }
    const times = bench.disk.filter(({ kind }) => kind === 'time').map(({ timeMs }) => timeMs);
    const rounds = Array.from({ length: 9 }, (_, at) => at + 1);
    expect(times).toEqual(rounds.filter((at) => at % seconds === 0).map((at) => at * 1_000));
  });
});

test('after a repair, new tokens exceed all that removed entries may have granted', () => {
  const before = new Bench().lead();
  before.turn(1, (keyspace) => keyspace.put(0, 'k', 'me', 1_000));
  before.settle();
  const after = new Bench(before.disk, 0, 2 ** 40).lead();
  after.turn(10_000, (keyspace) => keyspace.put(0, 'other', 'me', keyspace.nowMs + 1));
  after.settle();
  expect(after.partition.keyspace.committed.find(0, 'other')?.token).toBe(2 ** 40 + 1);
  const again = new Bench(after.disk, 0, 2 ** 40).lead();
  expect(again.partition.keyspace.lastToken).toBe(2 ** 40 + 1);
});

describe('a replica in a cluster', () => {
  test('applies scripts and delivers messages from another leader', () => {
    const cluster = new SmallCluster().lead(1);
    const { keyspace } = cluster.node(1).partition(0);
    keyspace.addScript('sha', 'return 1');
    keyspace.publish('channel', 'said');
    cluster.run(200);
    const follower = cluster.node(2).partition(0);
    expect(follower.keyspace.findScript('sha')).toBe('return 1');
    expect(follower.scriptsIndex).toBe(follower.appliedIndex);
    expect(cluster.node(2).heard).toEqual(['said']);
  });

  test('drops only commands that it cannot propose when it transfers its leadership', () => {
    const cluster = new SmallCluster().lead(1);
    const partition = cluster.node(1).partition(1);
    const [before, after] = [new TestWaiter(), new TestWaiter()];
    partition.keyspace.put(0, 'before', 'me', 0);
    partition.withhold(before);
    cluster.node(1).endTurn();
    partition.raft.transferLeadership(cluster.node(2).raft(1).self);
    partition.keyspace.put(0, 'after', 'me', 0);
    partition.withhold(after);
    cluster.settle();
    expect([before.fate, after.fate]).toEqual(['released', 'dropped']);
    const { committed } = cluster.node(2).partition(1).keyspace;
    expect([committed.find(0, 'before')?.value, committed.find(0, 'after')]).toEqual([
      'me',
      undefined,
    ]);
  });

  test('stops serving in the turn that ends its leadership, not when the time is set', () => {
    const cluster = new SmallCluster().lead(1);
    cluster.isolate(1);
    const partition = cluster.node(1).partition(1);
    while (partition.raft.isLeader) {
      partition.advance(partition.raft.takeOutput());
      partition.raft.tick();
    }
    // The time is set after the check that a command may run, but before the command runs.
    partition.setTime(cluster.timeMs + 1);
    expect(partition.ready).toBe(true);
    partition.advance(partition.raft.takeOutput());
    expect(partition.ready).toBe(false);
  });

  test('continues from an installed snapshot', () => {
    const { partition } = new Bench();
    const committed = new CommittedState(16);
    committed.restoreTokens({ lastToken: tokenOf(7), tokenCeiling: tokenOf(0), flushedTokens: [] });
    partition.setTime(500);
    partition.replaceCommitted(committed, { index: indexOf(9), term: termOf(3), timeMs: 4_000 });
    expect(partition.keyspace.committed).toBe(committed);
    expect(partition.keyspace.lastToken).toBe(7);
    expect([partition.appliedIndex, partition.appliedTerm, partition.appliedTimeMs]).toEqual([
      9, 3, 4_000,
    ]);
  });

  test('reports scripts from a checkpoint or snapshot, so that lagging nodes wait for them', () => {
    const place = { index: indexOf(9), term: termOf(3), timeMs: 4_000 };
    const { partition } = new Bench();
    partition.replaceCommitted(new CommittedState(16), place);
    expect(partition.scriptsIndex).toBe(9);
    expect(new Bench([], 0, 0, place).partition.scriptsIndex).toBe(9);
  });

  test('compacts entries covered by a checkpoint, except those that a follower still needs', () => {
    const cluster = new SmallCluster().lead(1);
    const partition = cluster.node(1).partition(1);
    cluster.cut(1, 3);
    partition.keyspace.put(0, 'k', 'me', 0);
    cluster.settle();
    const lacking = partition.appliedIndex;
    partition.compactUpTo(lacking);
    cluster.heal();
    cluster.run(1_000);
    expect(cluster.node(3).partition(1).keyspace.committed.find(0, 'k')?.value).toBe('me');
  });
});
