import { describe, expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../src/client/client.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { lacksChromium, startBrowser, startServerAndBrowser } from './chromium.ts';

/* `dashboard-recovery.commit.test.ts` has the incident of a recovery period. */

describe.skipIf(lacksChromium())('an incident in Chromium', { timeout: 300_000 }, () => {
  test('a hung job whose client keeps extending is shown as stuck', async () => {
    const { http, page, texts, connect } = await startServerAndBrowser();
    const client = new FencepostClient({ port: http.process.port });
    const hang = Promise.withResolvers<void>();
    const options = { ttlMs: 15_000 };
    for (let id = 0; id < 10; id += 1) await client.using(`sync:${id}`, options, () => 'done');
    const job = client.using('sync:42', options, () => hang.promise);
    onTestFinished(async () => {
      hang.resolve();
      await job;
      await client.close();
    });
    await expect.poll(() => client.get('sync:42')).not.toBeNull();
    const rival = await connect('rival');
    await page.goto(http.url);
    const waitAndLook = async () => {
      expect(await rival.send('KLOCK', 'sync:42', 'rival', '15000', 'WAIT', '3000')).toBeNull();
      return await texts('.attention tr.stuck th');
    };
    await expect.poll(waitAndLook, { timeout: 180_000 }).toEqual(['sync:42 stuck']);
    await expect.poll(() => texts('.doctor')).toEqual([expect.stringContaining('sync:42')]);

    await page.locator('.attention a.name').click();
    await page.waitForSelector('main.stuck');
    expect(await texts('.lease')).toEqual([
      expect.stringMatching(/connection is open.* last extended the lease [\d.]+ m?s ago/),
    ]);
    hang.resolve();
    await job;
    await expect.poll(() => texts('.grant .end b')).toEqual(['released']);
    expect(await page.$('main.stuck')).toBeNull();
  });

  test("a pool's release on another connection is shown as released, unlike a DEL", async () => {
    const { http, page, texts, connect } = await startServerAndBrowser();
    const [first, second] = [await connect('app-conn-1'), await connect('app-conn-2')];
    const script = `if redis.call('get', KEYS[1]) == ARGV[1] then
      return redis.call('del', KEYS[1]) end return 0`;
    const releases = [
      [['EVAL', script, '1', 'job', 'me']],
      [['DELEX', 'job', 'IFEQ', 'me']],
      [['DELIFEQ', 'job', 'me']],
      [['WATCH', 'job'], ['GET', 'job'], ['MULTI'], ['DEL', 'job'], ['EXEC']],
      [['DEL', 'job']],
    ];
    for (const commands of releases) {
      expect(await first.send('SET', 'job', 'me', 'NX', 'PX', '600000')).toBe('OK');
      for (const words of commands) await second.send(...words);
    }
    await page.goto(`${http.url}/#/locks/job`);
    await expect
      .poll(() => texts('.grant .end b'))
      .toEqual(['deleted', ...Array(4).fill('released')]);
    expect(await texts('.grant .details p')).toEqual([
      'Another client deleted the lock.',
      ...Array(4).fill('The owner released the lock.'),
    ]);
  });

  test('a search among binary values answers, and causes no election', async () => {
    const group = await NodeGroup.start({ flagsOf: (port) => ['--http-port', String(port)] });
    onTestFinished(() => group.stop());
    const writer = await group.connect(1);
    onTestFinished(() => writer.close());
    const value = '\xff\xc3'.repeat(2_500);
    const writes = Array.from({ length: 1_000 }, (_, at) => ['SET', `cache:${at}`, value]);
    expect(new Set(await writer.sendAll(writes))).toEqual(new Set(['OK']));
    await group.ask(1, 'KLOCK', 'report', 'needle', '600000');
    const { page, texts } = await startBrowser();
    const url = `http://127.0.0.1:${group.sparePortOf(1)}`;
    await page.goto(url);
    await page.waitForSelector('.list a.name');
    const terms = async () => Object(await (await fetch(`${url}/v1/stats`)).json()).terms;
    const before = await terms();
    expect(before).toBeGreaterThan(0);

    await page.locator('.list input').fill('needle');
    await expect.poll(() => texts('.list a.name')).toEqual(['report']);
    expect([await texts('.problem'), await terms()]).toEqual([[], before]);
  });
});
