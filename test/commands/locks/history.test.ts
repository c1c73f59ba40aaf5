import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { type Client, plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';

type Fields = Readonly<Record<string, unknown>>;

/** Starts a cluster with the client `mailer`, its pool, and its rival `billing` on one host. */
function start() {
  const cluster = new SmallCluster().lead(1);
  const open = (name: string): Client => {
    const client = cluster.node(1).open('10.0.0.2');
    client.session.name = name;
    return client;
  };
  const clients = { holder: open('mailer'), pool: open('mailer'), rival: open('billing') };
  const ask = (line: string, client = clients.holder): unknown => {
    const outcome = client.run(...line.split(' '));
    cluster.settle();
    return plainReply(outcome);
  };
  const ends = () => (ask('KHISTORY a') as Fields[]).filter(({ end }) => end !== undefined);
  return { cluster, clients, ask, ends };
}

describe('KHISTORY says how a lease has ended', () => {
  test.each([
    ['holder', 'KUNLOCK a me', 'released', 'released', undefined],
    ['holder', 'DEL a', 'released', 'released', undefined],
    ['pool', 'KUNLOCK a me', 'released', 'released', 'mailer'],
    ['rival', 'KUNLOCK a me', 'released', 'released', 'billing'],
    ['pool', 'DEL a', 'released', 'removed', 'mailer'],
    ['rival', 'DEL a', 'released', 'deleted', 'billing'],
    ['rival', 'PEXPIRE a 0', 'released', 'deleted', 'billing'],
    ['rival', 'SET a you', 'replaced', 'replaced', 'billing'],
    ['rival', 'FLUSHALL', 'released', 'flushed', 'billing'],
    ['holder', 'FLUSHDB', 'released', 'flushed', 'mailer'],
    ['rival', 'KFORCE a OWNER me stuck', 'forced', 'forced', undefined],
  ] as const)('the %s sends %s: %s, %s', (sender, line, event, end, actor) => {
    const { cluster, clients, ask, ends } = start();
    ask('KLOCK a me 60000');
    ask(line, clients[sender]);
    const read = () => ends().map((each) => [each.event, each.end, each['actor-name']]);
    expect(read()).toEqual([[event, end, actor]]);
    // The other replicas derive the same from the log.
    cluster.lead(2);
    expect(read()).toEqual([[event, end, actor]]);
  });

  test('a release with the owner does not excuse a later DEL', () => {
    const { clients, ask, ends } = start();
    for (const line of ['KUNLOCK a me', 'DEL a']) {
      ask('KLOCK a me 60000');
      ask(line, clients.rival);
    }
    expect(ends().map(({ end }) => end)).toEqual(['released', 'deleted']);
  });

  test('a reader that deletes the key releases its own lease, and deletes the others', () => {
    const { clients, ask, ends } = start();
    ask('KLOCK a me 60000 SHARED');
    ask('KLOCK a you 60000 SHARED', clients.rival);
    ask('DEL a', clients.rival);
    expect(ends().map(({ owner, end }) => `${owner} ${end}`)).toEqual([
      'me deleted',
      'you released',
    ]);
  });

  test.each([
    ['me:hold-at-least-8000ms', 'kept'],
    ['me:hold-at-least-1000ms', 'expired'],
    ['me', 'expired'],
  ])('a lease of 8 s with the owner %s is %s', (owner, end) => {
    const { cluster, ask, ends } = start();
    ask(`KLOCK a ${owner} 8000`);
    cluster.run(10_000);
    expect(ends()).toMatchObject([{ event: 'expired', end }]);
  });

  test('an extension never displaces the latest event of another holder', () => {
    const { ask } = start();
    ask('KLOCK a old 60000 SHARED');
    ask('KEXTEND a old 70000');
    for (let count = 0; count < limits.lockEventCountMax; count += 1) {
      ask(`KLOCK a new${count} 60000 SHARED`);
    }
    ask('KFORCE a OWNER new0 stuck');
    ask('KEXTEND a old 80000');
    const events = (ask('KHISTORY a') as Fields[]).map(({ event }) => event);
    expect(events.slice(-2)).toEqual(['forced', 'extended']);
  });
});

describe('KHISTORY with DETAILS', () => {
  test.each(['', ' SHARED', ' LIMIT 2'])('includes uncommitted changes of a lock%s', (mode) => {
    const { cluster, clients, ask } = start();
    ask(`KLOCK a one 60000${mode}`);
    for (const line of ['KUNLOCK a one', `KLOCK a two 60000${mode}`, 'KEXTEND a two 90000']) {
      clients.holder.run(...line.split(' '));
    }
    clients.rival.run('DEL', 'other');
    const outcome = clients.rival.run('KHISTORY', 'a', 'DETAILS');
    cluster.settle();
    const moment = plainReply(outcome) as { events: Fields[]; lock: Fields };
    const story = (events: unknown) =>
      (events as Fields[]).map(({ event, owner }) => `${event} ${owner}`);
    expect(moment.lock).toMatchObject({ owner: 'two' });
    expect(story(moment.events)).toEqual([
      'granted one',
      'released one',
      'granted two',
      'extended two',
    ]);
    expect(story(ask('KHISTORY a'))).toEqual(story(moment.events));
  });

  test("names a semaphore's limit, and those of its waiting clients", () => {
    const { cluster, clients, ask } = start();
    ask('KLOCK a one 60000 LIMIT 5');
    ask('KLOCK a two 60000 LIMIT 2');
    ask('KLOCK a three 60000 LIMIT 1 WAIT 60000', clients.rival);
    expect(ask('KHISTORY a DETAILS')).toMatchObject({
      lock: { mode: 'limit', limit: 2 },
      waiters: [{ owner: 'three', mode: 'limit', limit: 1 }],
    });
    cluster.lead(2);
    expect(ask('KGET a DETAILS')).not.toHaveProperty('limit');
  });

  test('says since when the events are complete, once a lock has too many', () => {
    const { cluster, ask } = start();
    const moments = Array.from({ length: limits.lockEventCountMax }, () => {
      ask('KLOCK a me 60000');
      cluster.run(10);
      ask('KUNLOCK a me');
      return ask('KHISTORY a DETAILS') as { events: Fields[]; 'events-since-ms'?: number };
    });
    expect(moments[0]).not.toHaveProperty('events-since-ms');
    const last = moments.at(-1);
    expect(last?.['events-since-ms']).toBe(last?.events[1]?.['time-ms']);
  });

  test('describes a lock that was never held', () => {
    const empty = { events: [], lock: null, waiters: [], findings: [] };
    expect(start().ask('KHISTORY a details')).toEqual(empty);
  });
});

test('KLOCKS with SEARCH finds names, owners and client names in any case', () => {
  const { clients, ask } = start();
  ask('KLOCK Report:1 Ann 60000');
  ask(`KLOCK ${Buffer.from('Übung').toString('latin1')} bob 60000 SHARED`, clients.rival);
  const find = (text: string) => {
    const reply = ask(`KLOCKS SEARCH ${Buffer.from(text).toString('latin1')}`);
    return (reply as [string, Fields[]])[1].map(({ owner }) => owner);
  };
  expect(['rePORT', 'aNN', 'MAIL'].map(find)).toEqual([['Ann'], ['Ann'], ['Ann']]);
  expect(['üB', 'BOB', 'bill'].map(find)).toEqual([['bob'], ['bob'], ['bob']]);
  expect(find('*')).toEqual([]);
});

test("KLOCKS with SEARCH finds a holder's address or host, but no part of them", () => {
  const { clients, ask } = start();
  ask('KLOCK a me 60000');
  ask('KLOCK b me 60000 SHARED', clients.rival);
  const { holders } = ask('KGET b') as { holders: Fields[] };
  const find = (text: unknown) =>
    (ask(`KLOCKS SEARCH ${text}`) as [string, Fields[]])[1].map(({ key }) => key).sort();
  expect([holders[0]?.['client-address'], '10.0.0.2', '10'].map(find)).toEqual([
    ['b'],
    ['a', 'b'],
    [],
  ]);
});

test("KLOCKS with SEARCH tells apart bytes that aren't UTF-8", () => {
  const { ask } = start();
  for (const key of ['id:\xff', 'id:\xfe']) ask(`KLOCK ${key} me 60000`);
  expect(ask('KLOCKS SEARCH d:\xff')).toMatchObject(['0', [{ key: 'id:\xff' }]]);
});

test('KLOCKS with SEARCH reads only the start of a long value, which may be binary', () => {
  const { ask } = start();
  ask(`SET cache ${'\xff\xc3'.repeat(500)}early${'\xff'.repeat(100_000)}late PX 60000`);
  const count = (text: string) => (ask(`KLOCKS SEARCH ${text}`) as [string, Fields[]])[1].length;
  expect(['EARLY', 'late'].map(count)).toEqual([1, 0]);
});
