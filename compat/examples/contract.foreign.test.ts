import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, describe, expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../../test/harness/certificates.ts';
import { askOnce } from '../../test/harness/connection.ts';
import { findingsIn } from '../../test/harness/findings.ts';
import { reservePorts } from '../../test/harness/free-port.ts';
import { runFencepost } from '../../test/harness/run-command.ts';
import { startServer } from '../../test/harness/server-process.ts';
import { Access } from './access.ts';
import { type Caller, Driver, type Settings } from './driver.ts';
import { type Form, prepareForms } from './forms.ts';

/* Runs the files in `examples` on one node, with TLS and the production guide's user. */

/** A lock that stays behind outlasts its test. */
const long = { ttlMs: 600_000, waitMs: 600_000 };
const short = { ...long, ttlMs: 2_000 };
const crowd = Array.from({ length: 1_000 }, (_, at) => `app:order:${at}`);
const access = new Access();
afterAll(() => access.authority.remove());

const forms = prepareForms().filter(({ form }) => form !== 'redis-py');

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
    expect((await driver.hold('app:job', { ...long, waitMs: 0 }).ended).outcome).toBe('timeout');
    expect(await first.end('finish')).toBe('ok');
    await node.expectClean();
  });

  test.for(['cancelled', 'timeout'])('leaves no lock if it is %s near its grant', async (how) => {
    const node = await Node.start(form);
    const driver = await node.open();
    const names = crowd.slice(0, 80);
    for (const name of names) await node.take(name);
    const waitMs = how === 'timeout' ? 3_000 : long.waitMs;
    const endMs = performance.now() + 3_000;
    const outcomes = names.map(async (name, at) => {
      const caller = driver.hold(name, { ...long, waitMs });
      // Some locks become free just before the caller gives up, and some just after that.
      const freed = delay(endMs - performance.now() + (at - 40) ** 3 / 100).then(() =>
        node.free(name),
      );
      await (how === 'timeout' ? caller.token : delay(endMs - performance.now()));
      const outcome = await caller.end(how === 'timeout' ? 'finish' : 'cancel');
      await freed;
      return outcome;
    });
    expect([...new Set([...(await Promise.all(outcomes)), 'ok'])].sort()).toEqual(
      [how, 'ok'].sort(),
    );
    await node.expectClean();
  });

  test('leaves no lock if its process ends directly after it has given up', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    await node.take('app:job');
    const caller = driver.hold('app:job', long);
    await node.untilWaiting(1);
    driver.signal('SIGSTOP');
    await node.free('app:job');
    expect(await node.ask('DBSIZE')).toBe(1);
    const outcome = caller.end('cancel');
    driver.signal('SIGCONT');
    await outcome;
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
  test('keeps its lease while 1,000 callers of its process wait their turn', async () => {
    const node = await Node.start(form);
    const driver = await node.open();
    const holder = driver.hold('app:job', { ...long, ttlMs: 4_000 });
    const token = await holder.token;
    const callers = crowd.map(() => driver.hold('app:job', long));
    await node.untilWaiting(callers.length);
    await delay(5_000);
    expect(String(await node.ask('CLIENT', 'LIST')).match(/user=app/g)?.length).toBeLessThan(10);
    expect(await holder.write()).toEqual({ token, isLost: false });
    expect(await holder.end('finish')).toBe('ok');
    const outcomes = callers.map((caller) => caller.token.then(() => caller.end('finish')));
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
    // The client's timeout is five seconds.
    await delay(short.ttlMs);
    expect((await holder.write())?.isLost ?? (await holder.lost)).toBe(true);
    expect(await holder.lost).toBe(true);
    node.signal('SIGCONT');
    expect(await holder.end('finish')).toBe('lost');
  });
});

describe.each(forms)('the errors in $title', (form) => {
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
    expect(outcome).toBe('error');
  });

  test("of a recovery period aren't taken for an outage, and end no other wait", async () => {
    const node = await Node.start(form);
    await node.take('app:job');
    await node.recover();
    const driver = await node.open();
    const waiter = driver.hold('app:job', short);
    await node.untilWaiting(1);
    const connections = async () => String(await node.ask('CLIENT', 'LIST')).match(/^.*=app /gm);
    const ids = async () => (await connections())?.map((line) => line.split(' ')[0]);
    const before = await ids();
    expect(before).toBeDefined();
    for (const waitMs of [0, 300]) {
      const { outcome, detail } = await driver.hold('app:other', { ...long, waitMs }).ended;
      expect([outcome, detail]).toEqual(['error', expect.stringContaining('end-recovery')]);
      expect(detail).not.toMatch(/replied|reply/);
    }
    expect(await ids()).toEqual(before);
    await node.free('app:job');
    expect(await waiter.token).toBeGreaterThan(0);
    expect(await waiter.end('finish')).toBe('ok');
  });

  test("of wrong settings aren't retried", async () => {
    const node = await Node.start(form);
    const stranger = new TestAuthority();
    onTestFinished(() => stranger.remove());
    for (const [settings, name, pattern] of [
      [{ password: 'wrong' }, 'app:job', /password/i],
      [{}, 'other:job', /permission/i],
      [{ ca: stranger.cert }, 'app:job', /certificate/i],
    ] as const) {
      const ending = await (await node.open(settings)).hold(name, long).ended;
      expect(ending).toMatchObject({ outcome: 'error', detail: expect.stringMatching(pattern) });
    }
  });

  test('spare a user who may only acquire, extend and release', async () => {
    const node = await Node.start(form);
    const driver = await node.open({ user: 'smallest', name: '' });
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

/** A server for one test, and the drivers that use it. */
class Node {
  readonly #form: Form;
  readonly #port: number;
  readonly #dataFolder = mkdtempSync(join(tmpdir(), 'fencepost-examples-'));
  readonly #drivers: Driver[] = [];
  #server: Awaited<ReturnType<typeof startServer>> | undefined;

  static async start(form: Form): Promise<Node> {
    const node = new Node(form, await reservePorts(2));
    onTestFinished(async () => {
      await Promise.all([node.end('SIGKILL'), ...node.#drivers.map((driver) => driver.stop())]);
      rmSync(node.#dataFolder, { recursive: true });
    });
    await node.restart();
    return node;
  }

  private constructor(form: Form, port: number) {
    this.#form = form;
    this.#port = port;
  }

  async restart(): Promise<void> {
    const args = [...access.args, '--tls-port', String(this.#port + 1)];
    this.#server = await startServer({ port: this.#port, dataFolder: this.#dataFolder, args });
  }

  /** Restarts the server with a recovery period. */
  async recover(): Promise<void> {
    await this.end('SIGTERM');
    await runFencepost(['repair', '--data', this.#dataFolder, '--restored']);
    await this.restart();
  }

  async end(signal: NodeJS.Signals): Promise<void> {
    await this.#server?.end(signal);
  }

  signal(name: NodeJS.Signals): void {
    this.#server?.signal(name);
  }

  async open(settings: Partial<Settings> = {}): Promise<Driver> {
    const name = `worker-${this.#drivers.length + 1}`;
    const usual = { mode: 'address', ports: [this.#port + 1], name, ...access.login } as const;
    const driver = await Driver.start(this.#form, { ...usual, ...settings });
    this.#drivers.push(driver);
    return driver;
  }

  ask(...args: readonly string[]): Promise<unknown> {
    return askOnce({ port: this.#port }, args, 30_000);
  }

  async take(name: string): Promise<void> {
    expect(await this.ask('KLOCK', name, 'test', '600000')).toBeGreaterThan(0);
  }

  async free(name: string): Promise<void> {
    expect(await this.ask('KUNLOCK', name, 'test')).toBe(1);
  }

  async untilWaiting(count: number): Promise<void> {
    const script = "return redis.call('KGET', KEYS[1])[10]";
    await expect.poll(() => this.ask('EVAL', script, '1', 'app:job')).toBe(count);
  }

  async expectClean(): Promise<void> {
    expect(await this.ask('KEYS', '*')).toEqual([]);
    expect(findingsIn(await this.ask('KDOCTOR')).filter(({ isSerious }) => isSerious)).toEqual([]);
    expect(this.#drivers.map(({ errors }) => errors).join('')).not.toMatch(/Traceback|panic/);
  }
}
