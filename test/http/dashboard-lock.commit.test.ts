import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { decodeMap } from '../../src/client/lock-info.ts';
import type { Connection } from '../harness/connection.ts';
import { CarelessClients } from '../harness/locking-bugs.ts';
import { runFencepost } from '../harness/run-command.ts';
import { forceRelease, lacksChromium, startServerAndBrowser } from './chromium.ts';
import { HttpServer } from './http-client.ts';

/** Joins the queue, and stays there. */
function wait(client: Connection, ...args: readonly string[]): void {
  void client.send('KLOCK', ...args, 'WAIT', '600000').catch(() => 'closed');
}

describe.skipIf(lacksChromium())("a lock's page in Chromium", { timeout: 120_000 }, () => {
  test('200 refreshes of a busy lock agree with KHISTORY', {
    tags: 'nightly',
    timeout: 600_000,
  }, async () => {
    const { http, page, texts, connect } = await startServerAndBrowser();
    let isBusy = true;
    const work = async (name: string, key: string): Promise<void> => {
      const client = await connect(name);
      for (let turn = 0; isBusy; turn += 1) {
        await client.send('KLOCK', key, `${name}-${turn}`, '60000', 'WAIT', '60000');
        // Rounds of the server instead of a timer, so that the load follows the machine's speed.
        for (let count = 0; count < 20; count += 1) await client.send('INCR', 'work');
        await client.send('KUNLOCK', key, `${name}-${turn}`);
      }
    };
    const workers = ['busy', 'other'].flatMap((key) =>
      ['ann', 'bob', 'cy'].map((name) => work(name, key)),
    );
    const reader = await connect('reader');
    onTestFinished(async () => {
      isBusy = false;
      await Promise.all(workers);
    });
    // The page doesn't pause between its requests.
    await page.evaluateOnNewDocument('{ const set = setTimeout; setTimeout = (run) => set(run); }');
    await page.goto(`${http.url}/#/locks/busy`);
    await page.waitForSelector('.grant');
    const seen = new Set<string>();
    while (seen.size < 200) {
      const shown = await texts(
        '.lease .client b, .waiters b, .grant .token, .end b, .grant .owner',
      );
      const reply = await reader.send('KHISTORY', 'busy');
      const events = [reply].flat().map((each) => decodeMap([each].flat()));
      const firstRow = shown.findIndex((text) => text.startsWith('Token '));
      const [clients, rows] = [shown.slice(0, firstRow), shown.slice(firstRow)];
      expect(new Set(clients).size, `holder and queue: ${clients}`).toBe(clients.length);
      // After a release, the lock is free if no client is in the queue yet.
      if (rows[1] === 'held') expect(rows[2]).toBe(clients[0]);
      else expect(clients).toEqual([]);
      let comparedCount = 0;
      for (let at = 0; at < rows.length; at += 3) {
        const [label = '', end, name] = rows.slice(at, at + 3);
        expect(at === 0 ? ['held', 'released'] : ['released']).toContain(end);
        const token = Number(label.replace('Token ', ''));
        // The history has moved on since the refresh.
        if (token < Number(events[0]?.token)) continue;
        const last = events.findLast((event) => event.token === token);
        expect(last).toMatchObject({ clientName: name, ...(end !== 'held' && { end }) });
        comparedCount += 1;
      }
      if (comparedCount > 0) seen.add(rows.join());
    }
  });

  test('the page, the command and HTTP name the client that has deleted a lock', async () => {
    const { http, page, texts, see } = await startServerAndBrowser();
    const careless = await CarelessClients.open(http.process.port);
    onTestFinished(() => careless.close());
    await careless.deleteLate('report');
    await page.goto(`${http.url}/#/locks/report`);
    await see('The lock is free');
    const ends = [/^deleted by billing after /, /^expired after /];
    expect(await texts('.end')).toEqual(ends.map((end) => expect.stringMatching(end)));
    expect(await texts('.finding .state')).toContain('Lock taken away');
    expect(await page.content()).not.toContain('The owner released');
    const env = { FENCEPOST_PORT: String(http.process.port) };
    const { stdout } = await runFencepost(['history', 'report'], { env });
    expect(stdout).toMatch(/ released .* mailer .* deleted by billing$/m);
    const { body } = await http.ask('GET', '/v1/locks/report/history');
    expect(Object(body).events.at(-1)).toMatchObject({ end: 'deleted', actorName: 'billing' });

    await careless.mailer.send('KLOCK', 'report', 'again', '60000');
    await careless.billing.send('FLUSHALL');
    await expect.poll(async () => (await texts('.end'))[0]).toMatch(/^flushed by billing /);
  });

  test('a list is no lock, and cannot be forced', async () => {
    const { http, page, see, connect } = await startServerAndBrowser();
    const client = await connect('producer');
    await client.send('RPUSH', 'queue', 'a', 'b');
    await page.goto(`${http.url}/#/locks/queue`);
    await see('not a lock');
    expect(await page.$('.lease, .grant, button.danger')).toBeNull();
    const forced = await http.ask('POST', '/v1/locks/queue/force', { body: { reason: 'x' } });
    expect(forced.status).toBe(409);
    expect(await client.send('LLEN', 'queue')).toBe(2);
  });

  test('forcing one of three readers leaves the writer blocked, and keeps its row', async () => {
    const { http, page, texts, connect } = await startServerAndBrowser();
    const readers = await connect('');
    for (const owner of ['r1', 'r2', 'r3']) {
      await readers.send('KLOCK', 'doc', owner, '600000', 'SHARED');
    }
    const writer = await connect('');
    wait(writer, 'doc', 'w', '600000');
    await page.goto(`${http.url}/#/locks/doc`);
    await expect.poll(() => texts('.wish')).toEqual(['writer']);
    wait(await connect(''), 'doc', 'r4', '600000', 'SHARED');
    await expect.poll(() => texts('.wish')).toEqual(['writer', 'reader']);
    expect((await texts('.mode'))[0]).toMatch(/^Shared lock/);
    await page.locator('.lease button.danger').click();
    await expect
      .poll(() => texts('.outcome'))
      .toEqual(['The lock stays with 2 other readers, so writers remain blocked.']);
    const releases: string[] = [];
    page.on('request', (request) => request.method() === 'POST' && releases.push(request.url()));
    await forceRelease(page, '<b>hangs');
    await expect.poll(() => texts('.columns h2')).toContain('2 readers');
    expect(await texts('.wish')).toEqual(['writer', 'reader']);
    expect(releases).toHaveLength(1);
    expect(await texts(':focus')).toEqual(['doc']);

    writer.close();
    await readers.send('KLOCK', 'doc', 'r1', '600000', 'SHARED', 'WAIT', '60000');
    await expect.poll(() => texts('.columns h2')).toContain('4 readers');
    expect(await texts('.grant.forced q')).toEqual(['<b>hangs']);
    expect(await texts('.grant.held .owner')).toContain('r1');
  });

  test('a semaphore has its limit, all of its queue, and no advice on tokens', async () => {
    const { http, page, texts, see, connect } = await startServerAndBrowser();
    const holder = await connect('');
    for (const owner of ['a', 'b'])
      await holder.send('KLOCK', 'pool', owner, '600000', 'LIMIT', '2');
    for (let at = 0; at < 15; at += 1)
      wait(await connect(''), 'pool', `w${at}`, '9000', 'LIMIT', '2');
    await page.goto(`${http.url}/#/locks/pool`);
    await page.locator('.blocked ::-p-text(Show 3 more)').click();
    await see('Show less');
    expect(await texts('.wish')).toEqual(Array(15).fill('limit 2'));
    expect(await texts('.mode')).toEqual(['Semaphore with a limit of 2 holders.']);
    expect(await page.content()).not.toContain('rejects smaller');
  });

  test('a long name is called untracked, and an emoji stays whole', {
    tags: 'nightly',
  }, async () => {
    const { http, page, texts, see, connect } = await startServerAndBrowser();
    const name = `👩‍💻${'n'.repeat(500)}`;
    const client = await connect('worker');
    const key = Buffer.from(name).toString('latin1');
    for (const owner of ['a', 'b']) await client.send('KLOCK', key, owner, '600000');
    await page.goto(`${http.url}/#/locks/${encodeURIComponent(name)}`);
    await see('track the refusals');
    expect(await texts('h1')).toEqual([name]);
    await client.send('KUNLOCK', key, 'a');
    await see('track the history');
  });

  test('a time from before a restart is not shown as exact', { tags: 'nightly' }, async () => {
    const dataFolder = await mkdtemp(join(tmpdir(), 'fencepost-test-'));
    onTestFinished(() => rm(dataFolder, { recursive: true, force: true }));
    const first = await HttpServer.start({ dataFolder });
    await first.ask('PUT', '/v1/locks/old', { body: { owner: 'me', ttlMs: 600_000 } });
    await first.stop();
    const { http, page, see } = await startServerAndBrowser({ dataFolder });
    await page.goto(`${http.url}/#/locks/old`);
    await see('or earlier');
  });
});
