import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { createInterface } from 'node:readline';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';
import { startServer } from '../../test/harness/server-process.ts';
import { type LockObserver, openObserver } from '../harness/lock-observer.ts';
import { expectNoHiddenErrors, targetKind } from '../harness/target.ts';
import { readFindings } from './doctor-check.ts';

/*
 * Tests the doctor and the guard with the locks of web frameworks, on two machines. Each process of
 * an application is a driver program, whose argument is the server's port. It reads one JSON array
 * per line, with a call and its arguments, and writes the result as a line of JSON.
 *
 *   call      arguments     result
 *   ready                   true, once the framework has started
 *   dispatch  seconds       the message of a unique job, or null if it is a duplicate
 *   work      message       true, once the job has run
 *   lock      seconds       whether the lock was acquired
 *   unlock                  true; releases the lock without checking its owner
 *   clear                   true; clears the cache
 *   touch     seconds       whether the lock was extended; only for Django
 *   login     isCorrect     whether the throttle allowed the attempt; only for Laravel
 */

export type Process = (call: string, ...args: readonly unknown[]) => Promise<unknown>;

export interface Application {
  /** Starts a process on the machine with the address 127.0.0.`machine`. */
  start(machine: 2 | 3): Promise<Process>;
  /** Waits until all leases have expired. */
  expire(): Promise<void>;
  readonly observer: LockObserver;
}

/** Never expires during a test. */
export const longSeconds = 300;

/** @param describeOwn adds the tests that only this framework has */
export function describeFramework(
  name: string,
  command: readonly string[],
  describeOwn: (deploy: () => Promise<Application>) => void,
): void {
  // Only Linux has several loopback addresses by default.
  describe.skipIf(targetKind !== 'fencepost' || process.platform !== 'linux')(name, () => {
    const deploy = () => deployApplication(command);
    test('a lost unique job delays at most one later job', async () => losesJob(await deploy()));
    test('a late release is blocked and named', async () => releasesLate(await deploy()));
    describeOwn(deploy);
  });
}

export async function expectNothingSerious({ observer }: Application): Promise<void> {
  expect((await readFindings(observer)).filter(({ isSerious }) => isSerious)).toEqual([]);
}

/** Clears the cache on one machine while the other holds a lock, which it then releases. */
export async function expectClearingIsNamed({ start, observer }: Application): Promise<void> {
  const [holder, deployer] = [await start(2), await start(3)];
  expect(await holder('lock', longSeconds)).toBe(true);
  await deployer('clear');
  expect(await readFindings(observer)).toEqual([]);
  await holder('unlock');
  expect(await readFindings(observer)).toMatchObject([
    { kind: 'lock-taken-away', message: expect.stringContaining('127.0.0.3') },
  ]);
}

async function losesJob(application: Application): Promise<void> {
  const { start, expire, observer } = application;
  const webs = [await start(2), await start(3)];
  const workers = [await start(2), await start(3)];
  expect(await webs[0]?.('dispatch', 1)).not.toBeNull();
  await expire();
  const leaseSeconds = 2;
  let expired = 1;
  let prolonged = 0;
  for (let job = 1; job <= 20; job += 1) {
    const sentAtMs = performance.now();
    const message = await webs[job % 2]?.('dispatch', leaseSeconds);
    expect(message, `job ${job}`).not.toBeNull();
    expect(await workers[Math.floor(job / 2) % 2]?.('work', message)).toBe(true);
    if ((await observer.call('DBSIZE')) !== 0) prolonged += 1;
    // On a busy machine, further leases really expire.
    else if (performance.now() - sentAtMs > 1_000 * leaseSeconds) expired += 1;
    await expire();
  }
  expect(prolonged, 'leases that outlasted their job').toBeLessThanOrEqual(expired);
  await expectNothingSerious(application);
  expect(await readFindings(observer)).toContainEqual(
    expect.objectContaining({ kind: 'guard-does-not-fit' }),
  );
}

async function releasesLate({ start, expire, observer }: Application): Promise<void> {
  const [late, next] = [await start(2), await start(3)];
  expect(await late('lock', 1)).toBe(true);
  await expire();
  expect(await next('lock', longSeconds)).toBe(true);
  await late('unlock');
  expect(await late('lock', longSeconds)).toBe(false);
  await next('unlock');
  expect(await observer.call('DBSIZE')).toBe(0);
  expect(await readFindings(observer)).toMatchObject([
    { kind: 'late-holder', guarded: 1, message: expect.stringContaining('127.0.0.2') },
  ]);
}

async function deployApplication(command: readonly string[]): Promise<Application> {
  const server = await startServer({ args: ['--guard-locks', '*'] });
  const observer = await openObserver(server);
  onTestFinished(async () => {
    // phpredis returns false for an error, so only the server can count them.
    const errors = await observer.call('INFO', 'errorstats');
    await observer.close();
    await server.stop();
    expectNoHiddenErrors(server);
    expect(errors).not.toContain('LOCKED');
  });
  return {
    observer,
    start: async (machine) =>
      startProcess([...command, String(await relayFrom(machine, server.port))]),
    expire: async () => {
      while ((await observer.call('DBSIZE')) !== 0) await delay(50);
    },
  };
}

/** Returns the port of a relay that gives its connections the machine's source address. */
async function relayFrom(machine: number, port: number): Promise<number> {
  const relay = createServer({ noDelay: true }, (client) => {
    const localAddress = `127.0.0.${machine}`;
    const upstream = connect({ host: '127.0.0.1', port, localAddress, noDelay: true });
    client.on('error', () => upstream.destroy()).pipe(upstream);
    upstream.on('error', () => client.destroy()).pipe(client);
  });
  await once(relay.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void relay.close());
  const address = relay.address();
  if (address === null || typeof address === 'string') throw new Error('the relay has no port');
  return address.port;
}

/** Starts a driver program, which runs until the end of the test. */
export async function startProcess(
  [program = '', ...args]: readonly string[],
  env: Readonly<Record<string, string>> = {},
): Promise<Process> {
  const child = spawn(program, args, {
    env: { ...process.env, ...env },
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  onTestFinished(() => void child.kill());
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const send: Process = async (...request) => {
    child.stdin.write(`${JSON.stringify(request)}\n`);
    const line = await lines.next();
    if (line.done === true) throw new Error(`the driver program exited during ${request[0]}`);
    return JSON.parse(line.value);
  };
  await send('ready');
  return send;
}
