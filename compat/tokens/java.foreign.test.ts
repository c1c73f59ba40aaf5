import { describe, expect, test } from 'vitest';
import { buildJavaDriver, redisson3ClasspathFile } from '../java/java-client.ts';
import { fencedLock, jedis, redisson, registry, shedLock } from './java-programs.ts';
import { describeTokens, grantReply, useStage } from './token-suite.ts';
import { altered, type Program } from './worker.ts';

if (buildJavaDriver()) {
  describe("the token of Spring's RedisLockRegistry", () => {
    describeTokens({
      program: registry,
      key: 'shop:report',
      method: 'confirmation',
      mistakes: { 'a plain KGET': altered(registry, /lockRegistry\.renewLock.*/, '') },
    });
  });

  describe("ShedLock's token", () => {
    describeTokens({
      program: shedLock,
      key: 'job-lock:default:report',
      method: 'confirmation',
      mistakes: {
        'a plain KGET': altered(shedLock, /LockExtender\.extendActiveLock.*/, ''),
        'an extension without safeUpdate': altered(shedLock, '.safeUpdate(true)', ''),
      },
    });
  });

  describe.for([
    { version: 4, program: redisson() },
    { version: 3, program: redisson(redisson3ClasspathFile) },
  ])("the token of Redisson $version's RLock", ({ program }) => {
    const mistakes = { 'a plain KGET': altered(program, ', "OWNER", owner', '') };
    describeTokens({ program, key: 'report', method: 'owner', mistakes });
  });

  describe("Redisson's traps", describeRedissonTraps);
  describe('the example for Jedis', describeJedis);
  describe('the release in the example for Jedis', describeJedisRelease);
}

function describeRedissonTraps(): void {
  const stage = useStage('report');

  test('negative control: without StringCodec, a holder gets no token', async () => {
    const program = altered(redisson(), 'StringCodec.INSTANCE', 'client.getConfig().getCodec()');
    const worker = stage.connect(program, 'server');
    worker.start();
    expect(await worker.nextLine()).toMatch(/^failed .*KryoException/);
  });

  /** Returns by how much an expired holder's token is smaller than its successor's. */
  async function measureLag(program: Program): Promise<number> {
    const holder = await stage.startWorker(program, 'proxy');
    const successor = await stage.startWorker(program, 'server');
    const tokens = await stage.overtake(grantReply, { holder, successor });
    expect(tokens.successor).not.toBe(await stage.readToken());
    const lag = tokens.successor - (await holder.nextToken());
    for (const worker of [holder, successor]) worker.close();
    return lag;
  }

  test("RFencedLock's lockAndGetToken() returns an expired holder's own token", async () => {
    expect(await measureLag(fencedLock)).toBe(1);
  });

  test("negative control: RFencedLock's getToken() returns the successor's token", async () => {
    const mistake = altered(fencedLock, 'lockAndGetToken();', '$& token = lock.getToken();');
    expect(await measureLag(mistake)).toBe(0);
  });
}

function describeJedis(): void {
  const key = 'shop:report';
  const stage = useStage(key);
  const wait = /waiter\.sendCommand\((.*)\);/;
  /** One more than the default pool has connections. */
  const waiterCount = 9;
  const countWaiters = async (): Promise<number> => {
    const waiters = await stage.operator.send('KWAITERS', key);
    return Array.isArray(waiters) ? waiters.length : 0;
  };

  /** Starts a job whose rival holds the lock for longer than Jedis' default timeout. */
  async function startBehindRival(program: Program) {
    const worker = await stage.startWorker(program, 'server');
    await stage.operator.send('KLOCK', key, 'rival', '6000');
    worker.start();
    return worker;
  }

  test('it waits for longer than the default timeout', async () => {
    const worker = await startBehindRival(jedis);
    expect(await worker.nextToken()).toBe(await stage.readToken());
    expect(await worker.finish()).toBe('ok');
    expect(await stage.readToken()).toBeUndefined();
  });

  test('a holder can release while more threads wait than the pool has connections', async () => {
    const worker = await stage.startWorker(jedis, 'server');
    worker.start();
    await worker.nextToken();
    for (let count = 0; count < waiterCount; count += 1) worker.start();
    await expect.poll(countWaiters).toBe(waiterCount);
    for (let count = 0; count < waiterCount; count += 1) {
      const lines = [await worker.finish(), await worker.nextLine()].sort();
      expect(lines).toEqual(['ok', `token ${await stage.readToken()}`]);
    }
    expect(await worker.finish()).toBe('ok');
  });

  test('a wait whose reply is lost leaves no lock behind', async () => {
    const impatient = altered(jedis, '35_000', '3000');
    const worker = await stage.startWorker(impatient, 'proxy');
    await stage.startUntil(grantReply, worker);
    expect(await worker.nextLine()).toMatch(/^failed .*timed out/);
    expect(await stage.readToken()).toBeUndefined();
  });

  test('negative control: the default client times out', async () => {
    const worker = await startBehindRival(altered(jedis, wait, 'locks.sendCommand($1);'));
    expect(await worker.nextLine()).toMatch(/^failed .*timed out/);
  });

  test('negative control: a script does not wait', async () => {
    const script = `"return redis.call('KLOCK', KEYS[1], ARGV[1], 60000, 'WAIT', 30000)"`;
    const mistake = altered(jedis, wait, `waiter.eval(${script}, 1, key, owner);`);
    const worker = await startBehindRival(mistake);
    expect(await worker.nextLine()).toMatch(/^failed .*another worker holds the lock/);
  });
}

function describeJedisRelease(): void {
  const stage = useStage('shop:report');

  test.for([
    ['it releases although its connections have broken', jedis, 'ok', false],
    ['negative control: the pool fails to', altered(jedis, 'releaser.', 'locks.'), 'failed', true],
  ] as const)('%s', async ([, program, outcome, staysHeld]) => {
    const worker = await stage.startWorker(program, 'server');
    worker.start();
    await worker.nextToken();
    expect(await stage.disconnectWorkers()).toBeGreaterThan(0);
    expect((await worker.finish()).split(' ')[0]).toBe(outcome);
    expect((await stage.readToken()) !== undefined).toBe(staysHeld);
  });
}
