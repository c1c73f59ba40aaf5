import { describe, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../test/harness/connection.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { startServer } from '../../test/harness/server-process.ts';
import { startHaproxy } from '../harness/haproxy.ts';
import { type LockObserver, openObserver } from '../harness/lock-observer.ts';
import { expectNoHiddenErrors } from '../harness/target.ts';
import { readFindings } from '../suites/doctor-check.ts';
import { type Process, startProcess } from '../suites/framework-suite.ts';
import type { Section } from './page.ts';

/*
 * Tests an application that a section of docs/use/frameworks.md configures. Its argument is a kind
 * of lock, and its environment has REDIS_URL and FENCEPOST_URL. Requests and replies are lines of
 * JSON, as in ../suites/framework-suite.ts. An exception ends the application, and so fails the
 * test.
 *
 *   call    result
 *   ready   true, once the framework has started
 *   store   true; writes the cache entry `greeting`, and adds a job to the queue `mail`
 *   clear   true; clears the cache
 *   lock    false if the lock is held. Otherwise true, and the next call must be `unlock`
 *   unlock  true, once the framework has released the lock
 */

export interface Lock {
  readonly kind: string;
  /** Whether the section's guard pattern must match the key. Otherwise it must not. */
  readonly isGuarded?: boolean;
  readonly isUnnamed?: boolean;
  /** A kind of finding that the doctor may report, though never as serious. */
  readonly falseAlarm?: string;
}

export interface Application {
  readonly command: readonly string[];
  readonly locks: readonly Lock[];
  /** Whether the client has no name after it has reconnected. */
  readonly losesName?: boolean;
}

interface Deployment {
  readonly group: NodeGroup;
  readonly balancerPort: number;
  readonly fencepost: LockObserver;
  readonly redis: LockObserver;
  readonly holder: Process;
  readonly rival: Process;
}

/** Clients connect to node 1, so the first fault tests timeouts, and the second reconnection. */
const faults = [
  { fault: 'frozen', leader: 3 },
  { fault: 'killed', leader: 1 },
] as const;

export function describeSection(section: Section, application: Application): void {
  const { command, locks, losesName = false } = application;
  describe(section.heading, { timeout: 180_000 }, () => {
    test.each(locks)('only the lock $kind moves, and it survives failovers', async (lock) => {
      const { kind, isGuarded = false, isUnnamed = false, falseAlarm } = lock;
      const deployment = await deploy(section, [...command, kind]);
      const { fencepost, holder } = deployment;
      const key = await expectOnlyLockMoves(deployment);
      await expectName(fencepost, key, !isUnnamed);
      const guarded = await Promise.all(section.guardPatterns.map((one) => keysIn(fencepost, one)));
      expect(guarded.flat()).toEqual(isGuarded ? [key] : []);
      await expectOneHolderThroughFaults(deployment, key);
      await expectName(fencepost, key, !isUnnamed && !losesName);
      await holder('unlock');
      expect(await keysIn(fencepost)).toEqual([]);
      const findings = await readFindings(fencepost);
      expect(findings.filter((one) => one.isSerious || one.kind !== falseAlarm)).toEqual([]);
    });
  });
}

async function deploy({ guardPatterns }: Section, command: readonly string[]): Promise<Deployment> {
  const server = await startServer({ kind: 'redis' });
  onTestFinished(async () => void (await server.stop()));
  const group = await NodeGroup.start({
    partitionCount: 1,
    args: guardPatterns.flatMap((one) => ['--guard-locks', one]),
    flagsOf: (port) => ['--http-port', String(port)],
  });
  const nodes = group.ids.map((id) => group.server(id));
  onTestFinished(async () => {
    await group.stop();
    for (const node of nodes) expectNoHiddenErrors(node);
  });
  const balancer = await startHaproxy(group, { balance: 'first' });
  onTestFinished(async () => void (await balancer.process.end('SIGKILL')));
  const redis = await openObserver(server);
  const fencepost = await openObserver(group.server(2));
  onTestFinished(async () => void (await Promise.all([redis.close(), fencepost.close()])));
  const start = (id: number): Promise<Process> =>
    startProcess(command, {
      REDIS_URL: `redis://127.0.0.1:${server.port}`,
      FENCEPOST_URL: `redis://127.0.0.1:${balancer.port}`,
      LOCK_CLIENT_NAME: `shop-web-${id}`,
    });
  const [holder, rival] = [await start(1), await start(2)];
  return { group, balancerPort: balancer.port, fencepost, redis, holder, rival };
}

/** Lets the holder take the lock, and returns its key. */
async function expectOnlyLockMoves({
  fencepost,
  redis,
  holder,
  rival,
}: Deployment): Promise<string> {
  await rival('store');
  expect(await keysIn(redis, '*greeting*'), 'the cache in Redis').toHaveLength(1);
  expect(await keysIn(redis, '*mail*'), 'the queue in Redis').not.toEqual([]);
  expect(await keysIn(fencepost)).toEqual([]);
  expect(await holder('lock')).toBe(true);
  await rival('clear');
  expect(await keysIn(redis, '*greeting*')).toEqual([]);
  const keys = await keysIn(fencepost);
  expect(keys, 'the lock in Fencepost').toHaveLength(1);
  expect(await rival('lock')).toBe(false);
  return keys[0] ?? '';
}

/** The holder has the lock before and after. */
async function expectOneHolderThroughFaults(deployment: Deployment, key: string): Promise<void> {
  const { group, fencepost, holder, rival } = deployment;
  for (const { fault, leader } of faults) {
    await group.heal();
    await group.ask(2, 'FENCEPOST', 'TRANSFER', 'ALL', String(leader));
    await expect.poll(() => group.leader()).toBe(leader);
    const { token = 0 } = await fencepost.observe(key);
    await group.inject(fault, leader);
    // A request that overtakes the balancer's closing of its connection fails, as with Redis.
    if (fault === 'killed') await ping(deployment.balancerPort);
    expect(await rival('lock'), `the leader is ${fault}`).toBe(false);
    expect((await fencepost.observe(key)).token).toBe(token);
    await holder('unlock');
    for (let round = 1; round <= 5; round += 1) {
      const results = await Promise.all([holder('lock'), rival('lock')]);
      expect(results.toSorted(), `the leader is ${fault}`).toEqual([false, true]);
      await (results[0] === true ? holder : rival)('unlock');
    }
    expect(await holder('lock')).toBe(true);
    expect((await fencepost.observe(key)).token).toBeGreaterThan(token);
  }
}

async function ping(port: number): Promise<void> {
  const connection = await Connection.open(port);
  onTestFinished(() => connection.close());
  expect(await connection.send('PING')).toBe('PONG');
}

async function expectName(fencepost: LockObserver, key: string, isNamed: boolean): Promise<void> {
  const reply = JSON.stringify(await fencepost.call('KGET', key));
  expect(/"client-name","shop-[^"]+-\d+"/.test(reply), reply).toBe(isNamed);
}

/** Omits the key with which Symfony probes the server, and which expires after a millisecond. */
async function keysIn(server: LockObserver, pattern = '*'): Promise<readonly string[]> {
  const keys = [await server.call('KEYS', pattern)].flat().map(String);
  return keys.filter((key) => key !== 'symfony_check_support_time');
}
