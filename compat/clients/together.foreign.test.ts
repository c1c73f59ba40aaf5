import { describe, expect, test } from 'vitest';
import type { Caller, Driver } from './driver.ts';
import type { Form } from './form.ts';
import { prepareForms } from './forms.ts';
import { long, Node } from './node.ts';

/* Tests that programs in different languages can share a lock. */

const forms = await prepareForms();

describe.skipIf(forms.length < 2)('all clients together', { timeout: 120_000 }, () => {
  test('share a read-write lock', async () => {
    const { node, drivers } = await start();
    const read = () => drivers.map((each) => each.hold('app:job', { ...long, shared: true }));
    for (const driver of drivers) {
      const readers = read();
      await Promise.all(readers.map(({ token }) => token));
      const writer = driver.hold('app:job', long);
      await node.untilWaiting(1);
      const later = read();
      await node.untilWaiting(1 + later.length);
      expect(writer.hasToken).toBe(false);
      await finish(readers);
      expect(await driver.holders('app:job')).toEqual([(await writer.grant)?.owner]);
      expect(later.filter(({ hasToken }) => hasToken)).toEqual([]);
      await finish([writer, ...later]);
    }
    await node.expectClean();
  });

  test('share a semaphore', async () => {
    const { node, drivers } = await start();
    const take = (driver: Driver) => driver.hold('app:job', { ...long, limit: drivers.length });
    const holders = drivers.map(take);
    await Promise.all(holders.map(({ token }) => token));
    const waiters = await queueUp(node, drivers, take);
    for (const [at, holder] of holders.entries()) {
      expect(waiters.filter(({ hasToken }) => hasToken)).toHaveLength(at);
      await finish([holder]);
      await waiters[at]?.token;
    }
    await finish(waiters);
    await node.expectClean();
  });

  test('share an election', async () => {
    const { node, drivers } = await start();
    await node.take('app:job');
    const campaign = (driver: Driver) =>
      driver.elect('app:job', { ttlMs: 600_000, value: `${driver.settings.name}:80` });
    const candidates = await queueUp(node, drivers, campaign);
    await node.free('app:job');
    for (const [at, candidate] of candidates.entries()) {
      const { owner, token } = (await candidate.grant) ?? {};
      const leader = { owner, token, value: `${drivers[at]?.settings.name}:80` };
      for (const driver of drivers) expect(await driver.leader('app:job')).toEqual(leader);
      await finish([candidate]);
    }
    await node.expectClean();
  });
});

async function start() {
  const node = await Node.start(forms[0] as Form);
  const drivers: Driver[] = [];
  for (const form of forms) drivers.push(await node.open({}, {}, form));
  return { node, drivers };
}

async function queueUp(node: Node, drivers: readonly Driver[], call: (driver: Driver) => Caller) {
  const callers: Caller[] = [];
  for (const driver of drivers) await node.untilWaiting(callers.push(call(driver)));
  return callers;
}

async function finish(callers: readonly Caller[]): Promise<void> {
  for (const caller of callers) expect(await caller.finishAtOnce()).toBe('ok');
}
