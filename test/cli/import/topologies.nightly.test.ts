import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../../harness/certificates.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { lacks } from '../../harness/requirements.ts';
import { runMain } from '../../harness/run-main.ts';
import { RunningProcess } from '../../harness/running-process.ts';
import { isServing } from '../../harness/server-process.ts';
import { numbered, openForTest, runImport, say } from './import-run.ts';

const failure = (code: number, text: string) => ({ code, stderr: expect.stringContaining(text) });

describe.skipIf(lacks('redis'))('check and import with several servers', () => {
  test('both refuse a replica and a Sentinel, and name the master', async () => {
    const master = await openForTest({ kind: 'redis' });
    const port = String(master.server.port);
    const replica = await openForTest({ kind: 'redis', args: ['--replicaof', '127.0.0.1', port] });
    await say(replica, 'GET report');
    const sentinelPort = await findFreePort();
    const file = join(master.server.dataFolder, 'sentinel.conf');
    const monitor = `sentinel monitor locks 127.0.0.1 ${port} 1`;
    writeFileSync(file, `bind 127.0.0.1\nport ${sentinelPort}\n${monitor}\n`);
    const command = ['redis-server', file, '--sentinel'];
    const sentinel = new RunningProcess({ command });
    onTestFinished(async () => void (await sentinel.end('SIGKILL')));
    await expect.poll(() => isServing({ port: sentinelPort })).toBe(true);
    const advice = `its master, ${master.address}`;
    for (const address of [replica.address, `127.0.0.1:${sentinelPort}`]) {
      expect(await runMain(['check', address])).toMatchObject(failure(5, advice));
      expect(await runImport(address, '--node', master.address)).toMatchObject(failure(1, advice));
    }
  });

  test('both read every master of Redis Cluster, or fail', async () => {
    const start = async () => {
      const busPort = await findFreePort();
      const args = ['--cluster-enabled', 'yes', '--cluster-port', String(busPort)];
      return { ...(await openForTest({ kind: 'redis', args })), busPort };
    };
    const [first, second, fencepost] = [await start(), await start(), await openForTest()];
    const run = () => runImport(first.address, '--node', fencepost.address);
    await say(first, 'CLUSTER SET-CONFIG-EPOCH 1', 'CLUSTER ADDSLOTSRANGE 0 8191');
    expect(await run()).toMatchObject(failure(1, 'only 8192 of the 16384 slots'));
    await say(second, 'CLUSTER SET-CONFIG-EPOCH 2', 'CLUSTER ADDSLOTSRANGE 8192 16383');
    await say(first, `CLUSTER MEET 127.0.0.1 ${second.server.port} ${second.busPort}`);
    await expect.poll(() => say(first, 'SET b 2')).toEqual(['OK']);
    await expect.poll(() => say(second, 'SET a 1')).toEqual(['OK']);
    expect(await run()).toMatchObject({ code: 0, summary: { copied: 2 } });
    expect((await runMain(['check', first.address])).code).toBe(0);

    await say(first, `CLUSTER SETSLOT 7 MIGRATING ${await say(second, 'CLUSTER MYID')}`);
    expect(await run()).toMatchObject(failure(1, 'is migrating a slot'));
    await say(second, 'PFADD a x');
    expect((await runMain(['check', first.address])).code).toBe(4);
    await second.server.end('SIGKILL');
    expect(await runMain(['check', first.address])).toMatchObject(failure(5, 'every master'));
  });

  test.each([
    ['whose certificate has only a name', 'own port'],
    ['through a tunnel', 'closed port'],
  ])('both read a Redis Cluster %s', async (_name, announced) => {
    const authority = new TestAuthority();
    onTestFinished(() => authority.remove());
    const { cert, key } = authority.issue('server', 30, 'DNS:localhost');
    const [port, busPort, closed] = [
      await findFreePort(),
      await findFreePort(),
      await findFreePort(),
    ];
    const settings = {
      'cluster-enabled': 'yes',
      'cluster-port': busPort,
      'cluster-announce-ip': '127.0.0.1',
      'cluster-announce-tls-port': announced === 'own port' ? port : closed,
      'tls-cluster': 'yes',
      'tls-port': port,
      'tls-cert-file': cert,
      'tls-key-file': key,
      'tls-ca-cert-file': authority.cert,
      'tls-auth-clients': 'no',
    };
    const args = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, `${value}`]);
    const [redis, fencepost] = [await openForTest({ kind: 'redis', args }), await openForTest()];
    await say(redis, 'CLUSTER ADDSLOTSRANGE 0 16383');
    await expect.poll(() => say(redis, 'SET token 2')).toEqual(['OK']);
    const run = (name: string) =>
      runImport(`${name}:${port}`, '--source-cacert', authority.cert, '--node', fencepost.address);
    expect(await run('localhost')).toMatchObject({ code: 0, summary: { copied: 1 } });
    const checked = await runMain(['check', `localhost:${port}`, '--cacert', authority.cert]);
    expect(checked.code).toBe(0);
    expect((await run('127.0.0.1')).stderr).toContain("not in the cert's list");
  });

  test('an import into several partitions continues after a leader is killed', async () => {
    const redis = await openForTest({ kind: 'redis' });
    const group = await NodeGroup.start({ partitionCount: 2 });
    onTestFinished(() => group.stop());
    const keys = numbered(2_500, 'token:');
    const lists = ['list', '{tag}list', 'odd{}list', 'odd{list', 'odd}list'];
    const items = numbered(1_200, 'item');
    await say(redis, ...keys.map((key, at) => `SET ${key} ${at}`));
    await say(redis, ...lists.map((key) => `RPUSH ${key} ${items.join(' ')}`));
    const [, leader = 1] = await group.leaders();
    const survivor = (leader % 3) + 1;
    // On a busy machine, this takes longer than `runMain` allows.
    const args = [
      redis.address,
      '--match=*',
      `--port=${group.place(survivor).port}`,
      '--timeout=0',
    ];
    const importer = new RunningProcess({
      command: [process.execPath, fencepostCommand, 'import', ...args],
    });
    onTestFinished(async () => void (await importer.end('SIGKILL')));
    await expect.poll(() => group.ask(survivor, 'DBSIZE'), { interval: 5 }).toBeGreaterThan(0);
    await group.end(leader, 'SIGKILL');
    expect((await importer.ended()).code, importer.output).toBe(0);
    await group.leaders();
    const client = await group.connect(survivor);
    onTestFinished(() => client.close());
    const values = await client.sendAll(keys.map((key) => ['GET', key]));
    expect(values).toEqual(numbered(keys.length, ''));
    for (const key of lists) expect(await client.send('LRANGE', key, '0', '-1')).toEqual(items);
  });

  test('an import that loses Redis says that it is incomplete', async () => {
    const [redis, fencepost] = [await openForTest({ kind: 'redis' }), await openForTest()];
    await redis.client.send('EVAL', "for n = 1, 1e5 do redis.call('SET', n, n) end", '0');
    const imported = runImport(redis.address, '--node', fencepost.address);
    await expect.poll(() => fencepost.client.send('DBSIZE'), { interval: 5 }).toBeGreaterThan(0);
    await redis.server.end('SIGKILL');
    const stopped = { ...failure(69, redis.address), summary: { isComplete: false } };
    expect(await imported).toMatchObject(stopped);
  });
});
