import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { Attempt } from '../../src/commands/attempt.ts';
import { type Answer, type Client, plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

const acquireScript = `if redis.call('exists', KEYS[1]) == 0 then
  redis.call('hset', KEYS[1], ARGV[1], 1) redis.call('pexpire', KEYS[1], 60000) return 1 end
  return 0`;

const acquireBoth = `if redis.call('exists', KEYS[1], KEYS[2]) > 0 then return 0 end
  redis.call('mset', KEYS[1], ARGV[1], KEYS[2], ARGV[1]) return 1`;

/** The requests of a client that polls, which acquire and release the lock `a`. */
const styles = {
  'SET NX': (owner: string) => [
    ['SET', 'a', owner, 'NX', 'PX', '60000'],
    ['KUNLOCK', 'a', owner],
  ],
  KLOCK: (owner: string) => [
    ['KLOCK', 'a', owner, '60000'],
    ['KUNLOCK', 'a', owner],
  ],
  KMLOCK: (owner: string) => [
    ['KMLOCK', '1', 'a', owner, '60000'],
    ['KUNLOCK', 'a', owner],
  ],
  script: (owner: string) => [
    ['EVAL', acquireScript, '1', 'a', owner],
    ['DEL', 'a'],
  ],
  'script for two locks': (owner: string) => [
    ['EVAL', acquireBoth, '2', 'a', 'b', owner],
    ['DEL', 'a', 'b'],
  ],
  semaphore: (owner: string) => [
    ['KLOCK', 'a', owner, '60000', 'LIMIT', '2'],
    ['KUNLOCK', 'a', owner],
  ],
};

const waits = {
  KLOCK: (owner: string) => `KLOCK a ${owner} 60000 WAIT 60000`,
  short: (owner: string) => `KLOCK a ${owner} 60000 WAIT 800`,
  KMLOCK: (owner: string) => `KMLOCK 2 a b ${owner} 60000 WAIT 60000`,
  semaphore: (owner: string) => `KLOCK a ${owner} 60000 LIMIT 2 WAIT 60000`,
};

interface Load {
  readonly intervalMs: number;
  readonly style?: keyof typeof styles;
  readonly wait?: keyof typeof waits;
  readonly runMs?: number;
}

/** Runs four waiters and one poller, with jobs of 100 ms. Returns the order of their jobs. */
function compete({ intervalMs, style = 'SET NX', wait = 'KLOCK', runMs = 10_000 }: Load) {
  const cluster = new SmallCluster().lead(1);
  const jobs: string[] = [];
  let ownerCount = 0;
  const workers = ['1', '2', '3', '4', 'p'].map((name) => {
    const client = cluster.node(2 + (Number(name) % 2 || 0)).open();
    return { name, client, dueMs: 0, release: '', answer: undefined as Answer | undefined };
  });
  for (let nowMs = 0; nowMs < runMs; nowMs += tickMs) {
    for (const worker of workers) {
      const { name, client } = worker;
      if (worker.answer !== undefined || nowMs < worker.dueMs) continue;
      if (worker.release !== '') client.say(worker.release);
      cluster.settle();
      const owner = `owner-${++ownerCount}`;
      const [acquire = [], release = []] = styles[style](owner);
      worker.release = name === 'p' ? release.join(' ') : `KMUNLOCK 2 a b ${owner}`;
      // A new connection for each attempt.
      worker.answer =
        name === 'p'
          ? cluster
              .node(3)
              .open()
              .run(...acquire)
          : client.say(waits[wait](owner));
      cluster.settle();
    }
    for (const worker of workers) {
      if (worker.answer?.isDone !== true) continue;
      const isGranted = Boolean(plainReply(worker.answer));
      if (isGranted) jobs.push(worker.name);
      else worker.release = '';
      worker.dueMs = nowMs + (isGranted ? 100 : intervalMs);
      worker.answer = undefined;
    }
    cluster.run(tickMs);
  }
  const pollerCount = jobs.filter((name) => name === 'p').length;
  return { cluster, order: jobs.join(''), pollerCount, queueCount: jobs.length - pollerCount };
}

describe('a client that polls for a lock with a queue', () => {
  test.for([
    { intervalMs: 50, countMin: 20 },
    { intervalMs: 100, countMin: 15 },
    { intervalMs: 1_000, countMin: 3 },
    { intervalMs: 3_000, countMin: 1 },
    { intervalMs: 5_050, countMin: 1, runMs: 11_000 },
    { intervalMs: 3_000, countMin: 1, wait: 'short' },
    { intervalMs: 100, countMin: 15, style: 'KLOCK' },
    { intervalMs: 100, countMin: 15, style: 'KMLOCK' },
    { intervalMs: 100, countMin: 15, style: 'script' },
    { intervalMs: 100, countMin: 15, wait: 'KMLOCK' },
  ] as const)('gets turns, and the queue keeps its order: %o', ({ countMin, ...load }) => {
    const { order, pollerCount, queueCount } = compete(load);
    expect(pollerCount).toBeGreaterThanOrEqual(countMin);
    expect(order).not.toContain('pp');
    expect('1234'.repeat(50)).toContain(order.replaceAll('p', ''));
    // The lock is idle for at most a quarter of the time.
    expect(pollerCount + queueCount).toBeGreaterThanOrEqual(75);
  });

  test('gets permits of a semaphore', () => {
    const load = { intervalMs: 100, style: 'semaphore', wait: 'semaphore' } as const;
    const { pollerCount, queueCount } = compete(load);
    expect(pollerCount).toBeGreaterThanOrEqual(15);
    expect(queueCount).toBeGreaterThanOrEqual(100);
  });

  test('is counted across leases, and reported if it tries too rarely', () => {
    const { cluster, pollerCount, queueCount } = compete({ intervalMs: 8_000, runMs: 35_000 });
    expect(pollerCount).toBe(0);
    expect(queueCount).toBeGreaterThanOrEqual(345);
    const operator = cluster.node(2).open();
    const [lock, report] = ['KGET a DETAILS', 'KDOCTOR'].map((line) => operator.say(line));
    cluster.settle();
    expect(lock && plainReply(lock)).toMatchObject({ refusals: 5 });
    expect(report && plainReply(report)).toMatchObject({
      findings: [{ kind: 'starving-poller', key: 'a', count: 1 }],
    });
  });
});

/** Lets `holder` get the lock from the queue, where `next` still waits, and begin to release it. */
function setUp(
  nextWait: string,
  attempt: (count: number) => string | undefined,
  earlier: readonly string[] = [],
) {
  const cluster = new SmallCluster().lead(1);
  const say = (line: string, client: Client = cluster.node(2).open()): Answer => {
    const answer = client.say(line);
    cluster.settle();
    return answer;
  };
  for (const line of earlier) say(line);
  say('KLOCK a first 60000');
  say('KLOCK a holder 60000 WAIT 60000');
  const next = say(nextWait);
  for (const count of [0, 1]) {
    const line = attempt(count);
    if (line !== undefined) say(line);
    if (count === 0) say('KUNLOCK a first');
    cluster.run(count === 0 ? 500 : 400);
  }
  say('KUNLOCK a holder');
  return { cluster, say, next };
}

const poll = (count: number): string => `SET a poller-${count} NX PX 60000`;
const wait = 'KLOCK a next 60000 WAIT 60000';

describe("the pollers' turn", () => {
  test('ends if the poller has gone', () => {
    const { cluster, next } = setUp(wait, poll);
    expect(plainReply(next)).toBe('waits');
    cluster.run(1_100 + tickMs);
    expect(next.reply.kind).toBe('integer');
  });

  test.for(['KLOCK a late 60000 WAIT 60000', 'KMLOCK 2 a b late 60000 WAIT 60000'])(
    'lets no new wait pass the queue: %s',
    (line) => {
      const { say, next } = setUp(wait, poll);
      const late = say(line);
      expect(plainReply(say(poll(2)))).toBe('OK');
      say('KUNLOCK a poller-2');
      expect([next.reply.kind, plainReply(late)]).toEqual(['integer', 'waits']);
    },
  );

  test('ends before a wait times out', () => {
    const { cluster, next } = setUp('KLOCK a next 60000 WAIT 1200', poll);
    expect(plainReply(next)).toBe('waits');
    cluster.run(400);
    expect(next.reply.kind).toBe('integer');
  });

  test("ends before a waiter's last try, which would otherwise pass the queue", () => {
    const { say, next } = setUp(wait, poll);
    say('KLOCK a late 60000 WAIT 60000');
    expect(plainReply(say('KLOCK a late 60000'))).toBeNull();
    expect(next.reply.kind).toBe('integer');
  });

  test('ends with its queue', () => {
    const { say } = setUp(wait, poll);
    say('KUNLOCK a next');
    expect(say('KLOCK a late 60000 WAIT 60000').reply.kind).toBe('integer');
  });

  test.for(['KLOCK a', 'KMLOCK 2 b a'])('ends if the only place is replaced: %s', (lock) => {
    const place = `${lock} next 60000 QUEUE 0`;
    const { say } = setUp(place, poll);
    expect(plainReply(say('GET a'))).toBeNull();
    say(`${place} NOTIFY __fencepost__:wake:1`);
    expect(plainReply(say('KLOCK a late 60000 WAIT 60000'))).toBe('waits');
    expect(plainReply(say('GET a'))).toBe('next');
  });

  test('ends with a failover', () => {
    const { cluster, next } = setUp(wait, poll);
    cluster.kill(1);
    cluster.lead(3).run(500);
    expect(next.reply.kind).toBe('integer');
  });

  test.for([
    ['a single try', wait, (count: number) => (count === 0 ? poll(count) : undefined)],
    ['a reader', wait, () => 'GET a'],
    ['a script that only reads', wait, () => "EVAL return(redis.call('pttl',KEYS[1])) 1 a"],
    ['the last try of a waiter', wait, () => 'KLOCK a next 60000'],
    ['a poller, if a standby is next', 'KLOCK a next:election-candidate:1 60000 WAIT 60000', poll],
  ] as const)("doesn't begin for %s", ([, nextWait, attempt]) => {
    expect(setUp(nextWait, attempt).next.reply.kind).toBe('integer');
  });

  test('begins although other locks have filled the table of polled locks', () => {
    const countMax = vi.spyOn(limits, 'polledLockCountMax', 'get').mockReturnValue(1 as never);
    onTestFinished(() => countMax.mockRestore());
    const earlier = ['KLOCK b first 60000', 'KLOCK b next 60000 WAIT 60000', 'SET b poller NX'];
    expect(plainReply(setUp(wait, poll, earlier).next)).toBe('waits');
  });

  test("doesn't begin for the last tries of waits that have timed out", () => {
    const { cluster, say, next } = setUp(wait, () => undefined);
    const last = say('KLOCK a last 60000 WAIT 60000');
    say('KLOCK a end 60000 WAIT 60000');
    for (const owner of ['one', 'two', 'three']) {
      say(`KLOCK a ${owner} 60000 WAIT 100`);
      cluster.run(300);
      say(`KLOCK a ${owner} 60000`);
      if (owner === 'one') say('KUNLOCK a next');
    }
    cluster.run(250);
    say('KUNLOCK a last');
    expect([next.reply.kind, last.reply.kind]).toEqual(['integer', 'integer']);
    expect(plainReply(say('GET a'))).toBe('end');
  });
});

test('a script that polls for two locks with a queue gets its turns', () => {
  const load = { intervalMs: 100, style: 'script for two locks', wait: 'KMLOCK' } as const;
  expect(compete(load).pollerCount).toBeGreaterThan(5);
});

test('a transaction of many idle scripts on a lock with a queue costs one dry run', () => {
  const cluster = new SmallCluster().lead(1);
  const [holder, waiter, monitor] = [1, 1, 1].map((id) => cluster.node(id).open());
  holder?.say('KLOCK a holder 60000');
  waiter?.say(waits.KLOCK('waiter'));
  cluster.run(100);
  const dryRun = vi.spyOn(Attempt.prototype, 'postponing');
  onTestFinished(() => dryRun.mockRestore());
  monitor?.say('MULTI');
  for (let count = 0; count < 100; count += 1) monitor?.run('EVAL', 'return 1', '1', 'a');
  monitor?.say('EXEC');
  cluster.run(100);
  expect(dryRun).toHaveBeenCalledOnce();
});
