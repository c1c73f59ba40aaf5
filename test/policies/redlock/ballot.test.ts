import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { plainReply } from '../../harness/small-client.ts';
import { ifOwner, owner, rival, start } from './voting-cluster.ts';

describe('a list of nodes is one lock', () => {
  test.each([[[1, 2, 3]], [[2, 3, 1]], [[5, 4, 3, 2, 1]]])('through nodes %j', (ids) => {
    const { ask, acquire, extend, release, holder } = start(ids.length);
    const all = (reply: unknown) => ids.map(() => reply);
    expect(acquire(ids)).toEqual(all('OK'));
    expect(acquire(ids, { value: rival })).toEqual(all(null));
    expect(release(ids, rival)).toEqual(all(0));
    expect(ask(1, 'KLOCK', 'k', rival, '1000')).toBe(null);
    expect(extend(ids, 20_000)).toEqual(all(1));
    expect(ask(3, 'KGET', 'k', 'OWNER', owner)).toMatchObject({ token: 1, owner });
    expect([ask(1, 'DBSIZE'), ask(1, 'KEYS', '*')]).toEqual([1, ['k']]);
    expect(release(ids)).toEqual(all(1));
    expect(holder()).toBe(null);
    expect(release(ids)).toEqual(all(0));
  });

  test('a second request through the same node is refused', () => {
    expect(start().acquire([1, 1, 3, 3, 1])).toEqual(['OK', null, 'OK', null, null]);
  });

  test('the history shows one grant and one release', () => {
    const { cluster, acquire, release } = start();
    acquire([1, 2, 3]);
    release([1, 2, 3]);
    cluster.run(limits.votesMsMin + 1_000);
    const { history, counts } = cluster.node(2).partition(1).keyspace;
    expect(history.counts.events).toMatchObject({ granted: 1, released: 1, expired: 0 });
    expect([history.counts.refusalCount, counts.expiredCount]).toEqual([0, 0]);
  });

  test('commands in a transaction count', () => {
    const { cluster, holder } = start();
    const send = (line: string) =>
      [1, 2, 3].map((id) => {
        const outcome = cluster.node(id).open().transaction(line);
        cluster.settle();
        return plainReply(outcome);
      });
    expect(send(`SET k ${owner} NX PX 9000`)).toEqual([['OK'], ['OK'], ['OK']]);
    expect(send(`DELEX k IFEQ ${owner}`)).toEqual([[1], [1], [1]]);
    expect(holder()).toBe(null);
  });

  test.each([
    [['SETNX', 'k', owner], 1],
    [['MSETNX', 'k', owner, 'other', owner], 1],
    [['MSETEX', '1', 'k', owner, 'NX', 'PX', '9000'], 1],
    [['SET', 'k', owner, 'NX', 'GET', 'EX', '9'], null],
  ])('%j acquires, and DELIFEQ releases', (args, success) => {
    const { through, holder } = start();
    expect(through([1, 2, 3], ...args)).toEqual([success, success, success]);
    expect(through([3, 2, 1], 'DELIFEQ', 'k', owner)).toEqual([1, 1, 1]);
    expect(holder()).toBe(null);
  });
});

describe('the rule does not apply', () => {
  test.each([
    ['to other keys', 'plain', owner],
    ['to short owners', 'k', 'x'.repeat(limits.uniqueOwnerBytesMin - 1)],
    ['to timestamps', 'k', '1798283623685'],
    ['to very long keys', 'k'.repeat(limits.uniqueKeyBytesMax + 1), owner],
    ['to very long values', 'k', 'x'.repeat(limits.uniqueOwnerBytesMax + 1)],
  ])('%s', (_, key, value) => {
    const { through, recordCount } = start();
    expect(through([1, 2, 3], 'SET', key, value, 'NX', 'PX', '9000')).toEqual(['OK', null, null]);
    expect(through([3, 2, 1], 'DELIFEQ', key, value)).toEqual([1, 0, 0]);
    expect(recordCount()).toBe(0);
  });

  test('to a SET without a condition', () => {
    const { ask, through, acquire, release, holder } = start();
    acquire([1]);
    expect(through([2, 3], 'SET', 'k', owner, 'KEEPTTL', 'GET')).toEqual([owner, owner]);
    expect(ask(1, 'PTTL', 'k')).toBe(10_000);
    release([1]);
    expect(holder()).toBe(null);
  });

  test('not to a lease from before the setting', () => {
    const { cluster, acquire, release, recordCount } = start();
    cluster.uniqueOwners = () => false;
    expect(acquire([1, 2])).toEqual(['OK', null]);
    expect(recordCount()).toBe(0);
    cluster.uniqueOwners = () => true;
    expect(acquire([1, 3])).toEqual([null, null]);
    release([1, 2, 3]);
    expect(acquire([1, 2, 3])).toEqual(['OK', 'OK', 'OK']);
  });

  test.each([[['DEL', 'k']], [['KUNLOCK', 'k', owner]]])('to %j', (args) => {
    const { ask, acquire, release, holder } = start();
    acquire([1, 2, 3]);
    expect(ask(1, ...args)).toBe(1);
    expect(holder()).toBe(null);
    expect(release([1, 2, 3])).toEqual([0, 0, 0]);
    expect(acquire([1, 2, 3])).toEqual(['OK', 'OK', 'OK']);
  });
});

describe('an old release does not end the lease', () => {
  test('of a majority', () => {
    const { acquire, release, holder } = start();
    acquire([1, 2]);
    release([3]);
    acquire([3]);
    release([3]);
    expect(holder()).toBe(owner);
  });

  test('whose first vote is older than the lease, also after a rival and a failover', () => {
    const { cluster, acquire, release, holder } = start();
    acquire([1]);
    release([3]);
    expect(acquire([3], { value: rival })).toEqual(['OK']);
    release([3], rival);
    cluster.lead(3);
    acquire([2]);
    release([3]);
    expect(holder()).toBe(owner);
  });

  test('whose first vote outlived a late acquisition with a shorter time', () => {
    const { cluster, acquire, release, holder } = start();
    acquire([1], { ttlMs: 100_000 });
    release([3]);
    acquire([3], { ttlMs: 100 });
    cluster.run(2 * limits.votesMsMin);
    acquire([2], { ttlMs: 100_000 });
    release([3]);
    expect(holder()).toBe(owner);
  });

  test('that was extended for a long time, by any command', () => {
    const { cluster, ask, acquire, release, holder } = start();
    acquire([1, 2]);
    for (let round = 0; round < 25; round += 1) {
      cluster.run(8_000);
      ask(1, 'PEXPIRE', 'k', '10000');
    }
    release([3]);
    expect(holder()).toBe(owner);
  });

  test('that a majority has extended after its release had got lost', () => {
    const { acquire, extend, release, holder } = start();
    acquire([1, 2]);
    expect(extend([1, 3])).toEqual([1, 1]);
    release([2]);
    expect(holder()).toBe(owner);
  });

  test('that gets its expiry from a second command', () => {
    const { ask, through, release, holder } = start();
    through([1, 2], 'SETNX', 'k', owner);
    release([3]);
    ask(1, 'PEXPIRE', 'k', '9000');
    expect([ask(3, 'SETNX', 'k', owner), ask(1, 'PTTL', 'k')]).toEqual([1, 9_000]);
    release([3]);
    expect(holder()).toBe(owner);
  });

  test('on a leader without the setting', () => {
    const { cluster, acquire, release, holder } = start();
    cluster.uniqueOwners = (_, nodeId) => nodeId === 2;
    acquire([1, 2]);
    cluster.lead(1);
    release([3]);
    expect(holder()).toBe(owner);
    expect(release([1, 2])).toEqual([1, 1]);
    expect(holder()).toBe(null);
  });
});

describe('a lock is free after its release', () => {
  test('through three of five nodes', () => {
    const { acquire, release, holder } = start(5);
    acquire([1, 2, 3, 4, 5]);
    release([1, 2]);
    expect(holder()).toBe(owner);
    release([3]);
    expect(holder()).toBe(null);
  });

  test('by a client with one address, whichever nodes it has used', () => {
    const { acquire, extend, release, holder } = start();
    acquire([1]);
    expect(extend([2, 3, 1, 2])).toEqual([1, 1, 1, 1]);
    expect(release([3])).toEqual([1]);
    expect(holder()).toBe(null);
  });

  test('although the owner had votes for a lease that has expired', () => {
    const { cluster, acquire, release, holder } = start();
    acquire([1], { ttlMs: 60_000 });
    release([1]);
    acquire([1, 2], { ttlMs: 100 });
    cluster.run(2_000);
    acquire([3]);
    release([3]);
    expect(holder()).toBe(null);
  });

  test('when memory is full', () => {
    const { cluster, acquire, release, holder } = start();
    acquire([1, 2, 3], { ttlMs: 2 * limits.lockMsMax });
    cluster.node(2).partition(1).keyspace.setGrowthLimit({ bytes: -1, lockBytes: -1 });
    expect(acquire([1], { value: rival })).toEqual([null]);
    expect(release([1, 2, 3])).toEqual([1, 1, 1]);
    expect(holder()).toBe(null);
  });
});

describe('a request that is sent again through another node', () => {
  test('gets the first reply', () => {
    const { acquire, release, holder } = start();
    expect(acquire([1, 3])).toEqual(['OK', 'OK']);
    expect(release([3])).toEqual([1]);
    expect(holder()).toBe(null);
    acquire([3], { value: rival });
    expect(release([2])).toEqual([1]);
    expect(holder()).toBe(rival);
  });

  test('gets the first reply to a release without a record, also from a new leader', () => {
    const { cluster, recordCount } = start();
    const client = cluster.node(1).open();
    const send = (id: number, line: string) => {
      const outcome = (id === 1 ? client : cluster.node(id).open()).say(line);
      cluster.settle();
      return plainReply(outcome);
    };
    const release = `DELEX k IFEQ ${owner}`;
    expect([send(1, `SET k ${owner} NX PX 9000`), recordCount()]).toEqual(['OK', 0]);
    expect([send(1, release), send(1, release), recordCount()]).toEqual([1, 0, 0]);
    cluster.lead(3);
    expect([send(2, release), send(2, release)]).toEqual([1, 0]);
  });

  test.each([
    ['has expired', 'PING', 2_000],
    ['was deleted by another client', 'DEL k', 0],
  ])('fails if the next lease of the same owner %s', (_, line, waitMs) => {
    const { cluster, ask, release } = start();
    const client = cluster.node(1).open();
    for (const each of [`SET k ${owner} NX`, `DELEX k IFEQ ${owner}`, `SET k ${owner} NX PX 99`]) {
      client.say(each);
      cluster.settle();
    }
    ask(1, ...line.split(' '));
    cluster.run(waitMs);
    expect(release([2])).toEqual([0]);
  });

  test('fails if the lease had expired', () => {
    const { cluster, acquire, extend, release } = start();
    acquire([1, 2, 3], { ttlMs: 500 });
    cluster.run(2_000);
    expect([...extend([1, 2, 3]), ...release([1, 2, 3])]).toEqual([0, 0, 0, 0, 0, 0]);
    expect(acquire([1, 2, 3])).toEqual(['OK', 'OK', 'OK']);
  });
});

describe('expiry', () => {
  test.each([500, limits.votesMsMin - 500])(
    'a late acquisition does not hide that a lease of %i ms was lost',
    (ttlMs) => {
      const { cluster, acquire, extend, release, holder } = start();
      acquire([1, 2], { ttlMs });
      cluster.run(ttlMs + 5_000);
      expect(acquire([3])).toEqual(['OK']);
      expect(extend([3, 2, 1])).toEqual([1, 0, 0]);
      release([1]);
      expect(holder()).toBe(null);
    },
  );

  test('a further vote extends the lease to its own time, and keeps the token', () => {
    const { cluster, ask, acquire } = start();
    acquire([1]);
    cluster.run(3_000);
    acquire([3]);
    expect(ask(1, 'PTTL', 'k')).toBe(10_000);
    expect(ask(1, 'KGET', 'k')).toMatchObject({ token: 1 });
  });

  test('a late acquisition or extension through a minority never shortens it', () => {
    const { ask, acquire, extend } = start();
    acquire([1, 2], { ttlMs: 60_000 });
    expect([...acquire([3], { ttlMs: 100 }), ...extend([3], 100)]).toEqual(['OK', 1]);
    expect(ask(1, 'PTTL', 'k')).toBe(60_000);
    expect([extend([1], 200), ask(1, 'PTTL', 'k')]).toEqual([[1], 200]);
  });

  test('a late SET NX never shortens the lease of a client with one address', () => {
    const { ask, acquire, extend } = start();
    acquire([1], { ttlMs: 100 });
    extend([1], 60_000);
    acquire([2], { ttlMs: 100 });
    expect(ask(1, 'PTTL', 'k')).toBe(60_000);
  });

  test('the last node counts as shortened if it repeats the Unix time of the others', () => {
    const { ask, through, acquire, extend, release, holder } = start();
    acquire([1, 2, 3], { ttlMs: 300_000 });
    const atMs = `${Number(ask(1, 'PEXPIRETIME', 'k')) - 290_000}`;
    const shorten = ifOwner("return redis.call('pexpireat', KEYS[1], ARGV[2])");
    expect(through([1, 2, 3], 'EVAL', shorten, '1', 'k', owner, atMs)).toEqual([1, 1, 1]);
    extend([1], 600_000);
    release([2]);
    expect([holder(), ask(1, 'TTL', 'k')]).toEqual([owner, 10]);
  });

  test('a client that uses only one node can shorten it', () => {
    const { ask, acquire, extend } = start();
    acquire([1]);
    extend([1], 100);
    expect(ask(1, 'PTTL', 'k')).toBe(100);
  });

  test('votes that are never released keep the lock only until it expires', () => {
    const { cluster, acquire, release, holder, recordCount } = start();
    acquire([1, 2, 3]);
    release([2]);
    cluster.run(11_000);
    expect(holder()).toBe(null);
    cluster.run(2 * limits.votesMsMin);
    expect(recordCount()).toBe(0);
  });

  test('the votes of a long lease that was deleted go soon', () => {
    const { cluster, ask, acquire, recordCount } = start();
    acquire([1], { ttlMs: 86_400_000 });
    ask(1, 'DEL', 'k');
    cluster.run(limits.votesMsMin + 1_000);
    expect(recordCount()).toBe(0);
  });
});

describe('an owner in a sorted set', () => {
  const add = `if redis.call('zcard', KEYS[1]) > 0 and not redis.call('zscore', KEYS[1], ARGV[1])
    then return 0 end
    redis.call('zadd', KEYS[1], 1, ARGV[1], 1, 'marker')
    return redis.call('pexpire', KEYS[1], 90000)`;
  const remove = `if not redis.call('zscore', KEYS[1], ARGV[1]) then return 0 end
    redis.call('zrem', KEYS[1], ARGV[1]) return redis.call('zrem', KEYS[1], 'marker')`;

  function startWithSet() {
    const { cluster, ask, through } = start();
    return {
      cluster,
      ask,
      acquire: (ids: readonly number[]) => through(ids, 'EVAL', add, '1', 'k', owner),
      release: (ids: readonly number[]) => through(ids, 'EVAL', remove, '1', 'k', owner),
      size: () => ask(1, 'ZCARD', 'k'),
    };
  }

  test('keeps its lease until a majority has released it', () => {
    const { cluster, acquire, release, size } = startWithSet();
    expect(acquire([1, 2, 3])).toEqual([1, 1, 1]);
    cluster.run(2 * limits.votesMsMin);
    expect([release([3]), size()]).toEqual([[1], 2]);
    expect([release([1]), size()]).toEqual([[1], 0]);
  });

  test('is outvoted in a script that also changes another key', () => {
    const { ask, acquire, size } = startWithSet();
    acquire([1, 2, 3]);
    ask(3, 'EVAL', `redis.call('incr', 'plain') ${remove}`, '1', 'k', owner);
    expect([size(), ask(1, 'GET', 'plain')]).toEqual([2, '1']);
  });

  test('is removed at once by a script that also adds a member', () => {
    const { ask, acquire } = startWithSet();
    acquire([1, 2, 3]);
    ask(3, 'EVAL', `redis.call('zadd', KEYS[1], 2, 'next') ${remove}`, '1', 'k', owner);
    expect(ask(1, 'ZRANGE', 'k', '0', '-1')).toEqual(['next']);
  });

  test('keeps a vote that is older than its lease', () => {
    const { acquire, release, size } = startWithSet();
    acquire([1]);
    expect([release([3]), size()]).toEqual([[1], 0]);
    acquire([2]);
    expect([release([3]), size()]).toEqual([[1], 2]);
  });
});

describe('scripts are judged by their effects', () => {
  const all = [1, 2, 3];

  test('an extension or a read of a released lock fails', () => {
    const { through, acquire, extend, release, holder } = start();
    acquire(all);
    release([1, 2]);
    expect(extend([3])).toEqual([0]);
    expect(through([3], 'EVAL', ifOwner('return 1'), '1', 'k', owner)).toEqual([0]);
    expect(holder()).toBe(null);
    expect(release([3])).toEqual([1]);
  });

  test('an acquisition that accepts its own owner gets a vote', () => {
    const { through, release, holder } = start();
    const script = `local v = redis.call('get', KEYS[1])
      if v and v ~= ARGV[1] then return redis.error_reply('TAKEN') end
      return redis.call('set', KEYS[1], ARGV[1], 'PX', 9000)`;
    expect(through([1, 2, 2], 'EVAL', script, '1', 'k', owner)).toEqual(['OK', 'OK', 'OK']);
    release([3]);
    expect(holder()).toBe(owner);
  });

  test('an acquisition keeps its other writes', () => {
    const { ask, through } = start();
    const script = `if redis.call('setnx', KEYS[1], ARGV[1]) == 0 then return -1 end
      redis.call('pexpire', KEYS[1], 9000) return redis.call('incr', 'plain')`;
    expect(through([1, 3, 3], 'EVAL', script, '1', 'k', owner)).toEqual([1, 2, -1]);
    expect([ask(1, 'GET', 'plain'), ask(1, 'PTTL', 'k')]).toEqual(['2', 9000]);
  });

  test('a script that only checks the owner writes once', () => {
    const { ask, acquire } = start();
    acquire([1]);
    const script = `redis.call('incr', 'plain') ${ifOwner('return 1')}`;
    expect([ask(3, 'EVAL', script, '1', 'k', owner), ask(1, 'GET', 'plain')]).toEqual([1, '1']);
  });

  test.each([
    ["redis.call('set', 'plain', 'result') redis.call('del', KEYS[1])", 0],
    ["redis.call('del', KEYS[1]) redis.call('set', KEYS[1], 'next')", 0],
    ["redis.call('pexpire', KEYS[1], 5) redis.call('del', KEYS[1])", 1],
  ])('a released owner can write nothing with: %s', (body, reply) => {
    const { ask, acquire, release, holder } = start();
    acquire([1, 2]);
    release([1, 2]);
    acquire([2], { value: rival });
    expect(ask(3, 'EVAL', ifOwner(`${body} return 1`), '1', 'k', owner)).toBe(reply);
    expect([holder(), ask(1, 'PTTL', 'k'), ask(1, 'DBSIZE')]).toEqual([rival, 10_000, 1]);
    // Exactly one release succeeds through this node, so the key did appear held there.
    expect([release([3]), holder()]).toEqual([[1 - reply], rival]);
  });

  test('a key that appears free never has another value in between', () => {
    const { ask, acquire, holder } = start();
    acquire([1]);
    const script = `if redis.call('setnx', KEYS[1], 'x') == 0 then return 0 end
      redis.call('set', KEYS[1], ARGV[1]) return 1`;
    expect(ask(3, 'EVAL', script, '1', 'k', owner)).toBe(1);
    expect([holder(), ask(1, 'DBSIZE')]).toEqual([owner, 1]);
  });

  test('a script may select a database, and take 640 keys', () => {
    const { ask, through } = start();
    const keys = Array.from({ length: 640 }, (_, at) => `a-key-with-a-long-name-${at}`);
    const send = (body: string) =>
      through(all, 'EVAL', `redis.call('select', 0) ${body}`, '640', ...keys, owner);
    const each = (step: string) => `for _, k in ipairs(KEYS) do ${step} end`;
    const check = each("if redis.call('exists', k) == 1 then return 0 end");
    const store = each("redis.call('set', k, ARGV[1], 'PX', 9000)");
    expect(send(`${check} ${store} return #KEYS`)).toEqual([640, 640, 640]);
    const drop = each("n = n + redis.call('delex', k, 'ifeq', ARGV[1])");
    expect(send(`local n = 0 ${drop} return n`)).toEqual([640, 640, 640]);
    expect(ask(1, 'DBSIZE')).toBe(0);
  });
});
