import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type Browser, launch, type Page } from 'puppeteer-core';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { CarelessClients } from '../harness/locking-bugs.ts';
import { executablePath, lacksChromium } from './chromium.ts';
import { HttpServer } from './http-client.ts';

const laptop = { width: 1_366, height: 768 };
const phone = { width: 390, height: 844 };

const take = (key: string, owner: string) => ['SET', key, owner, 'NX', 'PX', '3600000'];

/** A name with markup, a byte that isn't UTF-8, and more letters than fit on a line. */
const oddName = `<img src=x>\xff${'w'.repeat(300)}`;

describe.skipIf(lacksChromium())('an operator looks for a stuck lock in Chromium', () => {
  let dataFolder: string;
  let http: HttpServer;
  let browser: Browser;
  let page: Page;
  let rival: Connection;
  const connections: Connection[] = [];
  const failures: string[] = [];

  async function connect(name: string, db: number): Promise<Connection> {
    const connection = await Connection.open(http.process.port);
    connections.push(connection);
    await connection.sendAll([
      ['CLIENT', 'SETNAME', name],
      ['SELECT', String(db)],
    ]);
    return connection;
  }

  async function refuse(db: number, key: string, length = 1): Promise<void> {
    await rival.send('SELECT', String(db));
    const replies = await rival.sendAll(Array.from({ length }, () => take(key, 'rival')));
    expect(new Set(replies)).toEqual(new Set([null]));
  }

  /** A lock blocks only while clients are asking for it. */
  async function askAgain(): Promise<void> {
    await refuse(0, 'report');
    await refuse(0, 'order:200');
    await refuse(1, 'sync');
    await refuse(2, oddName);
  }

  beforeAll(async () => {
    dataFolder = await mkdtemp(join(tmpdir(), 'fencepost-test-'));
    http = await HttpServer.start({ dataFolder });
    const slow = await connect('report-1', 0);
    await slow.send(...take('report', 'slow'));
    const dead = await connect('sync-7', 1);
    await dead.sendAll([take('sync', 'dead'), take('hourly', 'dead')]);
    dead.close();
    await (await connect('<b>odd', 2)).send(...take(oddName, 'odd'));
    await slow.sendAll(Array.from({ length: 236 }, (_, at) => take(`order:${at}`, `o${at}`)));
    rival = await connect('cron-2', 0);
    // The client asks only once, as for a daily job that another machine has run.
    await refuse(0, 'order:100', 1);
    await refuse(0, 'report', 3);
    await refuse(0, 'order:200', 7);
    await refuse(1, 'sync', 580);
    await refuse(2, oddName, 1);
    const careless = await CarelessClients.open(http.process.port);
    await careless.deleteLate('invoice', 'payment', 'mail');
    careless.close();
    browser = await launch({ executablePath, args: ['--no-sandbox'] });
    page = await browser.newPage();
    page.on('pageerror', (failure) => failures.push(String(failure)));
  });

  afterAll(async () => {
    await browser?.close();
    for (const connection of connections) connection.close();
    await http?.stop();
    await rm(dataFolder, { recursive: true, force: true });
    expect(failures).toEqual([]);
  });

  async function open(path: string, viewport = laptop): Promise<void> {
    await page.goto('about:blank');
    await page.setViewport(viewport);
    await page.goto(`${http.url}${path}`);
  }

  const see = (text: string) => page.locator(`::-p-text(${text})`).wait();

  /** Returns the visible text of the elements. */
  const texts = (selector: string): Promise<string[]> =>
    page.$$eval(selector, (all) => all.map((each) => Object(each).innerText.replace(/\s+/g, ' ')));

  const boxes = (selector: string) =>
    page.$$eval(selector, (all) => all.map((each) => each.getBoundingClientRect().toJSON()));

  async function confirmRelease(): Promise<void> {
    await page.locator('dialog input').fill('the worker is dead');
    await page.locator('::-p-text(Release the lock)').click();
  }

  test.each([laptop, phone])(
    'the first screen tells a dead holder from a slow one in all databases, at $width px',
    async (viewport) => {
      await open('/', viewport);
      const readRows = () => askAgain().then(() => texts('.attention tbody tr'));
      await expect.poll(readRows, { interval: 1_000 }).toHaveLength(4);
      const rows = await texts('.attention tbody tr');
      expect(rows[0]).toMatch(/^sync 1 sync-7 closed \d+ (s|min).* [5-9]\d\d/);
      // The other locks began to block at almost the same time.
      expect(rows).toContainEqual(expect.stringMatching(/^report 0 report-1 open \d.* \d/));
      expect(rows).toContainEqual(expect.stringMatching(/^"<img src=x>\\xffw+"… 2 <b>odd open/));
      expect(await page.$('main img')).toBeNull();
      for (const { bottom } of await boxes('.attention tbody tr, select')) {
        expect(bottom).toBeLessThan(viewport.height);
      }
      expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(viewport.width);
    },
  );

  test.each([laptop, phone])(
    'a finding shows one sentence until it is opened, at $width px',
    async (viewport) => {
      await open('/', viewport);
      await expect.poll(() => boxes('.finding')).toHaveLength(3);
      for (const text of await texts('.finding')) expect(text.match(/\.( |$)/g)).toHaveLength(1);
      await page.locator('.finding summary').click();
      expect((await texts('.finding'))[0]).toContain('Remedy');
    },
  );

  test('the list sorts all locks by age, refusals and waiters', async () => {
    const waiter = await connect('queued', 0);
    await waiter.send('KLOCK', 'queue', 'first', '600000');
    void waiter.send('KLOCK', 'queue', 'second', '1000', 'WAIT', '600000').catch(() => 'closed');
    await open('/');
    const names = async () => (await texts('.list tbody a')).slice(0, 2);
    await page.locator('.list button[value=age]').click();
    await expect.poll(async () => (await names())[0]).toBe('report');
    await page.locator('.list button[value=refusals]').click();
    await expect.poll(names).toEqual(['order:200', 'report']);
    await page.locator('.list button[value=waiters]').click();
    await expect.poll(names).toEqual(['queue']);
    waiter.close();
  });

  test('an empty answer names its database, and leads to the one that has the lock', async () => {
    await open('/');
    await page.locator('input[type=search]').fill('sync');
    await see('No lock in database 0 that matches');
    await page.locator('.elsewhere a').click();
    // The client `sync-7` holds both.
    await expect.poll(() => texts('.list tbody a')).toEqual(['hourly', 'sync']);
    expect(await texts('option:checked')).toEqual(['Database 1 (2 keys)']);
    await open('/#/locks/sync');
    await see('The lock is free in database 0');
    await page.locator('::-p-text(Database 1 has this key)').click();
    await see('sync-7');
    await page.select('select', '2');
    await see('The lock is free in database 2');
  });

  test('three clicks free the lock of a dead holder', async () => {
    const barColor = "getComputedStyle(document.querySelector('.meter span')).backgroundColor";
    await open('/#/locks/order:1');
    await see('report-1');
    const healthyColor = await page.evaluate(barColor);
    await askAgain();
    await open('/');
    await page.locator('.attention a::-p-text(sync)').click();
    await see('Blocked clients');
    expect((await texts('.lease'))[0]).toMatch(/^sync-7 .*closed/i);
    expect((await texts('.blocked'))[0]).toMatch(/refused [5-9]\d\d times.* cron-2/i);
    expect(await page.evaluate(barColor)).not.toBe(healthyColor);
    // The doctor has seen no release of such a lock.
    expect((await texts('main'))[0]).not.toMatch(/stuck/i);
    await page.locator('::-p-text(Force release)').click();
    await see('End this lease?');
    expect((await texts('dialog'))[0]).toMatch(/sync-7 .*closed/i);
    await confirmRelease();
    await see('The lock is free in database 1');
    expect(await (await connect('check', 0)).send('GET', 'report')).toBe('slow');
  });

  test.each([
    ['a string', [take('again', 'same')]],
    [
      'a hash',
      [
        ['HSET', 'again', 'same', '1'],
        ['PEXPIRE', 'again', '600000'],
      ],
    ],
    [
      'a hash with several fields',
      [
        ['HSET', 'again', 'mode', 'write', 'same', '1', 'other', '1'],
        ['PEXPIRE', 'again', '600000'],
      ],
    ],
  ])('the confirmation spares a later lease of %s', async (_, commands) => {
    const worker = await connect('worker-1', 3);
    await worker.sendAll(commands);
    await open('/?db=3#/locks/again');
    await page.locator('::-p-text(Force release)').click();
    await worker.sendAll([['DEL', 'again'], ...commands]);
    await confirmRelease();
    await page.locator('dialog .problem').wait();
    expect(await worker.send('EXISTS', 'again')).toBe(1);
    await open('/?db=3#/locks/again');
    await page.locator('::-p-text(Force release)').click();
    await confirmRelease();
    await see('The lock is free');
  });

  test('under a new leader, one click shows the oldest locks of all databases', async () => {
    // The locks of database 0 are about as old as that of the hourly job, so replace them.
    await (await connect('cleaner', 0)).send('FLUSHDB');
    await http.stop();
    http = await HttpServer.start({ dataFolder });
    await (await connect('young-1', 0)).send(...take('young', 'young'));
    await open('/', phone);
    await see('look at the oldest locks');
    await page.locator('.attention button[value=age]').click();
    await expect.poll(() => texts('.attention tbody tr')).toHaveLength(3);
    const rows = await texts('.attention tbody tr');
    expect(rows).toContainEqual(expect.stringMatching(/^hourly 1 sync-7 closed \d.* unknown/));
    expect(rows[2]).toMatch(/^young 0 young-1 open/);
  });
});
