import { Redis } from 'ioredis5';
import Redlock from 'redlock4';
import { expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { lacks } from '../../test/harness/requirements.ts';
import { startHaproxy } from '../harness/haproxy.ts';
import { targetKind } from '../harness/target.ts';

const ttlMs = 600_000;

test.skipIf(targetKind !== 'fencepost' || lacks('haproxy')).for([
  ['leader', '1'],
  ['follower', '3'],
] as const)(
  'behind HAProxy, a lock survives the releases that a frozen %s has kept from earlier attempts',
  { tags: 'nightly' },
  async ([, leader]) => {
    const group = await NodeGroup.start({
      partitionCount: 1,
      flagsOf: (port) => ['--http-port', String(port)],
    });
    onTestFinished(() => group.stop());
    expect(await group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', leader)).toBe('OK');
    const balancer = await startHaproxy(group, { balance: 'first' });
    const redis = new Redis({ port: balancer.port, host: '127.0.0.1', commandTimeout: 2_000 });
    redis.on('error', () => undefined);
    onTestFinished(async () => {
      redis.disconnect();
      await balancer.process.end('SIGKILL');
    });
    const redlock = new Redlock([redis], { retryCount: 100, retryDelay: 50, retryJitter: 0 });
    await (await redlock.lock('loads-the-scripts', ttlMs)).unlock();
    await redis.client('SETNAME', 'first-connection');
    const clients = async () => String(await group.ask(1, 'CLIENT', 'LIST'));
    expect(await clients()).toContain('first-connection');

    await group.inject('frozen', 1);
    const lock = await redlock.lock('job', ttlMs);
    await group.heal();
    await expect.poll(clients).not.toContain('first-connection');

    expect(await group.ask(1, 'SET', 'job', 'rival', 'NX')).toBeNull();
    await (await lock.extend(ttlMs)).unlock();
    expect(await group.ask(1, 'SET', 'job', 'rival', 'NX')).toBe('OK');
  },
);
