import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { timing } from '../../../src/base/timing.ts';
import { elapse, monotonicMs } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { SharedLoad } from '../../harness/shared-load.ts';

/*
 * While a node delays a request, clients on other nodes write the same key. The request's client is
 * still waiting, so the request must get its real reply, unless a long pause has made it late.
 */

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1 });
});

afterAll(() => group.stop());

const leader = 3;
const follower = 1;

describe('clients that wait on shared keys get no error and lose no permit', () => {
  test('if the leader is killed', async () => {
    await expectNoHarm([1, 2], async (load) => {
      await group.inject('killed', leader);
      await load.progress();
      expect(await group.leaders()).not.toContain(leader);
    });
  });

  test('if the leader freezes', async () => {
    await expectNoHarm([1, 2], freezeLeader);
  });

  test.for([
    { stopMs: 400, runMs: 100 },
    { stopMs: 80, runMs: 20 },
    { stopMs: 350, runMs: 30 },
  ])('if a follower runs for $runMs ms after each $stopMs ms', async (cycle) => {
    await expectNoHarm([follower, 2], (load) => throttleFollower(load, cycle));
  });
});

describe('a long pause leaves only the locks of pools whose release gets LATE', () => {
  test('if the leader freezes with clients of its own', async () => {
    await expectOnlyLate([leader, follower], freezeLeader);
  });

  test('if a follower freezes', async () => {
    const freezeMs = 1_500;
    await expectOnlyLate([follower, 2], async (load) => {
      await group.inject('frozen', follower);
      await elapse(freezeMs);
      await group.heal();
      await load.progress();
      expect(load.longestWaitMs).toBeGreaterThan(freezeMs / 2);
    });
  });

  test('if a follower runs for 100 ms after each 900 ms', async () => {
    const cycle = { stopMs: 900, runMs: 100 };
    await expectOnlyLate([follower, 2], (load) => throttleFollower(load, cycle));
  });
});

describe('the load notices', () => {
  test('an error reply', async () => {
    const load = await startLoad([1, 2]);
    await group.ask(1, 'SET', `${prefix}holders`, 'no sorted set');
    await load.progress();
    await group.ask(1, 'DEL', `${prefix}holders`);
    expect(load.errors.join()).toContain('WRONGTYPE');
  });

  test('lost and doubled permits, and a holder that stays', async () => {
    const load = await startLoad([1, 2]);
    await group.ask(1, 'INCRBY', `${prefix}semaphore`, '4');
    await group.ask(1, 'BLPOP', `${prefix}list`, '0');
    await group.ask(1, 'ZADD', `${prefix}holders`, '0', 'first', '0', 'second');
    expect(await load.stop()).toBe(4 + 1 + 2);
  });
});

const prefix = 'shared:';

type Fault = (load: SharedLoad) => Promise<void>;

async function expectNoHarm(ids: readonly number[], fault: Fault): Promise<void> {
  expect(await runWith(ids, fault)).toEqual({ errors: [], lostCount: 0 });
}

/** The semaphore and the sorted set get no error, and the list only when it takes a permit. */
async function expectOnlyLate(ids: readonly number[], fault: Fault): Promise<void> {
  const { errors, lostCount } = await runWith(ids, fault);
  const late = /^(a list .* LPOP|a lock in a pool .*) returned ReplyError: LATE /;
  expect(errors.filter((error) => !late.test(error))).toEqual([]);
  expect(lostCount).toBe(errors.filter((error) => error.includes(' EVAL returned ')).length);
}

async function runWith(ids: readonly number[], fault: Fault) {
  await eventually(`node ${leader} leads`, 20_000, async () => {
    await group.ask(leader, 'FENCEPOST', 'TRANSFER', 'ALL', `${leader}`);
    return (await group.leaders()).every((id) => id === leader) || undefined;
  });
  const load = await startLoad(ids);
  await fault(load);
  await load.progress();
  const lostCount = await load.stop();
  return { errors: load.errors, lostCount };
}

async function startLoad(ids: readonly number[]): Promise<SharedLoad> {
  const ports = ids.map((id) => group.portOf(id));
  const load = await SharedLoad.start({ ports, prefix, clientCount: 4 });
  onTestFinished(async () => {
    await group.heal();
    await load.stop();
  });
  return load;
}

/** The leader resumes once its successor has served the other nodes' clients for a while. */
async function freezeLeader(): Promise<void> {
  await group.inject('frozen', leader);
  await eventually('another node leads', 20_000, async () => {
    const [, data] = await group.replicas(follower);
    return data === undefined || [0, leader].includes(data.leader) ? undefined : true;
  });
  await elapse(timing.pauseMs);
  await group.heal();
}

interface DutyCycle {
  readonly stopMs: number;
  readonly runMs: number;
}

/**
 * Stops and continues a follower, as a container's CPU limit does. That lasts longer than a node
 * may keep a request, so a node that took the pauses for a single one would drop fresh requests.
 */
async function throttleFollower(load: SharedLoad, { stopMs, runMs }: DutyCycle): Promise<void> {
  const node = group.server(follower);
  for (const endMs = monotonicMs() + limits.leaderWaitMs + 1_000; monotonicMs() < endMs;) {
    node.signal('SIGSTOP');
    await elapse(stopMs);
    node.signal('SIGCONT');
    await elapse(runMs);
  }
  expect(load.longestWaitMs).toBeGreaterThan(stopMs / 2);
}
