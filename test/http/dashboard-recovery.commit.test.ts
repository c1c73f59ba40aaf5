import { cpSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { startServer } from '../harness/server-process.ts';
import { lacksChromium, logIn, startBrowser, startServerAndBrowser } from './chromium.ts';

const nightly = { tags: 'nightly' };
const headline = 'Some locks are refused after a recovery';
const tenMinutes = String.raw`(10 min|[89] min)( \d+ s)?`;
const matching = (pattern: string) => expect.stringMatching(new RegExp(pattern));

/** A server that starts from a copy of its folder begins a recovery period. */
function replaceWithCopy(folder: string): void {
  cpSync(folder, `${folder}-copy`, { recursive: true });
  rmSync(folder, { recursive: true });
  renameSync(`${folder}-copy`, folder);
}

/** One worker is refused `job:x`, and another waits for `job:wait`. */
async function startRefusedWorkers() {
  const parent = await mkdtemp(join(tmpdir(), 'fencepost-test-'));
  onTestFinished(() => rm(parent, { recursive: true }));
  const dataFolder = join(parent, 'data');
  await (await startServer({ dataFolder })).stop();
  replaceWithCopy(dataFolder);
  const started = await startServerAndBrowser({ dataFolder });
  const poller = await started.connect('poller');
  const refusal = await poller.send('SET', 'job:x', 'w', 'NX', 'PX', '600000');
  expect(String(refusal)).toContain('TRYAGAIN');
  const waiter = await started.connect('waiter');
  const wait = waiter.send('KLOCK', 'job:wait', 'w2', '600000', 'WAIT', '300000').catch(String);
  return { ...started, admin: poller, wait };
}

const rows = [
  matching(`^job:x ?0 ?poller ?1 ?${tenMinutes}$`),
  matching(`^job:wait ?0 ?waiter ?1 ?1 ?${tenMinutes}$`),
];

describe.skipIf(lacksChromium())('a recovery period in Chromium', { timeout: 180_000 }, () => {
  test('every page shows the refused workers, and how long is left', async () => {
    const { http, page, texts, see, admin, wait } = await startRefusedWorkers();
    const metrics = async () => {
      const text = String((await http.ask('GET', '/metrics')).body);
      return [...text.matchAll(/^fencepost_recovery_\w+ (.*)/gm)].map(([, it]) => Number(it));
    };
    await page.goto(`${http.url}/?sort=waiters`);
    await expect.poll(() => texts('.attention tbody tr')).toEqual(rows);
    await expect.poll(() => texts('.list a.name')).toEqual(['job:wait']);
    await page.locator('[value=refusals]').click();
    await expect.poll(() => texts('.list a.name')).toEqual(['job:x', 'job:wait']);
    expect(await texts('.health b')).toEqual([headline]);
    expect(await texts('.recovery, .warnings li')).toEqual([
      matching(`after a restore .* are allowed in ${tenMinutes}\\..* fencepost cluster end-rec`),
    ]);
    expect(await texts('main')).toEqual([expect.not.stringMatching(/no lock|curl/i)]);
    const [elapsed = 0, left = 0] = await metrics();
    expect([elapsed > 0, elapsed + left]).toEqual([true, expect.closeTo(600, -1)]);

    for (const [name, blocked] of [
      ['job:x', 'poller at 127.0.0.1 \\(1 time\\)\\.$'],
      ['job:wait', 'waiter at 127.0.0.1 \\(1 time\\)\\. ?waiter'],
    ] as const) {
      await page.goto(`${http.url}/#/locks/${name}`);
      await expect.poll(() => texts('.blocked')).toEqual([matching(blocked)]);
      expect(await texts('.refusal')).toEqual([
        matching(`^The recovery period refuses this lock for another ${tenMinutes}, because`),
      ]);
      expect(await texts('main')).toEqual([expect.not.stringMatching(/is free|curl/)]);
    }

    await admin.send('FENCEPOST', 'END-RECOVERY');
    expect(await wait).toEqual(expect.any(Number));
    await see('The service is working');
    await expect.poll(() => texts('.recovery, .refusal')).toEqual([]);
    expect(await metrics()).toEqual([0, 0]);
  });

  test('a read-only user sees the period, and the locks that it may read', nightly, async () => {
    const { http, page, texts, admin } = await startRefusedWorkers();
    const manual = readFileSync(new URL('../../docs/operate/locks.md', import.meta.url), 'utf8');
    const [, recipe = ''] = /"user viewer on >\$\(cat viewer.password\) (.*)"/.exec(manual) ?? [];
    const users = { reader: '+@read ~*', viewer: recipe, confined: '+@read ~job:x' };
    for (const [user, rules] of Object.entries(users)) {
      expect(await admin.send('ACL', 'SETUSER', user, 'on', '>pw', ...rules.split(' '))).toBe('OK');
      await page.goto(http.url);
      await page.locator('.user ::-p-text(Log in)').click();
      await logIn(page, user, 'pw');
      await expect.poll(() => texts('.user b')).toEqual([user]);
      const readable = user === 'confined' ? rows.slice(0, 1) : rows;
      await expect.poll(() => texts('.attention tbody tr')).toEqual(readable);
      await expect.poll(() => texts('.health b')).toEqual([headline]);
      expect(await texts('.recovery')).toEqual([matching(`allowed in ${tenMinutes}`)]);
      if (user === 'viewer') {
        await page.waitForSelector('.nodes');
        await expect.poll(() => texts('.denied, .problem, main .quiet')).not.toContain('Reading…');
        expect(await texts('.denied, .problem')).toEqual([]);
      }
      await page.locator('.attention a.name').click();
      await expect.poll(() => texts('.refusal')).toEqual([matching(`another ${tenMinutes}`)]);
    }
    await admin.send('AUTH', 'viewer', 'pw');
    for (const words of ['KFORCE job:x', 'SET k v', 'FENCEPOST END-RECOVERY']) {
      expect(String(await admin.send(...words.split(' ')))).toContain('NOPERM');
    }
  });

  test("a follower's page shows the period while a node is down", nightly, async () => {
    const group = await NodeGroup.start({ flagsOf: (port) => ['--http-port', String(port)] });
    onTestFinished(() => group.stop());
    await Promise.all(group.ids.map((id) => group.end(id, 'SIGKILL')));
    for (const id of group.ids) replaceWithCopy(group.place(id).folder);
    await Promise.all(group.ids.map((id) => group.start(id)));
    await Promise.all(group.ids.map((id) => group.untilServing(id)));
    await group.end(3, 'SIGKILL');
    const worker = await Connection.open(group.portOf(1));
    onTestFinished(() => worker.close());
    await worker.send('CLIENT', 'SETNAME', 'poller');
    const ask = async () => String(await worker.send('SET', 'job:x', 'w', 'NX', 'PX', '600000'));
    await expect.poll(ask).toContain('has recovered');

    const { page, texts } = await startBrowser();
    for (const id of [1, 2]) {
      await page.goto(`http://127.0.0.1:${group.sparePortOf(id)}/`);
      await expect.poll(() => texts('.health')).toEqual([matching(`^${headline} Node 3 is not`)]);
      await expect.poll(() => ask().then(() => texts('.attention a.name'))).toEqual(['job:x']);
      expect(await texts('.recovery')).toEqual([matching(`allowed in ${tenMinutes}`)]);
    }
  });
});
