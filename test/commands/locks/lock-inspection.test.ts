import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { encodeReply, type Reply } from '../../../src/resp/reply.ts';
import { callerWith } from '../../caller.ts';
import { OnePartition } from '../one-partition.ts';

/** Returns a partition whose leases name the client `worker` at 10.0.0.1:5000. */
function onePartition(): OnePartition {
  const partition = new OnePartition();
  partition.keyspace.enter(
    callerWith({
      peerAddress: '10.0.0.1:5000',
      name: 'worker',
      account: { name: 'default' },
    }),
    '',
  );
  partition.advanceClock(1);
  return partition;
}

function text(reply: Reply): string {
  return encodeReply(reply, 2).replaceAll('\r\n', ' ').trim();
}

/** Converts a reply to plain values, and maps to objects. */
function plain(reply: Reply): unknown {
  switch (reply.kind) {
    case 'bulk':
      return reply.value;
    case 'integer':
      return reply.value;
    case 'null':
      return null;
    case 'array':
      return reply.items.map(plain);
    case 'map':
      return Object.fromEntries(reply.entries.map(([name, value]) => [plain(name), plain(value)]));
    default:
      return text(reply);
  }
}

const client = {
  'client-name': 'worker',
  'client-address': '10.0.0.1:5000',
  'client-user': 'default',
};

const holder = {
  owner: 'me',
  token: 1,
  'ttl-ms': 3500,
  'held-ms': 1500,
  ...client,
};

const lock = { owner: 'me', token: 1, 'ttl-ms': 3500, mode: 'exclusive', waiters: 0 };

describe('KGET', () => {
  test('returns the holder, the mode and the number of waiting clients', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    partition.advanceClock(1500);
    expect(plain(partition.runLine('KGET a'))).toEqual({ ...lock, holders: [holder] });
  });

  test('returns a map, or an array in RESP2', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    const reply = partition.runLine('KGET a');
    const start = '$5\r\nowner\r\n$2\r\nme\r\n$5\r\ntoken\r\n:1\r\n$6\r\nttl-ms\r\n:5000\r\n';
    expect(encodeReply(reply, 3)).toContain(`%6\r\n${start}`);
    expect(encodeReply(reply, 2)).toContain(`*12\r\n${start}`);
  });

  test('returns a ttl-ms of -1 if there is no expiry, and nil if the lock is free', () => {
    const partition = onePartition();
    partition.runLine('SET a me');
    expect(plain(partition.runLine('KGET a'))).toMatchObject({ 'ttl-ms': -1 });
    expect(plain(partition.runLine('KGET b'))).toBeNull();
  });

  test('returns the token of a lock that was acquired by SET NX PX', () => {
    const partition = onePartition();
    partition.runLine('SET a me NX PX 1000');
    expect(plain(partition.runLine('KGET a'))).toMatchObject({ token: 1 });
  });

  test('names the client of a lock that a library keeps in a hash, but not its owner', () => {
    const partition = onePartition();
    partition.runLine('HSET a owner 1');
    expect(plain(partition.runLine('KGET a'))).toMatchObject({
      owner: null,
      mode: null,
      holders: [{ owner: null, token: 1, 'client-name': 'worker' }],
    });
  });
});

describe('KLOCKS', () => {
  test('lists locks with their keys, and needs no cursor', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 5000');
    partition.advanceClock(1500);
    const listed = ['0', [{ key: 'a', ...lock, holders: [holder] }]];
    expect(plain(partition.runLine('KLOCKS'))).toEqual(listed);
    expect(plain(partition.runLine('KLOCKS 0'))).toEqual(listed);
  });

  test.each([
    ['KLOCKS', ['free', 'job:1', 'job:2']],
    ['KLOCKS MATCH job:*', ['job:1', 'job:2']],
    ['KLOCKS NOEXPIRY', ['free', 'job:2']],
    ['KLOCKS noexpiry match job:* count 5', ['job:2']],
    ['KLOCKS 0 MATCH job:* NOEXPIRY', ['job:2']],
    ['KLOCKS MATCH NOEXPIRY', []],
  ])('%s returns %j', (line, keys) => {
    const partition = onePartition();
    partition.runLine('KLOCK job:1 me 5000');
    partition.runLine('SET job:2 me');
    partition.runLine('SET free me');
    const [, locks] = plain(partition.runLine(line)) as [string, { key: string }[]];
    expect(locks.map(({ key }) => key).sort()).toEqual(keys);
  });

  test('returns a cursor until all locks are listed', () => {
    const partition = onePartition();
    for (let at = 0; at < 25; at += 1) partition.runLine(`KLOCK ${at} me 5000`);
    const keys = new Set<string>();
    let cursor = '';
    let calls = 0;
    while (cursor !== '0') {
      const line = `KLOCKS ${cursor} COUNT 10`.replace('  ', ' ');
      const [next, locks] = plain(partition.runLine(line)) as [string, { key: string }[]];
      for (const { key } of locks) keys.add(key);
      cursor = next;
      calls += 1;
    }
    expect([keys.size, calls]).toEqual([25, 3]);
  });

  test.each(['KLOCKS FOO', 'KLOCKS MATCH', 'KLOCKS COUNT 0'])('%s is a syntax error', (line) => {
    expect(text(onePartition().runLine(line))).toBe('-ERR syntax error');
  });
});

/** Returns the kinds, owners and times of a lock's events. The partition starts at time 1. */
function history(partition: OnePartition, key = 'a'): readonly string[] {
  const events = plain(partition.runLine(`KHISTORY ${key}`)) as Record<string, unknown>[];
  const startMs = partition.wallMs - partition.nowMs;
  return events.map((each) => `${Number(each['time-ms']) - startMs} ${each.event} ${each.owner}`);
}

describe('KHISTORY', () => {
  test('returns the events of a lock in order, with the client and the Unix time', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 1000');
    partition.advanceClock(10);
    partition.runLine('KUNLOCK a me');
    partition.runLine('KLOCK a you 1000');
    expect(plain(partition.runLine('KHISTORY a'))).toEqual([
      { event: 'granted', 'time-ms': partition.wallMs - 10, owner: 'me', token: 1, ...client },
      {
        event: 'released',
        'time-ms': partition.wallMs,
        owner: 'me',
        token: 1,
        ...client,
        end: 'released',
        'held-ms': 10,
      },
      { event: 'granted', 'time-ms': partition.wallMs, owner: 'you', token: 2, ...client },
    ]);
  });

  test('merges the extensions of a hold', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 1000');
    for (let count = 0; count < 100; count += 1) {
      partition.advanceClock(10);
      partition.runLine('KEXTEND a me 1000');
    }
    expect(history(partition)).toEqual(['1 granted me', '1001 extended me']);
    expect(plain(partition.runLine('KHISTORY a'))).toMatchObject([{}, { count: 100 }]);
    partition.runLine('KUNLOCK a me');
    expect(history(partition).at(-1)).toBe('1001 released me');
  });

  test.each([
    ['an expiry', 'GET a', '2001 expired me'],
    ['DEL', 'DEL a', '2001 expired me'],
    ['a later grant', 'KLOCK a you 100', '2001 granted you'],
  ])('shows that a lease has expired after %s', (_, line, last) => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 1000');
    partition.advanceClock(2000);
    partition.runLine(line);
    expect(history(partition)).toContain('2001 expired me');
    expect(history(partition).at(-1)).toBe(last);
  });

  test('shows that SET has replaced the owner', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 1000');
    partition.runLine('SET a you');
    expect(history(partition)).toEqual(['1 granted me', '1 replaced me', '1 granted you']);
  });

  test('shows the events of all holders, even if they extend their leases in turn', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a one 1000 SHARED');
    partition.runLine('KLOCK a two 1000 SHARED');
    for (let count = 0; count < 100; count += 1) {
      partition.advanceClock(1);
      partition.runLine('KEXTEND a one 500');
      partition.runLine('KEXTEND a two 1000');
    }
    partition.advanceClock(500);
    partition.runLine('KLOCK a three 1000 SHARED');
    partition.runLine('KUNLOCK a two');
    expect(history(partition)).toEqual([
      '1 granted one',
      '1 granted two',
      '101 extended one',
      '101 extended two',
      '601 expired one',
      '601 granted three',
      '601 released two',
    ]);
  });

  test('is empty for an unknown lock, and separate for each database', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 1000');
    partition.runLine('KUNLOCK a me');
    expect(history(partition, 'b')).toEqual([]);
    partition.session.db = 1;
    expect(history(partition)).toEqual([]);
  });

  test('keeps the latest events of a busy lock', () => {
    const partition = onePartition();
    for (let count = 0; count < 1000; count += 1) {
      partition.runLine(`KLOCK a ${count} 1000`);
      partition.runLine(`KUNLOCK a ${count}`);
    }
    const events = history(partition);
    expect(events).toHaveLength(limits.lockEventCountMax);
    expect(events.at(-1)).toBe('1 released 999');
  });
});

describe('KFORCE', () => {
  test('releases a lock, and the history names the client and its reason', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 1000');
    partition.keyspace.enter(
      callerWith({
        peerAddress: '10.0.0.9:9',
        name: 'operator',
        account: { name: 'ann@example' },
      }),
      '',
    );
    expect(plain(partition.run('KFORCE', 'a', 'worker is stuck'))).toBe(1);
    expect(plain(partition.runLine('KGET a'))).toBeNull();
    expect(plain(partition.runLine('KLOCK a you 1000'))).toBe(2);
    expect(plain(partition.runLine('KHISTORY a'))).toMatchObject([
      { event: 'granted', owner: 'me' },
      {
        event: 'forced',
        owner: 'me',
        ...client,
        reason: 'worker is stuck',
        'forced-by-name': 'operator',
        'forced-by-address': '10.0.0.9:9',
        'forced-by-user': 'ann@example',
      },
      { event: 'granted', owner: 'you', 'client-user': 'ann@example' },
    ]);
  });

  test('with OWNER leaves the lock to its other holders', () => {
    const partition = onePartition();
    partition.runLine('KLOCK a one 1000 SHARED');
    partition.runLine('KLOCK a two 1000 SHARED');
    expect(plain(partition.runLine('KFORCE a OWNER three'))).toBe(0);
    expect(plain(partition.runLine('KFORCE a owner one stuck'))).toBe(1);
    expect(plain(partition.runLine('KGET a'))).toMatchObject({ holders: [{ owner: 'two' }] });
    expect(history(partition).at(-1)).toBe('1 forced one');
  });

  test('of a long value, which has no history, does not affect that of other locks', () => {
    const partition = onePartition();
    partition.run('SET', 'long', 'x'.repeat(limits.lockBytesMax + 1));
    partition.runLine('KLOCK a me 1000');
    expect(plain(partition.runLine('KFORCE long'))).toBe(1);
    partition.runLine('KUNLOCK a me');
    expect([history(partition), history(partition, 'long')]).toEqual([
      ['1 granted me', '1 released me'],
      [],
    ]);
  });

  test('returns 0 if the lock is free', () => {
    expect(plain(onePartition().runLine('KFORCE a'))).toBe(0);
  });

  test.each([
    ...['OWNER', 'token', 'OWNER me TOKEN', 'TOKEN 1 OWNER', 'TOKEN 1 OWNER me'].map((options) => [
      `KFORCE a ${options}`,
      'syntax error: write OWNER owner, TOKEN token, and then the reason',
    ]),
    ['KFORCE a two words', 'syntax error'],
    [`KFORCE a ${'x'.repeat(257)}`, 'the reason is longer than 256 bytes'],
  ])('%s returns the error "%s"', (line, message) => {
    const partition = onePartition();
    partition.runLine('KLOCK a me 1000');
    expect(text(partition.runLine(line))).toBe(`-ERR ${message}`);
    expect(plain(partition.runLine('EXISTS a'))).toBe(1);
  });
});

test.each([
  ['KWAITERS a COUNT', 'syntax error'],
  ['KWAITERS a COUNT 0', 'syntax error'],
  ['KWAITERS a LIMIT 1', 'syntax error'],
  ['KWAITERS a COUNT x', 'value is not an integer or out of range'],
])('%s returns the error "%s"', (line, message) => {
  expect(text(onePartition().runLine(line))).toBe(`-ERR ${message}`);
});
