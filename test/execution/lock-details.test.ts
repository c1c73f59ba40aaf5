import { expect, onTestFinished, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { type Client, plainReply } from '../harness/small-client.ts';
import { SmallCluster } from '../harness/small-cluster.ts';

function setUp() {
  const cluster = new SmallCluster().lead(1);
  const ask = (client: Client, line: string) => {
    const outcome = client.run(...line.split(' '));
    cluster.settle();
    return JSON.parse(JSON.stringify(outcome.isDone ? plainReply(outcome) : null));
  };
  const open = (name: string, host = '10.0.0.2') => {
    const client = cluster.node(2).open(host);
    ask(client, `CLIENT SETNAME ${name}`);
    return client;
  };
  const [ann, bob, operator] = [open('ann'), open('bob', '10.0.0.3'), open('operator')];
  const details = (key: string) => ask(operator, `KGET ${key} DETAILS`);
  const sorted = (options: string) =>
    ask(operator, `KLOCKS 0 ${options}`)[1].map(({ key }: { key: string }) => key);
  return { cluster, ask, open, ann, bob, operator, details, sorted };
}

const hashScript =
  "if(redis.call('exists',KEYS[1])==0)then\tredis.call('hset',KEYS[1],ARGV[1],1);" +
  "redis.call('pexpire',KEYS[1],60000);return\t1\tend;return\t0";

test.each([
  ['SET NX', 'SET a OWNER NX PX 60000'],
  ['SETNX', 'SETNX a OWNER'],
  ['KLOCK', 'KLOCK a OWNER 60000'],
  ['a semaphore', 'KLOCK a OWNER 60000 LIMIT 1'],
  ['a script with a hash', `EVAL ${hashScript} 1 a OWNER`],
])('the refusals of %s are counted by client, and only for this lease', (_name, line) => {
  const { cluster, ask, ann, bob, details } = setUp();
  const take = (client: Client, owner: string) => ask(client, line.replace('OWNER', owner));
  take(ann, 'first');
  expect(details('a')).toMatchObject({ refusals: 0, 'blocked-ms': null });
  take(bob, 'second');
  cluster.run(1_000);
  take(bob, 'third');
  expect(details('a')).toMatchObject({
    refusals: 2,
    'refusals-known-ms': null,
    'blocked-ms': 1_000,
    'refused-clients': [
      { 'client-name': 'bob', 'client-host': '10.0.0.3', count: 2, 'last-ms': 0 },
    ],
  });
  ask(ann, 'DEL a');
  take(bob, 'fourth');
  expect(details('a')).toMatchObject({ refusals: 0, 'refused-clients': [] });
});

test.each([
  ['KLOCK', 'KLOCK a OWNER 60000'],
  ['a semaphore', 'KLOCK a OWNER 60000 LIMIT 1'],
  ['KMLOCK', 'KMLOCK 1 a OWNER 60000'],
])('a wait of %s counts as a refusal only when it has failed', (_name, line) => {
  const { cluster, ask, open, ann, bob, details, sorted } = setUp();
  ask(ann, line.replace('OWNER', 'first'));
  ask(bob, `${line.replace('OWNER', 'second')} WAIT 2000`);
  ask(open('patient'), `${line.replace('OWNER', 'third')} WAIT 60000`);
  cluster.run(1_000);
  const queued = { waiters: 2, refusals: 0, 'refused-clients': [], 'blocked-ms': 1_000 };
  expect(details('a')).toMatchObject(queued);
  expect([sorted('SORT blocked'), sorted('SORT refusals')]).toEqual([['a'], []]);
  cluster.run(2_000);
  expect(details('a')).toMatchObject({
    waiters: 1,
    refusals: 1,
    'refused-clients': [{ 'client-name': 'bob', count: 1 }],
    'blocked-ms': 3_000,
  });
});

test('a wait that has got a permit is no refusal', () => {
  const { ask, ann, bob, details } = setUp();
  for (const owner of ['one', 'two']) ask(ann, `KLOCK a ${owner} 60000 LIMIT 2`);
  ask(bob, 'KLOCK a three 60000 LIMIT 2 WAIT 60000');
  ask(ann, 'KUNLOCK a two');
  expect(details('a')).toMatchObject({ waiters: 0, refusals: 0, 'blocked-ms': null });
});

test('a client that repeats short waits is blocked since the first one began', () => {
  const { cluster, ask, ann, bob, details } = setUp();
  ask(ann, 'KLOCK a one 60000');
  for (let turn = 0; turn < 3; turn += 1) {
    ask(bob, 'KLOCK a two 60000 WAIT 2000');
    cluster.run(3_000);
  }
  expect(details('a')).toMatchObject({ refusals: 3, 'blocked-ms': 9_000 });
});

test('a starved writer keeps its refusals while the readers come and go', () => {
  const { cluster, ask, ann, bob, details } = setUp();
  ask(ann, 'KLOCK a one 60000 SHARED');
  cluster.run(100);
  ask(ann, 'KLOCK a two 60000 SHARED');
  ask(bob, 'KLOCK a writer 60000');
  cluster.run(100);
  ask(ann, 'KUNLOCK a one');
  expect(details('a')).toMatchObject({ refusals: 1, 'blocked-ms': 100 });
});

test("a rival's EXPIRE is not shown as the holder's sign of life, but that of its pool is", () => {
  const { cluster, ask, open, ann, bob, details } = setUp();
  ask(ann, 'SETNX a one');
  cluster.run(100);
  ask(bob, 'EXPIRE a 60');
  expect(details('a').holders).toMatchObject([{ 'extended-ms': 0, 'extended-by': 'bob' }]);
  ask(open('ann'), 'EXPIRE a 90');
  expect(details('a').holders).toMatchObject([{ 'extended-ms': 0, 'extended-by': null }]);
});

test('a busy semaphore blocks for no longer than its oldest holder has held it', () => {
  const { cluster, ask, ann, bob, details } = setUp();
  ask(ann, 'KLOCK a 0 60000 LIMIT 2');
  for (let at = 1; at < 10; at += 1) {
    ask(ann, `KLOCK a ${at} 60000 LIMIT 2`);
    ask(bob, 'KLOCK a other 60000 LIMIT 2');
    cluster.run(100);
    ask(ann, `KUNLOCK a ${at - 1}`);
  }
  expect(details('a')['blocked-ms']).toBe(100);
});

test("the creator of a semaphore's key is not taken for its only holder", () => {
  const { ask, ann, bob, details } = setUp();
  ask(ann, 'ZADD permits 1 one');
  ask(bob, 'ZADD permits 2 two');
  ask(ann, 'ZREM permits one');
  ask(ann, `EVAL ${hashScript} 1 hash owner`);
  expect(details('permits').holders).toMatchObject([{ 'may-have-others': 1 }]);
  expect(details('hash').holders).toMatchObject([{ 'may-have-others': 0 }]);
});

test('a reentrant lock shows its hold count, and other keys show none', () => {
  const { ask, ann, details } = setUp();
  ask(ann, `EVAL ${hashScript} 1 lock owner`);
  expect(details('lock')['hold-count']).toBe(1);
  ask(ann, 'HINCRBY lock owner 1');
  expect(details('lock')['hold-count']).toBe(2);
  ask(ann, 'HSET lock mode read reader 1');
  expect(details('lock')['hold-count']).toBe(3);
  for (const line of ['HSET user age 30', 'HINCRBY visits home 1', 'SET text 2 NX']) {
    ask(ann, line);
    expect(details(line.split(' ')[1] ?? '')).not.toHaveProperty('hold-count');
  }
});

test('a script that only reads a stored value is no refusal', () => {
  const { ask, ann, bob, details } = setUp();
  ask(ann, 'HSET job state done');
  ask(bob, "EVAL return(redis.call('hget',KEYS[1],'state')) 1 job");
  expect(details('job').refusals).toBe(0);
});

test('each holder has its own last extension, also in another database', () => {
  const { cluster, ask, ann, bob, details } = setUp();
  ask(ann, 'KLOCK a one 60000 SHARED');
  ask(bob, 'KLOCK a two 60000 SHARED');
  cluster.run(1_000);
  ask(bob, 'KEXTEND a two 60000');
  ask(ann, 'SELECT 1');
  ask(ann, 'KLOCK a one 60000');
  cluster.run(500);
  ask(ann, 'KEXTEND a one 60000');
  expect(details('a').holders).toMatchObject([
    { owner: 'one', 'extended-ms': null, 'extensions-known-ms': null },
    { owner: 'two', 'extended-ms': 500 },
  ]);
});

test('after a failover, the extension is known, and earlier refusals are called unknown', () => {
  const { cluster, ask, ann, bob, details } = setUp();
  ask(ann, 'SET a one NX PX 60000');
  cluster.run(1_000);
  ask(ann, 'PEXPIRE a 60000');
  ask(bob, 'SET a two NX PX 60000');
  cluster.kill(1);
  cluster.run(3_000);
  ask(bob, 'SET a two NX PX 60000');
  expect(details('a')).toMatchObject({
    refusals: 1,
    'refusals-known-ms': expect.any(Number),
    holders: [{ 'extended-ms': expect.any(Number) }],
  });
});

test('a rarely refused lock keeps its count while many others come and go', () => {
  const { activeLeaseCountMax } = limits;
  onTestFinished(() => void Object.assign(limits, { activeLeaseCountMax }));
  Object.assign(limits, { activeLeaseCountMax: 1_024 });
  const { ask, cluster, ann, bob, details } = setUp();
  ask(ann, 'SET stuck one NX');
  ask(bob, 'SET stuck two NX');
  for (let at = 0; at < 1.2 * limits.activeLeaseCountMax; at += 1) {
    for (const line of [`SET k${at} one NX`, `SET k${at} two NX`, `DEL k${at}`]) ann.say(line);
    if (at % 200 === 0) cluster.settle();
  }
  cluster.settle();
  expect(details('stuck')).toMatchObject({ refusals: 1, 'refusals-known-ms': null });
});

test('only the last clients are named, but all refusals are counted', () => {
  const { ask, open, ann, details } = setUp();
  ask(ann, 'SET a one NX');
  for (let at = 0; at < 20; at += 1) ask(open(`worker-${at}`), 'SET a two NX');
  const { refusals, 'refused-clients': clients } = details('a');
  expect([refusals, clients.length]).toEqual([20, limits.refusedClientCountMax]);
});

test('KLOCKS sorts by age, refusals, waiters and the time for which clients are blocked', () => {
  const { cluster, ask, open, ann, bob, operator, sorted } = setUp();
  for (const key of ['old', 'early', 'often', 'queue']) {
    ask(ann, `KLOCK ${key} one 60000`);
    cluster.run(100);
  }
  for (const key of ['early', 'often', 'often', 'often']) {
    ask(bob, `KLOCK ${key} two 60000`);
    cluster.run(100);
  }
  for (const owner of ['x', 'y']) ask(open(owner), `KLOCK queue ${owner} 60000 WAIT 60000`);
  expect(sorted('SORT age')).toEqual(['old', 'early', 'often', 'queue']);
  expect(sorted('SORT age MATCH o* LIMIT 1')).toEqual(['old']);
  expect(sorted('SORT refusals')).toEqual(['often', 'early']);
  expect(sorted('SORT blocked')).toEqual(['early', 'often', 'queue']);
  expect(sorted('SORT waiters')).toEqual(['queue']);
  for (const options of [
    'SORT',
    'SORT name',
    'SORT age SORT blocked',
    'LIMIT 1 LIMIT 2',
    'LIMIT 0',
    'LIMIT x',
  ]) {
    const answer = operator.say(`KLOCKS 0 ${options}`);
    cluster.settle();
    expect(answer.reply.kind).toBe('error');
  }
});

test('a lock blocks only while clients are asking for it, even if they ask rarely', () => {
  const { cluster, ask, open, ann, bob, details, sorted } = setUp();
  for (const key of ['done', 'stuck', 'queue']) ask(ann, `KLOCK ${key} one 600000`);
  for (const key of ['done', 'done', 'stuck']) ask(bob, `KLOCK ${key} two 1000`);
  cluster.run(100);
  ask(open('waiter'), 'KLOCK queue two 1000 WAIT 600000');
  cluster.run(15_000);
  ask(bob, 'KLOCK stuck two 1000');
  cluster.run(20_000);
  expect(sorted('SORT blocked')).toEqual(['stuck', 'queue']);
  expect(details('done')).toMatchObject({ refusals: 2, 'blocked-ms': null });
  cluster.run(11_000);
  expect(sorted('SORT blocked')).toEqual(['queue']);
});

test.each(['blocked', 'refusals', 'waiters'])('SORT %s has pages, and misses no lock', (order) => {
  const { rankedKeyCountMax } = limits;
  onTestFinished(() => void Object.assign(limits, { rankedKeyCountMax }));
  Object.assign(limits, { rankedKeyCountMax: 2 });
  const { ask, open, ann, operator } = setUp();
  const keys = [...'abcdefg'];
  for (const key of keys) {
    ask(ann, `KLOCK ${key} one 60000`);
    ask(ann, `KLOCK ${key} three 60000`);
    ask(open(key), `KLOCK ${key} two 60000 WAIT 60000`);
  }
  for (const count of ['', 'COUNT 100 ']) {
    const [, whole] = ask(operator, `KLOCKS 0 ${count}SORT ${order}`);
    expect(whole, 'without PAGED').toHaveLength(keys.length);
  }
  const found: string[] = [];
  let cursor = '0';
  do {
    const [next, page] = ask(operator, `KLOCKS ${cursor} SORT ${order} PAGED`);
    expect(page.length).toBeLessThanOrEqual(4);
    found.push(...page.map(({ key }: { key: string }) => key));
    // A queue that ends must not shift the others.
    ask(ann, `KUNLOCK ${found.at(-1)} one`);
    cursor = next;
  } while (cursor !== '0');
  expect(new Set(found)).toEqual(new Set(keys));
});

test("the locks of other users don't displace a user's own lock", () => {
  const { scanCountMax } = limits;
  onTestFinished(() => void Object.assign(limits, { scanCountMax }));
  Object.assign(limits, { scanCountMax: 2 });
  const { cluster, ask, open, ann, operator, sorted } = setUp();
  for (const key of ['a', 'b', 'own']) {
    ask(ann, `KLOCK ${key} one 60000`);
    ask(ann, `KLOCK ${key} three 60000`);
    ask(open(key), `KLOCK ${key} two 60000 WAIT 60000`);
  }
  ask(ann, 'ACL SETUSER app on >pw ~own +@all');
  cluster.run(100);
  ask(operator, 'AUTH app pw');
  for (const options of ['SORT refusals', 'SORT blocked', 'SORT waiters', 'WAITING']) {
    expect(sorted(options), options).toEqual(['own']);
  }
});

test('a holder stays connected when the wall clock is set back', () => {
  const { cluster, ann } = setUp();
  const node = cluster.node(2);
  const stateOf = (heldMs: string) =>
    node.router.sightHolders([ann.session.peerAddress, '', heldMs])[0];
  const open = stateOf('0');
  node.wallMs -= 60_000;
  expect(stateOf('0')).toBe(open);
  expect(stateOf('30000'), 'a lease that is older than the connection').not.toBe(open);
});
