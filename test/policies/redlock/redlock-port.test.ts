import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { isRedlockList } from '../../../src/policies/doctor/finding.ts';
import { FreezingCluster } from '../../harness/freezing-cluster.ts';
import { plainReply } from '../../harness/small-client.ts';
import { ifOwner, owner, rival } from './voting-cluster.ts';

type Args = readonly string[];

const script = (text: string, value: string): Args => ['EVAL', text, '1', 'k', value];
const setNx = (value = owner): Args => ['SET', 'k', value, 'NX', 'PX', '60000'];
const release = (value = owner) => script(ifOwner("return redis.call('del', KEYS[1])"), value);
const extend = script(ifOwner("return redis.call('pexpire', KEYS[1], 90000)"), owner);

/** Scripts that succeed again for their own owner, so that they get a quorum without votes. */
const accepting = (value = owner) =>
  script(
    `if (redis.call('get', 'k') or ARGV[1]) ~= ARGV[1] then return nil end
    return redis.call('set', 'k', ARGV[1], 'PX', 60000)`,
    value,
  );
const acceptingWithoutWrite = (value = owner) =>
  script(
    `if redis.call('get', 'k') == ARGV[1] then return redis.status_reply('OK') end
    return redis.call('set', 'k', ARGV[1], 'NX', 'PX', 60000)`,
    value,
  );
const joining = (value = owner) =>
  script(
    `if not redis.call('zscore', 'k', ARGV[1]) and redis.call('zcard', 'k') > 0 then return end
    redis.call('zadd', 'k', 1, ARGV[1]) redis.call('pexpire', 'k', 60000)
    return redis.status_reply('OK')`,
    value,
  );

const styles = [
  ['SET NX', setNx, release()],
  ['a script that accepts its owner', accepting, release()],
  ['such a script without a second write', acceptingWithoutWrite, release()],
  ['a sorted set', joining, ['ZREM', 'k', owner]],
] as const;

/** Node 2 leads. `R1` is the Redlock port of node 1, and `C1` its port for other clients. */
function start(nodeCount = 3) {
  const cluster = new FreezingCluster({ nodeCount }).lead(Math.min(2, nodeCount));
  const send = (addresses: string, args: Args) =>
    addresses.split(' ').map(([port, id]) => {
      const node = cluster.node(Number(id));
      const answer = (port === 'R' ? node.openRedlockPort() : node.open()).run(...args);
      cluster.settle();
      return plainReply(answer);
    });
  const findings = () =>
    cluster.nodes.flatMap(({ log }) => log.doctorEvents.flatMap(({ finding }) => finding ?? []));
  return { cluster, send, findings, isHeld: () => send('C1', ['EXISTS', 'k'])[0] === 1 };
}

const list = 'R1 R2 R3';
const thrice = (reply: unknown) => [reply, reply, reply];

describe.each(styles)('with %s', (_, acquire, releasing) => {
  test('a list gets one lease with one token, which a single release does not end', () => {
    const { send, isHeld, findings } = start();
    const token = () => (send('C1', ['KGET', 'k'])[0] as { token: number }).token;
    expect(send('R1', acquire())).toEqual(['OK']);
    const first = token();
    expect([send('R2 R3', acquire()), token() - first]).toEqual([['OK', 'OK'], 0]);
    expect([send('R3', releasing), isHeld()]).toEqual([[1], true]);
    expect([send('R1 R2', releasing), isHeld(), findings()]).toEqual([[1, 1], false, []]);
  });

  test('a list and a client of the client port exclude each other', () => {
    const { send } = start();
    send(list, acquire());
    expect(send('C1 C2 C3', acquire(rival))).toEqual(thrice(null));
    send(list, releasing);
    expect(send('C3', acquire(rival))).toEqual(['OK']);
    expect(send(list, acquire('a-third-random-owner'))).toEqual(thrice(null));
  });

  test('a list whose client port answers first gets an error that names the ports', () => {
    const { send, isHeld } = start();
    const error = expect.stringMatching(/^ERR .* through the client port; .* Redlock port/);
    expect(send('C1 R2 R3', acquire())).toEqual(['OK', error, error]);
    send('R2 C1 R3', releasing);
    expect(isHeld()).toBe(false);
  });

  test.each(['R1 C2 R3', 'R1 R2 C3', 'R1 C2 C3'])(
    '%s has no quorum that an old release ends',
    (mixed) => {
      const { send, isHeld, findings } = start();
      const replies = send(mixed, acquire());
      const quorum = mixed
        .split(' ')
        .filter((_, at) => replies[at] === 'OK')
        .slice(0, 2);
      if (quorum.length < 2) return expect(findings().map(isRedlockList)).toEqual([true]);
      send(mixed.split(' ').find((each) => !quorum.includes(each)) ?? '', releasing);
      expect(isHeld()).toBe(true);
      send(mixed, releasing);
      expect(isHeld()).toBe(false);
    },
  );

  test.each(['worker-1', '', '179876160000', 'x'.repeat(limits.uniqueOwnerBytesMax + 1)])(
    'unfit owner %# gets an error, and leaves no lock',
    (value) => {
      const { send, isHeld } = start();
      const error = expect.stringMatching(/^ERR the Redlock port needs a random owner/);
      expect([send(list, acquire(value)), isHeld()]).toEqual([thrice(error), false]);
    },
  );

  test.each(['1798761600000', '12345678901234567890', '1798761600.123456'])(
    'the owner %s gets votes, although it looks like a number',
    (value) => {
      const { send, isHeld } = start();
      const own = releasing.map((arg) => (arg === owner ? value : arg));
      expect(send(list, acquire(value))).toEqual(thrice('OK'));
      expect([send('R3', own), isHeld()]).toEqual([[1], true]);
      expect([send('R1 R2', own), isHeld()]).toEqual([[1, 1], false]);
    },
  );

  test('a client that has hung up on a paused node gets neither a lock nor a vote', () => {
    const { cluster, send, isHeld } = start();
    const abandon = () => {
      const client = cluster.node(3).openRedlockPort();
      cluster.run(100).freeze(3);
      const answer = cluster.run(1_000).resume(3, () => client.run(...acquire()));
      client.connection.endInput();
      cluster.run(1_000);
      return plainReply(answer);
    };
    const error = expect.stringMatching(/^LATE .* closed its connection/);
    expect([abandon(), isHeld()]).toEqual([error, false]);
    send('R1', acquire());
    expect([abandon(), send('R2', releasing), isHeld()]).toEqual([error, [1], false]);
  });
});

test.each([
  ['another client of that port', 'C1'],
  ['a list', 'R1 R2'],
])('the client port refuses the same owner after %s', (_, first) => {
  const { send } = start();
  send(first, setNx());
  expect(send('C3', setNx())).toEqual([null]);
});

test('a list extends and releases a lock that its owner has taken through the client port', () => {
  const { send, isHeld, findings } = start();
  send('C1', setNx());
  expect(send(list, extend)).toEqual(thrice(1));
  send(list, release());
  expect([isHeld(), findings()]).toEqual([false, []]);
});

test("a script's times don't displace its owner", () => {
  const times = Array.from({ length: limits.ownerArgumentCountMax }, () => '1798761600000');
  expect(start().send(list, [...accepting(), ...times])).toEqual(thrice('OK'));
});

test('a node that is named twice grants the lock once, as one Redis server does', () => {
  expect(start().send('R1 R1 R2', setNx())).toEqual(['OK', null, 'OK']);
});

test.each(['R1 R1 R1', 'C1 C1 C1'])(
  '%s causes a finding with both causes, but no alert',
  (same) => {
    const { send, findings } = start();
    expect(send(same, setNx())).toEqual(['OK', null, null]);
    expect(findings().map(isRedlockList)).toEqual([false]);
    expect(findings()[0]?.message).toMatch(/Redlock library.*Hangfire and Spring/);
    expect(findings()[0]?.remedy).not.toMatch(/port/);
  },
);

test('of two lists with one owner, only one gets a majority', () => {
  const { send } = start();
  const [first, second] = [send('R1', setNx()), send('R3 R2', setNx())];
  expect([...first, ...send('R2 R3', setNx())]).toEqual(['OK', null, null]);
  expect([...second, ...send('R1', setNx())]).toEqual(['OK', 'OK', null]);
});

test('a name that is too long for votes gets an error', () => {
  const key = 'k'.repeat(limits.uniqueKeyBytesMax + 1);
  expect(start().send('R1', ['SETNX', key, owner])[0]).toMatch(
    /^ERR on the Redlock port, the name/,
  );
});

test('the port stores data, and a single node accepts any owner', () => {
  const storing = script("return redis.call('set', 'k', ARGV[1])", '1');
  expect(start().send(list, storing)).toEqual(thrice('OK'));
  expect(start(1).send('R1', setNx('worker-1'))).toEqual(['OK']);
});
