import { hostname } from 'node:os';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { prepareForms } from './forms.ts';
import { long, Node, short } from './node.ts';

/* Tests that all five clients have every kind of lock in docs/use/lock-kinds.md. */

const forms = await prepareForms();
const once = { ...long, waitMs: 0 };

describe.each(forms)('the locks in $title', (form) => {
  test('let readers in together, and a writer alone', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const readers = [1, 2].map(() => driver.hold('app:job', { ...long, shared: true }));
    const owners = await Promise.all(readers.map(async ({ grant }) => (await grant)?.owner));
    expect((await driver.holders('app:job')).toSorted()).toEqual(owners.toSorted());
    const writer = driver.hold('app:job', long);
    await node.untilWaiting(1);
    for (const reader of readers) {
      expect(writer.hasToken).toBe(false);
      expect(await reader.end('finish')).toBe('ok');
    }
    await writer.token;
    expect(await driver.hold('app:job', { ...once, shared: true }).finishAtOnce()).toBe('taken');
    expect(await writer.end('finish')).toBe('ok');
    expect(await driver.holders('app:job')).toEqual([]);
    await node.expectClean();
  });

  test('give out as many permits as their limit', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const holders = [1, 2].map(() => driver.hold('app:job', { ...short, limit: 2 }));
    await Promise.all(holders.map(({ token }) => token));
    const third = driver.hold('app:job', { ...long, limit: 2 });
    await delay(short.ttlMs + 500);
    expect(third.hasToken).toBe(false);
    expect(await holders[0]?.end('finish')).toBe('ok');
    expect([await third.finishAtOnce(), await holders[1]?.end('finish')]).toEqual(['ok', 'ok']);
    await node.expectClean();
  });

  test('take several names together, with a token for each', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const names = ['app:other', 'app:job'];
    await node.take('app:job');
    expect(await driver.hold(names, once).finishAtOnce()).toBe('taken');
    const caller = driver.hold(names, short);
    await node.untilWaiting(1);
    expect(await node.ask('EXISTS', 'app:other')).toBe(0);
    await node.free('app:job');
    const grant = await caller.grant;
    await delay(short.ttlMs + 500);
    const script = "return redis.call('KGET', KEYS[1])[4]";
    const tokens = await Promise.all(names.map((name) => node.ask('EVAL', script, '1', name)));
    expect(grant?.tokens).toEqual(tokens);
    expect(await caller.end('finish')).toBe('ok');
    await node.expectClean();
  });

  test('signal the loss of one of several, and release the others', async () => {
    const node = await Node.start(form);
    const caller = (await node.open()).hold(['app:job', 'app:other'], { ...long, ttlMs: 6_000 });
    await caller.token;
    expect(await node.ask('KFORCE', 'app:other')).toBe(1);
    expect(await caller.lost).toBe(true);
    expect(await caller.end('finish')).toBe('lost');
    await node.expectClean();
  });

  test('stay taken until the end of a minimum hold', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const caller = driver.hold('app:job', { ...short, minHoldMs: 300_000 });
    expect(await caller.finishAtOnce()).toBe('ok');
    await driver.close();
    expect(await node.ask('PTTL', 'app:job')).toSatisfy((ms) => ms > 240_000 && ms <= 300_000);
  });

  test('signal the end of a maximum hold before another caller gets the lock', async () => {
    const node = await Node.start(form);
    const hung = (await node.open()).hold('app:job', { ...short, maxHoldMs: 3_000 });
    await hung.token;
    expect(await node.ask('KLOCK', 'app:job', 'test', '600000', 'WAIT', '20000')).toBeTruthy();
    expect((await hung.write())?.isLost ?? (await hung.lost)).toBe(true);
    expect(await hung.end('finish')).toBe('lost');
    await node.free('app:job');
    // The job has overlapped with its successor, and its release lets the doctor know.
    await node.expectClean(['late-holder']);
  });

  test('have an owner with the host, the process and the label', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const label = 'trace 7: naïve\r\n"名"';
    const owner = (await driver.hold('app:job', { ...long, label }).grant)?.owner;
    expect(owner).toContain(hostname().split('.')[0]);
    expect(owner).toContain(`:${driver.pid}:`);
    expect(owner).toContain(label);
    expect(await driver.holders('app:job')).toEqual([owner]);
  });

  test('exclude SET NX, in the database and under the prefix of the client', async () => {
    const node = await Node.start(form);
    const hasPrefix = form.form === 'java' || form.form === 'csharp';
    const driver = await node.open({ db: 3, ...(hasPrefix && { keyPrefix: 'app:' }) });
    const name = hasPrefix ? 'job' : 'app:job';
    const inDatabase = (call: string) =>
      node.ask('EVAL', `redis.call('SELECT', 3) return redis.call(${call})`, '1', 'app:job');
    const set = "'SET', KEYS[1], 'test', 'NX', 'PX', 600000";
    const caller = driver.hold(name, long);
    await caller.token;
    expect(await inDatabase(set)).toBeNull();
    expect(await caller.end('finish')).toBe('ok');
    expect(await inDatabase(set)).not.toBeNull();
    expect(await driver.hold(name, once).finishAtOnce()).toBe('taken');
  });

  test('elect one leader, whose value others see until it resigns', async () => {
    const node = await Node.start(form);
    const [one, other] = [await node.open(), await node.open()];
    expect(await other.leader('app:job')).toEqual({ owner: null, token: null, value: null });
    const value = 'https://[::1]:8443/a):value(ü';
    const leader = one.elect('app:job', { ttlMs: 2_000, value, label: 'first' });
    const { owner, token } = (await leader.grant) ?? {};
    expect(owner).toContain('first');
    const standby = other.elect('app:job', { ttlMs: 2_000, label: 'second' });
    await node.untilWaiting(1);
    await delay(2_500);
    expect(await other.leader('app:job')).toEqual({ owner, token, value });
    expect(await leader.end('finish')).toBe('ok');
    expect(await standby.token).toBeGreaterThan(Number(token));
    expect(await one.leader('app:job')).toMatchObject({ token: await standby.token, value: null });
    expect((await standby.grant)?.owner).toContain('second');
    expect(await standby.end('finish')).toBe('ok');
    await node.expectClean();
  });
});
