import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../../test/harness/certificates.ts';
import type { Caller } from './driver.ts';
import { prepareForms } from './forms.ts';
import { access, long, Node, short } from './node.ts';

/*
 * Tests the five clients against docs/design/lock-contract.md, on one node with TLS and the
 * production guide's user. `surroundings.foreign.test.ts` has the faults of networks and machines.
 */

const crowd = Array.from({ length: 1_000 }, (_, at) => `app:order:${at}`);
const forms = await prepareForms();

describe.each(forms)('a waiter in $title', (form) => {
  test("gets its token in order, after a wait longer than its client's timeout", async () => {
    const node = await Node.start(form);
    const [one, other] = [await node.open(), await node.open({ protocol: 2 })];
    await node.take('app:job');
    const callers: Caller[] = [];
    for (const driver of [one, other, one, one, other]) {
      callers.push(driver.hold('app:job', long));
      await node.untilWaiting(callers.length);
    }
    await delay(7_000);
    await node.free('app:job');
    let lastToken = 0;
    for (const caller of callers) {
      expect(await caller.token).toBeGreaterThan(lastToken);
      lastToken = Number(await caller.token);
      expect(await caller.end('finish')).toBe('ok');
    }
    await node.expectClean();
  });

  test('with a wait of 0 tries once', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const first = driver.hold('app:job', { ...long, waitMs: 0 });
    expect(await first.token).toBeGreaterThan(0);
    expect((await driver.hold('app:job', { ...long, waitMs: 0 }).ended).outcome).toBe('taken');
    expect(await first.end('finish')).toBe('ok');
    await node.expectClean();
  });

  test('sends at most two commands a second', async () => {
    const node = await Node.start(form);
    await node.take('app:job');
    (await node.open()).hold('app:job', long);
    await node.untilWaiting(1);
    // The server asks for faster repetitions while the holder's lease is young.
    await delay(8_000);
    const count = async () =>
      Number(/total_commands_processed:(\d+)/.exec(String(await node.ask('INFO', 'stats')))?.[1]);
    const [before, sinceMs] = [await count(), performance.now()];
    await delay(3_000);
    const sent = (await count()) - before;
    expect(sent).toBeLessThan(4 + (performance.now() - sinceMs) / 500);
  });

  test("keeps its place if another caller's try fails", async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    for (const name of ['app:job', 'app:other']) await node.take(name);
    const callers = [1, 2, 3].map(() => driver.hold('app:job', long));
    await node.untilWaiting(callers.length);
    expect((await driver.hold('app:other', { ...long, waitMs: 0 }).ended).outcome).toBe('taken');
    expect((await driver.hold('other:job', long).ended).outcome).toBe('refused');
    for (const name of ['app:job', 'app:other']) await node.free(name);
    const outcomes = callers.map((caller) => caller.finishAtOnce());
    expect(await Promise.all(outcomes)).toEqual(['ok', 'ok', 'ok']);
    await node.expectClean();
  });

  test('reports a taken lock if its process was frozen beyond the end of its wait', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    // On a busy machine, Java's first connection can take longer than the wait.
    await driver.hold('app:other', long).token;
    await node.take('app:job');
    const caller = driver.hold('app:job', { ...long, waitMs: 3_000 });
    await node.untilWaiting(1);
    driver.signal('SIGSTOP');
    await delay(11_000);
    driver.signal('SIGCONT');
    expect(await caller.ended).toMatchObject({ outcome: 'taken' });
  });

  test('leaves the queue if it is cancelled while the server is frozen', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    await node.take('app:job');
    const callers = crowd.slice(0, 20).map(() => driver.hold('app:job', { ...long, ttlMs: 1_000 }));
    await node.untilWaiting(callers.length);
    node.signal('SIGSTOP');
    await delay(300);
    // Every caller returns while the server is still frozen.
    const outcomes = await Promise.all(callers.map((caller) => caller.end('cancel')));
    expect(new Set(outcomes)).toEqual(new Set(['cancelled']));
    await delay(2_000);
    node.signal('SIGCONT');
    await node.untilWaiting(0);
    const last = driver.hold('app:job', long);
    await node.untilWaiting(1);
    await node.free('app:job');
    expect(await last.finishAtOnce()).toBe('ok');
    await node.expectClean();
  });

  test.for(['cancelled', 'taken'])('leaves no lock if it is %s near its grant', async (how) => {
    const node = await Node.start(form);
    const driver = await node.open();
    // Java's first call takes so long that the waits would end after the last release.
    const first = driver.hold('app:job', long);
    expect(await first.finishAtOnce()).toBe('ok');
    const names = crowd.slice(0, 80);
    for (const name of names) await node.take(name);
    const waitMs = how === 'taken' ? 3_000 : long.waitMs;
    const endMs = performance.now() + 3_000;
    const outcomes = names.map(async (name, at) => {
      const caller = driver.hold(name, { ...long, waitMs });
      // Some locks become free just before the caller gives up, and some just after that.
      // Under load, a driver can be late for all of these times, so the last lock waits for it.
      const isLast = at === names.length - 1;
      const due = isLast ? caller.ended : delay(endMs - performance.now() + (at - 40) ** 3 / 100);
      const freed = due.then(() => node.free(name));
      await (how === 'taken' ? caller.token : delay(endMs - performance.now()));
      const outcome = await caller.end(how === 'taken' ? 'finish' : 'cancel');
      await freed;
      return outcome;
    });
    expect([...new Set([...(await Promise.all(outcomes)), 'ok'])].sort()).toEqual(
      [how, 'ok'].sort(),
    );
    await node.expectClean();
  });

  test('leaves no lock if its process closes and ends after it has given up', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    await node.take('app:job');
    const caller = driver.hold('app:job', long);
    await node.untilWaiting(1);
    driver.signal('SIGSTOP');
    await node.free('app:job');
    const outcome = caller.end('cancel');
    driver.signal('SIGCONT');
    await outcome;
    await driver.close();
    await driver.stop();
    await node.expectClean();
  });

  test("doesn't start with a grant that has expired while its process was frozen", async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    await node.take('app:job');
    const caller = driver.hold('app:job', short);
    await node.untilWaiting(1);
    driver.signal('SIGSTOP');
    await node.free('app:job');
    const rival = Number(await node.ask('KLOCK', 'app:job', 'test', '600000', 'WAIT', '20000'));
    expect(rival).toBeGreaterThan(0);
    driver.signal('SIGCONT');
    await node.untilWaiting(1);
    expect(caller.hasToken).toBe(false);
    await node.free('app:job');
    expect(await caller.token).toBeGreaterThan(rival);
    expect(await caller.end('finish')).toBe('ok');
    await node.expectClean();
  });
});

describe.each(forms)('a holder in $title', (form) => {
  test('keeps its lease while 1,000 callers wait in its pool of two connections', async () => {
    const node = await Node.start(form);
    const driver = await node.open({ poolSize: 2 });
    const holder = driver.hold('app:job', { ...long, ttlMs: 4_000 });
    const token = await holder.token;
    const callers = crowd.map(() => driver.hold('app:job', long));
    await node.untilWaiting(callers.length);
    await delay(5_000);
    expect(String(await node.ask('CLIENT', 'LIST')).match(/user=app/g)?.length).toBeLessThan(10);
    expect(await holder.write()).toEqual({ token, isLost: false });
    expect(await holder.end('finish')).toBe('ok');
    const outcomes = callers.map((caller) => caller.finishAtOnce());
    expect(new Set(await Promise.all(outcomes))).toEqual(new Set(['ok']));
    await node.expectClean();
  }, 180_000);

  test('is one of 1,000 that start and finish together', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const callers = crowd.map((name) => driver.hold(name, long));
    expect(new Set(await Promise.all(callers.map(({ token }) => token))).size).toBe(crowd.length);
    const outcomes = await Promise.all(callers.map((caller) => caller.end('finish')));
    expect(new Set(outcomes)).toEqual(new Set(['ok']));
    await node.expectClean();
  }, 180_000);

  test('releases its lock if it is cancelled', async () => {
    const node = await Node.start(form);
    const holder = (await node.open()).hold('app:job', long);
    await holder.token;
    expect(await holder.end('cancel')).toBe('cancelled');
    await node.expectClean();
  });

  test('keeps its lock while it cleans up after a cancellation', async () => {
    const node = await Node.start(form);
    const holder = (await node.open()).hold('app:job', { ...short, cleanUpMs: 6_000 });
    await holder.token;
    const outcome = holder.end('cancel');
    expect(await node.ask('KLOCK', 'app:job', 'test', '1000', 'WAIT', '3500')).toBeNull();
    expect(await outcome).toBe('cancelled');
    await node.expectClean();
  });

  test.for([short, long])(
    'fails if an operator has ended its lease of $ttlMs ms',
    async (times) => {
      const node = await Node.start(form);
      const holder = (await node.open()).hold('app:job', times);
      await holder.token;
      expect(await node.ask('KFORCE', 'app:job')).toBe(1);
      // With the long lease, only the release shows the loss.
      if (times === short) expect(await holder.lost).toBe(true);
      expect(await holder.end('finish')).toBe('lost');
    },
  );

  test("learns of its loss although the frozen server doesn't reply", async () => {
    const node = await Node.start(form);
    const holder = (await node.open()).hold('app:job', short);
    await holder.token;
    node.signal('SIGSTOP');
    await delay(short.ttlMs);
    expect((await holder.write())?.isLost ?? (await holder.lost)).toBe(true);
    expect(await holder.lost).toBe(true);
    node.signal('SIGCONT');
    expect(await holder.end('finish')).toBe('lost');
  });
});

describe.each(forms)('closing the Locks in $title', (form) => {
  test('ends its waits, refuses new calls, and leaves nothing running', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    await node.take('app:job');
    const waiters = [1, 2].map(() => driver.hold('app:job', long));
    await node.untilWaiting(waiters.length);
    await driver.close();
    await node.free('app:job');
    for (const { ended } of [...waiters, driver.hold('app:other', long)]) {
      expect((await ended).outcome).toBe('closed');
    }
    await driver.close();
    await expect.poll(() => driver.countRunning()).toBe(0);
    await node.expectClean();
  });

  // The TypeScript client owns its connections, so closing it ends its extensions.
  test.skipIf(form.form === 'typescript')('takes no lock from a running job', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const holder = driver.hold('app:job', short);
    const token = await holder.token;
    const closed = driver.close();
    await delay(short.ttlMs + 500);
    expect(await holder.write()).toEqual({ token, isLost: false });
    expect(await holder.end('finish')).toBe('ok');
    await closed;
    await expect.poll(() => driver.countRunning()).toBe(0);
    await node.expectClean();
  });

  test('ends a wait during an outage', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    await node.end('SIGKILL');
    const waiter = driver.hold('app:job', long);
    await delay(500);
    await driver.close();
    expect((await waiter.ended).outcome).toBe('closed');
    await expect.poll(() => driver.countRunning()).toBe(0);
  });
});

describe.each(forms)('the errors in $title', (form) => {
  /** After a failed login, StackExchange.Redis would continue as `default`. */
  async function startWithoutDefaultUser(): Promise<Node> {
    const node = await Node.start(form);
    expect(String(await node.ask('ACL', 'SETUSER', 'default', 'off'))).toBe('OK');
    return node;
  }

  test("of a restart between two jobs don't reach the second", async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    for (const _ of [1, 2]) {
      const caller = driver.hold('app:job', { ...long, waitMs: 0 });
      expect(await caller.finishAtOnce()).toBe('ok');
      await node.end('SIGTERM');
      await node.restart();
    }
    await node.expectClean();
  });

  test('of a restart reach neither a holder nor a waiter', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const holder = driver.hold('app:job', long);
    await holder.token;
    const waiter = driver.hold('app:job', long);
    await node.untilWaiting(1);
    await node.end('SIGTERM');
    await node.restart();
    await node.untilWaiting(1);
    await node.end('SIGKILL');
    const released = holder.end('finish');
    await delay(1_000);
    await node.restart();
    expect(await released).toBe('ok');
    expect(await waiter.token).toBeGreaterThan(Number(await holder.token));
    expect(await waiter.end('finish')).toBe('ok');
    await node.expectClean();
  });

  test("of an outage aren't taken for a busy lock", async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    await node.end('SIGKILL');
    const { outcome } = await driver.hold('app:job', { ttlMs: 2_000, waitMs: 1_000 }).ended;
    expect(outcome).toBe('outage');
  });

  test("of a recovery period aren't taken for an outage, and end no other wait", async () => {
    const node = await Node.start(form);
    await node.take('app:job');
    await node.recover();
    const driver = await node.open();
    const waiter = driver.hold('app:job', short);
    await node.untilWaiting(1);
    for (const waitMs of [0, 300]) {
      const { outcome, detail } = await driver.hold('app:other', { ...long, waitMs }).ended;
      expect([outcome, detail]).toEqual(['refused', expect.stringContaining('end-recovery')]);
    }
    await node.free('app:job');
    expect(await node.ask('FENCEPOST', 'END-RECOVERY')).toBe(1);
    expect(await waiter.token).toBeGreaterThan(0);
    expect(await waiter.end('finish')).toBe('ok');
  });

  test("of wrong settings aren't retried", async () => {
    const node = await startWithoutDefaultUser();
    const stranger = new TestAuthority();
    onTestFinished(() => stranger.remove());
    const cases = [
      [{ password: 'wrong' }, 'app:job', /password|auth/i],
      [{}, 'other:job', /permission/i],
      [{ ca: stranger.cert }, 'app:job', /certificate|CertPath/i],
    ] as const;
    for (const [settings, name, pattern] of cases) {
      const ending = await (await node.open(settings)).hold(name, long).ended;
      expect(ending).toMatchObject({ outcome: 'refused', detail: expect.stringMatching(pattern) });
    }
  });

  test("of a missing client certificate aren't retried", async () => {
    const args = ['--tls-auth-clients', 'yes', '--tls-ca-cert-file', access.login.ca];
    const driver = await (await Node.start(form, args)).open();
    const detail = expect.stringMatching(/certificate/i);
    expect(await driver.hold('app:job', long).ended).toMatchObject({ outcome: 'refused', detail });
  });

  test("of a wrong password for Sentinel don't become an outage", async ({ skip }) => {
    skip(form.form === 'java', 'Jedis already fails when the application builds its client');
    const node = await startWithoutDefaultUser();
    const driver = await node.open({ mode: 'sentinel', password: 'wrong' });
    // The server delays its reply further each time.
    for (let count = 0; count < 8; count += 1) {
      const { outcome, detail } = await driver.hold('app:job', long).ended;
      expect([outcome, detail]).toEqual(['refused', expect.stringMatching(/password|auth/i)]);
    }
  }, 180_000);

  test('spare a user who may only acquire, extend and release', async () => {
    const node = await Node.start(form);
    const user = form.form === 'csharp' ? 'smallest-csharp' : 'smallest';
    const driver = await node.open({ user, name: '' });
    const first = driver.hold('app:job', short);
    await first.token;
    const second = driver.hold('app:job', short);
    await delay(short.ttlMs + 500);
    expect(await first.end('finish')).toBe('ok');
    expect(await second.token).toBeGreaterThan(Number(await first.token));
    expect(await second.end('finish')).toBe('ok');
    await node.expectClean();
  });
});
