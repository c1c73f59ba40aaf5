import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { redisCommands } from '../../../src/commands/redis-names.ts';
import { TestAuthority } from '../../harness/certificates.ts';
import { Connection } from '../../harness/connection.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { lacks } from '../../harness/requirements.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { runMain } from '../../harness/run-main.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

describe.skipIf(lacks('redis'))('fencepost check', () => {
  const password = 'hunter2/@%ä';
  const encoded = encodeURIComponent(password);
  let authority: TestAuthority;
  let server: ServerProcess;
  let redis: Connection;
  let address: string;
  let url: string;
  let tlsPort: number;

  beforeAll(async () => {
    authority = new TestAuthority();
    const { cert, key } = authority.issue('redis');
    tlsPort = await findFreePort();
    const tls = [
      '--tls-cert-file',
      cert,
      '--tls-key-file',
      key,
      '--tls-ca-cert-file',
      authority.cert,
    ];
    const users = [
      ...['--user', 'checker', 'on', `>${password}`, '+info'],
      ...['--user', 'app', 'on', `>${password}`, '+get'],
    ];
    const args = ['--tls-port', String(tlsPort), ...tls, '--requirepass', 'admin-secret', ...users];
    server = await startServer({ kind: 'redis', args: ['--databases', '32', ...args] });
    redis = await Connection.open(server.port);
    await redis.send('AUTH', 'admin-secret');
    address = `127.0.0.1:${server.port}`;
    url = `redis://checker:${encoded}@${address}/5`;
  });

  beforeEach(async () => {
    await redis.sendAll([
      ['CONFIG', 'RESETSTAT'],
      ['SET', 'report', 'ann', 'NX', 'PX', '1000'],
    ]);
  });

  afterAll(async () => {
    redis?.close();
    await server?.stop();
    authority?.remove();
  });

  test('the table of names contains every command of redis-server', async () => {
    const names = (await redis.send('COMMAND', 'LIST')) as readonly string[];
    expect(names.length).toBeGreaterThan(300);
    expect(names.filter((name) => !redisCommands.has(name.toLowerCase()))).toEqual([]);
  });

  test('locks and administration allow a switch, and only AUTH and INFO are sent', async () => {
    await redis.sendAll([['EVAL', 'return 1', '0'], ['LASTSAVE']]);
    const { code, stdout, stderr } = await runFencepost(['check', url]);
    expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
    expect(stdout).toMatch(/^Different in Fencepost\n.*\nEVAL +1 +a script that exceeds/m);
    expect(stdout).toMatch(/^Administration.*\n.*\nLASTSAVE +1 +not supported/m);
    expect(stdout).toContain('CONFIG RESETSTAT has reset the statistics');
    expect(stdout).toMatch(/^Redis started only \d+ (s|min) ago/m);
    expect(stdout).toMatch(/^No blocker so far: /m);
    const called = String(await redis.send('INFO', 'commandstats')).match(/(?<=cmdstat_)[^:]+/g);
    expect(called?.sort()).toEqual(['auth', 'config|resetstat', 'eval', 'info', 'lastsave', 'set']);
  });

  test('missing commands block, also in scripts and if Redis rejected them', async () => {
    const script = "redis.call('pfadd', 'p', 'a') redis.call('pfadd', 'p', 'b')";
    await redis.sendAll([['EVAL', script, '0'], ['XADD']]);
    const text = await runMain(['check', url]);
    expect(text.code).toBe(4);
    expect(text.stdout).toMatch(/^XADD +0 \(\+1 rejected\) +Fencepost has no streams$/m);
    expect(text.stdout).toMatch(/^Blocked: Fencepost lacks 2 of /m);
    const json = await runMain(['check', '--json', url]);
    expect(json.code).toBe(4);
    expect(JSON.parse(json.stdout)).toMatchObject({
      verdict: 'blocked',
      missing: [
        { command: 'pfadd', calls: 2, rejectedCalls: 0 },
        { command: 'xadd', calls: 0, rejectedCalls: 1 },
      ],
    });
  });

  test('keys in a database above 15 block', async () => {
    onTestFinished(async () => void (await redis.sendAll([['FLUSHALL'], ['SELECT', '0']])));
    for (const db of ['15', '16'])
      await redis.sendAll([
        ['SELECT', db],
        ['SET', 'report', 'ann'],
      ]);
    const { code, stdout } = await runMain(['check', url]);
    expect([code, stdout]).toEqual([
      4,
      expect.stringContaining('Blocked: Redis has keys in db16, but'),
    ]);
  });

  test('warns of locks that count subscribers', async () => {
    await redis.send('PUBSUB', 'NUMSUB', 'report');
    const { code, stdout } = await runMain(['check', url]);
    expect(code).toBe(0);
    expect(stdout).toMatch(/^PUBSUB NUMSUB +1 .*portalocker, then gets one holder per node$/m);
    expect(stdout).toMatch(/^No blocker so far, unless a lock counts subscribers/m);
  });

  test('says that a program that sends WAIT needs a cluster', async () => {
    await redis.send('WAIT', '0', '0');
    const { code, stdout } = await runMain(['check', url]);
    expect(code).toBe(0);
    expect(stdout).toMatch(/^Warning: needs a cluster\n.*\nWAIT +1 .*none from a single node$/m);
    expect(stdout).toMatch(/^No blocker so far, provided that you run a cluster: /m);
  });

  test('warns of queues and a cache, but not of locks alone, and keeps its exit code', async () => {
    const otherUses = async () =>
      JSON.parse((await runMain(['check', '--json', url])).stdout).otherUses;
    const reads = Array.from({ length: 50 }, () => ['GET', 'report']);
    await redis.sendAll(reads.flatMap((read) => [read, ['PEXPIRE', 'report', '1000']]));
    expect(await otherUses()).toEqual([]);
    onTestFinished(async () => {
      await redis.sendAll([
        ['DEL', 'jobs'],
        ['CONFIG', 'SET', 'maxmemory-policy', 'noeviction'],
      ]);
    });
    await redis.sendAll([
      ['CONFIG', 'RESETSTAT'],
      ['CONFIG', 'SET', 'maxmemory-policy', 'allkeys-lru'],
      ['EVAL', "return redis.call('rpush', 'jobs', 'a')", '0'],
      ['SETEX', 'page', '1', 'text'],
      ...reads,
    ]);
    expect(await otherUses()).toEqual([
      { kind: 'queues', signs: ['RPUSH'] },
      { kind: 'cache', signs: ['SETEX', 'far more GET than SET', 'maxmemory-policy allkeys-lru'] },
    ]);
    const { code, stdout } = await runMain(['check', url]);
    expect(code).toBe(0);
    expect(stdout).toContain('Warning: this Redis may also hold queues (RPUSH).');
    expect(stdout).toMatch(/^No blocker so far, if you move only the locks/m);
  });

  test('warns of counters, and points to import', async () => {
    await redis.send('EVAL', "return redis.call('incr', 'token')", '0');
    const { code, stdout } = await runMain(['check', url]);
    expect(code).toBe(0);
    expect(stdout).toMatch(/fencepost import\n.*\nINCR +1 +a fencing counter/);
    expect(stdout).toContain('provided that you import your counters');
  });

  test('accepts host:port', async () => {
    const env = { REDISCLI_AUTH: 'admin-secret' };
    expect((await runMain(['check', address], { env })).code).toBe(0);
  });

  test('statistics that were just reset allow no verdict', async () => {
    await redis.send('CONFIG', 'RESETSTAT');
    const { code, stdout, stderr } = await runMain(['check', '--json', url]);
    expect(code).toBe(5);
    expect(JSON.parse(stdout)).toMatchObject({ verdict: 'unknown', reason: expect.any(String) });
    expect(stderr).toContain("can't check: the statistics show no command that uses a key");
  });

  test('takes the password from a file or REDISCLI_AUTH, but not from Fencepost', async () => {
    const file = join(authority.folder, 'password');
    writeFileSync(file, `${password}\r\n`);
    const args = ['check', `redis://${address}`];
    const login = ['--user', 'checker', '--requirepass-file', file];
    expect((await runMain([...args, ...login])).code).toBe(0);
    expect((await runMain(args, { env: { REDISCLI_AUTH: 'admin-secret' } })).code).toBe(0);
    const own = await runMain(args, { env: { FENCEPOST_REQUIREPASS: 'admin-secret' } });
    expect(own).toMatchObject({ code: 5, stderr: expect.stringContaining('requires a password') });
  });

  test('connects with TLS, and verifies the certificate', async () => {
    const { cert, key } = authority.issue('checker');
    const secure = `rediss://checker:${encoded}@127.0.0.1:${tlsPort}`;
    const files = ['--cacert', authority.cert, '--cert', cert, '--key', key];
    expect((await runMain(['check', secure, ...files])).code).toBe(0);
    const untrusted = await runMain(['check', secure]);
    expect(untrusted).toMatchObject({ code: 5, stderr: expect.stringContaining('certificate') });
  });

  test('failures have their own exit codes, and never show the password', async () => {
    const args = ['--rename-command', 'AUTH', ''];
    const withoutAuth = await startServer({ kind: 'redis', args });
    onTestFinished(async () => void (await withoutAuth.stop()));
    for (const [words, code, problem] of [
      [[`redis://app:${encoded}@${address}`], 5, 'a user that may run INFO'],
      [[`redis://:${encoded}@${address}`], 5, 'WRONGPASS'],
      [[`redis://:${encoded}@127.0.0.1:${await findFreePort()}`], 5, 'ECONNREFUSED'],
      [[`redis://:${encoded.repeat(20)}@127.0.0.1:${withoutAuth.port}`], 5, 'unknown command'],
      [[`redis://:${password}@${address}`], 64, 'percent-encode'],
      [[url, `--uri=${url}`], 64, 'unknown option'],
      [[url, `--url=${url}`], 64, 'check needs one server'],
    ] as const) {
      const result = await runMain(['check', ...words]);
      expect(result).toEqual({ code, stdout: '', stderr: expect.stringContaining(problem) });
      expect(result.stderr).not.toContain('hunter2');
    }
  });
});

describe('fencepost check, with a prepared reply to INFO', () => {
  const work = 'cmdstat_set:calls=9,usec=9,usec_per_call=1.00';
  const old = 'uptime_in_seconds:900000';

  async function checkInfo(...lines: readonly string[]) {
    const info = lines.join('\r\n');
    const port = await findFreePort();
    const server = createServer((socket) => {
      socket.on('error', () => {}).on('data', () => socket.write(`$${info.length}\r\n${info}\r\n`));
    });
    await once(server.listen(port, '127.0.0.1'), 'listening');
    onTestFinished(() => void server.close());
    return await runMain(['check', `127.0.0.1:${port}`]);
  }

  test.each([
    [[old, 'second_repl_offset:-1'], 'You can switch: '],
    [['uptime_in_seconds:600'], 'No blocker so far: '],
    [[old, 'second_repl_offset:71'], 'No blocker so far: '],
    [[old, 'cmdstat_config|resetstat:calls=1'], 'No blocker so far: '],
  ])('a master with %j gets "%s"', async (lines, verdict) => {
    const result = await checkInfo('role:master', work, ...lines);
    expect(result).toMatchObject({ code: 0, stdout: expect.stringContaining(verdict) });
  });

  test('Fencepost itself allows no verdict', async () => {
    const result = await checkInfo('role:master', old, work, 'fencepost_version:0.3.0');
    expect(result).toMatchObject({ code: 5, stderr: expect.stringContaining('this is Fencepost') });
  });

  test('a reply without the role allows no verdict', async () => {
    const { code, stderr } = await checkInfo(old, work);
    expect({ code, stderr }).toEqual({ code: 5, stderr: expect.stringContaining('INFO lacks') });
  });

  test('a replica can still prove a blocker', async () => {
    const { code, stdout } = await checkInfo('role:slave', old, 'cmdstat_xadd:calls=1');
    expect(code).toBe(4);
    expect(stdout).toContain('There may be more blockers: this is a replica');
  });
});
