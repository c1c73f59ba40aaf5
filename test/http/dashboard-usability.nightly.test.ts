import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { askOnce } from '../harness/connection.ts';
import { startServer } from '../harness/server-process.ts';
import { lacksChromium, startServerAndBrowser } from './chromium.ts';

const locks = Array.from({ length: 300 }, (_, at) => ['KLOCK', `n${at}`, 'o', '600000']);

describe.skipIf(lacksChromium())('the dashboard in Chromium', { timeout: 180_000 }, () => {
  test("a search for a holder's address finds its locks", async () => {
    const { http, page, texts, connect } = await startServerAndBrowser();
    await (await connect('worker')).sendAll(locks.slice(0, 3));
    await (await connect('other')).send('KLOCK', 'other', 'o', '600000');
    await page.goto(`${http.url}/#/locks/n0`);
    await page.waitForSelector('.lease');
    expect(await texts('.lease')).toEqual([expect.stringMatching(/command [\d.]+ m?s ago/)]);
    const [address = ''] = await texts('.lease .client small');
    await page.locator('::-p-text(All locks)').click();
    await expect.poll(() => texts('.list a.name')).toContain('other');
    await page.locator('.list input').fill(address);
    await expect.poll(() => texts('.list a.name')).toEqual(['n0', 'n1', 'n2']);
  });

  test("going back from a lock's page returns to its row", async () => {
    const { http, page, texts, connect } = await startServerAndBrowser();
    const worker = await connect('worker');
    await worker.sendAll(locks);
    await page.goto(`${http.url}/?sort=age`);
    const link = '.list tr:nth-child(40) a.name';
    await page.locator(link).scroll();
    await page.focus(link);
    const place = () =>
      page.evaluate(`[document.activeElement.textContent,
        Math.round(document.activeElement.getBoundingClientRect().top)]`);
    await expect.poll(() => texts('main > section > .quiet')).not.toContain('Reading…');
    const [name, top] = [await place()].flat();
    const visit = async () => {
      await page.keyboard.press('Enter');
      await page.waitForSelector('.lease');
    };
    for (const goBack of [() => page.goBack(), () => page.click('::-p-text(All locks)')]) {
      await visit();
      await goBack();
      await expect.poll(place).toEqual([name, expect.closeTo(Number(top), -1)]);
    }
    await visit();
    await worker.send('KUNLOCK', String(name), 'o');
    await page.goBack();
    await page.waitForSelector('section.list:focus tbody');
  });

  test('after a restart, the history says since when it is complete', async () => {
    const dataFolder = await mkdtemp(join(tmpdir(), 'fencepost-test-'));
    onTestFinished(() => rm(dataFolder, { recursive: true }));
    const first = await startServer({ dataFolder });
    await askOnce(first, ['KLOCK', 'job', 'ann', '600000'], 30_000);
    expect(await askOnce(first, ['KFORCE', 'job', 'hangs'], 30_000)).toBe(1);
    // A restart replays the events after the last checkpoint, which a long log brings about.
    const growLog = async () => {
      await askOnce(first, ['SET', 'filler', 'x'.repeat(1_000_000)], 30_000);
      return await askOnce(first, ['INFO'], 30_000);
    };
    await expect.poll(growLog, { timeout: 120_000 }).toMatch(/checkpoints:[1-9]/);
    await first.stop();
    const { http, page, texts, connect } = await startServerAndBrowser({ dataFolder });
    await (await connect('worker')).send('KLOCK', 'job', 'bob', '600000');
    await page.goto(`${http.url}/#/locks/job`);
    await expect.poll(() => texts('.grant .owner')).toEqual(['worker']);
    expect(await texts('.since')).toEqual([expect.stringMatching(/only since .*\d:\d\d:\d\d\./)]);
  });

  test('the page says once that its node is starting', async () => {
    const { http, page, texts, see } = await startServerAndBrowser();
    // A start is too short to watch, so the browser gets the responses of `server/http-port.ts`.
    const body = JSON.stringify({ code: 'TRYAGAIN', detail: 'TRYAGAIN the server is starting' });
    await page.setRequestInterception(true);
    page.on('request', (request) =>
      request.url().includes('/v1/') ? request.respond({ status: 503, body }) : request.continue(),
    );
    const list = page.waitForResponse((response) => response.url().includes('/v1/locks'));
    await page.goto(http.url);
    await Promise.all([list, see('The server is starting.')]);
    await expect.poll(() => texts('main .quiet')).not.toContain('Reading…');
    const [text = ''] = await texts('body');
    expect(text.match(/TRYAGAIN|is starting/g)).toEqual(['is starting']);
  });

  test('on a phone, every control is high enough for a finger', async () => {
    const { http, page, connect } = await startServerAndBrowser();
    await (await connect('worker')).sendAll(locks);
    await page.setViewport({ width: 390, height: 844 });
    for (const [path, part] of [
      ['/', '.list .buttons'],
      ['/#/locks/n0', '.grant'],
    ] as const) {
      await page.goto(`${http.url}${path}`);
      await page.waitForSelector(part);
      const heights = await page.$$eval('button, select, input', (all) =>
        all.map((each) => each.getBoundingClientRect().height),
      );
      expect(Math.min(...heights)).toBe(44);
    }
  });
});
