import { describe, expect, test } from 'vitest';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { decodeEffects } from '../../src/keyspace/effect.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { type Lease, NEVER, tokenOf } from '../../src/keyspace/lease.ts';
import { expandFlags, findCanonicalFlags } from '../../src/partition/key-event-flags.ts';
import { Partition } from '../../src/partition/partition.ts';
import { Raft } from '../../src/raft/raft.ts';
import { type Entry, indexOf, NO_REPLICA, replicaIdOf, termOf } from '../../src/raft/types.ts';
import { callerWith } from '../caller.ts';
import { Prng } from '../harness/prng.ts';
import { putElements } from '../keyspace/collections/put-elements.ts';

const [leaderId, followerId] = [1, 2].map(replicaIdOf) as [ReplicaId, ReplicaId];
type ReplicaId = ReturnType<typeof replicaIdOf>;

/** A replica whose disk writes immediately, and the key events that it published. */
class Bench {
  readonly disk: Entry[];
  readonly partition: Partition;
  readonly #raft: Raft;
  flags = 'KEA';
  /** The changes that clients must learn about if they cache keys. */
  readonly invalidations: string[] = [];
  #events: string[] = [];

  /** @param recovered the log on disk when the replica starts */
  constructor(self = leaderId, recovered: readonly Entry[] = [], id = 1) {
    this.disk = [...recovered];
    const start = { index: indexOf(0), term: termOf(0), timeMs: 0 };
    this.#raft = new Raft({
      self,
      configuration: { voters: [self], outgoing: [], learners: [] },
      hardState: { term: recovered.at(-1)?.term ?? termOf(0), votedFor: NO_REPLICA },
      snapshot: start,
      entries: recovered,
      electionTimeoutTicks: 10,
      heartbeatTicks: 1,
      prng: new Prng(1),
    });
    this.partition = new Partition({
      id,
      raft: this.#raft,
      keyspace: new Keyspace(new CommittedState(16), { leaseGuardPercent: 0 }),
      appliedIndex: start.index,
      appliedTerm: start.term,
      appliedTimeMs: start.timeMs,
      monotonicMs: 0,
      graceMs: 0,
      lostToken: tokenOf(0),
      listener: {
        onPublish: ({ channel, message }) => this.#events.push(`${channel} ${message}`),
        keyEventFlags: () => expandFlags(this.flags),
        invalidations: {
          isActive: true,
          keyChanged: (key, author) => this.invalidations.push(`${key} by ${author || 'others'}`),
          allChanged: () => this.invalidations.push('all'),
        },
      },
    });
  }

  lead(): this {
    this.partition.setTime(0);
    this.#raft.campaign();
    this.settle();
    return this;
  }

  settle(): void {
    while (this.#raft.hasOutput) {
      const output = this.#raft.takeOutput();
      const { hardState, entries } = output;
      this.partition.noteAppended(entries);
      this.disk.push(...entries);
      this.partition.advance(output);
      const last = entries.at(-1);
      if (hardState !== undefined) this.#raft.saved(hardState);
      if (last !== undefined) this.#raft.appended(last.index, last.term);
    }
  }

  /** Commits the changes that `run` makes in a turn, and returns their events. */
  events(run: (keyspace: Keyspace) => void, timeMs = 1): readonly string[] {
    this.partition.setTime(timeMs);
    run(this.partition.keyspace);
    this.partition.endTurn();
    this.settle();
    return this.takeEvents();
  }

  takeEvents(): readonly string[] {
    const events = this.#events;
    this.#events = [];
    return events;
  }

  /** Receives the leader's entries from index `first` to `last`, and returns their events. */
  receive(
    { disk }: Bench,
    { first, last, commit }: { first: number; last: number; commit: number },
  ): readonly string[] {
    this.#raft.step(leaderId, {
      kind: 'append-entries',
      term: termOf(1),
      session: 1,
      previousIndex: indexOf(first - 1),
      previousTerm: disk[first - 2]?.term ?? termOf(0),
      entries: disk.slice(first - 1, last),
      commitIndex: indexOf(commit),
    });
    this.settle();
    return this.takeEvents();
  }

  /** Replaces the log and the state with a snapshot of the leader's state at `index`. */
  install({ disk }: Bench, index: number): void {
    const committed = new CommittedState(16);
    for (const entry of disk.slice(0, index)) {
      if (entry.kind !== 'effects') continue;
      for (const effect of decodeEffects(entry.payload)) committed.apply(effect, entry.timeMs);
    }
    const { configuration } = this.#raft;
    const snapshot = { index: indexOf(index), term: termOf(1), timeMs: 1, configuration };
    const isNeeded = this.#raft.offerSnapshot(leaderId, { term: termOf(1), session: 1, snapshot });
    expect(isNeeded).toBe(true);
    this.partition.replaceCommitted(committed, snapshot);
    this.#raft.snapshotInstalled(snapshot.index, snapshot.term);
  }
}

/** Returns the lease of `k`, which must exist. */
function held(keyspace: Keyspace): Lease {
  const lease = keyspace.find(0, 'k');
  if (lease === undefined) throw new Error('k is not held');
  return lease;
}

describe('a committed change publishes', () => {
  const names = (events: readonly string[]): readonly string[] =>
    events.map((event) => event.replace('__keyspace@0__:k ', ''));

  /** Returns the names of the events of `run`, after `before` has been committed. */
  function eventsAfter(
    before: (keyspace: Keyspace) => void,
    run: (keyspace: Keyspace) => void,
  ): readonly string[] {
    const bench = new Bench().lead();
    bench.flags = 'KA';
    bench.events(before);
    return names(bench.events(run));
  }

  const nothing = (): void => undefined;
  const lock = (keyspace: Keyspace): void => void keyspace.put(0, 'k', 'me', 100);

  test.each<[string, (keyspace: Keyspace) => void, (keyspace: Keyspace) => void, string[]]>([
    ['set and expire for a lock', nothing, lock, ['set', 'expire']],
    ['set for a value that never expires', nothing, (k) => k.put(0, 'k', 'me', NEVER), ['set']],
    ['set if only the value changes', lock, (k) => k.putKeepingExpiry(0, 'k', 'you'), ['set']],
    ['set if the new value never expires', lock, (k) => k.put(0, 'k', 'you', NEVER), ['set']],
    ['expire for an extension', lock, (k) => k.setExpiry(held(k), 200), ['expire']],
    ['expire if the same owner sets the lock', lock, (k) => k.put(0, 'k', 'me', 200), ['expire']],
    ['persist if the expiry is removed', lock, (k) => k.setExpiry(held(k), NEVER), ['persist']],
    ['del for a release', lock, (k) => k.delete(0, 'k'), ['del']],
    ['nothing for a flush', lock, (k) => k.flush(0), []],
    ['hset for a hash', nothing, (k) => putElements(k, [0, 'k'], 'hash', 'x'), ['hset']],
    ['rpush for a list', nothing, (k) => putElements(k, [0, 'k'], 'list', 'x'), ['rpush']],
    ['sadd for a set', nothing, (k) => putElements(k, [0, 'k'], 'set', 'x'), ['sadd']],
    ['zadd for a sorted set', nothing, (k) => putElements(k, [0, 'k'], 'zset', 'x'), ['zadd']],
  ])('%s', (_, before, run, expected) => {
    expect(eventsAfter(before, run)).toEqual(expected);
  });

  test('nothing if neither the value nor the expiry changes', () => {
    const put = (keyspace: Keyspace): void => void keyspace.put(0, 'k', 'me', NEVER);
    expect(eventsAfter(put, put)).toEqual([]);
  });

  test('expired once the lease has expired', () => {
    const bench = new Bench().lead();
    bench.flags = 'Ex';
    expect(bench.events(lock)).toEqual([]);
    const events = bench.events(() => bench.partition.expireDue(), 100);
    expect(events).toEqual(['__keyevent@0__:expired k']);
  });

  test('each event of a turn, in order, and on both channels', () => {
    const bench = new Bench().lead();
    const events = bench.events((keyspace) => {
      keyspace.put(3, 'k', 'me', NEVER);
      keyspace.publish('channel', 'message');
      keyspace.delete(3, 'k');
    });
    expect(events).toEqual([
      '__keyspace@3__:k set',
      '__keyevent@3__:set k',
      'channel message',
      '__keyspace@3__:k del',
      '__keyevent@3__:del k',
    ]);
  });

  test('nothing in partition 0, whose keys are internal', () => {
    const bench = new Bench(leaderId, [], 0).lead();
    expect(bench.events(lock)).toEqual([]);
  });

  test('only events of the selected classes', () => {
    const bench = new Bench().lead();
    const run = (keyspace: Keyspace): void => {
      keyspace.put(0, 'k', 'me', 100);
      keyspace.put(0, 'k', 'you', 100);
      keyspace.delete(0, 'k');
    };
    const eventsWith = (flags: string): readonly string[] => {
      bench.flags = flags;
      return names(bench.events(run));
    };
    expect(eventsWith('')).toEqual([]);
    expect(eventsWith('A')).toEqual([]);
    expect(eventsWith('K')).toEqual([]);
    expect(eventsWith('K$')).toEqual(['set', 'set']);
    expect(eventsWith('Kg')).toEqual(['expire', 'del']);
    expect(eventsWith('Kn')).toEqual(['new']);
  });
});

describe('the events of entries', () => {
  /** Returns a leader with a no-op at index 1, and a change of the key `k` in each later entry. */
  function leaderWith(lastIndex: number): Bench {
    const leader = new Bench().lead();
    for (let index = 2; index <= lastIndex; index += 1) {
      leader.events((keyspace) => keyspace.put(0, 'k', `owner ${index}`, NEVER));
    }
    expect(leader.disk).toHaveLength(lastIndex);
    return leader;
  }

  const set = ['__keyspace@0__:k set', '__keyevent@0__:set k'];

  test("aren't published again when a leader restarts", () => {
    const after = new Bench(leaderId, leaderWith(4).disk).lead();
    expect(after.partition.keyspace.committed.find(0, 'k')?.value).toBe('owner 4');
    expect(after.takeEvents()).toEqual([]);
    expect(after.events((keyspace) => keyspace.put(0, 'k', 'new', NEVER))).toEqual(set);
  });

  test('are published once by a follower, even if it lags', () => {
    const leader = leaderWith(6);
    const follower = new Bench(followerId);
    expect(follower.receive(leader, { first: 1, last: 1, commit: 0 })).toEqual([]);
    expect(follower.receive(leader, { first: 2, last: 2, commit: 1 })).toEqual([]);
    expect(follower.receive(leader, { first: 3, last: 3, commit: 2 })).toEqual(set);
    expect(follower.receive(leader, { first: 3, last: 3, commit: 2 })).toEqual([]);
    const rest = follower.receive(leader, { first: 4, last: 6, commit: 6 });
    expect(rest).toEqual([...set, ...set, ...set, ...set]);
  });

  test("aren't published by a follower that restarts and catches up on them", () => {
    const leader = leaderWith(8);
    const follower = new Bench(followerId, leader.disk.slice(0, 3));
    expect(follower.receive(leader, { first: 4, last: 5, commit: 7 })).toEqual([]);
    expect(follower.receive(leader, { first: 6, last: 7, commit: 7 })).toEqual([]);
    expect(follower.partition.appliedIndex).toBe(7);
    expect(follower.receive(leader, { first: 8, last: 8, commit: 8 })).toEqual(set);
  });

  test("aren't published by a follower that restarts before its leader knows the commit", () => {
    const leader = leaderWith(5);
    const follower = new Bench(followerId, leader.disk.slice(0, 4));
    expect(follower.receive(leader, { first: 5, last: 5, commit: 1 })).toEqual([]);
    expect(follower.receive(leader, { first: 6, last: 5, commit: 5 })).toEqual(set);
    expect(follower.partition.appliedIndex).toBe(5);
  });

  test("aren't published by a new follower that gets them in or after its snapshot", () => {
    const leader = leaderWith(8);
    const follower = new Bench(followerId);
    follower.install(leader, 5);
    expect(follower.receive(leader, { first: 6, last: 7, commit: 7 })).toEqual([]);
    expect(follower.partition.appliedIndex).toBe(7);
    expect(follower.receive(leader, { first: 8, last: 8, commit: 8 })).toEqual(set);
  });

  test('are skipped up to a snapshot and published after it by a follower that lags', () => {
    const leader = leaderWith(8);
    const follower = new Bench(followerId);
    expect(follower.receive(leader, { first: 1, last: 2, commit: 0 })).toEqual([]);
    follower.install(leader, 6);
    expect(follower.takeEvents()).toEqual([]);
    expect(follower.receive(leader, { first: 7, last: 8, commit: 8 })).toEqual([...set, ...set]);
  });
});

describe('the invalidations of entries', () => {
  const put = (keyspace: Keyspace, value: string, author = ''): void => {
    keyspace.enter(callerWith({ author }), '');
    keyspace.put(0, 'k', value, 100);
    keyspace.leave();
  };

  test('include the client that made each change, except for an expiry', () => {
    const bench = new Bench().lead();
    bench.events((keyspace) => {
      put(keyspace, 'a', 'one');
      put(keyspace, 'b', 'one');
      put(keyspace, 'c', 'two');
      const savepoint = keyspace.savepoint();
      put(keyspace, 'd');
      keyspace.rollback(savepoint);
      put(keyspace, 'e');
    });
    bench.events((keyspace) => put(keyspace, 'f'));
    const made = ['k by one', 'k by one', 'k by two', 'k by others', 'k by others'];
    expect(bench.invalidations).toEqual(made);
    bench.events((keyspace) => {
      keyspace.enter(callerWith({ author: 'one' }), '');
      expect(keyspace.find(0, 'k')).toBeUndefined();
      keyspace.leave();
    }, 100);
    expect(bench.invalidations).toEqual([...made, 'k by others']);
  });

  test('are the same on a follower, even for entries that it replays after a start', () => {
    const leader = new Bench().lead();
    for (const author of ['one', 'two', '']) leader.events((k) => put(k, `by ${author}`, author));
    leader.events((keyspace) => keyspace.flush(0));
    const expected = ['k by one', 'k by two', 'k by others', 'all'];
    expect(leader.invalidations).toEqual(expected);
    const follower = new Bench(followerId, leader.disk.slice(0, 3));
    expect(follower.receive(leader, { first: 4, last: 5, commit: 5 })).toEqual([]);
    expect(follower.invalidations).toEqual(expected);
  });

  test('cover all keys if a snapshot replaces the state', () => {
    const leader = new Bench().lead();
    for (const value of ['a', 'b', 'c']) leader.events((keyspace) => put(keyspace, value));
    const follower = new Bench(followerId);
    follower.install(leader, 4);
    expect(follower.invalidations).toEqual(['all']);
  });

  test('are missing in partition 0, whose keys are internal', () => {
    const bench = new Bench(leaderId, [], 0).lead();
    bench.events((keyspace) => put(keyspace, 'a'));
    expect(bench.invalidations).toEqual([]);
  });
});

test('flags are put in the order of Redis, and unknown ones are rejected', () => {
  const given = ['', 'KEA', 'Ex', 'xEK$g', 'AKEnm', 'KEtdezxhsl$g', 'gg', 'q', 'KEa', 'K E'];
  const canonical = [
    '',
    'AKE',
    'xE',
    'g$xKE',
    'AnKEm',
    'AKE',
    'g',
    undefined,
    undefined,
    undefined,
  ];
  expect(given.map(findCanonicalFlags)).toEqual(canonical);
});
