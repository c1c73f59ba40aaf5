import { describe, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { replicaOf, termOf } from '../../src/raft/types.ts';
import { plainReply } from '../harness/small-client.ts';
import { SmallCluster, type SmallClusterOptions } from '../harness/small-cluster.ts';
import { stateOf, take, talk } from '../routing/wire.ts';

const TOKEN = expect.any(Number);
const PLACE = [expect.any(Number), expect.stringMatching(/^\d+-\d+-\d+$/)];
const channelOf = (name: string) => `__fencepost__:wake:${name}`;
const notify = (name: string) => `NOTIFY ${channelOf(name)}`;

/** Node 1 leads. Each command goes through a new connection, and the next node that is alive. */
function start(options: SmallClusterOptions = {}) {
  const cluster = new SmallCluster(options).lead(1).run(100);
  let count = 0;
  const ask = (line: string) => {
    const nodes = cluster.nodes.filter(({ alive }) => alive);
    const answer = nodes[count++ % nodes.length]?.open().say(line);
    cluster.settle();
    return answer && plainReply(answer);
  };
  const queue = (owner: string, rest = '', ticket = '0') =>
    ask(`KLOCK k ${owner} 60000 QUEUE ${ticket} ${rest}`.trim());
  const listen = (name: string) => {
    const client = cluster.node(3).open();
    talk(client, `SUBSCRIBE ${channelOf(name)}`);
    cluster.run(50);
    return () => [...take(client).matchAll(/wake:\S+ \$\d+ ?(\w*)/g)].map(([, owner]) => owner);
  };
  const waiters = (key = 'k') =>
    (ask(`KWAITERS ${key}`) as { owner: string }[]).map(({ owner }) => owner).join();
  const partitions = () => cluster.node(1).router.partitions;
  onTestFinished(() => {
    cluster.run(40_000);
    for (const { router } of cluster.nodes.filter(({ alive }) => alive)) {
      const sizes = router.partitions.data.flatMap(({ places }) => [
        places.size,
        places.listenerCount,
      ]);
      expect([new Set(sizes), router.partitions.placeRoom]).toEqual([
        new Set([0]),
        { count: 0, bytes: 0 },
      ]);
    }
  });
  return { cluster, ask, queue, listen, waiters, partitions };
}

const ticketOf = (reply: unknown) => `${Object(reply)[1]}`;
const againOf = (reply: unknown) => Number(Object(reply)[0]);

function lower(changes: Partial<Record<keyof typeof limits, number>>) {
  const before = { ...limits };
  Object.assign(limits, changes);
  onTestFinished(() => void Object.assign(limits, before));
}

describe('a place', () => {
  test('is found by its owner through any node, and writes nothing to the log', () => {
    const { cluster, queue, waiters } = start();
    expect(queue('holder')).toEqual(TOKEN);
    const { lastIndex } = cluster.node(1).raft(1);
    const replies = [queue('a'), queue('a'), queue('a')];
    expect(replies[0]).toEqual(PLACE);
    expect(new Set(replies.map(ticketOf)).size).toBe(1);
    expect([waiters(), cluster.node(1).raft(1).lastIndex]).toEqual(['a', lastIndex]);
  });

  test('shares one queue with WAIT and ASYNC', () => {
    const { cluster, ask, queue, waiters } = start();
    queue('holder');
    queue('a');
    const blocked = cluster.node(2).open().say('KLOCK k b 60000 WAIT 30000');
    cluster.settle();
    ask('KLOCK k c 60000 WAIT 30000 ASYNC 1');
    queue('d');
    expect(waiters()).toBe('a,b,c,d');
    ask('KUNLOCK k holder');
    ask(`KUNLOCK k a FINAL ${queue('a')}`);
    expect([plainReply(blocked), waiters()]).toEqual([TOKEN, 'c,d']);
  });

  test('lapses three seconds after its repetition was due, and returns with its ticket', () => {
    const { cluster, queue, waiters } = start();
    queue('holder');
    const place = queue('a');
    cluster.run(2_900);
    queue('b');
    expect(waiters()).toBe('a,b');
    cluster.run(200);
    expect(waiters()).toBe('b');
    queue('a', '', ticketOf(place));
    expect(waiters()).toBe('a,b');
  });

  test('ends as a timeout with the last try', () => {
    const { ask, queue, waiters, partitions } = start();
    queue('holder');
    queue('a');
    expect([ask('KLOCK k a 60000'), waiters()]).toEqual([null, '']);
    expect(partitions().get(1).keyspace.history.counts.timeoutCount).toBe(1);
  });

  test('is repeated sooner at the front, and without NOTIFY', () => {
    const { cluster, queue } = start();
    queue('holder');
    const paces = () => [queue('a'), queue('b'), queue('c', notify('p'))].map(againOf);
    expect(paces()).toEqual([5, 10, 750]);
    cluster.run(40_000);
    expect(paces()).toEqual([1_000, 1_000, 5_000]);
  });

  test.each(['999-1-0', '1-999999-0', '1-1-999999999'])(
    'replaces the foreign ticket %s',
    (ticket) => {
      const { queue, waiters } = start();
      queue('holder');
      expect(ticketOf(queue('a', '', ticket))).not.toBe(ticket);
      queue('b');
      queue('a', '', ticket);
      expect(waiters()).toBe('a,b');
    },
  );

  test('gets a clear error past the limits, which the partitions share', () => {
    lower({ placeCountMax: 2, placeBytesMax: 3_000 });
    const { ask } = start({ partitionCount: 4 });
    const full = expect.stringMatching(/^ERR too many clients are waiting: .* QUEUE/);
    const wait = (key: string, owner = 'a') => ask(`KLOCK ${key} ${owner} 9000 QUEUE 0`);
    for (const key of 'abc') wait(key, 'holder');
    expect([wait('a', 'x'.repeat(3_000)), wait('a'), wait('b')]).toEqual([full, PLACE, PLACE]);
    expect([wait('c'), wait('a')]).toEqual([full, PLACE]);
  });
});

describe('an offer', () => {
  test('wakes its owner, is short, and gets the whole time to live with the claim', () => {
    const { ask, queue, listen } = start();
    const heard = listen('p');
    queue('holder');
    queue('a', notify('p'));
    ask('KUNLOCK k holder');
    expect([heard(), ask('PTTL k')]).toEqual([['a'], 3_000]);
    expect([queue('a', notify('p')), ask('PTTL k')]).toEqual([TOKEN, 60_000]);
  });

  test('outlasts a shorter time to live, which then counts from the claim', () => {
    const { cluster, ask, queue } = start();
    queue('holder');
    ask('KLOCK k a 200 QUEUE 0');
    ask('KUNLOCK k holder');
    cluster.run(900);
    expect([ask('KLOCK k b 200'), ask('KLOCK k a 200'), ask('PTTL k')]).toEqual([null, TOKEN, 200]);
  });

  test.each([
    ['SHARED', [TOKEN, TOKEN, TOKEN]],
    ['LIMIT 2', [TOKEN, TOKEN, PLACE]],
  ])('goes to all waiters that fit with %s', (mode, expected) => {
    const { ask, queue } = start();
    queue('holder');
    for (const owner of 'abc') queue(owner, mode);
    ask('KUNLOCK k holder');
    expect([...'abc'].map((owner) => queue(owner, mode))).toEqual(expected);
  });

  test('covers all locks of KMLOCK, or none', () => {
    const { cluster, ask, queue, listen } = start();
    const heard = listen('p');
    const group = (owner: string) => ask(`KMLOCK 2 j k ${owner} 60000 QUEUE 0 ${notify(owner)}`);
    queue('holder');
    expect([group('dead'), group('p'), ask('EXISTS j')]).toEqual([PLACE, PLACE, 0]);
    ask('KUNLOCK k holder');
    cluster.run(1_100);
    expect([heard(), group('p')]).toEqual([['p'], PLACE]);
    cluster.run(1_100);
    expect([heard(), group('p'), ask('PTTL j')]).toEqual([['p'], [TOKEN, TOKEN], 60_000]);
  });

  test.each([
    ['twenty processes with NOTIFY', (at: number) => notify(`p${at}`)],
    ['twenty processes without it', () => ''],
    ['one process with twenty waits', () => notify('p')],
  ])('is made only once if %s die', (_, optionsOf) => {
    const { cluster, ask, queue } = start();
    queue('holder');
    for (let at = 0; at < 20; at += 1) queue(`dead${at}`, optionsOf(at));
    const live = cluster.node(2).open().say('KLOCK k live 60000 WAIT 30000');
    cluster.settle();
    ask('KUNLOCK k holder');
    cluster.run(1_900);
    expect(plainReply(live)).toBe('waits');
    cluster.run(300);
    expect(plainReply(live)).toEqual(TOKEN);
  });

  test("that is unclaimed ends a silent listener's other places, and says so", () => {
    const { cluster, ask, queue, listen, waiters } = start();
    const heard = listen('p');
    for (const key of 'jk') ask(`KLOCK ${key} holder 60000`);
    ask(`KLOCK j b 60000 QUEUE 0 ${notify('p')}`);
    queue('a', notify('p'));
    ask('KUNLOCK k holder');
    cluster.run(2_200);
    expect([waiters('j'), stateOf(cluster, 'k'), heard()]).toEqual(['', 'free', ['a', 'a', '']]);
  });

  test.each(['KUNLOCK k b FINAL 0', 'KLOCK k b 60000'])(
    'that is unclaimed spares a listener whose asked call has ended with %s',
    (end) => {
      const { cluster, ask, queue, listen } = start();
      const heard = listen('p');
      queue('holder');
      queue('dead', notify('dead'));
      for (const owner of 'ab') queue(owner, notify('p'));
      cluster.node(2).open().say('KLOCK k later 60000 WAIT 30000');
      ask('KUNLOCK k holder');
      cluster.run(1_100);
      expect(heard()).toEqual(['b']);
      ask(end);
      cluster.run(1_100);
      expect(stateOf(cluster, 'k')).toBe('a +1');
    },
  );

  test.each(['', 'SHARED'])('counts as a grant only once it is claimed (%s)', (mode) => {
    const { cluster, ask, queue, partitions } = start();
    const events = () =>
      (ask('KHISTORY k') as Record<string, string>[]).map((it) => `${it.owner} ${it.event}`).sort();
    queue('holder');
    queue('dead', mode);
    ask('KUNLOCK k holder');
    expect(events()).toEqual(['holder granted', 'holder released']);
    cluster.run(2_200);
    queue('holder');
    queue('a', mode);
    ask('KUNLOCK k holder');
    cluster.run(500);
    ask(`KUNLOCK k a FINAL ${queue('a', mode)}`);
    expect(events().filter((it) => !it.startsWith('holder'))).toEqual(['a granted', 'a released']);
    const { counts } = partitions().get(1).keyspace.history;
    expect(counts.events).toMatchObject({ granted: 3, released: 3, extended: 0, expired: 0 });
    expect(counts.waitMs.counts.reduce((sum, count) => sum + count)).toBe(1);
    expect(Object(ask('KDOCTOR')).findings).toEqual([]);
  });

  test('of a failed leader expires, and is no expiry of a lock', () => {
    const { cluster, ask, queue } = start();
    queue('holder');
    queue('dead');
    ask('KUNLOCK k holder');
    cluster.kill(1);
    cluster.run(7_000);
    expect([stateOf(cluster, 'k'), ask('KHISTORY k')]).toEqual([
      'free',
      [expect.anything(), expect.anything()],
    ]);
  });

  test('waits for the end of a recovery period, which refuses the last try', () => {
    const { cluster, ask, queue } = start();
    const partition = cluster.node(1).partition(1);
    partition.policies.recovery.callFor(partition.keyspace);
    cluster.run(50);
    expect([queue('a'), queue('b'), ask('KLOCK k b 60000')]).toEqual([
      PLACE,
      PLACE,
      expect.stringMatching(/^TRYAGAIN the server has recovered/),
    ]);
    for (let ms = 1_000; ms < 60_000; ms += 1_000)
      expect(cluster.run(1_000) && queue('a')).toEqual(PLACE);
    cluster.run(1_500);
    expect([stateOf(cluster, 'k'), queue('a')]).toEqual(['a +0', TOKEN]);
  });
});

test('a new leader wakes all listeners, and their tickets restore the order', () => {
  const { cluster, queue, listen, waiters } = start();
  const heard = listen('p');
  queue('holder');
  const tickets = [...'abc'].map((owner) => [owner, ticketOf(queue(owner, notify('p')))] as const);
  cluster.kill(1);
  cluster.run(2_000);
  expect([heard(), waiters()]).toEqual([[''], '']);
  queue('new');
  queue('b');
  for (const [owner, ticket] of tickets.toReversed()) queue(owner, notify('p'), ticket);
  expect(waiters()).toBe('a,b,c,new');
});

test('a ticket keeps its position if the log time of the new leader is behind it', () => {
  const { cluster, queue, waiters } = start();
  queue('holder');
  const [term, sequence] = ticketOf(queue('a')).split('-');
  cluster.lead(2);
  queue('new');
  const place = queue('a', '', `${term}-${sequence}-${cluster.timeMs + 1_000}`);
  expect(waiters()).toBe('a,new');
  expect(Number(ticketOf(place).split('-')[2])).toBeLessThanOrEqual(cluster.timeMs);
});

test('a leader that has given up a handover wakes the listeners whose places it has lost', () => {
  const { cluster, queue, listen, waiters } = start();
  const heard = listen('p');
  queue('holder');
  queue('a', notify('p'));
  const raft = cluster.node(1).raft(1);
  const { term } = raft;
  cluster.cut(1, 2);
  cluster.node(1).open().say('SET other x');
  raft.transferLeadership(replicaOf(2, 1));
  while (raft.transferring) cluster.run(50);
  cluster.heal();
  cluster.run(200);
  expect([raft.term, waiters(), heard()]).toEqual([term, '', ['']]);
});

test('a leader keeps no place that it has added in the turn in which it was deposed', () => {
  const { cluster, queue, partitions } = start();
  queue('holder');
  const client = cluster.node(1).open();
  const raft = cluster.node(1).raft(1);
  raft.step(replicaOf(2, 1), { kind: 'stale-term', term: termOf(raft.term + 1) });
  client.say('KLOCK k a 60000 QUEUE 0');
  cluster.settle();
  expect([raft.isLeader, partitions().placeRoom.count]).toEqual([false, 0]);
});

test('a wake-up channel may have a prefix, matches no pattern, and is not listed', () => {
  const { cluster, ask, queue } = start();
  const [own, spy] = [cluster.node(1).open(), cluster.node(1).open()];
  ask('ACL SETUSER app on >p ~* resetchannels +@lock');
  expect(talk(own, 'AUTH app p', `SUBSCRIBE app:${channelOf('p')}`)).toMatch(/^\+OK .*:1$/);
  talk(spy, 'PSUBSCRIBE *');
  queue('holder');
  queue('secret', `NOTIFY app:${channelOf('p')}`);
  ask('KUNLOCK k holder');
  cluster.run(50);
  expect([take(own), take(spy)]).toEqual([expect.stringMatching(/secret$/), '']);
  expect(talk(cluster.node(1).open(), 'PUBSUB CHANNELS')).toBe('*0');
});

test('NOTIFY refuses a channel that is too long for a subscription', () => {
  const reply = start().queue('a', notify('p'.repeat(limits.keyBytesMax)));
  expect(reply).toMatch(/^ERR the channel of NOTIFY can have at most 16000 bytes/);
});

test('QUEUE names a node of 0.11.0, while WAIT and FINAL keep working', () => {
  const { cluster, ask, queue } = start();
  cluster.lastReleaseIds.add(3);
  const refusal = expect.stringMatching(/^ERR QUEUE needs .* node 3 runs 0\.11\.0/);
  expect([queue('a'), queue('a'), ask('KMLOCK 1 k a 1000 QUEUE 0')]).toEqual([
    refusal,
    refusal,
    refusal,
  ]);
  expect(ask(`KUNLOCK k a FINAL ${ask('KLOCK k a 1000 WAIT 10')}`)).toBe(1);
});

test.each([
  ['KLOCK k a 1000 QUEUE', 'syntax error'],
  ['KLOCK k a 1000 QUEUE 0 QUEUE 0', 'syntax error'],
  ['KLOCK k a 1000 QUEUE 12', 'needs 0, or the ticket'],
  ['KLOCK k a 1000 QUEUE 0 WAIT 5', "can't be combined"],
  ['KLOCK k a 1000 QUEUE 0 SESSION', "can't be combined"],
  ['KLOCK k a 1000 QUEUE 0 GET', "can't be combined"],
  [`KLOCK k a 1000 ${notify('p')}`, 'NOTIFY needs QUEUE'],
  ['KLOCK k a 1000 QUEUE 0 NOTIFY p', 'must contain __fencepost__:wake:'],
  ['KMLOCK 1 k a 1000 QUEUE 0 WAIT 5', "can't be combined"],
  ["EVAL return(redis.call('klock',KEYS[1],'a',1000,'QUEUE',0)) 1 k", 'script or transaction'],
])('%s gets an error, and takes no lock', (line, text) => {
  const { ask } = start();
  expect([ask(line), ask('EXISTS k')]).toEqual([expect.stringContaining(text), 0]);
});
