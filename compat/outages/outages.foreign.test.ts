import { afterAll, beforeAll, describe, test } from 'vitest';
import { canCutLinks } from '../../test/harness/loopback.ts';
import { lacks } from '../../test/harness/requirements.ts';
import { targetKind } from '../harness/target.ts';
import { type Access, Deployment } from './deployment.ts';
import { Fleet } from './fleet.ts';
import { RedisDeployment } from './redis-deployment.ts';
import { deafSetup, findSetups, type Setup } from './setups.ts';
import { Watcher } from './watcher.ts';
import { Worker } from './worker.ts';

/* The deployments run at the same time, and the outages of each one after another. */

const setups = findSetups();
const inOrder = { concurrent: false, timeout: 900_000 };
const canRun = targetKind === 'fencepost' && canCutLinks && !lacks('haproxy');

describeOutages('no login', setups);
describeOutages('a users file', setups);
const onNodeOne = setups.filter(({ mode }) => mode === 'defaults');
describeOutages('a stored user', onNodeOne);

function describeOutages(access: Access, chosen: readonly Setup[]): void {
  describe.skipIf(!canRun).concurrent(`programs with ${access}`, () => {
    let deployment: Deployment;
    let fleet: Fleet;
    const workerOf = (setup: Setup) => () =>
      new Worker(setup, deployment.portsOf(setup.mode), deployment.login);
    const watchers = (['defaults', 'all nodes'] as const).map(
      (mode) => () => new Watcher(deployment.portsOf(mode), deployment.login),
    );
    // A Redlock list has no quorum with a single node.
    const lists = chosen.filter(({ mode }) => mode === 'Redlock port');
    const others = chosen.filter((setup) => !lists.includes(setup));

    beforeAll(async () => {
      deployment = await Deployment.choose(access);
      fleet = new Fleet(deployment.witness);
      await deployment.startSingleNode();
    });

    afterAll(async () => {
      fleet?.stop();
      await deployment?.stop();
    });

    function testOutage(name: string, cause: () => Promise<void>): void {
      test(`work again after ${name}`, inOrder, async ({ expect, onTestFailed }) => {
        onTestFailed(() => console.log(deployment.logs()));
        await cause();
        const { problems, gaveUp } = await fleet.judge();
        console.log(`${access}, ${name}:`, { problems, gaveUp });
        expect(problems).toEqual([]);
      });
    }

    test('start on a single node', inOrder, async ({ expect }) => {
      expect(await fleet.add([...others.map(workerOf), ...watchers])).toEqual([]);
    });
    testOutage('grow', () => deployment.grow());
    if (lists.length > 0) {
      test('start on the Redlock ports', inOrder, async ({ expect }) => {
        expect(await fleet.add(lists.map(workerOf))).toEqual([]);
      });
    }
    testOutage('a staggered restart', () => deployment.restartStaggered());
    testOutage('a lost majority', () => deployment.loseMajority());
    testOutage('an empty node', () => deployment.replaceWithEmptyNode());
    testOutage('a restore', () => deployment.restore());
  });
}

describe.skipIf(lacks('redis')).concurrent('programs on Redis', () => {
  test('give up if they are excused here', inOrder, async ({ expect, onTestFinished }) => {
    const redis = await RedisDeployment.start();
    const fleet = new Fleet(redis.witness);
    onTestFinished(async () => {
      fleet.stop();
      await redis.stop();
    });
    const excused = [deafSetup, ...setups.filter(({ givesUp }) => givesUp !== undefined)];
    const all = [deafSetup, ...setups.filter(({ library }) => library !== 'FencepostClient')];
    const chosen = targetKind === 'redis' ? all : excused;
    const starters = chosen.map((setup) => () => new Worker(setup, redis.portsOf(setup.mode)));
    expect(await fleet.add(starters)).toEqual([]);
    const gaveUp: string[] = [];
    for (const fault of ['restart', 'dropRequests'] as const) {
      // phpredis forgets its database if it loses the reply to a SET, but not that to a script.
      if (fault === 'dropRequests') await fleet.betweenJobs(() => redis.pause());
      await redis[fault](excused.length);
      const verdict = await fleet.judge();
      console.log(`Redis, ${fault}:`, verdict);
      expect.soft(verdict.problems, fault).toEqual([]);
      gaveUp.push(...verdict.gaveUp);
    }
    expect(new Set(gaveUp)).toEqual(new Set(excused.map((it) => `${it.library} (${it.mode})`)));
  });
});
