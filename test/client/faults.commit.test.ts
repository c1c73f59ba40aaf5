import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { EndedOwners } from '../../src/keyspace/ended-owners.ts';
import type { Scene } from '../sim/real-client/scene.ts';
import { SimConnection } from '../sim/real-client/sim-connection.ts';
import type { SimNode } from '../sim/world/sim-node.ts';
import { start, ttlMs, waitMs } from './start-scene.ts';

const many = <Result>(count: number, work: (at: number) => Promise<Result>) =>
  Promise.all(Array.from({ length: count }, (_, at) => work(at)));

/** Returns a function that counts the acquisitions that have since met an ended owner. */
function countEndedOwners() {
  const has = vi.spyOn(EndedOwners.prototype, 'has');
  onTestFinished(() => has.mockRestore());
  return () => has.mock.results.filter(({ value }) => value).length;
}

describe('no lock stays without a holder', () => {
  test('if a resumed leader still has old waits', async () => {
    const { scene, app, other } = await start(3, { shareCountMax: 8 });
    const locks = await scene.run(other, (client) =>
      many(60, (at) => client.acquire(`order:${at}`, { ttlMs })),
    );
    const callers = scene.begin(app, (client) =>
      many(60, (at) => client.using(`order:${at}`, { ttlMs, waitMs }, () => app.process.sleep(at))),
    );
    await scene.wait(1_000);
    const refusedCount = countEndedOwners();
    const { process } = scene.cluster.leader;
    process?.pause();
    await scene.wait(3_000);
    await scene.run(other, () => Promise.all(locks.map((lock) => lock.release())));
    await scene.finish(callers);
    await scene.wait(5_000);
    const { grantCount } = scene.cluster.world.book;
    process?.resume();
    await scene.wait(10_000);
    expect(refusedCount()).toBeGreaterThan(0);
    expect([scene.cluster.world.book.grantCount, scene.heldKeys]).toEqual([grantCount, []]);
  });

  test('if a cancelled wait is parked for a node that has lost power', async () => {
    const { scene, app, other, acquire, release } = await start(3);
    const first = await acquire(other, 'job');
    const controller = new AbortController();
    const options = { ttlMs, waitMs, signal: controller.signal };
    const waiting = scene.begin(app, (client) => client.acquire('job', options).catch(() => {}));
    await scene.wait(100);
    const { leader, nodes, world } = scene.cluster;
    const next = nodes.find((node) => node !== leader)?.nodeId ?? 0;
    for (const { id } of leader.process?.partitions ?? []) {
      leader.process?.administer((cluster) => cluster.transfer(id, next));
    }
    await scene.wait(500);
    scene.cluster.crash(leader, true);
    for (const each of [app, other].flatMap((one) => scene.connectionsOf(one))) each.break();
    await scene.run(app, async () => controller.abort());
    await scene.finish(waiting);
    await scene.wait(700);
    const { grantCount } = world.book;
    await release(other, first);
    await scene.wait(10_000);
    expect([world.book.grantCount - grantCount, scene.heldKeys]).toEqual([0, []]);
  });

  test('if an acquisition arrives after its caller has given up', async () => {
    const { scene, app, acquire, stall } = await start(1);
    const refusedCount = countEndedOwners();
    stall(app, 3_000, 'requests');
    await expect(acquire(app, 'job', { waitMs: 200 })).rejects.toMatchObject({ code: 'NO_REPLY' });
    await scene.wait(5_000);
    expect([refusedCount(), scene.cluster.world.book.grantCount]).toEqual([1, 0]);
  });
});

describe('a holder', () => {
  test('gets the same lease through another node if the reply is lost', async () => {
    const { scene, app, acquire, stall } = await start(3);
    stall(app, 60_000, 'replies');
    await acquire(app, 'job');
    expect(scene.cluster.world.book.versionsOf({ db: 0, key: 'job' })[1]?.lease?.token).toBe(
      (await scene.run(app, (client) => client.get('job')))?.token,
    );
  });

  test('counts its trust from sending a slow extension', async () => {
    const { scene, app, acquire, stall } = await start(1);
    const lock = await acquire(app, 'job', { ttlMs: 6_000 });
    await scene.wait(1_900);
    stall(app, 900, 'replies');
    await scene.wait(950);
    expect(lock.trustedMs).toBeGreaterThan(4_500);
    expect(lock.trustedMs).toBeLessThan(4_600);
  });

  test('keeps its lock while any node confirms its extensions', async () => {
    const { scene, app, acquire, stall } = await start(3);
    const lock = await acquire(app, 'job', { ttlMs: 1_500 });
    await scene.wait(200);
    stall(app, 60_000, 'both');
    await scene.wait(6_000);
    expect(lock.trustedMs).toBeGreaterThan(0);
    for (const { process } of scene.cluster.nodes) process?.pause();
    await scene.wait(1_400);
    expect(lock.signal.reason).toMatchObject({ reason: 'unconfirmed' });
  });

  test.for([
    [20_000, false],
    [28_000, true],
  ] as const)('whose machine is suspended for %i of 30000 ms is told: %s', async ([ms, isLost]) => {
    const { scene, app, acquire } = await start(1);
    const lock = await acquire(app, 'job', { ttlMs: 30_000 });
    app.process.suspend(ms);
    await scene.wait(ms + 300);
    expect([lock.signal.aborted, lock.trustedMs > 26_000]).toEqual([isLost, !isLost]);
  });

  test('never gets a grant that has expired while its process was frozen', async () => {
    const { scene, app, other, acquire, release } = await start(1);
    const first = await acquire(other, 'job');
    const waiting = scene.begin(app, (client) => client.acquire('job', { ttlMs: 1_000, waitMs }));
    await scene.wait(100);
    app.process.freeze(3_000);
    await release(other, first);
    const lock = await scene.finish(waiting);
    expect([lock.token, lock.trustedMs > 800]).toEqual([first.token + 2, true]);
  });
});

describe('handOver', () => {
  test('aborts the signal if the server refuses it', async () => {
    const { scene, app, acquire } = await start(1);
    const lock = await acquire(app, 'job');
    const failure = await scene.run(app, () => lock.handOver({ ttlMs: 2 * ttlMs }).catch((e) => e));
    expect(lock.signal.reason).toMatchObject({ reason: 'closed', cause: failure });
    await scene.wait(100);
    expect(scene.heldKeys).toEqual([]);
  });

  test('aborts the signal before the lease expires, if no node replies', async () => {
    const { scene, app, acquire } = await start(1);
    const lock = await acquire(app, 'job', { ttlMs: 1_000 });
    scene.cluster.leader.process?.pause();
    const handover = scene.begin(app, () => lock.handOver({ ttlMs }));
    await scene.wait(950);
    expect(lock.signal.reason).toMatchObject({ reason: 'unconfirmed' });
    await expect(handover).rejects.toBe(lock.signal.reason);
    scene.cluster.leader.process?.resume();
    await scene.wait(2_000);
    expect([scene.heldKeys, await lock.release()]).toEqual([[], false]);
  });

  test("causes no finding if the receiver's lease expires before it has the token", async () => {
    const { scene, app, other, acquire, stall } = await start(1);
    const lock = await acquire(app, 'job');
    const handover = await scene.run(app, () => lock.handOver({ ttlMs }));
    const rival = scene.begin(app, (client) => client.acquire('job', { ttlMs, waitMs }));
    stall(other, 900, 'replies');
    const taken = scene.run(other, (client) => client.takeOver(handover, { ttlMs: 500 }));
    expect(await taken).toBeNull();
    expect((await scene.finish(rival)).token).toBeGreaterThan(lock.token);
    await scene.wait(3_000);
  });

  test('causes no finding if it fails after its lease has expired', async () => {
    const { scene, app, other, acquire } = await start(1);
    const lock = await acquire(app, 'job', { ttlMs: 2_000 });
    const rival = scene.begin(other, (client) => client.acquire('job', { ttlMs, waitMs }));
    await scene.wait(100);
    const { process } = scene.cluster.leader;
    process?.pause();
    await expect(scene.run(app, () => lock.handOver({ ttlMs: 2 * ttlMs }))).rejects.toThrow();
    await scene.wait(500);
    process?.resume();
    expect((await scene.finish(rival)).token).toBe(lock.token + 1);
    await scene.wait(3_000);
    const report = await scene.run(app, (client) => client.call('KDOCTOR'));
    expect(JSON.stringify(report)).not.toContain('late-holder');
  });

  test('is no Redlock list, although it is repeated through several nodes', async () => {
    const { scene, app, acquire } = await start(3);
    const lock = await acquire(app, 'job');
    const { owner } = await scene.run(app, () => lock.handOver({ ttlMs }));
    for (const node of scene.cluster.nodes) {
      const words = ['SET', 'job', owner, 'IFEQ', lock.owner, 'PX', '1000'];
      for (let count = 0; count < 6; count += 1) await scene.cluster.ask(node, words);
    }
    expect([scene.cluster.world.findings.findingCount, lock.signal.aborted]).toEqual([0, false]);
  });
});

describe('the queue keeps its order', () => {
  type Context = Awaited<ReturnType<typeof start>>;
  const faults: Record<string, (context: Context) => Promise<void>> = {
    'the server pauses': async ({ scene }) => {
      scene.cluster.leader.process?.pause();
      await scene.wait(2_500);
      scene.cluster.leader.process?.resume();
    },
    'the disk stalls': async ({ scene, app }) => {
      scene.cluster.leader.disk.stuck = true;
      void scene.begin(app, (client) => client.using('free', { ttlMs, waitMs }, () => undefined));
      await scene.wait(1_500);
      scene.cluster.leader.disk.unstick();
    },
    "one client's connection stalls": async ({ scene, app, stall }) => {
      stall(app, 3_000, 'both');
      await scene.wait(3_000);
    },
  };

  test.for(Object.keys(faults))('if %s', async (name) => {
    const context = await start(1);
    const { scene, app, other, acquire, release } = context;
    const first = await acquire(app, 'job');
    const [turns, callers]: [number[], Promise<unknown>[]] = [[], []];
    for (let at = 0; at < 20; at += 1) {
      const caller = scene.begin(at % 2 === 0 ? app : other, (client) =>
        client.using('job', { ttlMs, waitMs }, () => turns.push(at)),
      );
      callers.push(caller);
      await scene.wait(20);
    }
    await faults[name]?.(context);
    await scene.wait(3_000);
    expect(await scene.run(other, (client) => client.get('job'))).toMatchObject({ waiters: 20 });
    await release(app, first);
    await scene.finish(Promise.all(callers));
    expect(turns).toEqual(Array.from({ length: 20 }, (_, at) => at));
  });
});

test('waits return to their leader after a handover has failed', async () => {
  const { scene, app, other, acquire, release } = await start(3);
  const first = await acquire(other, 'job');
  const waiting = scene.begin(app, (client) => client.acquire('job', { ttlMs, waitMs }));
  await scene.wait(100);
  const { leader, nodes, world } = scene.cluster;
  const { leaders, handoverAtMicros } = world.health;
  const target = nodes.find(({ process }) => !process?.partitions?.some((p) => p.raft.isLeader));
  target?.process?.pause();
  for (const { id } of leader.process?.partitions ?? []) {
    leader.process?.administer((cluster) => cluster.transfer(id, target?.nodeId ?? 0));
  }
  await scene.wait(5_000);
  expect(world.health.leaders).toBe(leaders);
  expect(world.health.handoverAtMicros).toBeGreaterThan(handoverAtMicros);
  expect(await scene.run(other, (client) => client.get('job'))).toMatchObject({ waiters: 1 });
  await release(other, first);
  expect((await scene.finish(waiting)).token).toBeGreaterThan(first.token);
});

test("an old refusal doesn't end a wait that another connection has queued", async () => {
  const { scene, app, other, acquire, release, stall } = await start(3, { asyncWaitCountMax: 1 });
  const [first] = [await acquire(other, 'job'), await acquire(other, 'busy')];
  void scene.begin(app, (client) => client.acquire('busy', { ttlMs, waitMs: 600 }));
  await scene.wait(100);
  stall(app, 1_800, 'requests');
  const waiting = scene.begin(app, (client) => client.acquire('job', { ttlMs, waitMs }));
  await scene.wait(5_000);
  expect(await scene.run(other, (client) => client.get('job'))).toMatchObject({ waiters: 1 });
  await release(other, first);
  expect((await scene.finish(waiting)).token).toBeGreaterThan(first.token);
});

test.for([
  ['recovers', 2_500],
  ['stays silent', 60_000],
] as const)("an old refusal doesn't end a wait on a silent connection that %s", async ([, ms]) => {
  const { scene, app, other, acquire, release, stall } = await start(1, { asyncWaitCountMax: 1 });
  const [first] = [await acquire(other, 'job'), await acquire(other, 'busy')];
  void scene.begin(app, (client) => client.acquire('busy', { ttlMs, waitMs: 600 })).catch(() => {});
  await scene.wait(100);
  stall(app, 2_600, 'requests');
  // This reply comes before the refusal, so that the old connection seems to serve the wait again.
  void scene.begin(app, (client) => client.get('busy'));
  await scene.wait(10);
  stall(app, 200, 'requests');
  const { submit } = SimConnection.prototype;
  const spy = vi.spyOn(SimConnection.prototype, 'submit');
  onTestFinished(() => spy.mockRestore());
  let isStalled = false;
  spy.mockImplementation(function (this: SimConnection, ...args) {
    if (!isStalled && args[0].includes('ASYNC')) {
      isStalled = true;
      this.stall(ms * 1_000, 'replies');
    }
    submit.apply(this, args);
  });
  const waiting = scene.begin(app, (client) => client.acquire('job', { ttlMs, waitMs }));
  await scene.wait(10_000);
  expect(isStalled).toBe(true);
  expect(await scene.run(other, (client) => client.get('job'))).toMatchObject({ waiters: 1 });
  await release(other, first);
  const { scheduler } = scene.cluster.world;
  const releasedMs = scheduler.nowMs;
  expect((await scene.finish(waiting)).token).toBeGreaterThan(first.token);
  expect(scheduler.nowMs - releasedMs).toBeLessThan(1_000);
});

test("an old error doesn't end a wait that another connection has queued", async () => {
  const { scene, app, other, acquire, release, stall } = await start(1, { asyncWaitCountMax: 1 });
  const [first] = [await acquire(other, 'job'), await acquire(other, 'busy')];
  await acquire(app, 'free', { waitMs });
  stall(app, 2_500, 'requests');
  const controller = new AbortController();
  const busy = scene.begin(app, (client) =>
    client.acquire('busy', { ttlMs, waitMs, signal: controller.signal }).catch(() => {}),
  );
  const waiting = scene.begin(app, (client) => client.acquire('job', { ttlMs, waitMs }));
  await scene.wait(100);
  await scene.run(app, async () => controller.abort());
  await scene.finish(busy);
  await scene.wait(2_000);
  const submit = vi.spyOn(SimConnection.prototype, 'submit');
  onTestFinished(() => submit.mockRestore());
  await scene.wait(10_000);
  expect(submit.mock.calls.filter(([[name]]) => name === 'KLOCK')).toEqual([]);
  await release(other, first);
  expect((await scene.finish(waiting)).token).toBeGreaterThan(first.token);
});

test('a wait that was queued after an old error survives another one', async () => {
  const { scene, app, other, acquire, release } = await start(1, { waitingPerKeyMax: 1 });
  const first = await acquire(other, 'job');
  const { submit } = SimConnection.prototype;
  const spy = vi.spyOn(SimConnection.prototype, 'submit');
  onTestFinished(() => spy.mockRestore());
  let count = 0;
  spy.mockImplementation(function (this: SimConnection, ...args) {
    const isOwn = args[0][0] === 'KLOCK' && scene.connectionsOf(app).includes(this);
    if (isOwn) count += 1;
    if (isOwn && count % 2 === 1) {
      this.stall(200_000, 'requests');
      this.stall(1_600_000, 'replies');
    }
    submit.apply(this, args);
  });
  const fillQueueBriefly = async () => {
    await scene.wait(80);
    void scene
      .begin(other, (client) => client.acquire('job', { ttlMs, waitMs: 500 }))
      .catch(() => {});
    await scene.wait(10_000);
  };
  const waiting = scene.begin(app, (client) => client.acquire('job', { ttlMs, waitMs }));
  await fillQueueBriefly();
  for (const connection of scene.connectionsOf(app)) connection.break();
  await fillQueueBriefly();
  await release(other, first);
  expect((await scene.finish(waiting)).token).toBeGreaterThan(first.token);
  expect(count).toBe(4);
});

describe('if each reply follows a silence', () => {
  function delayReplies(ms: number) {
    const { submit } = SimConnection.prototype;
    const spy = vi.spyOn(SimConnection.prototype, 'submit');
    onTestFinished(() => spy.mockRestore());
    return spy.mockImplementation(function (this: SimConnection, ...args) {
      if (args[0][0] === 'KLOCK') this.stall(ms * 1_000, 'replies');
      submit.apply(this, args);
    });
  }

  test('a caller gets a free lock', async () => {
    const { app, acquire } = await start(1);
    const spy = delayReplies(1_300);
    expect((await acquire(app, 'job', { waitMs: 1_800 })).token).toBe(1);
    expect(spy.mock.calls.filter(([[name]]) => name === 'KLOCK')).toHaveLength(2);
  });

  test.for([
    [1, 1_300],
    [1, 2_500],
    [3, 1_300],
    [3, 6_000],
  ] as const)('a caller gets the error of %i nodes that need %i ms', async ([nodeCount, ms]) => {
    const { app, acquire } = await start(nodeCount);
    delayReplies(ms);
    await expect(acquire(app, 'job', { ttlMs: 2 * ttlMs, waitMs: 30_000 })).rejects.toThrow(
      'max-ttl',
    );
  });

  test('a caller learns that the cluster has no leader', async () => {
    const { scene, app, acquire } = await start(3);
    const rest = scene.cluster.nodes.find((node) => node !== scene.cluster.leader);
    for (const node of scene.cluster.nodes) if (node !== rest) node.process?.pause();
    await scene.wait(6_000);
    await expect(acquire(app, 'job', { waitMs: 8_000 })).rejects.toMatchObject({
      code: 'CLUSTERDOWN',
    });
  });
});

test('a moved wait ignores the token of an expired lease from its old connection', async () => {
  const { scene, app, other, acquire, release, stall } = await start(1);
  const first = await acquire(other, 'job');
  const waiter = scene.begin(app, (client) => client.acquire('job', { ttlMs: 300, waitMs }));
  await scene.wait(100);
  stall(app, 4_000, 'replies');
  await release(other, first);
  const second = await acquire(other, 'job', { waitMs });
  expect(second.token).toBe(first.token + 2);
  const submit = vi.spyOn(SimConnection.prototype, 'submit');
  onTestFinished(() => submit.mockRestore());
  await scene.wait(10_000);
  expect(submit.mock.calls.filter(([[name]]) => name === 'KLOCK')).toHaveLength(1);
  await release(other, second);
  expect((await scene.finish(waiter)).token).toBe(first.token + 3);
});

describe('a batch that fills the connection', () => {
  /** Returns how long another caller takes to get a lock that is free after 500 ms. */
  async function measure(nameOf: (at: number) => string): Promise<number> {
    const knobs = { asyncWaitCountMax: 4, clientPollCountMax: 2 };
    const { scene, app, other, acquire, release } = await start(1, knobs);
    await scene.run(other, (client) => many(200, (at) => client.tryAcquire(nameOf(at), { ttlMs })));
    const first = await acquire(other, 'order');
    void scene.begin(app, (client) =>
      many(200, (at) => client.acquire(nameOf(at), { ttlMs, waitMs })),
    );
    await scene.wait(1_000);
    const { scheduler } = scene.cluster.world;
    const startMs = scheduler.nowMs;
    const caller = scene.begin(app, (client) => client.acquire('order', { ttlMs, waitMs: 3_000 }));
    await scene.wait(500);
    await release(other, first);
    await scene.finish(caller);
    return scheduler.nowMs - startMs;
  }

  test('for one lock delays no caller of another', async () => {
    expect(await measure(() => 'export')).toBeLessThan(750);
  });

  test('for many locks lets no caller time out on a free one', async () => {
    expect(await measure((at) => `export:${at}`)).toBeLessThan(3_050);
  });
});

describe('a wait that outlasts the majority ends with an outage, and not with a busy lock,', () => {
  const faults: Record<string, (scene: Scene, node: SimNode) => void> = {
    dead: (scene, node) => scene.cluster.crash(node),
    frozen: (_, { process }) => process?.pause(),
  };
  const cases = Object.keys(faults).flatMap((fault) =>
    ['the leader', 'a follower', 'no node'].flatMap((survivor) =>
      [300, 15_000].map((leftMs) => ({ fault, survivor, leftMs })),
    ),
  );

  test.for(cases)('if all but $survivor are $fault for the last $leftMs ms', async (each) => {
    const { scene, app, other, acquire } = await start(3);
    await acquire(other, 'job');
    const options = { ttlMs, waitMs: 1_000 + each.leftMs };
    const waiting = scene.begin(app, (client) => client.tryAcquire('job', options));
    await scene.wait(1_000);
    const { leader, nodes } = scene.cluster;
    const follower = nodes.find((node) => node !== leader);
    const survivor = { 'the leader': leader, 'a follower': follower }[each.survivor];
    for (const node of nodes) if (node !== survivor) faults[each.fault]?.(scene, node);
    await scene.wait(each.leftMs + 1_100);
    await expect(Promise.race([waiting, 'waits'])).rejects.toMatchObject({
      code: expect.stringMatching(/^(NO_REPLY|CLUSTERDOWN|UNCERTAIN)$/),
    });
  });
});

test('a wait that outlasts a failover ends with a busy lock', async () => {
  const { scene, app, other, acquire } = await start(3);
  await acquire(other, 'job');
  const waiting = scene.begin(app, (client) => client.tryAcquire('job', { ttlMs, waitMs: 8_000 }));
  await scene.wait(1_000);
  scene.cluster.crash(scene.cluster.leader);
  expect(await scene.finish(waiting)).toBeNull();
});

test('callers that time out together on a slow server learn that the lock is busy', async () => {
  const { scene, app, other, acquire } = await start(1, { shareCountMax: 4 });
  await acquire(other, 'job');
  const waiting = scene.begin(app, (client) =>
    many(40, () => client.tryAcquire('job', { ttlMs, waitMs: 2_000 })),
  );
  await scene.wait(1_900);
  const { submit } = SimConnection.prototype;
  const spy = vi.spyOn(SimConnection.prototype, 'submit');
  onTestFinished(() => spy.mockRestore());
  spy.mockImplementation(function (this: SimConnection, ...args) {
    if (args[0][0] === 'KLOCK') this.stall(200_000, 'replies');
    submit.apply(this, args);
  });
  await scene.wait(1_300);
  expect(await Promise.race([waiting, 'waits'])).toBe('waits');
  expect(new Set(await scene.finish(waiting))).toEqual(new Set([null]));
});

describe('an acquisition ends in time', () => {
  test('while no node replies', async () => {
    const { scene, app } = await start(3);
    for (const { process } of scene.cluster.nodes) process?.pause();
    const acquired = scene.begin(app, (client) => client.acquire('job', { ttlMs, waitMs: 1_500 }));
    await scene.wait(1_510);
    await expect(Promise.race([acquired, 'waits'])).rejects.toMatchObject({ code: 'NO_REPLY' });
  });

  test('if every grant arrives too late to be trusted', async () => {
    const { scene, app, acquire } = await start(1);
    scene.cluster.leader.disk.slowMicros = 100_000;
    await expect(acquire(app, 'job', { ttlMs: 1, waitMs: 300 })).rejects.toThrow('no reply');
  });
});

test("the doctor doesn't blame a waiter that finds its grant expired", async () => {
  const { scene, app, other, acquire, release } = await start(1);
  const first = await acquire(other, 'job');
  const options = { ttlMs: 1_000, waitMs: 3_500 };
  const waiting = scene.begin(app, (client) => client.tryAcquire('job', options));
  await scene.wait(100);
  app.process.freeze(4_000);
  await release(other, first);
  const next = await acquire(other, 'job', { waitMs });
  expect([await scene.finish(waiting), next.token]).toEqual([null, first.token + 2]);
  await scene.wait(1_000);
  expect(scene.cluster.world.findings.findingCount).toBe(0);
});

test('close sends its releases to a second node if the first one is frozen', async () => {
  const { scene, app, acquire, stall } = await start(3);
  const lock = await acquire(app, 'job');
  stall(app, 60_000, 'both');
  const closed = scene.run(app, (client) => Promise.all([lock.release(), client.close()]));
  await closed;
  expect(scene.heldKeys).toEqual([]);
});

test.for([
  ['freeze', 1_000],
  ['suspend', 1_000],
  ['suspend', 6_000],
] as const)('a queued release is not sent after a %s outlasts %i ms', async ([fault, ttlMs]) => {
  const { scene, app, other, acquire, stall } = await start(1, { shareCountMax: 3 });
  const lock = await acquire(app, 'job', { ttlMs });
  stall(app, 200, 'replies');
  // The reads fill the connection, so the release stays in the client until their replies arrive.
  void scene.begin(app, (client) => many(3, (at) => client.get(`other:${at}`)));
  const submit = vi.spyOn(SimConnection.prototype, 'submit');
  onTestFinished(() => submit.mockRestore());
  void scene.begin(app, () => lock.release());
  await scene.wait(50);
  app.process[fault](ttlMs + 1_000);
  await acquire(other, 'job', { waitMs });
  await scene.wait(5_000);
  const sent = submit.mock.calls.filter(([words]) => words.includes(lock.owner));
  expect(new Set(sent.map(([[name]]) => name))).toEqual(new Set(['KGET']));
});

test.for([true, false])(
  'a repeated release knows that its lease was forced: %s',
  async (forces) => {
    const { scene, app, other, acquire, release, stall } = await start(1);
    const lock = await acquire(app, 'job');
    if (forces) await scene.run(other, (client) => client.force('job'));
    stall(app, 60_000, 'replies');
    expect(await release(app, lock)).toBe(!forces);
  },
);

test('release reports a loss although a delayed acquisition has got the lock again', async () => {
  const { scene, app, other, acquire, release, stall } = await start(1);
  const { scheduler } = scene.cluster.world;
  const deliveryMs = scheduler.nowMs + 6_000;
  stall(app, 6_000, 'requests');
  const lock = await acquire(app, 'job', { ttlMs: 1_000 });
  app.process.freeze(deliveryMs + 200 - scheduler.nowMs);
  await release(other, await acquire(other, 'job', { waitMs }));
  await scene.wait(deliveryMs + 100 - scheduler.nowMs);
  expect(scene.heldKeys).toEqual(['job']);
  expect(await release(app, lock)).toBe(false);
  expect(scene.heldKeys).toEqual([]);
});
