import { describe, expect, test, vi } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { stringScripts } from '../../comparison/scripts.ts';
import { ifOwner, owner, rival, start } from './voting-cluster.ts';

/* The rarer cases of `vote-mask.ts`, `vote-outcome.ts` and `ballot.ts`, one test for each. */

const join = "return redis.call('zadd', KEYS[1], 10, ARGV[1])";

/** Adds scripts over the keys `k` and `l`, and a count of the runs on the leader. */
function startWithScripts() {
  const voting = start();
  const { keyspace } = voting.cluster.node(2).partition(1);
  let runCount = 0;
  const withMask = keyspace.withMask.bind(keyspace);
  keyspace.withMask = (mask, run) => {
    runCount += 1;
    return withMask(mask, run);
  };
  return {
    ...voting,
    keyspace,
    run: (ids: readonly number[], script: string, values = [owner]) =>
      voting.through(ids, 'EVAL', script, '2', 'k', 'l', ...values),
    acquireOther: (ids: readonly number[]) =>
      voting.through(ids, 'SET', 'l', owner, 'NX', 'PX', '10000'),
    runCountOf(send: () => unknown): number {
      const before = runCount;
      send();
      return runCount - before;
    },
  };
}

test('a request runs again only if its key is disputed or the majority overrules it', () => {
  const { acquire, extend, release, runCountOf } = startWithScripts();
  const requests = [
    () => acquire([1]),
    () => acquire([2], { ttlMs: 100 }),
    () => acquire([2]),
    () => extend([2], 20_000),
    () => release([3]),
    () => release([1]),
    () => acquire([1]),
  ];
  expect(requests.map(runCountOf)).toEqual([1, 2, 1, 1, 2, 1, 1]);
});

describe('a client with one address', () => {
  test('needs no record to extend through another node', () => {
    const { cluster, acquire, extend, recordCount } = start();
    acquire([1]);
    expect(extend([2], 20_000)).toEqual([1]);
    cluster.run(200);
    expect(recordCount()).toBe(0);
  });

  test('acquires in one run after a release through another node', () => {
    const { acquire, release, runCountOf } = startWithScripts();
    acquire([1]);
    release([2]);
    expect(runCountOf(() => acquire([3]))).toBe(1);
  });

  test.each([
    ['keeps its vote if it shortens the lease through another node', [2], owner],
    ['loses its vote if it then shortens the lease through the first node', [2, 1], null],
  ])('%s', (_, ids, expected) => {
    const { cluster, acquire, extend, release, holder } = start();
    acquire([1], { ttlMs: 60_000 });
    extend(ids, 100);
    cluster.run(500);
    acquire([2]);
    release([3]);
    expect(holder()).toBe(expected);
  });

  test('learns from its release that its shortened lease has expired', () => {
    const { cluster, acquire, extend, release } = start();
    acquire([1, 2]);
    extend([2], 100);
    cluster.run(500);
    expect(release([1])).toEqual([0]);
  });
});

describe('a request that leaves the lease alone', () => {
  test('confirms it, so that its node asks for the current expiry', () => {
    const { ask, run, acquire, extend, release } = startWithScripts();
    acquire([1, 2]);
    extend([1], 60_000);
    expect(run([2], ifOwner('return 1'))).toEqual([1]);
    release([3]);
    expect(ask(1, 'PTTL', 'k')).toBe(60_000);
  });

  test('stores nothing if its node already has that vote', () => {
    const { cluster, keyspace, acquire } = startWithScripts();
    acquire([1, 2]);
    cluster.run(100);
    const before = keyspace.committed.stateDigest;
    expect([acquire([1]), keyspace.committed.stateDigest]).toEqual([[null], before]);
  });
});

test('a write that neither finds nor stores the owner leaves its votes alone', () => {
  const { ask, run, acquire, release, holder } = startWithScripts();
  acquire([1]);
  release([3]);
  run([1], "redis.call('set', KEYS[1], 'other')");
  ask(1, 'DEL', 'k');
  acquire([2]);
  expect([release([3]), holder()]).toEqual([[1], owner]);
});

describe('after a list has lost its lease', () => {
  function startAfterLoss() {
    const voting = startWithScripts();
    voting.acquire([1, 2], { ttlMs: 100 });
    voting.cluster.run(500);
    voting.acquire([3]);
    return voting;
  }

  test('an acquisition still adds its vote', () => {
    const { acquire, release, holder } = startAfterLoss();
    expect([acquire([2]), release([1]), holder()]).toEqual([['OK'], [1], owner]);
  });

  test('an extension without a vote fails, also if its script writes another key', () => {
    const extend = ifOwner("return redis.call('pexpire', KEYS[1], 9000)");
    expect(startAfterLoss().run([2], `redis.call('incr', 'plain') ${extend}`)).toEqual([0]);
  });
});

describe('after a list has released through two nodes', () => {
  function startAfterRelease() {
    const voting = startWithScripts();
    voting.acquire([1, 2]);
    voting.release([1, 2]);
    return voting;
  }

  test('a script through the third node finds the key free unless it releases it', () => {
    expect(startAfterRelease().run([3], "return redis.call('exists', KEYS[1])")).toEqual([0]);
  });

  test("the third release succeeds although it comes across a rival's expired lease", () => {
    const { cluster, acquire, release } = startAfterRelease();
    acquire([1], { value: rival, ttlMs: 10 });
    cluster.timeMs += 40;
    expect(release([3])).toEqual([1]);
  });

  test('the third release succeeds although it renews the vote record of another key', () => {
    const { cluster, keyspace, through, run, acquire, release } = startWithScripts();
    through([1, 3], 'SET', 'l', owner, 'NX', 'PX', '600000');
    cluster.run(limits.votesMsMin - 100);
    acquire([1, 2]);
    release([1, 2]);
    cluster.timeMs += 150;
    keyspace.renew = vi.fn(keyspace.renew);
    const script = ifOwner("redis.call('get', KEYS[2]) return redis.call('del', KEYS[1])");
    expect(run([3], script)).toEqual([1]);
    expect(keyspace.renew).toHaveReturnedWith(true);
  });
});

describe("after a lease has expired between a list's releases", () => {
  /** The last node misses the extension, so the first release leaves only that node's expiry. */
  function startAfterExpiry(ids = [1, 2, 3]) {
    const voting = start(ids.length);
    voting.acquire(ids, { ttlMs: 300 });
    voting.extend(ids.slice(0, (ids.length + 1) / 2));
    expect([voting.release([1]), voting.holder()]).toEqual([[1], owner]);
    voting.cluster.run(500);
    expect(voting.holder()).toBe(null);
    return voting;
  }

  test("a release succeeds once through a node with a vote, and spares a rival's lease", () => {
    const { acquire, release, holder } = startAfterExpiry();
    acquire([1, 2], { value: rival });
    expect([release([2, 2, 1]), holder()]).toEqual([[1, 0, 0], rival]);
  });

  test('a release fails through a node whose vote has expired', () => {
    expect(startAfterExpiry([1, 2, 3, 4, 5]).release([4, 2, 3, 5])).toEqual([0, 1, 1, 0]);
  });

  test('an extension fails through a node with a vote', () => {
    const { extend, holder } = startAfterExpiry();
    expect([extend([2]), holder()]).toEqual([[0], null]);
  });

  test('the second release makes an acquisition through the third node late', () => {
    const { acquire, release, holder } = startAfterExpiry();
    release([2]);
    expect([acquire([3]), holder(), acquire([1])]).toEqual([[null], null, ['OK']]);
  });
});

describe('the owner that gets votes', () => {
  test('is the argument that the key stores, and not a request id after it', () => {
    const { ask, run } = startWithScripts();
    run([1, 2], join, [owner, 'a-random-request-id']);
    expect([ask(3, 'ZREM', 'k', owner), ask(1, 'ZCARD', 'k')]).toEqual([1, 1]);
  });

  test('is no value that the script has made up', () => {
    const { run, acquire } = startWithScripts();
    run([1], `return redis.call('set', KEYS[1], '${rival}')`);
    expect(acquire([2], { value: rival })).toEqual([null]);
  });

  test('is no member that the set already had', () => {
    const { ask, run } = startWithScripts();
    ask(1, 'ZADD', 'k', '1', owner);
    run([1], join);
    run([2], "return redis.call('zadd', KEYS[1], 20, ARGV[1])");
    expect([ask(3, 'ZREM', 'k', owner), ask(1, 'ZCARD', 'k')]).toEqual([1, 0]);
  });

  test.each([
    ["redis.call('set', 'plain', ARGV[1], 'NX')", 'OK', null],
    ["redis.call('zscore', 'plain', ARGV[1]) or redis.call('zadd', 'plain', 1, ARGV[1])", 1, '1'],
  ])('has none in a key without unique owners: %s', (call, first, second) => {
    expect(startWithScripts().run([1, 2], `return ${call}`)).toEqual([first, second]);
  });

  test('may reach its key through RENAME', () => {
    const { run, acquire } = startWithScripts();
    run([1], "redis.call('set', 'plain', ARGV[1]) redis.call('rename', 'plain', KEYS[1])");
    expect(acquire([2])).toEqual(['OK']);
  });

  test('is the holder if it passes the lock on, which counts as its release', () => {
    const { ask, acquire, release, holder } = start();
    acquire([1, 2, 3]);
    expect(ask(3, 'SET', 'k', rival, 'IFEQ', owner)).toBe('OK');
    expect([release([1]), holder()]).toEqual([[1], rival]);
  });

  test('is no member that the request names but leaves alone', () => {
    const { ask, run } = startWithScripts();
    for (const member of [owner, rival]) run([1, 2], join, [member]);
    run([3], "return redis.call('zadd', KEYS[1], 20, ARGV[2])", [rival, owner]);
    expect([ask(1, 'ZREM', 'k', rival), ask(1, 'ZSCORE', 'k', rival)]).toEqual([1, null]);
  });
});

describe('a script with two keys', () => {
  test('adds a vote for one, and shortens the other with its majority', () => {
    const { ask, run, acquire, acquireOther } = startWithScripts();
    acquire([1]);
    acquireOther([1, 2, 3]);
    const shorten = "redis.call('pexpire', KEYS[2], 500)";
    run([1], shorten);
    const script = `${shorten} return redis.call('set', KEYS[1], ARGV[1], 'NX', 'PX', 9000)`;
    expect([run([2], script), ask(1, 'PTTL', 'l')]).toEqual([['OK'], 500]);
  });

  test('does not acquire one by extending the other', () => {
    const { run, acquire, acquireOther, release, holder } = startWithScripts();
    acquire([1]);
    acquireOther([1, 2]);
    run([2], "for _, key in ipairs(KEYS) do redis.call('pexpire', key, 20000) end");
    expect([release([3]), holder()]).toEqual([[1], null]);
  });

  test('does not become a list for the one that it releases while it acquires the other', () => {
    const { ask, run, acquire, acquireOther } = startWithScripts();
    acquire([1]);
    acquireOther([1]);
    run([2], `redis.call('del', KEYS[2]) ${stringScripts.extendOrAcquire}`, [owner, '9000']);
    acquireOther([1]);
    expect(ask(3, 'EVAL', stringScripts.extend, '1', 'l', owner, '9000')).toBe(1);
  });

  test('is outvoted for one, and leaves the members of the other alone', () => {
    const { ask, through, run, acquire, holder } = startWithScripts();
    acquire([1, 2, 3]);
    through([1, 2, 3], 'EVAL', join, '1', 'l', owner);
    ask(1, 'ZADD', 'l', '1', 'other');
    run([3], "redis.call('zcard', KEYS[2]) redis.call('del', KEYS[1])", [owner, 'other']);
    expect([holder(), ask(1, 'ZCARD', 'l')]).toEqual([owner, 2]);
  });

  test('sees the real key of the same name in another database', () => {
    const { run, acquire, holder } = startWithScripts();
    acquire([1, 2, 3]);
    run([1], "redis.call('select', 1) redis.call('set', KEYS[1], 'other')");
    const script = `redis.call('del', KEYS[1]) redis.call('select', 1)
      return redis.call('get', KEYS[1])`;
    expect([run([3], script), holder()]).toEqual([['other'], owner]);
  });
});

describe('a script runs on the real key if it', () => {
  test('renames a large set that the majority would keep', () => {
    const { ask, run } = startWithScripts();
    run([1, 2, 3], join);
    ask(1, 'ZADD', 'k', ...Array.from({ length: 2_000 }, (_, at) => ['1', `member-${at}`]).flat());
    run([3], "redis.call('rename', KEYS[1], 'plain')");
    expect([ask(1, 'ZCARD', 'k'), ask(1, 'ZCARD', 'plain')]).toEqual([0, 2_001]);
  });

  test('adds more members than a level describes', () => {
    const { run } = startWithScripts();
    run([1], join);
    const script = `if redis.call('zscore', KEYS[1], ARGV[1]) then return 0 end
      for at = 0, ${limits.markerCountMax} do redis.call('zadd', KEYS[1], 1, at) end ${join}`;
    expect(run([2], script)).toEqual([0]);
  });
});

test('an outvoted script may change another member and flush the database', () => {
  const { cluster, ask, run } = startWithScripts();
  run([1, 2, 3], join);
  const script = "redis.call('zadd', KEYS[1], 1, ARGV[1], 1, ARGV[2]) redis.call('flushdb')";
  ask(1, 'ZADD', 'k', '5', rival);
  expect(run([3], script, [rival, owner])).toEqual([null]);
  cluster.run(200);
  expect(ask(1, 'DBSIZE')).toBe(0);
});

describe('a script that calls FLUSHDB', () => {
  const shorten = "redis.call('pexpire', KEYS[1], 500)";

  test.each(['flushdb', 'flushall'])('no longer finds its outvoted key after %s', (name) => {
    const { run, acquire } = startWithScripts();
    acquire([1, 2, 3]);
    const script = `${shorten} local before = redis.call('dbsize') redis.call('${name}')
      local after = redis.call('exists', KEYS[1])
      redis.call('set', KEYS[1], ARGV[1], 'PX', 500) return {before, after}`;
    expect(run([3], script)).toEqual([[1, 0]]);
  });

  test('holds the key that it sets afterwards', () => {
    const { run, acquire, holder } = startWithScripts();
    acquire([1, 2, 3]);
    const script = `${shorten} redis.call('flushdb')
      return redis.call('set', KEYS[1], ARGV[1], 'PX', 500)`;
    expect([run([3], script), holder()]).toEqual([['OK'], owner]);
  });

  test('in another database is still outvoted', () => {
    const { run, acquire, holder } = startWithScripts();
    acquire([1, 2, 3]);
    const script = `redis.call('del', KEYS[1]) redis.call('select', 1)
      redis.call('set', 'plain', 1) return redis.call('flushdb')`;
    expect([run([3], script), holder()]).toEqual([['OK'], owner]);
  });

  test('only in a run that is rolled back is still outvoted', () => {
    const { run, acquire, acquireOther, holder } = startWithScripts();
    acquire([1, 2, 3]);
    acquireOther([1]);
    const script = `if not redis.call('set', KEYS[2], ARGV[1], 'NX', 'PX', 9000) then
      redis.call('flushdb') end return redis.call('del', KEYS[1])`;
    expect([run([2], script), holder()]).toEqual([[1], owner]);
  });
});

describe('a request on a sorted set', () => {
  test('casts one vote for its owner, also if it raises the score', () => {
    const { ask, run } = startWithScripts();
    run([1], join);
    run([2], "return redis.call('zadd', KEYS[1], 20, ARGV[1])");
    expect([ask(3, 'ZREM', 'k', owner), ask(1, 'ZCARD', 'k')]).toEqual([1, 1]);
  });

  test('passes the lock on at once, also to an owner that has released it before', () => {
    const { ask, through, run } = startWithScripts();
    run([1, 2], join, [rival]);
    through([1, 2], 'ZREM', 'k', rival);
    run([1, 2, 3], join);
    const script = `redis.call('zrem', KEYS[1], ARGV[2]) ${join}`;
    expect(run([3], script, [rival, owner])).toEqual([1]);
    expect(ask(1, 'ZRANGE', 'k', '0', '-1')).toEqual([rival]);
  });

  test('removes a member without votes, although it is outvoted for its owner', () => {
    const { ask, run } = startWithScripts();
    run([1, 2, 3], join);
    ask(1, 'ZADD', 'k', '1', 'other');
    expect(ask(3, 'ZREM', 'k', owner, 'other')).toBe(2);
    expect(ask(1, 'ZRANGE', 'k', '0', '-1')).toEqual([owner]);
  });
});

test('an outvoted ZREM leaves a named member that the set shows unchanged', () => {
  const { ask, run } = startWithScripts();
  run([1, 2, 3], join);
  ask(1, 'ZADD', 'k', '1', 'other');
  run([3], "redis.call('zrem', KEYS[1], ARGV[1])", [owner, 'other']);
  expect(ask(1, 'ZCARD', 'k')).toBe(2);
});

test.each<[string, (voting: ReturnType<typeof start>) => unknown]>([
  ['a list that holds its lock', ({ acquire }) => acquire([1, 2, 3])],
  ['a list that extends its lock', ({ acquire, extend }) => [acquire([1, 2]), extend([1], 20_000)]],
  [
    'one address that returns',
    ({ acquire, release }) => [acquire([1]), release([2]), acquire([1])],
  ],
])('the doctor reports no outvoted release for %s', (_, steps) => {
  const voting = start();
  steps(voting);
  voting.cluster.run(limits.outvotedReportMs + 1_000);
  expect(voting.holder()).toBe(owner);
  expect(voting.cluster.node(2).log.doctorEvents).toEqual([]);
});

test("a vote outlasts the lease that an old release ends, as a separate server's key does", () => {
  const { cluster, acquire, extend, release, holder } = start();
  acquire([1], { ttlMs: 1_000 });
  cluster.run(700);
  acquire([2], { ttlMs: 1_000 });
  cluster.run(500);
  // Node 1's vote has expired when node 3 reads both attempts, and the release between them.
  acquire([3], { ttlMs: 1_000 });
  release([3]);
  expect(holder()).toBeNull();
  acquire([3], { ttlMs: 1_000 });
  expect(extend([1, 2, 3])).toEqual([0, 1, 1]);
});
