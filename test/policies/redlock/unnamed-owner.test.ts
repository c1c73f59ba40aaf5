import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { FreezingCluster } from '../../harness/freezing-cluster.ts';
import { plainReply } from '../../harness/small-client.ts';
import { owner, rival } from './voting-cluster.ts';

type Line = string | readonly string[];

const script = (text: string, ...args: string[]) => ['EVAL', text, '1', 'k', ...args];
const setNx = `SET k ${owner} NX PX 60000`;
const join = (member: string) =>
  script("redis.call('zadd', 'k', 5, ARGV[1]) return redis.call('pexpire', 'k', 60000)", member);
const REFUSED = /^ERR .*Redlock port.* a database for each address/;
const isRefusal = expect.stringMatching(REFUSED);
const ABORTED = /^EXECABORT .*Redlock port.* a database for each address/;

/** Node 2 leads. `R1` is the Redlock port of node 1, and `C1` its client port. */
function start(options = {}) {
  const cluster = new FreezingCluster({ nodeCount: 3, ...options }).lead(2);
  /** Returns the last reply. */
  const send = ([port, id]: string, ...lines: Line[]) => {
    const node = cluster.node(Number(id));
    const client = port === 'R' ? node.openRedlockPort() : node.open();
    const replies = lines.map((line) => {
      const answer = client.run(...(typeof line === 'string' ? line.split(' ') : line));
      cluster.settle();
      return plainReply(answer);
    });
    return replies.at(-1);
  };
  const sendAll = (...lines: Line[]) => ['R1', 'R2', 'R3'].map((each) => send(each, ...lines));
  const state = () => [send('C1', 'KGET k'), send('C1', 'DBSIZE')];
  return { cluster, send, sendAll, state, isHeld: () => send('C1', 'EXISTS k') === 1 };
}

const anyType = [
  'DEL k',
  'DEL other k',
  'UNLINK k',
  'PEXPIRE k 1000',
  'EXPIRE k 0',
  'EXPIREAT k 1',
  'SET k done XX PX 1000',
  'RENAME k moved',
  ...[
    "redis.call('exists', 'k') redis.call('pttl', 'k') redis.call('type', 'k')",
    "redis.call('get', 'other')",
    "redis.pcall('hget', 'k', 'owner')",
    "redis.call('set', 'k', ARGV[1], 'nx')",
    "redis.call('set', 'k', ARGV[1]) redis.call('get', 'k')",
    "redis.call('select', 1) redis.call('get', 'k') redis.call('select', 0)",
    `--[[ zremrangebyscore ${owner} ]]`,
  ].map((start) => script(`${start} return redis.call('del', 'k')`, rival)),
  script("redis.call('pexpire', 'k', 1) return redis.call('kget', 'k')"),
  script("redis.call('persist', 'k') redis.call('pexpire', 'k', 1)"),
  'FLUSHDB',
  'FLUSHALL',
  [
    'EVAL',
    "redis.call('zadd', 'done', 1, ARGV[1]) redis.call('del', 'k')",
    '2',
    'done',
    'k',
    rival,
  ],
  script("return redis.call('del', 'k')", rival, '1798761600000'),
  script("redis.call('set', 'new', 1) return redis.call('del', 'k')"),
  script("redis.call('set', 'new', 1) redis.pcall('flushdb')"),
];
const strings = [
  script("redis.call('del', 'k') redis.call('set', 'k', ARGV[1], 'nx', 'px', 9)", rival),
  'GETDEL k',
  script("redis.call('getdel', 'k')"),
  'GETEX k PX 5',
  'DELEX k IFNE x',
];
const sets = [
  ...[
    "redis.call('del', 'k')",
    "redis.call('pexpire', 'k', 1)",
    "redis.call('zcard', 'k') redis.call('del', 'k')",
    "redis.call('zcard', 'k') redis.call('zpopmin', 'k')",
    "redis.call('del', 'k') redis.call('zadd', 'k', 1, ARGV[1])",
    "redis.call('zadd', 'k', 1, ARGV[1]) redis.call('del', 'k')",
  ].map((end) => script(`redis.call('zremrangebyscore', 'k', 0, 4) ${end}`, rival)),
  'SET k free',
  'RENAME other k',
  'ZREMRANGEBYSCORE k 1 +inf',
  'ZREMRANGEBYSCORE k 0 9999999999999',
  'ZPOPMIN k',
  'BZPOPMIN k 1',
  'ZREMRANGEBYSCORE k -inf +inf',
];

test.each([
  ['string', setNx, [...anyType, ...strings]],
  ['sorted set', join(owner), [...anyType, ...sets]],
])("no request ends or shortens a list's %s without naming its owner", (_, acquire, lines) => {
  const { send, sendAll, state } = start();
  sendAll(acquire);
  send('C1', 'SET other data');
  const before = state();
  for (const line of lines) {
    for (const reply of sendAll(line)) expect(reply, `${line}`).toMatch(REFUSED);
    for (const reply of sendAll('MULTI', 'INCR n', line, 'EXEC')) expect(reply).toMatch(ABORTED);
    expect(state(), `${line}`).toEqual(before);
  }
});

test('a read permits nothing in a later command', () => {
  const { send, sendAll } = start();
  sendAll(setNx);
  for (const read of ['GET k', script("return redis.call('get', 'k')")]) {
    expect(send('R1', read, 'DEL k')).toMatch(REFUSED);
    expect(send('R1', 'MULTI', read, 'DEL k', 'EXEC')).toMatch(ABORTED);
  }
});

describe('the safe programs of 0.6.0 and 0.7.0 keep working', () => {
  test.each([
    "if cjson.decode(redis.call('get', 'k') or '{}').id == ARGV[1] then",
    "if string.find(redis.call('mget', 'j', 'k')[2] or '', ARGV[1], 1, true) then",
    "if redis.call('getrange', 'k', 7, -3) == ARGV[1] then",
    "if redis.call('get', 'holder') == ARGV[1] then",
    "if redis.call('delifeq', 'k', cjson.encode({ id = ARGV[1] })) == 1 then",
  ])('a release of a JSON value: %s', (condition) => {
    const { send, sendAll, isHeld } = start();
    sendAll(`SET k {"id":"${owner}"} NX PX 60000`, `SET holder ${owner}`);
    const release = `${condition} redis.call('del', 'k') return 1 end return 0`;
    expect([send('R1', script(release, rival)), isHeld()]).toEqual([0, true]);
    expect([send('R1', script(release, owner)), isHeld()]).toEqual([1, false]);
  });

  test('a release of a JSON value also deletes a second claim', () => {
    const { send, sendAll, state } = start();
    sendAll(`SET k {"id":"${owner}"} NX PX 60000`, 'SET j started-by-the-nightly-report NX');
    const check = "if cjson.decode(redis.call('get', 'k')).id ~= ARGV[1] then return 0 end";
    expect(send('R1', script(`${check} return redis.call('del', 'k', 'j')`, owner))).toBe(2);
    expect(state()).toEqual([null, 0]);
  });

  test.each<[Line, string]>([
    ['SET k done XX', 'done'],
    ['SET k 1 XX', '1'],
    ['SET k done XX KEEPTTL', 'done'],
    [`SET k ${rival} XX PX 90000`, rival],
    ['SET k done XX EX 600', 'done'],
    ['MSET k done', 'done'],
    ['APPEND k x', `${owner}xxx`],
    [script("return redis.call('set', 'k', ARGV[1], 'xx')", rival), rival],
  ])('%s runs, and the key stays taken for the time of the lease', (line, value) => {
    const { cluster, send, sendAll } = start();
    sendAll(setNx);
    for (const reply of sendAll(line)) expect(`${reply}`).toMatch(/^(OK|\d+)$/);
    const checked = script("if redis.call('get', 'k') then return redis.call('del', 'k') end");
    for (const end of ['PEXPIRE k 1', `DELIFEQ k ${value}`, checked, 'FLUSHDB'])
      for (const reply of sendAll(end)) expect([`${end}`, reply]).toEqual([`${end}`, isRefusal]);
    expect(sendAll('EXPIRE k 3600', 'EXPIRE k 300')).toEqual([1, 1, 1]);
    cluster.kill(2);
    cluster.run(4_000);
    expect([send('R1', 'DEL k'), send('R3', 'GET k')]).toEqual([
      expect.stringMatching(REFUSED),
      value,
    ]);
    expect(send('R3', 'SET k archived', 'DEL k')).toMatch(REFUSED);
    expect(send('R3', 'KFORCE k')).toBe(1);
    expect(send('R3', 'SET k data', 'DEL k')).toBe(1);
  });

  test('an overwritten key is ordinary data once its lease would have ended', () => {
    const { cluster, send, sendAll } = start();
    sendAll(`SET k ${owner} NX PX 500`);
    sendAll('SET k done XX');
    cluster.run(1_000);
    expect(send('R1', 'DEL k')).toBe(1);
  });

  test('a waiting writer replaces its mark with a shorter lease', () => {
    const { sendAll } = start();
    sendAll(`SET k ${owner}_WAITING NX PX 60000`);
    const take = `local seen = redis.call('get', 'k')
      if seen and seen ~= ARGV[1] .. '_WAITING' then return 0 end
      redis.call('set', 'k', ARGV[1], 'px', 30000) return 1`;
    expect(sendAll(script(take, owner))).toEqual([1, 1, 1]);
  });

  test.each<[Line, string[]]>([
    [script("redis.call('zremrangebyscore', 'k', '-inf', 9) return redis.call('zcard', 'k')"), []],
    [
      script("if redis.call('zcount', 'k', 9, 'inf') == 0 then return redis.call('del', 'k') end"),
      [],
    ],
    [
      script(
        "return redis.call('zrem', 'k', ARGV[1] .. ARGV[2])",
        owner.slice(0, 5),
        owner.slice(5),
      ),
      [],
    ],
    [script("redis.call('pexpire', 'k', 50000) return redis.call('zcard', 'k')", rival), [owner]],
    [script("redis.call('zcard', 'k') return redis.call('pexpire', 'k', 50000)", rival), [owner]],
    [
      script(
        "redis.call('zadd', 'k', 9, ARGV[1]) return redis.call('zremrangebyrank', 'k', 0, -2)",
        rival,
      ),
      [rival],
    ],
  ])('a sorted set: %s', (line, members) => {
    const { send, sendAll } = start();
    sendAll(join(owner));
    expect([send('R1', line), send('C1', 'ZRANGE k 0 -1')]).toEqual([expect.any(Number), members]);
  });
});

test('the refusal outlasts the first record of the votes, and their leader', () => {
  const { cluster, send, sendAll } = start();
  sendAll(setNx);
  cluster.run(limits.votesMsMin).kill(2);
  cluster.run(4_000);
  expect(send('R1', 'DEL k')).toMatch(REFUSED);
});

test('a flush that only some partitions refuse says so', () => {
  const { send, sendAll, isHeld } = start({ partitionCount: 2 });
  sendAll(setNx);
  expect(send('R1', 'FLUSHALL')).toMatch(/^UNCERTAIN .*some partitions.*Redlock port/);
  expect(isHeld()).toBe(true);
});

describe("a list's lease ends", () => {
  const many = Array.from({ length: limits.recheckedWatchCountMax }, (_, at) => `w${at}`);
  test.each<[string, string, Line[]]>([
    ['after WATCH', 'R1', ['WATCH k', 'MULTI', 'DEL k', 'EXEC']],
    ['after WATCH of many keys', 'R1', [['WATCH', 'k', ...many], 'MULTI', 'DEL k', 'EXEC']],
    ['on the client port', 'C1', ['DEL k']],
    ['by KFORCE', 'R1', ['KFORCE k']],
    ['by KFORCE in a script', 'R1', [script("redis.call('kforce', 'k')")]],
    ['by KUNLOCK', 'R1', [`KUNLOCK k ${owner}`]],
    [
      'by a script that contains the owner',
      'R1',
      [script(`redis.call('delifeq', 'k', '${owner}')`)],
    ],
  ])('%s', (_, address, lines) => {
    const { send, sendAll, isHeld } = start();
    sendAll(setNx);
    send(address, ...lines);
    expect(isHeld()).toBe(false);
  });

  test("by its owner's digest", () => {
    const { send, sendAll } = start();
    sendAll(setNx);
    expect(send('R1', `DELEX k IFDEQ ${send('R1', 'DIGEST k')}`)).toBe(1);
  });

  test('by neither WATCH nor KFORCE of another key', () => {
    const { send, sendAll } = start();
    sendAll(setNx, 'SET j data');
    expect(send('R1', 'WATCH j', 'MULTI', 'DEL k', 'EXEC')).toMatch(ABORTED);
    expect(send('R1', script("redis.call('kforce', 'j') redis.call('del', 'k')"))).toMatch(REFUSED);
  });
});

test('one address, and a list with databases, release with DEL', () => {
  const { send } = start();
  expect([send('R1', setNx, 'DEL k'), send('R1', setNx), send('R3', 'DEL k')]).toEqual([
    1,
    'OK',
    1,
  ]);
  const each = (line: string) => [1, 2, 3].map((id) => send(`R${id}`, `SELECT ${id}`, line));
  expect([...each(setNx), ...each('DEL k')]).toEqual(['OK', 'OK', 'OK', 1, 1, 1]);
});

test('a list gives its SETNX an expiry, and extends it, without naming its owner', () => {
  const { send, sendAll } = start();
  const lines = [`SETNX k ${owner}`, 'PEXPIRE k 5000', 'PEXPIRE k 9000'];
  expect(lines.flatMap((line) => sendAll(line))).toEqual(Array(9).fill(1));
  expect(send('C1', 'PTTL k')).toBe(9_000);
});

test('a value that a script has stored through each node is no lock', () => {
  const { sendAll } = start();
  sendAll(script("return redis.call('set', 'k', ARGV[1])", 'the report is running'));
  expect(sendAll('DEL k')).toEqual([1, 0, 0]);
});

test("a member's script removes the members that have expired", () => {
  const { send, sendAll } = start();
  sendAll(join(owner));
  expect(send('R1', script("return redis.call('zremrangebyscore', 'k', 0, 9)", rival))).toBe(1);
});

test('a release also deletes the data that its acquisition has stored, and a flush follows', () => {
  const { send, sendAll, state } = start();
  const take =
    "if redis.call('setnx', 'k', ARGV[1]) == 1 then redis.call('setnx', 'j', ARGV[2]) end";
  sendAll(script(take, owner, 'started by the nightly report'));
  sendAll(
    script("if redis.call('get', 'k') == ARGV[1] then redis.call('del', 'k', 'j') end", owner),
  );
  expect([...state(), send('R1', 'SET j 1', 'FLUSHDB')]).toEqual([null, 0, 'OK']);
});

test.each([
  ['a short value', 'SET hits 0 EX 60 NX'],
  ['a long name', `SETNX ${'k'.repeat(limits.uniqueKeyBytesMax + 1)} ${owner}`],
  ['an owner of the client port', setNx],
])('a transaction has no effect if the port refuses %s', (_, line) => {
  const { send, sendAll } = start();
  send('C1', setNx);
  const replies = sendAll('MULTI', 'INCR before', line, 'INCR hits', 'EXEC');
  for (const reply of replies) expect(reply).toMatch(ABORTED);
  expect(send('C1', 'KEYS *')).toEqual(['k']);
});

test('a transaction continues after an error that Redis would return too', () => {
  const replies = start().send('R1', 'MULTI', 'SET k a', 'INCR k', 'INCR n', 'EXEC');
  expect(replies).toEqual(['OK', expect.stringMatching(/not an integer/), 1]);
});
