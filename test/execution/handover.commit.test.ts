import { afterEach, describe, expect, test, vi } from 'vitest';
import { lockCommands } from '../../src/commands/locks/locks.ts';
import { Collection } from '../../src/keyspace/collections/collection.ts';
import { Prng } from '../harness/prng.ts';
import { type Answer, plainReply } from '../harness/small-client.ts';
import { SmallCluster } from '../harness/small-cluster.ts';
import { seedOf } from '../seed.ts';

const WAIT = '600000 WAIT 600000';

afterEach(() => vi.restoreAllMocks());

/** A single node whose clients send one command each. */
class Locks {
  readonly cluster = new SmallCluster({ nodeCount: 1 }).lead(1);

  send(lines: readonly string[]): readonly Answer[] {
    const outcomes = lines.map((line) => this.cluster.node(1).open().say(line));
    this.cluster.settle();
    return outcomes;
  }

  /** Sends each command in a turn of its own. Returns how often waiting requests were checked. */
  countChecks(lines: readonly string[]): number {
    const spies = lockCommands.flatMap(({ wait }) => (wait ? [vi.spyOn(wait, 'canRun')] : []));
    for (const line of lines) this.send([line]);
    const count = spies.reduce((sum, spy) => sum + spy.mock.calls.length, 0);
    vi.restoreAllMocks();
    return count;
  }
}

function times(count: number, lineOf: (at: number) => string): readonly string[] {
  return Array.from({ length: count }, (_, at) => lineOf(at));
}

function servedOf(outcomes: readonly Answer[]): readonly number[] {
  return outcomes.flatMap(({ isDone }, at) => (isDone ? [at] : []));
}

interface Contest {
  /** Returns the request of an owner, without the time to live. */
  readonly acquire: (owner: number) => string;
  readonly release: (owner: number) => readonly string[];
}

const contests: Readonly<Record<string, Contest>> = {
  KLOCK: { acquire: (at) => `KLOCK a ${at}`, release: (at) => [`KUNLOCK a ${at}`] },
  'KMLOCK of the same keys': {
    acquire: (at) => `KMLOCK 2 ${at % 2 === 0 ? 'a b' : 'b a'} ${at}`,
    release: (at) => [`KMUNLOCK 2 a b ${at}`],
  },
  'KMLOCK of keys that are released in changing order': {
    acquire: (at) => `KMLOCK 2 a b ${at}`,
    release: (at) => [...(at % 2 === 0 ? 'ab' : 'ba')].map((key) => `KUNLOCK ${key} ${at}`),
  },
  'KMLOCK of common keys and one of its own': {
    acquire: (at) => `KMLOCK 3 own:${at} a b ${at}`,
    release: (at) => [`KMUNLOCK 3 b a own:${at} ${at}`],
  },
  'KLOCK and KMLOCK': {
    acquire: (at) => (at % 2 === 0 ? `KLOCK a ${at}` : `KMLOCK 2 b a ${at}`),
    release: (at) => [`KMUNLOCK 2 b a ${at}`],
  },
};

describe('the number of checks', { tags: 'nightly' }, () => {
  test.for(Object.entries(contests))(
    'in a handover is the same with 10 and 10,000 waiting clients: %s',
    ([, { acquire, release }]) => {
      const [few, many] = [10, 10_000].map((count) => {
        const locks = new Locks();
        const outcomes = locks.send(times(count + 1, (at) => `${acquire(at)} ${WAIT}`));
        const checkCount = locks.countChecks([0, 1, 2, 3].flatMap(release));
        expect(servedOf(outcomes)).toEqual([0, 1, 2, 3, 4]);
        return checkCount;
      });
      expect(many).toBe(few);
    },
  );

  test('is the same for a semaphore with 10 and 10,000 holders and waiting clients', {
    tags: 'nightly',
  }, () => {
    const [few, many] = [10, 10_000].map((count) => {
      const locks = new Locks();
      const acquire = (owner: string): string => `KLOCK a ${owner} ${WAIT} LIMIT ${count}`;
      locks.send(times(count, (at) => acquire(`holder:${at}`)));
      const groups = locks.send(times(count / 2, (at) => `KMLOCK 2 a own:${at} g${at} ${WAIT}`));
      const outcomes = locks.send(times(count, (at) => acquire(`${at}`)));
      const changes = ['KEXTEND a holder:5 700000', 'KUNLOCK a holder:3', 'KUNLOCK a 0'];
      const slice = vi.spyOn(Collection.prototype, 'slice');
      const { results } = slice.mock;
      const checkCount = locks.countChecks(changes);
      expect(results.flatMap(({ value }) => value).length).toBeLessThan(10);
      expect([servedOf(outcomes), servedOf(groups)]).toEqual([[0, 1], []]);
      return checkCount;
    });
    expect(many).toBe(few);
  });
});

test('a refusal reads as many of 1,000 holders as of 100', () => {
  const [few, many] = [100, 1_000].map((count) => {
    const locks = new Locks();
    const acquire = (owner: number): string => `KLOCK a ${owner} 600000 LIMIT ${count}`;
    locks.send(times(count, acquire));
    const slice = vi.spyOn(Collection.prototype, 'slice');
    expect(locks.send([acquire(count)]).map(plainReply)).toEqual([null]);
    const { length } = slice.mock.results.flatMap(({ value }) => value);
    slice.mockRestore();
    return length;
  });
  expect(many).toBe(few);
});

test('a client stops waiting for a permit if its owner gets one on another connection', () => {
  const locks = new Locks();
  const owners = ['one', 'two', 'me', 'next', 'me'];
  const outcomes = locks.send(owners.map((owner) => `KLOCK a ${owner} ${WAIT} LIMIT 2`));
  locks.send(['KUNLOCK a one']);
  expect(servedOf(outcomes)).toEqual([0, 1, 2, 4]);
});

describe('KMLOCK with WAIT', () => {
  test('runs before earlier requests for the same keys if its owner holds one of them', () => {
    const locks = new Locks();
    locks.send(['KLOCK a me 600000', 'KLOCK b other 600000']);
    const outcomes = locks.send([`KMLOCK 2 a b first ${WAIT}`, `KMLOCK 2 a b me ${WAIT}`]);
    locks.send(['KUNLOCK b other']);
    expect(outcomes.map(plainReply)).toEqual(['waits', [1, 3]]);
  });

  test('runs before them if its owner gets one of the keys while it waits', () => {
    const locks = new Locks();
    locks.send(['KLOCK b other 600000']);
    const outcomes = locks.send([`KMLOCK 2 a b first ${WAIT}`, `KMLOCK 2 a b me ${WAIT}`]);
    locks.send(['KLOCK a me 600000']);
    locks.send(['KUNLOCK b other']);
    expect(outcomes.map(plainReply)).toEqual(['waits', [2, 3]]);
  });

  test.each(['a b c', 'b a c', 'c b a'])('keeps the order if %s are released at once', (keys) => {
    const locks = new Locks();
    locks.send(['KMLOCK 3 a b c me 600000']);
    const outcomes = locks.send([`KMLOCK 2 c b first ${WAIT}`, `KMLOCK 2 a b second ${WAIT}`]);
    locks.send([`KMUNLOCK 3 ${keys} me`]);
    expect(servedOf(outcomes)).toEqual([0]);
  });

  test('is served if checking many different sets of keys takes several turns', () => {
    const locks = new Locks();
    locks.send(['KMLOCK 2 a b me 600000']);
    const outcomes = locks.send(times(1_000, (at) => `KMLOCK 3 a b own:${at} ${at} ${WAIT}`));
    const node = locks.cluster.node(1);
    node.clock.nextMicros = () => 10_000;
    node.open().say('KUNLOCK a me');
    node.router.serveWaiters();
    node.clock.nextMicros = () => 0;
    locks.send(['KUNLOCK b me']);
    expect(servedOf(outcomes)).toEqual([0]);
  });
});

test('after random requests, no client waits although its locks are free or its own', {
  tags: 'nightly',
}, () => {
  const prng = new Prng(seedOf());
  const locks = new Locks();
  const { keyspace } = locks.cluster.node(1).partition(1);
  const [allKeys, owners] = [[...'abcd'], [...'uvwxyz']];
  let waiting: { keys: readonly string[]; owner: string; outcome: Answer | undefined }[] = [];
  let servedCount = 0;
  for (let step = 0; step < 3_000; step += 1) {
    const keys = Array.from({ length: prng.between(1, 3) }, () => prng.pick(allKeys));
    const owner = prng.pick(owners);
    const request = keys.length === 1 ? `KLOCK ${keys}` : `KMLOCK ${keys.length} ${keys.join(' ')}`;
    if (prng.oneIn(2)) {
      waiting.push({ keys, owner, outcome: locks.send([`${request} ${owner} ${WAIT}`])[0] });
    } else if (prng.oneIn(8)) {
      waiting.splice(prng.below(waiting.length), 1)[0]?.outcome?.client.close();
      locks.send(['EXISTS a']);
    } else {
      locks.send([prng.oneIn(5) ? `SET ${keys[0]} ${owner}` : `DEL ${keys.join(' ')}`]);
      servedCount += waiting.filter(({ outcome }) => outcome?.isDone).length;
    }
    waiting = waiting.filter(({ outcome }) => outcome?.isDone === false);
    const stuck = waiting.filter((each) =>
      each.keys.every(
        (key) => (keyspace.committed.find(0, key)?.value ?? each.owner) === each.owner,
      ),
    );
    expect(stuck, `step ${step}`).toEqual([]);
  }
  expect(servedCount).toBeGreaterThan(500);
});
