import { readFileSync } from 'node:fs';
import { type Browser, launch, type Page } from 'puppeteer-core';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { CarelessClients } from '../harness/locking-bugs.ts';
import { executablePath, lacksChromium, logIn } from './chromium.ts';
import { HttpServer } from './http-client.ts';

const inDatabase5 = [
  ['AUTH', 'secret'],
  ['SELECT', '5'],
];

let http: HttpServer;

beforeAll(async () => {
  // On a busy machine, listing 10,000 holders can exceed the default limit.
  const args = ['--requirepass', 'secret', '--command-time-limit', '1000'];
  http = await HttpServer.start({ args });
});

afterAll(async () => {
  await http?.stop(); // no effect if the last test has stopped it
});

test('the page loads without the password, but its data needs it', async () => {
  expect((await http.ask('GET', '/')).status).toBe(200);
  for (const path of ['/v1/user', '/v1/locks/a/state']) {
    const { status, headers } = await http.ask('GET', path);
    expect(status).toBe(401);
    expect(headers['www-authenticate']).toMatch(/^Basic /);
  }
});

test('only the files of the page are served', async () => {
  expect((await http.ask('GET', '/main.js')).status).toBe(200);
  expect((await http.ask('GET', '/tsconfig.json')).status).toBe(404);
  expect((await http.ask('GET', '/..%2fpackage.json')).status).toBe(404);
});

test.runIf(process.platform === 'linux')('the files of the page come from memory', async () => {
  const readBytes = (): number =>
    Number(/rchar: (\d+)/.exec(readFileSync(`/proc/${http.process.pid}/io`, 'utf8'))?.[1]);
  const before = readBytes();
  let sentBytes = 0;
  for (let count = 0; count < 20; count += 1) {
    const { body, headers } = await http.ask('GET', '/packages/uplot.js');
    expect(headers['content-type']).toMatch(/^text\/javascript/);
    sentBytes += String(body).length;
  }
  expect(readBytes() - before).toBeLessThan(sentBytes / 2);
});

describe.skipIf(lacksChromium())('the dashboard in Chromium', () => {
  let browser: Browser;
  let page: Page;
  let client: Connection;
  let waiting: Connection;
  const failures: string[] = [];

  beforeAll(async () => {
    client = await Connection.open(http.process.port);
    waiting = await Connection.open(http.process.port);
    for (const each of [client, waiting]) await each.send('AUTH', 'secret');
    browser = await launch({ executablePath, args: ['--no-sandbox'] });
    page = await browser.newPage();
    page.setDefaultTimeout(100_000);
    // Logs in again after each reload. `dashboard-login.commit.test.ts` uses the form.
    await page.setExtraHTTPHeaders({ authorization: 'Bearer secret' });
    page.on('pageerror', (failure) => failures.push(String(failure)));
    page.on('console', (message) => {
      // The browser reports each free lock, whose status is 404.
      if (message.type() === 'error' && !/404/.test(message.text())) failures.push(message.text());
    });
    await page.goto(http.url);
  });

  afterAll(async () => {
    await browser?.close();
    client?.close();
    waiting?.close();
  });

  /** Waits until the page contains the text. */
  const see = (text: string) => page.locator(`::-p-text(${text})`).wait();

  test('a new server shows how to take a lock', async () => {
    await see('The service is working');
    await see('curl -X PUT');
    await see('No findings');
  });

  test('the rate of grants leaves out the time when a leader changes', async () => {
    const stats = [
      { grants: 10, terms: 1 },
      { grants: 20, terms: 1 },
      { grants: 90_000, terms: 2 },
      { grants: 90_010, terms: 2 },
    ];
    // As text, because Vitest would replace the import.
    const rates = await page.evaluate(`import('${http.url}/numbers.js').then(({ withSample }) => {
      let time = 0;
      Date.now = () => (time += 1_000);
      let samples = [];
      return ${JSON.stringify(stats)}.map((each) => {
        samples = withSample(samples, each);
        return samples.at(-1).grantsPerSecond;
      });
    })`);
    expect(rates).toEqual([null, 10, null, 10]);
    await page.reload();
  });

  test('the command for a free lock has its database, and works in a shell', {
    tags: 'nightly',
  }, async () => {
    await page.goto(`${http.url}/?db=1#/locks/job's (1)`);
    await see(`curl -X PUT '${http.url}/v1/locks/job%27s%20(1)?db=1' --json`);
    await page.goto(http.url);
  });

  test('a lock, its queue and its tokens are shown, and it can be released', async () => {
    const name = 'a/b <i>"%';
    const first = Number(await client.send('KLOCK', name, 'ann', '60000'));
    const granted = waiting.send('KLOCK', name, 'bob', '60000', 'WAIT', '60000');
    await page.locator('table.locks a').click();
    await page.locator('.waiters ::-p-text(bob)').wait();
    await page.locator('::-p-text(Force release)').click();
    await page.locator('dialog input').fill('the worker hangs');
    await page.locator('::-p-text(Release the lock)').click();
    const second = await granted;
    expect(second).toBeGreaterThan(first);
    await page.waitForSelector('.waiters', { hidden: true });
    await page.locator('.forced button').hover();
    await see('the worker hangs');
    const tokens = await page.$$eval('.timeline .token', (all) =>
      all.map((each) => each.textContent),
    );
    expect(tokens).toEqual([`Token ${second}`, `Token ${first}`]);
    expect(decodeURIComponent(new URL(page.url()).hash)).toBe(`#/locks/${name}`);
    expect(await page.$eval('h1', (heading) => heading.textContent)).toBe(name);
  });

  test.each([
    ['id:\xff\x80', '\\xff', '"id:\\xff\\x80"'],
    ['..', '..', '..'],
    ['', '""', '""'],
    ['App\\Jobs[1]', 'App\\Jobs[1', 'App\\Jobs[1]'],
  ])(
    'the lock %j is found, shown and released',
    { tags: 'nightly' },
    async (name, search, shown) => {
      await client.sendAll([
        ['SELECT', '2'],
        ['KLOCK', name, '\xfe\xe2\x80\xae', '60000'],
        ['KLOCK', 'id:\xfe\x80', 'ann', '60000'],
      ]);
      await page.goto('about:blank');
      await page.goto(`${http.url}/?db=2`);
      await page.locator('input[type=search]').fill(search);
      await page.waitForFunction(`document.querySelectorAll('table.locks a').length === 1`);
      await page.locator('table.locks a').click();
      await page.locator('::-p-text(Force release)').click();
      expect(await page.$eval('h1', (heading) => heading.textContent)).toBe(shown);
      expect(await page.$eval('dialog b', (b) => b.textContent)).toBe('"\\xfe\\xe2\\x80\\xae"');
      await page.locator('dialog input').fill('stuck');
      await page.locator('::-p-text(Release the lock)').click();
      await see('The lock is free');
      expect(await client.send('KEYS', '*')).toHaveLength(1);
      await client.send('SELECT', '0');
    },
  );

  test('one of 10,000 holders can be found and released', { tags: 'nightly' }, async () => {
    const join = (_: unknown, at: number) => ['KLOCK', 'crowd', `w${at}`, '600000', 'SHARED'];
    await client.sendAll(Array.from({ length: 10_000 }, join));
    await page.goto(http.url);
    await see('9,999');
    await page.goto(`${http.url}/#/locks/crowd`);
    await see('Search to find the other 9,988');
    await page.locator('input[type=search]').fill('w9999');
    await page.waitForFunction(`document.querySelectorAll('.lease').length === 1`);
    await page.locator('::-p-text(Force release)').click();
    await page.locator('dialog input').fill('stuck');
    await page.locator('::-p-text(Release the lock)').click();
    await see('9,999');
    expect(
      await client.sendAll([
        ['KUNLOCK', 'crowd', 'w9999'],
        ['KUNLOCK', 'crowd', 'w0'],
      ]),
    ).toEqual([0, 1]);
    await page.goto('about:blank');
    await page.goto(http.url);
  });

  test('a restricted user sees its own locks', { tags: 'nightly' }, async () => {
    await client.send('ACL', 'SETUSER', 'bob', 'on', '>pw', '+@lock', '~app:*');
    await client.send('KLOCK', 'app:1', 'bob', '60000');
    const own = await (await browser.createBrowserContext()).newPage();
    await own.goto(http.url);
    await logIn(own, 'bob', 'pw');
    await own.locator('::-p-text(Your permissions are limited)').wait();
    await own.locator('::-p-text(app:1)').wait();
    expect(await own.$$eval('table.locks a', (links) => links.length)).toBe(1);
    await own.close();
  });

  test('a counter is not listed or offered for release, and a lock shows its client', async () => {
    await client.send('CLIENT', 'SETNAME', '<b>billing');
    await client.sendAll([
      ['INCRBY', 'token:1', '9042'],
      ['SET', 'named', 'c0ffee', 'PX', '600000'],
    ]);
    await page.goto(`${http.url}/#/`);
    await see('<b>billing');
    await page.locator('.numbers small::-p-text(counter)').wait();
    expect(await page.$eval('table.locks', (table) => table.textContent)).not.toContain('token:1');
    await page.goto(`${http.url}/#/locks/token:1`);
    await see('This key is a counter');
    expect(await page.$('button.danger')).toBeNull();
  });

  const pageWidth = () => page.evaluate('document.documentElement.scrollWidth');

  test('the page of a lock with a long owner and client name fits a phone', async () => {
    await page.setViewport({ width: 390, height: 844 });
    await client.send('CLIENT', 'SETNAME', 'c'.repeat(200));
    await client.send('KLOCK', 'phone', 'worker:5f81e935-8e3c-4e01-8bf6-38bebecb505d', '600000');
    await page.goto(`${http.url}/#/locks/phone`);
    await page.locator('.grant button').hover();
    expect(await pageWidth()).toBe(390);
  });

  test.each([
    ['<img src=x onerror=alert(1)>"\'#?%', '<img src=x onerror=alert(1)>"\'#?%'],
    ['id:\xff\xe2\x80\xae\n', '"id:\\xff\\xe2\\x80\\xae\\n"'],
    ['w'.repeat(200), 'w'.repeat(200)],
  ])(
    'the finding for %j fits a phone, and leads to its timeline',
    { tags: 'nightly' },
    async (name, shown) => {
      const careless = await CarelessClients.open(http.process.port, ...inDatabase5);
      await careless.deleteLate(name);
      careless.close();
      await page.goto('about:blank');
      await page.goto(http.url);
      const link = await page.waitForFunction(
        `[...document.querySelectorAll('.finding a')].find((link) =>
        link.textContent === ${JSON.stringify(shown)})`,
      );
      const text = await page.$eval('.doctor', (panel) => panel.textContent);
      expect(text).toContain('Lock taken away serious');
      expect(text).not.toMatch(/[\p{Cf}\p{Cs}]/u);
      expect(await page.$('.doctor img')).toBeNull();
      expect(await pageWidth()).toBe(390);
      await link.evaluate((each) => Object(each).click());
      await page.locator('.grant.expired').wait();
      await see('All locks of database 5');
      expect(await page.$eval('h1', (heading) => heading.textContent)).toBe(shown);
    },
  );

  test('many groups of findings are shown on request, also from another database', {
    tags: 'nightly',
  }, async () => {
    const letterOf = (at: number) => String.fromCharCode(103 + (at % 20));
    const names = Array.from({ length: 40 }, (_, at) => `job${letterOf(at / 20)}${letterOf(at)}`);
    const careless = await CarelessClients.open(http.process.port, ['AUTH', 'secret']);
    await careless.deleteLate(...names);
    careless.close();
    await page.setViewport({ width: 390, height: 844 });
    await page.goto(`${http.url}/?db=5`);
    await see('Show all');
    expect(await page.$$('.finding')).toHaveLength(3);
    await page.locator('::-p-text(Show all)').click();
    await page.locator('.finding:has(a[href$="/jobhz"]) summary').click();
    await page.locator('.finding a[href$="/jobhz"]').click();
    await page.locator('.grant.expired').wait();
    expect(page.url()).toBe(`${http.url}/?db=0#/locks/jobhz`);
  });

  test('a lost connection is shown', { tags: 'nightly' }, async () => {
    expect(failures).toEqual([]);
    await http.stop();
    await see('No connection to node 1');
  });
});
