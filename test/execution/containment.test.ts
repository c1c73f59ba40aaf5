import { afterEach, describe, expect, test, vi } from 'vitest';
import { FatalAssertionError } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { Overlay } from '../../src/keyspace/overlay.ts';
import { Examination } from '../../src/policies/doctor/examination.ts';
import { Groups } from '../../src/policies/doctor/groups.ts';
import { HoldTimes } from '../../src/policies/doctor/hold-times.ts';
import { Lapses } from '../../src/policies/doctor/lapses.ts';
import { StuckLocks } from '../../src/policies/doctor/stuck-locks.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import { RedlockDetector } from '../../src/policies/redlock/redlock-detector.ts';
import { type Answer, plainReply, shownReply } from '../harness/small-client.ts';
import { openSingle, tickMs } from '../harness/small-cluster.ts';
import { RANDOM_A, RELEASE } from '../policies/doctor/clinic.ts';
import { FailingCluster, type Selector } from './failing-writes.ts';

const INTERNAL = expect.stringMatching(/^INTERNAL .*nothing was written.*report/);

/** The first point of a `SET` precedes its effect, and the fourth lies between effect and undo. */
const faults = [
  { remedy: 'is rolled back', point: 0 },
  { remedy: 'interrupts a write', point: 3 },
] as const;

type Hooks = NonNullable<(typeof allCommands)[number]['wait']>;

const fail = (): never => {
  throw new TypeError('injected');
};

afterEach(() => void vi.restoreAllMocks());

describe('a command that throws', () => {
  test('gets an error that names the leader, and is not repeated there or elsewhere', () => {
    const cluster = new FailingCluster();
    const acquire = vi.spyOn(Keyspace.prototype, 'lock').mockImplementation(fail);
    const answer = cluster.node(2).open().say('KLOCK k me 1000');
    cluster.run(10_000);
    expect(plainReply(answer)).toBe(
      'INTERNAL the request hit a bug in Fencepost; nothing was written. ' +
        'Please report it with the stack in the log of node 1',
    );
    expect(acquire).toHaveBeenCalledTimes(1);
    expect(cluster.bugs).toMatchObject([{ source: 'command', command: 'klock' }]);
    expect(cluster.node(1).leads(1)).toBe(true);
  });

  test('gets the error for a read too', () => {
    const client = new FailingCluster({ nodeCount: 1 }).node(1).open();
    vi.spyOn(Keyspace.prototype, 'read').mockImplementationOnce(fail);
    expect(shownReply(client.ask('GET', 'k'))).toEqual(INTERNAL);
    expect(shownReply(client.ask('GET', 'k'))).toBe(null);
  });

  test.for([
    "pcall(redis.call, 'get', 'k')",
    "redis.pcall('get', 'k')",
    "xpcall(function() redis.call('get', 'k') end, function() end)",
    "loadstring(\"pcall(redis.call, 'get', 'k')\")()",
  ])('cannot be hidden by %s, and the script runs again later', (call) => {
    const client = new FailingCluster({ nodeCount: 1 }).node(1).open();
    const script = `redis.call('incr', 'n') ${call} return redis.call('incr', 'n')`;
    vi.spyOn(Keyspace.prototype, 'read').mockImplementationOnce(fail);
    expect(shownReply(client.ask('EVAL', script, '0'))).toEqual(INTERNAL);
    expect(shownReply(client.ask('EVAL', script, '0'))).toBe(2);
  });

  test.for(faults)('and $remedy aborts no WATCH of another client', (fault) => {
    const cluster = new FailingCluster();
    const watcher = cluster.node(2).open();
    watcher.ask('WATCH', 'k');
    const point = Math.max(fault.point, 1);
    const send = () => void cluster.node(1).open().ask('SET', 'k', 'v');
    expect(cluster.failAt(point, () => true, send)).toMatch(/^after/);
    cluster.run(2 * tickMs);
    expect(cluster.bugs).toHaveLength(1);
    expect(shownReply(watcher.exec('GET k'))).toEqual([null]);
  });

  const arrivals = [1, 2].flatMap((nodeId) =>
    faults.flatMap((fault) => ['', 'PTTL k'].map((next) => ({ ...fault, nodeId, next }))),
  );

  test.for(arrivals)(
    'after a wait at node $nodeId and $remedy leaves the lock to the next client (then $next)',
    ({ point, nodeId, next }) => {
      const cluster = new FailingCluster();
      const holder = cluster.node(1).open();
      holder.ask('KLOCK', 'k', 'holder', '60000');
      const waiters = ['first', 'second', 'third'].map((owner) => {
        const answer = cluster.node(nodeId).open().say(`KLOCK k ${owner} 60000 WAIT 60000`);
        cluster.settle();
        return answer;
      });
      const answers: Answer[] = [];
      const isFirst: Selector = (_context, args) => args[2] === 'first';
      const failedAt = cluster.failAt(point, isFirst, () => {
        answers.push(holder.say('KUNLOCK k holder'));
        // A newcomer makes the leader serve the queue before the turn ends.
        answers.push(
          cluster
            .node(1)
            .open()
            .say(next || 'GET other'),
        );
        cluster.run(4 * tickMs);
      });
      expect(failedAt).toBeDefined();
      expect(cluster.bugs).toHaveLength(1);
      expect(waiters.map(plainReply)).toEqual([INTERNAL, 2, 'waits']);
      expect(answers.map(plainReply)).toEqual([1, next === '' ? null : expect.any(Number)]);
    },
  );

  test('in the middle of a write, again and again, delays no other client', () => {
    const cluster = new FailingCluster();
    const [good, bad] = [cluster.node(1).open(), cluster.node(1).open()];
    good.ask('KLOCK', 'k', 'me', '1000');
    const { set } = Overlay.prototype;
    vi.spyOn(Overlay.prototype, 'set').mockImplementation(function (this: Overlay, ...args) {
      if (args[1] === 'bad') fail();
      set.apply(this, args);
    });
    for (let round = 1; round <= 20; round += 1) {
      const answers = ['INCR n', 'SET bad v', 'KEXTEND k me 1000', 'SET bad v'].map((line) =>
        (line.includes('bad') ? bad : good).say(line),
      );
      cluster.settle();
      expect(answers.map(plainReply)).toEqual([round, INTERNAL, 1, INTERNAL]);
    }
  });

  test.for(['ownerOf', 'canRun'] as const)('in %s ends only its own wait', (hook) => {
    const cluster = new FailingCluster();
    const holder = cluster.node(1).open();
    holder.ask('KLOCK', 'k', 'holder', '60000');
    const wait = allCommands.find(({ name }) => name === 'klock')?.wait as Required<Hooks>;
    vi.spyOn(wait, hook).mockImplementationOnce(fail);
    const waiters = ['first', 'second'].map((owner) => {
      const answer = cluster.node(2).open().say(`KLOCK k ${owner} 60000 WAIT 60000`);
      cluster.settle();
      return answer;
    });
    holder.ask('KUNLOCK', 'k', 'holder');
    cluster.run(4 * tickMs);
    expect(waiters.map(plainReply)).toEqual([INTERNAL, 2]);
    expect(cluster.bugs).toMatchObject([{ command: 'klock' }]);
  });

  test('while it waits for several keys strands no other client', () => {
    const cluster = new FailingCluster({ nodeCount: 1 });
    const holder = cluster.node(1).open();
    holder.ask('KLOCK', 'b', 'holder', '60000');
    const wait = allCommands.find(({ name }) => name === 'kmlock')?.wait as Required<Hooks>;
    const { canRun } = wait;
    vi.spyOn(wait, 'canRun').mockImplementation((lease, args, isFirst) =>
      args.includes('bad') ? fail() : canRun(lease, args, isFirst),
    );
    const waiters = ['bad', 'good'].map((owner) =>
      cluster.node(1).open().say(`KMLOCK 2 a b ${owner} 60000 WAIT 60000`),
    );
    cluster.run(2 * tickMs);
    expect(waiters.map(plainReply)).toEqual([INTERNAL, 'waits']);
    holder.ask('KUNLOCK', 'b', 'holder');
    cluster.run(2 * tickMs);
    expect(waiters.map(plainReply)).toEqual([INTERNAL, [2, 3]]);
  });

  test('at the end of its wait gets the error instead of nil', () => {
    const cluster = new FailingCluster();
    cluster.node(1).open().ask('KLOCK', 'k', 'holder', '60000');
    const answer = cluster.node(2).open().say('KLOCK k me 1000 WAIT 500 GET');
    cluster.settle();
    vi.spyOn(Keyspace.prototype, 'find').mockImplementationOnce(fail);
    cluster.run(1_000);
    expect(plainReply(answer)).toEqual(INTERNAL);
    expect(cluster.node(1).router.waiting.count).toBe(0);
  });

  test.for(faults)('and $remedy neither ends nor keeps a lease of another client', (fault) => {
    const cluster = new FailingCluster({ nodeCount: 1 });
    const client = cluster.node(1).open();
    client.ask('SET', 'k', 'holder', 'PX', '1000');
    const { byteCount } = cluster.node(1).partition(1).keyspace;
    cluster.failAt(
      fault.point,
      () => true,
      () => void client.ask('DEL', 'k'),
    );
    expect(cluster.bugs).toHaveLength(1);
    cluster.run(900);
    expect(cluster.node(1).partition(1).keyspace.byteCount).toBe(byteCount);
    expect(shownReply(client.ask('GET', 'k'))).toBe('holder');
    cluster.run(1_500);
    expect(shownReply(client.ask('DBSIZE'))).toBe(0);
  });
});

describe('a bug still ends the process', () => {
  test('in every harness that does not ask to survive it', () => {
    vi.spyOn(Keyspace.prototype, 'lock').mockImplementation(fail);
    expect(() => openSingle().ask('KLOCK', 'k', 'me', '1000')).toThrow('injected');
    vi.spyOn(Examination.prototype, 'run').mockImplementation(fail);
    expect(() => openSingle().ask('GET', 'k')).toThrow('injected');
    vi.spyOn(HoldTimes.prototype, 'forgetHeld').mockImplementation(fail);
    expect(() => openSingle()).toThrow('injected');
  });

  test('if a command finds the committed state broken', () => {
    const client = new FailingCluster({ nodeCount: 1 }).node(1).open();
    vi.spyOn(Keyspace.prototype, 'read').mockImplementation(() => {
      throw new FatalAssertionError('the row is in use');
    });
    expect(() => client.ask('GET', 'k')).toThrow('the row is in use');
  });

  test('while an entry is committed', () => {
    const client = new FailingCluster({ nodeCount: 1 }).node(1).open();
    vi.spyOn(Overlay.prototype, 'removeCommitted').mockImplementation(fail);
    expect(() => client.ask('SET', 'k', 'v')).toThrow('injected');
  });

  test('in a command of a transaction that changes the node, which no rollback undoes', () => {
    const node = new FailingCluster({ nodeCount: 1 }).node(1);
    vi.spyOn(node.server.slowlog, 'reset').mockImplementation(fail);
    expect(() => node.open().exec('INCR n', 'SLOWLOG RESET')).toThrow('injected');
  });
});

describe('a doctor that throws', () => {
  /** Lets a lock expire, releases it late, and uses the other functions of the doctor. */
  function runProgram(cluster: FailingCluster): readonly unknown[] {
    const [client, other] = [cluster.node(2).open(), cluster.node(1).open('10.0.0.2')];
    const replies = [client.ask('SET', 'k', RANDOM_A, 'NX', 'PX', '1000')];
    cluster.run(1_500 + limits.stuckRoundMs);
    replies.push(client.ask('EVAL', RELEASE, '1', 'k', RANDOM_A));
    replies.push(client.exec('SET k me NX PX 9000', 'INCR n'));
    replies.push(other.ask('FLUSHALL'), other.ask('KLOCK', 'k', 'me', '1000'));
    return [...replies.map(shownReply), shownReply(other.ask('KUNLOCK', 'k', 'me'))];
  }

  const parts: readonly (readonly [string, object, string])[] = [
    ['an examination', Examination.prototype, 'run'],
    ['the search for Redlock libraries', RedlockDetector.prototype, 'check'],
    ['a round', StuckLocks.prototype, 'review'],
    ['a grant', HoldTimes.prototype, 'granted'],
    ['a release', StuckLocks.prototype, 'leaseChanged'],
    ['an expiry', Lapses.prototype, 'hasRoomFor'],
    ['a flush', HoldTimes.prototype, 'forgetHeld'],
    ['a committed note', Groups.prototype, 'add'],
    ['a dry run', Keyspace.prototype, 'stage'],
  ];

  test.for(parts)('at %s changes no reply', ([, prototype, method]) => {
    const expected = runProgram(new FailingCluster());
    const cluster = new FailingCluster();
    vi.spyOn(prototype as Record<string, () => void>, method).mockImplementation(fail);
    expect(runProgram(cluster)).toEqual(expected);
    expect(cluster.bugs.length).toBeGreaterThan(0);
    for (const bug of cluster.bugs) expect(bug).toMatchObject({ source: 'doctor' });
  });

  test.for(['alone', 'in a transaction'])(
    'in the middle of a write changes no reply: %s',
    (form) => {
      const cluster = new FailingCluster();
      const client = cluster.node(2).open();
      client.ask('KLOCK', 'k', RANDOM_A, '1000');
      cluster.run(1_500);
      // Only the dry run writes, because the lease has expired.
      const set = vi.spyOn(Overlay.prototype, 'set').mockImplementation(fail);
      const line = `KUNLOCK k ${RANDOM_A}`;
      const answer = form === 'alone' ? client.say(line) : client.transaction(line);
      cluster.run(4 * tickMs);
      expect(plainReply(answer)).toEqual(form === 'alone' ? 0 : [0]);
      expect(cluster.bugs).toMatchObject([{ source: 'doctor' }]);
      expect(cluster.node(1).partition(1).keyspace.effectBytes).toBe(0);
      set.mockRestore();
      expect(shownReply(client.ask('KLOCK', 'k', 'next', '1000'))).toBe(2);
    },
  );
});

test('an interrupted write keeps the uncommitted grants and deletions of earlier turns', () => {
  const cluster = new FailingCluster();
  const leader = cluster.node(1);
  const say = (line: string) => leader.open().say(line);
  leader.open().ask('SET', 'flushed', 'me');
  const earlier = ['FLUSHDB', 'SET held me NX', 'HSET hash me 1'].map(say);
  leader.endTurn();
  const rebuild = vi.spyOn(Keyspace.prototype, 'rebuild');
  const send = () => void say('SET k v');
  cluster.failAt(faults[1].point, () => true, send);
  const later = ['SETNX flushed you', 'SETNX held you', 'HSETNX hash me 2', 'GET k'].map(say);
  expect(rebuild).toHaveBeenCalled();
  expect(earlier.map(plainReply)).toEqual(['waits', 'waits', 'waits']);
  cluster.settle();
  expect(later.map(plainReply)).toEqual([1, 0, 0, null]);
});
