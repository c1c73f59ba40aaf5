import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { symfonyScripts, writeMember } from '../../comparison/scripts.ts';
import { plainReply } from '../../harness/small-client.ts';
import { ifOwner, owner, rival, start } from './voting-cluster.ts';

describe('a client with one address sees one server', () => {
  test.each([
    [ifOwner("return redis.call('persist', KEYS[1])"), -1],
    [ifOwner("return redis.call('pexpire', KEYS[1], 100)"), 100],
    [ifOwner("return redis.call('del', KEYS[1])"), -2],
  ])('through a second and a third node: %s', (script, ttlMs) => {
    const { ask, acquire, extend } = start();
    acquire([1]);
    extend([2]);
    expect([ask(3, 'EVAL', script, '1', 'k', owner), ask(1, 'PTTL', 'k')]).toEqual([1, ttlMs]);
  });

  test('ZREM through a second node removes its member', () => {
    const { ask } = start();
    ask(1, 'EVAL', "return redis.call('zadd', KEYS[1], 1, ARGV[1])", '1', 'k', owner);
    expect([ask(3, 'ZREM', 'k', owner), ask(1, 'EXISTS', 'k')]).toEqual([1, 0]);
  });

  test('it may reuse its owner through another node', () => {
    const { acquire, release, holder } = start();
    acquire([1, 2]);
    release([2]);
    expect([acquire([3]), holder()]).toEqual([['OK'], owner]);
  });
});

test.each([
  ["redis.call('zadd', KEYS[1], 1, ARGV[1])", 'zset'],
  ["redis.call('hset', KEYS[1], ARGV[1], 1)", 'hash'],
  ["redis.call('set', KEYS[1], 'next')", 'string'],
])('a script may replace a lock that has votes with %s', (write, type) => {
  for (const nodeId of [1, 2, 3]) {
    const { cluster, ask, acquire } = start();
    acquire([1, 2]);
    const script = ifOwner(`redis.call('del', KEYS[1]) ${write} return 1`);
    expect(ask(nodeId, 'EVAL', script, '1', 'k', owner)).toBe(1);
    cluster.run(2 * limits.votesMsMin);
    expect([ask(1, 'TYPE', 'k'), ask(1, 'PTTL', 'k')]).toEqual([type, -1]);
  }
});

describe('a list with the scripts of Symfony', () => {
  function startSymfony() {
    const { cluster, ask, through } = start();
    const send = (ids: readonly number[], name: 'write' | 'read' | 'extend', ttlMs: number) =>
      through(ids, 'EVAL', symfonyScripts[name], '1', 'k', '0', owner, `${ttlMs}`);
    const admitsReader = () => ask(1, 'EVAL', symfonyScripts.read, '1', 'k', '0', rival, '9') === 1;
    return { cluster, ask, send, admitsReader };
  }

  test('keeps its time to live after a late acquisition with the initial one', () => {
    const { cluster, send, admitsReader } = startSymfony();
    send([1, 2], 'write', 1_000);
    send([1, 2], 'extend', 60_000);
    expect(send([3], 'write', 1_000)).toEqual([1]);
    cluster.run(20_000);
    expect(admitsReader()).toBe(false);
  });

  test('shortens its lease through a majority', () => {
    const { ask, send } = startSymfony();
    send([1, 2, 3], 'write', 300_000);
    expect([send([1], 'extend', 5_000), ask(1, 'PTTL', 'k')]).toEqual([[1], 300_000]);
    expect([send([2], 'extend', 5_000), ask(1, 'PTTL', 'k')]).toEqual([[1], 5_000]);
  });

  test('stays a writer after a late request to read, until a majority asks for that', () => {
    const { ask, send, admitsReader } = startSymfony();
    send([1, 2], 'read', 60_000);
    send([1, 2], 'write', 60_000);
    expect([send([3], 'read', 60_000), admitsReader()]).toEqual([[1], false]);
    expect([send([1], 'read', 60_000), admitsReader()]).toEqual([[1], true]);
    expect(ask(1, 'ZSCORE', 'k', writeMember)).toBe(null);
  });
});

describe('a request that names several members', () => {
  function startSet() {
    const voting = start();
    const add = "return redis.call('zadd', KEYS[1], 1, ARGV[1])";
    const join = (ids: readonly number[], member: string) =>
      voting.through(ids, 'EVAL', add, '1', 'k', member);
    return { ...voting, join, members: () => voting.ask(1, 'ZRANGE', 'k', '0', '-1') };
  }
  const strangers = Array.from({ length: 200 }, (_, at) => `a-random-stranger-${at}`);
  const script = "for _, each in ipairs(ARGV) do redis.call('zrem', KEYS[1], each) end return 2";

  test.each([
    ['the owner first', ['ZREM', 'k', owner, rival]],
    ['the owner last', ['ZREM', 'k', rival, owner]],
    ['among many', ['ZREM', 'k', owner, ...strangers, rival]],
    ['in a script', ['EVAL', script, '1', 'k', owner, rival]],
  ])('removes each one by its own votes: %s', (_, request) => {
    const { ask, join, members } = startSet();
    join([1, 2], owner);
    join([3], rival);
    expect([ask(3, ...request), members()]).toEqual([2, [owner]]);
    ask(1, ...request);
    expect(members()).toEqual([]);
  });

  test('needs a majority for two lists', () => {
    const { ask, join, members } = startSet();
    for (const member of [owner, rival]) join([1, 2, 3], member);
    expect([ask(3, 'ZREM', 'k', owner, rival), members()]).toEqual([2, [rival, owner]]);
    expect([ask(1, 'ZREM', 'k', owner, rival), members()]).toEqual([2, []]);
  });

  test.each([
    ['raised through all nodes', [1, 2, 3], 20, '20'],
    ['lowered through one', [3], 0, '1'],
  ])('keeps their votes apart if both scores are %s', (_, ids, score, expected) => {
    const { ask, through, join, members } = startSet();
    for (const member of [owner, rival]) join([1, 2, 3], member);
    const extend = `for at = 1, 2 do redis.call('zadd', KEYS[1], 'XX', ${score}, ARGV[at]) end`;
    through(ids, 'EVAL', extend, '1', 'k', owner, rival);
    through([1, 2, 3], 'ZREM', 'k', owner);
    expect([members(), `${ask(1, 'ZSCORE', 'k', rival)}`]).toEqual([[rival], expected]);
  });

  test('removes a member without votes at once', () => {
    const { ask, join, members } = startSet();
    ask(1, 'ZADD', 'k', '1', 'plain');
    join([1, 2, 3], owner);
    expect([ask(1, 'ZREM', 'k', owner, 'plain'), members()]).toEqual([2, [owner]]);
  });
});

describe('a late acquisition', () => {
  test('takes no lock after its list has released, until the release through its node', () => {
    const { acquire, release, holder } = start();
    acquire([1, 2]);
    release([1, 2]);
    expect([acquire([3]), holder()]).toEqual([[null], null]);
    release([3]);
    expect([acquire([3]), holder()]).toEqual([['OK'], owner]);
  });

  test('gets an error if its script would ignore a rival', () => {
    const { ask, acquire, release, holder } = start();
    acquire([1, 2]);
    release([1, 2]);
    const script = "return redis.call('set', KEYS[1], ARGV[1], 'PX', 9000)";
    expect(`${ask(3, 'EVAL', script, '1', 'k', owner)}`).toContain('TRYAGAIN');
    expect(holder()).toBe(null);
  });

  test.each([
    ['takes no lock if its client has closed the connection', true, null],
    ['takes the lock if its client still waits', false, owner],
  ])('that a paused node has kept %s', (_, isClosed, expected) => {
    const { cluster, holder } = start();
    const node = cluster.node(3);
    const client = node.open();
    cluster.run(100).freeze(3);
    cluster.run(6_000).resume(3, () => {
      client.say(`SET k ${owner} NX PX 600000`);
      if (isClosed) client.connection.endInput();
    });
    cluster.run(1_000);
    expect(holder()).toBe(expected);
  });

  test('takes no lock at the end of a long pipeline that a paused node has kept', () => {
    const { cluster, ask } = start();
    const node = cluster.node(3);
    const client = node.open();
    cluster.run(100).freeze(3);
    cluster.run(6_000).resume(3, () => {
      for (let at = 0; at < 1_500; at += 1) client.say(`SET k${at} ${owner} NX PX 600000`);
      client.connection.endInput();
    });
    cluster.run(1_000);
    expect(ask(1, 'KEYS', '*')).toEqual([]);
  });

  test('takes no lock if the node was paused again while it settled', () => {
    const { cluster, holder } = start();
    const node = cluster.node(3);
    const client = node.open();
    cluster.run(100).freeze(3);
    cluster.run(600).resume(3, () => undefined);
    cluster.run(100).freeze(3);
    cluster.run(6_000).resume(3, () => client.say(`SET k ${owner} NX PX 600000`));
    cluster.run(50);
    client.connection.endInput();
    cluster.run(1_000);
    expect(holder()).toBe(null);
  });

  test('is not assumed of a client that only ends its input', () => {
    const { cluster, holder } = start();
    const client = cluster.node(3).open();
    const outcome = client.say(`SET k ${owner} NX PX 600000`);
    client.connection.endInput();
    cluster.run(1_000);
    expect([plainReply(outcome), holder()]).toEqual(['OK', owner]);
  });
});

describe('the doctor', () => {
  function findingsAfter(steps: (cluster: ReturnType<typeof start>) => unknown) {
    const voting = start();
    steps(voting);
    voting.cluster.run(limits.outvotedReportMs + 1_000);
    const events = voting.cluster.node(2).log.doctorEvents;
    return events.flatMap(({ finding }) => finding?.kind ?? []);
  }

  test('reports a lock that stays after its release', () => {
    const kinds = findingsAfter(({ acquire, release }) => [acquire([1, 2]), release([3])]);
    expect(kinds).toEqual(['outvoted-release']);
  });

  test('reports an acquisition that the release through its node has overtaken', () => {
    const kinds = findingsAfter(({ acquire, release }) => {
      return [acquire([1, 2]), release([1, 2, 3]), acquire([3])];
    });
    expect(kinds).toEqual(['outvoted-release']);
  });

  test('does not report a list that releases its lock and acquires it again', () => {
    const kinds = findingsAfter(({ acquire, release }) => {
      return [acquire([1, 2, 3]), release([1, 2, 3]), acquire([1, 2, 3])];
    });
    expect(kinds).toEqual([]);
  });
});

test('MONITOR and the statistics show only the run that counts', () => {
  const { cluster, acquire, release } = start();
  acquire([1, 2, 3]);
  const monitor = cluster.node(2).open();
  monitor.say('MONITOR');
  const { counts } = cluster.node(2).partition(1).keyspace;
  const { hitCount } = counts;
  expect(release([2])).toEqual([1]);
  expect(monitor.received.match(/"(get|del)" "k"/g)).toEqual(['"get" "k"', '"del" "k"']);
  expect(counts.hitCount).toBe(hitCount + 1);
});
