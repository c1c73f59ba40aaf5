import { type Browser, type HTTPRequest, launch, type Page } from 'puppeteer-core';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { CarelessClients } from '../harness/locking-bugs.ts';
import { executablePath, lacksChromium } from './chromium.ts';
import { HttpServer } from './http-client.ts';

describe.skipIf(lacksChromium())('an operator reads the dashboard on a phone', () => {
  let http: HttpServer;
  let browser: Browser;
  let page: Page;
  let failure: { paths: RegExp; status: number; code: string } | undefined;
  /** All requests from the first one for the lock `slow` on. */
  const delayed: HTTPRequest[] = [];

  beforeAll(async () => {
    http = await HttpServer.start();
    browser = await launch({ executablePath, args: ['--no-sandbox'] });
    page = await browser.newPage();
    await page.setViewport({ width: 390, height: 844 });
    await page.setRequestInterception(true);
    page.on('request', (request) => {
      if (delayed.length > 0 || request.url().includes('/v1/locks/slow'))
        return delayed.push(request);
      if (!failure?.paths.test(request.url())) return request.continue();
      const { status, code } = failure;
      return request.respond({ status, body: JSON.stringify({ code, detail: `${code} reason` }) });
    });
  });

  afterAll(async () => {
    await browser?.close();
    await http?.stop();
  });

  async function open(path: string, failing?: typeof failure): Promise<void> {
    await page.goto('about:blank');
    failure = failing;
    await page.goto(`${http.url}${path}`);
  }

  const texts = (selector: string): Promise<string[]> =>
    page.$$eval(selector, (all) => all.map((each) => Object(each).innerText));

  test('every token is shown as `force --token` accepts it', async () => {
    const client = await Connection.open(http.process.port);
    const token = String(await client.send('KLOCK', 'report', 'ann', '600000'));
    client.close();
    await open('/#/locks/report');
    await page.locator('button.danger').click();
    for (const place of ['.lease', '.timeline', 'dialog']) {
      await expect.poll(() => texts(place)).toEqual([expect.stringContaining(token)]);
    }
  });

  test('a lock is shown even if its holders take long to arrive', async () => {
    const client = await Connection.open(http.process.port);
    await client.send('KLOCK', 'slow', 'ann', '600000');
    client.close();
    onTestFinished(async () => {
      await page.goto('about:blank');
      delayed.length = 0;
    });
    await open('/#/locks/slow');
    await expect.poll(() => texts('.health b')).toEqual(['No connection to node 1']);
    const ofLock = delayed.filter((request) => request.url().includes('/v1/locks/slow'));
    for (const request of ofLock.slice(0, 1)) await request.continue();
    await expect.poll(() => texts('.lease')).toEqual([expect.stringContaining('ann')]);
  });

  test('a finding shows its whole first sentence, without the name of the lock', async () => {
    const careless = await CarelessClients.open(http.process.port);
    await careless.deleteLate('invoice', 'invoice: no. x', 'invoice'.repeat(100));
    careless.close();
    await open('/');
    await expect.poll(() => texts('summary .sentence')).toHaveLength(3);
    for (const text of await texts('summary .sentence')) {
      expect(text).toMatch(/^\S+ \(127\S+ released the lock of .+ had ended\.$/);
    }
    const hiddenWidths = await page.$$eval('summary .sentence', (all) =>
      all.map((each) => each.scrollWidth - each.clientWidth),
    );
    expect(hiddenWidths).toEqual([0, 0, 0]);
    await page.locator('summary').click();
    expect((await texts('.finding'))[0]).toContain('took the lock');
  });

  test.for([
    ['/', /v1\/(?!cluster)/],
    ['/#/locks/report', /v1\/locks/],
  ] as const)('%s reports an outage once, and does not dim the nodes', async ([path, paths]) => {
    await open(path, { paths, status: 503, code: 'CLUSTERDOWN' });
    await page.waitForSelector('[role=alert]');
    await page.waitForSelector('.nodes');
    await expect.poll(() => texts('main')).not.toEqual([expect.stringContaining('Reading')]);
    expect(await texts('[role=alert]')).toEqual([expect.stringMatching(/can’t read.* Reason\./)]);
    expect(await texts('.stale .nodes')).toEqual([]);
    expect(await page.content()).not.toContain('CLUSTERDOWN');
  });

  test('the page recovers from an outage', async () => {
    await open('/', { paths: /v1\/(?!cluster)/, status: 503, code: 'CLUSTERDOWN' });
    await page.waitForSelector('[role=alert]');
    failure = undefined;
    await expect.poll(() => texts('.stale, [role=alert]')).toEqual([]);
  });
});
