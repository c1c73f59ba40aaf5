import { describe, expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../harness/node-group.ts';
import { lacksChromium, startBrowser, startServerAndBrowser } from './chromium.ts';

describe.skipIf(lacksChromium())('the overview in Chromium', { timeout: 180_000 }, () => {
  test('old data is marked, and catches up with its node', { tags: 'nightly' }, async () => {
    const group = await NodeGroup.start({ flagsOf: (port) => ['--http-port', String(port)] });
    onTestFinished(() => group.stop());
    const { page, texts, see } = await startBrowser();
    await group.ask(2, 'KLOCK', 'job', 'ann', '600000');
    await page.goto(`http://127.0.0.1:${group.sparePortOf(1)}/#/locks/job`);
    await see('All 3 nodes are up');
    await page.waitForSelector('.lease');

    await group.inject('frozen', 1);
    await page.waitForSelector('.stale .lease');
    await see('No connection to node 1');
    expect(await texts('.old')).toEqual([expect.stringMatching(/^Not confirmed for \d+ s/)]);
    await group.heal();
    await page.waitForSelector('.old', { hidden: true });
    const handOver = () => group.ask(2, 'SET', 'job', 'bob', 'PX', '600000');
    await expect.poll(handOver).toBe('OK');
    // `dashboard-feed.commit.test.ts` checks how soon the page asks again.
    await expect.poll(() => texts('.lease .client b')).toEqual(['bob']);

    await page.locator('::-p-text(All locks)').click();
    await page.waitForSelector('.nodes');
    await group.end(1, 'SIGKILL');
    await expect.poll(() => texts('.nodes .state')).toEqual(['no response', 'unknown', 'unknown']);
  });

  test('the page has the warnings of `cluster status`', { tags: 'nightly' }, async () => {
    const group = await NodeGroup.start({
      flagsOf: (port) => ['--http-port', String(port), '--max-ttl', String(port)],
      args: ['--preferred-leaders', '9'],
    });
    onTestFinished(() => group.stop());
    const { page, texts } = await startBrowser();
    await page.goto(`http://127.0.0.1:${group.sparePortOf(1)}/`);
    await expect.poll(async () => (await texts('.warnings li')).length).toBeGreaterThan(1);
    const { stdout } = await group.runClusterCommand(1, 'status');
    const warnings = stdout.match(/^warning: .*/gm)?.map((line) => `W${line.slice(1)}`);
    await expect.poll(() => texts('.warnings li')).toEqual(warnings);
    expect(await page.$('.health.good')).toBeNull();
  });

  test('the search, the order and the page are in the address', async () => {
    const { http, page, texts, see, connect } = await startServerAndBrowser();
    const client = await connect('worker');
    await client.sendAll(Array.from({ length: 50 }, (_, at) => ['KLOCK', `n${at}`, 'o', '600000']));
    await client.send('KLOCK', 'sem', '<B>Ann & co', '600000');
    const names = () => texts('.list tbody a');
    const search = () => page.$eval('.list input', (input) => Object(input).value);
    await page.setViewport({ width: 320, height: 640 });
    await page.goto(`${http.url}/?search=n49`);
    await expect.poll(names).toEqual(['n49']);
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(320);

    await page.locator('.list input').click({ count: 3 });
    await page.keyboard.type('<b>ann &');
    await page.locator('.list button[value=age]').click();
    await expect.poll(names).toEqual(['sem']);
    await page.locator('.list tbody a').click();
    await see('Exclusive lock');
    await page.goBack();
    await expect.poll(names).toEqual(['sem']);
    expect(await search()).toBe('<b>ann &');
    expect(await texts('.list [aria-pressed=true]')).toEqual(['Oldest']);

    await page.goto(http.url);
    await expect.poll(names).toHaveLength(20);
    const first = await names();
    await page.locator('::-p-text(Next)').click();
    await expect.poll(names).not.toEqual(first);
    const second = await names();
    await page.reload();
    await expect.poll(names).toEqual(second);
    await page.goBack();
    await expect.poll(names).toEqual(first);

    for (const db of ['99', 'abc', '-1']) {
      await page.goto(`${http.url}/?db=${db}`);
      await see(`There is no database “${db}”`);
      await see('The service is working');
    }
  });
});
