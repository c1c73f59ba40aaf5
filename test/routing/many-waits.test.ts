import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Request } from '../../src/execution/request.ts';
import { replicaOf } from '../../src/raft/types.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';
import { stateOf, take, talk, waitFor } from './wire.ts';

function lower(lowered: Partial<Record<keyof typeof limits, number>>): void {
  const before = { ...limits };
  onTestFinished(() => void Object.assign(limits, before));
  Object.assign(limits, lowered);
}

/** `me` holds the locks `a` and `b`. A client of node 2 has 100 waits for each, in that order. */
function start() {
  const cluster = new SmallCluster().lead(1);
  const [holder, client] = [cluster.node(3).open(), cluster.node(2).open()];
  talk(holder, 'KLOCK a me 600000', 'KLOCK b me 600000');
  for (let id = 0; id < 200; id += 1) client.say(waitFor(id < 100 ? 'a' : 'b', `x${id}`, id));
  talk(client);
  return { cluster, holder, client };
}

test('no tick looks at a wait to which nothing happens', () => {
  const { cluster } = start();
  cluster.run(1_500);
  const spies = (['isAnswered', 'state', 'wait'] as const).map((name) => {
    return vi.spyOn(Request.prototype, name, 'get');
  });
  onTestFinished(() => void vi.restoreAllMocks());
  cluster.run(2_000);
  const waits = spies
    .flatMap(({ mock }) => mock.contexts)
    .filter((each) => (each as Request).mayWait);
  expect(waits).toHaveLength(0);
});

describe('waits that time out together on a follower', () => {
  const quota = 16;
  /** One quota in the tick, and another one in the queue of workers. */
  const countPerTurnMax = 2 * quota;

  /** `runTurn` runs one turn of the follower, while the cluster's clock advances by `ms`. */
  function startWaiting(count: number) {
    lower({ requestsPerTurnMax: quota });
    const cluster = new SmallCluster().lead(1);
    const follower = cluster.node(2);
    const client = follower.open();
    talk(cluster.node(3).open(), 'KLOCK a me 600000');
    for (let id = 0; id < count; id += 1) client.say(`KLOCK a x${id} 1000 WAIT 1000 ASYNC ${id}`);
    expect(talk(client).match(/QUEUED/g)?.length).toBe(count);
    cluster.run(1_000 - tickMs);
    const runTurn = (ms: number): void => {
      const { turnCount } = follower;
      follower.runPass(() => {
        // The waits of a silent connection would be passed over.
        client.say('PING');
        cluster.run(ms).settle();
      });
      while (follower.turnCount === turnCount) follower.runPass(() => undefined);
    };
    return { cluster, client, runTurn };
  }

  test('are examined a few in each turn', () => {
    const { cluster, runTurn } = startWaiting(50 * quota);
    const spy = vi.spyOn(Request.prototype, 'wait', 'get');
    onTestFinished(() => spy.mockRestore());
    const counts = Array.from({ length: 60 }, (_, turn) => {
      spy.mockClear();
      runTurn(turn < 2 ? tickMs : 0);
      return new Set(spy.mock.contexts).size;
    });
    expect(Math.max(...counts)).toBeLessThanOrEqual(countPerTurnMax);
    expect(stateOf(cluster, 'a')).toBe('me +0');
  });

  test('all get nil, even if ending them takes longer than the wait for a leader', () => {
    const turnCount = limits.leaderWaitMs / tickMs + 20;
    const count = countPerTurnMax * turnCount;
    const { cluster, client, runTurn } = startWaiting(count);
    for (let turn = 0; turn < turnCount; turn += 1) runTurn(tickMs);
    cluster.run(1_000);
    const pollCount = Math.ceil(count / limits.polledWaitCountMax);
    const results = talk(client, ...Array(pollCount).fill('KPOLL'));
    expect(results.match(/\$-1/g)?.length).toBe(count);
  });
});

describe('waits that return after a failover', () => {
  /** Returns once node 2 has sent its first waits to node 3, the new leader. */
  function startReturning() {
    lower({ returningWaitCountMax: 4 });
    const parts = start();
    const { cluster } = parts;
    cluster.node(1).raft(1).transferLeadership(replicaOf(3, 1));
    for (let step = 0; cluster.node(3).router.waiting.count === 0; step += 1) {
      expect(step).toBeLessThan(5_000);
      for (const node of cluster.nodes) node.endTurn();
      const { ids } = cluster;
      if (!ids.some((from) => ids.some((to) => cluster.deliver(from, to)))) cluster.tick();
    }
    return parts;
  }

  test('let an extension pass, and all arrive', () => {
    const { cluster } = startReturning();
    const answer = cluster.node(2).open().say('KEXTEND a me 600000');
    for (let step = 0; !answer.isDone; step += 1) {
      expect(step).toBeLessThan(100);
      for (const id of [2, 3]) cluster.node(id).endTurn();
      while (cluster.deliver(2, 3));
      while (cluster.deliver(3, 2));
    }
    expect(cluster.node(3).router.waiting.count).toBeLessThan(40);
    expect([stateOf(cluster.settle(), 'a'), stateOf(cluster, 'b')]).toEqual(['me +100', 'me +100']);
  });

  test("begin with each lock's oldest, and keep their order", () => {
    const { cluster, holder, client } = startReturning();
    while (cluster.deliver(2, 3));
    const { all } = cluster.node(3).router.partitions.get(1).queue;
    expect(all.map(({ work }) => work.args[2])).toEqual(['x0', 'x100', 'x1', 'x101']);
    talk(holder, 'KUNLOCK b me');
    for (let id = 100; id < 200; id += 1) {
      expect(talk(client, 'KPOLL', `KUNLOCK b x${id}`)).toBe(`*1 *2 :${id} :${id - 97} :1`);
    }
  });

  test('are cancelled by a release that would pass them', () => {
    const { cluster, client } = startReturning();
    expect(talk(client, 'KUNLOCK a x99', 'KPOLL')).toBe(':0 *1 *2 :99 $-1');
    expect(stateOf(cluster, 'a')).toBe('me +99');
  });

  test('keep their room in a queue that newcomers have filled', () => {
    const { cluster, client } = startReturning();
    lower({ waitingPerKeyMax: 2 });
    expect([stateOf(cluster.settle(), 'a'), take(client)]).toEqual(['me +100', '']);
  });
});

describe.each([
  ['the leader', 1],
  ['a follower', 2],
])('the room for waits on %s', (_, nodeId) => {
  const refusal = /^-ERR too many clients of this node are waiting/;

  function startFull(connectionCount: number) {
    lower({ waitingBytesMax: 20_000 });
    const cluster = new SmallCluster().lead(1);
    const open = () => cluster.node(nodeId).open();
    talk(open(), 'KLOCK a me 600000', 'RPUSH jobs job');
    const counts = Array.from({ length: connectionCount }, () => {
      const client = open();
      const wait = (id: number) =>
        talk(client, `KMLOCK 3 a b c x${id} 60000 WAIT 60000 ASYNC ${id}`);
      let count = 0;
      while (wait(count) === '+QUEUED') count += 1;
      expect(wait(count)).toMatch(refusal);
      return count;
    });
    return { cluster, open, counts };
  }

  test('is as large for the others as for one connection', () => {
    const [first = 0, ...others] = startFull(3).counts;
    expect([first > 5, ...others]).toEqual([true, first, 0]);
  });

  test('is not used up by one connection', () => {
    const { open } = startFull(1);
    expect([talk(open(), 'KLOCK a y 1000 WAIT 1000'), talk(open(), waitFor('a', 'z', 1))]).toEqual([
      '',
      '+QUEUED',
    ]);
  });

  test.for([
    ['KLOCK free y 1000 WAIT 1000', ':3'],
    ['KLOCK free y 1000 WAIT 1000 SESSION', ':3'],
    ['KLOCK free y 1000 WAIT 1000 ASYNC 1', ':3'],
    ['KMLOCK 2 free too y 1000 WAIT 1000', '*2 :3 :4'],
    ['BLPOP jobs 1', '*2 $4 jobs $3 job'],
  ])('is not needed for %s', ([command = '', reply]) => {
    const { open } = startFull(2);
    lower({ waitingCountMax: 1 });
    expect(talk(open(), command)).toBe(reply);
  });

  test.for(['KLOCK a y 1000 WAIT 1000', 'KLOCK a y 1000 WAIT 1000 GET', 'BLPOP none 1'])(
    'is needed for %s, which gets an error instead of nil',
    (command) => {
      const { open } = startFull(2);
      lower({ waitingCountMax: 1 });
      expect(talk(open(), command)).toMatch(refusal);
    },
  );

  test("doesn't keep the lock of a client that has left before its reply", () => {
    const { cluster, open } = startFull(2);
    lower({ waitingCountMax: 1 });
    const client = open();
    client.say('KLOCK free y 60000 WAIT 1000');
    client.close();
    expect(stateOf(cluster.settle(), 'free')).toBe('free');
  });
});
