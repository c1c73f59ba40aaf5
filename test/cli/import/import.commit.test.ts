import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../../harness/certificates.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { lacks } from '../../harness/requirements.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { runMain } from '../../harness/run-main.ts';
import {
  closeServer,
  exceedTimeLimitAbove,
  numbered,
  type OpenServer,
  openForTest,
  openServer,
  runImport,
  say,
  withExpiringField,
} from './import-run.ts';

/** On an overloaded machine, one part of a large collection can take longer than the default. */
const patient = ['--command-time-limit', '1000'];

describe.skipIf(lacks('redis'))('fencepost import', () => {
  let redis: OpenServer;
  let fencepost: OpenServer;
  const run = (...args: readonly string[]) =>
    runImport(redis.address, '--node', fencepost.address, ...args);

  beforeAll(async () => {
    [redis, fencepost] = await Promise.all([
      openServer({ kind: 'redis' }),
      openServer({ args: patient }),
    ]);
  });
  beforeEach(() =>
    Promise.all([say(redis, 'FLUSHALL'), say(fencepost, 'FLUSHALL')]).then(() => {}),
  );
  afterAll(() => Promise.all([redis, fencepost].map(closeServer)));

  test('copies every type with its expiry, and a second run changes nothing', async () => {
    await say(redis, 'SET a:s ann', 'HSET a:h f 1 g x', 'RPUSH a:l x y x', 'SADD a:t 1 2');
    await say(redis, 'ZADD a:z -inf m 0.1 n 1e300 o inf p', 'SET a:empty ', 'SET other 1');
    await say(redis, 'SET b:lock ann PX 600000', 'HSET b:hash ann 1', 'PEXPIRE b:hash 600000');
    const patterns = ['--match', 'a:*', '--match', 'b:*'];
    const first = await run(...patterns);
    expect(first).toMatchObject({ code: 0, summary: { isComplete: true, copied: 8 } });
    expect(first.stderr).toContain('scanning 9 key(s) in database 0');
    const reads = ['GET a:s', 'HGETALL a:h', 'LRANGE a:l 0 -1', 'SMEMBERS a:t', 'GET a:empty'];
    reads.push('ZRANGE a:z 0 -1', 'ZCOUNT a:z 0.1 0.1', 'ZCOUNT a:z inf inf', 'PTTL a:z');
    expect(await say(fencepost, ...reads)).toEqual(await say(redis, ...reads));
    expect(await say(fencepost, 'EXISTS other')).toEqual([0]);
    for (const key of ['b:lock', 'b:hash']) {
      const copyMs = Number(await fencepost.client.send('PTTL', key));
      expect(copyMs).toBeGreaterThanOrEqual(Number(await redis.client.send('PTTL', key)));
      expect(copyMs).toBeLessThanOrEqual(600_001);
    }
    const second = await run(...patterns);
    expect(second).toMatchObject({ code: 0, summary: { copied: 0, raised: 0, skipped: 0 } });
  });

  test.each([
    ['~*:key +@all', true],
    ['~* +@all -kread -kwrite -pexpiretime -memory -hincrby', true],
    ['~* +@all -kwrite', true],
    ['~* +@lock', false],
  ])('a user with "%s" imports; without records: %s', async (rules, lacksRecords) => {
    await say(redis, 'SET n:key 7', 'SET lock:key ann PX 600000', 'HSET h:key f 1');
    await say(fencepost, `ACL SETUSER old reset on >secret ${rules}`);
    const login = ['--url', `redis://old:secret@${fencepost.address}`];
    const first = await runImport(redis.address, ...login);
    expect(first).toMatchObject({ code: 0, summary: { copied: 3 } });
    expect(String(first.summary?.notes).includes('may not record')).toBe(lacksRecords);
    await say(redis, 'INCR n:key', 'HINCRBY h:key f 1');
    const second = await runImport(redis.address, ...login);
    expect(second).toMatchObject({ code: 0, summary: { raised: 2 } });
    expect(await say(fencepost, 'GET n:key', 'HGET h:key f')).toEqual(['8', '2']);
  });

  test('a second run brings back nothing that was deleted, used or shortened', async () => {
    await say(redis, 'SET lock ann', 'RPUSH permit p', 'MSET permits 3 token 7 old 7 held ann');
    await say(redis, 'SET lease ann PX 900000', 'HSET h deleted 1 lowered 5 token 5');
    await say(fencepost, 'SET held bob');
    await run();
    await say(fencepost, 'DEL lock old held', 'LPOP permit', 'DECR permits', 'INCR token');
    await say(fencepost, 'PEXPIRE lease 300000', 'HDEL h deleted', 'HINCRBY h lowered -1');
    await say(redis, 'SET token 20', 'HSET h token 9 added 2', 'SET missed ann');
    const kept = ['lock', 'permit', 'permits', 'old', 'held', 'lease', 'h'];
    const skipped = Object.fromEntries(kept.map((key) => [key, 'conflict']));
    expect((await run('--dry-run')).listed).toEqual({
      ...skipped,
      token: 'raised',
      missed: 'copied',
    });
    const { code, listed } = await run();
    expect([code, listed]).toEqual([7, { ...skipped, token: 'raised' }]);
    const reads = ['EXISTS lock permit old held', 'MGET permits token missed'];
    expect(await say(fencepost, ...reads, 'HMGET h deleted lowered token added')).toEqual([
      0,
      ['2', '20', 'ann'],
      [null, '4', '9', '2'],
    ]);
    expect(await fencepost.client.send('PTTL', 'lease')).toBeLessThanOrEqual(300_000);
    await say(fencepost, 'FLUSHDB');
    expect((await run()).code).toBe(0);
  });

  test('counters that were copied or raised are no locks, and force refuses them', async () => {
    await say(redis, 'MSET new 9041 low 9 stuck ann', 'HSET hash a 1', 'HSET owned owner ann n 1');
    await say(fencepost, 'SET low 2');
    await run();
    const node = ['--node', fencepost.address];
    const { stdout } = await runMain(['locks', '--no-expiry', ...node]);
    expect(stdout.match(/^[a-z]+/gm)).toEqual(['owned', 'stuck']);
    const forced = await runMain(['force', 'new', ...node]);
    expect(forced).toMatchObject({ code: 1, stderr: expect.stringContaining('is a counter') });
    expect((await runMain(['get', 'new', ...node])).stdout).toBe('not a lock: a counter at 9041\n');
  });

  test('keeps the bytes of names and values', async () => {
    const script = (body: string) => ['EVAL', `local odd = '\\255\\0\\237\\178\\128' ${body}`, '0'];
    await redis.client.send(...script("redis.call('HSET', odd, odd, odd .. '\\195\\164')"));
    expect((await run()).code).toBe(0);
    const isSame = script("return redis.call('HGET', odd, odd) == odd .. '\\195\\164'");
    expect(await fencepost.client.send(...isSame)).toBe(1);
  });

  test('raises counters exactly, and never lowers one', async () => {
    const cases = [
      ['100', '99', '100'],
      ['99', '100', '100'],
      ['9007199254740993', '9007199254740992', '9007199254740993'],
      ['9223372036854775806', '9223372036854775807', '9223372036854775807'],
      ['-5', '-40', '-5'],
      ['-1', '0', '0'],
    ];
    await say(redis, ...cases.map(([value], at) => `SET n${at} ${value}`), 'HSET h a 7 b 2 c 1');
    await say(
      fencepost,
      ...cases.map(([, own], at) => `INCRBY n${at} ${own}`),
      'HSET h a 3 b 5 d 1',
    );
    const { code, listed } = await run();
    expect(code).toBe(0);
    expect(listed).toEqual({ n0: 'raised', n2: 'raised', n4: 'raised', h: 'raised' });
    expect(await say(fencepost, 'MGET n0 n1 n2 n3 n4 n5', 'HMGET h a b c d')).toEqual([
      cases.map(([, , result]) => result),
      ['7', '5', '1', '1'],
    ]);
    expect((await runFencepost(['doctor', '--node', fencepost.address])).code).toBe(0);
  });

  test('a counter never goes back while clients increment it', async () => {
    await say(redis, 'SET token 1000000000');
    let isDone = false;
    const imported = run().finally(() => {
      isDone = true;
    });
    const tokens: number[] = [];
    while (!isDone) tokens.push(...(await say(fencepost, 'INCR token', 'INCR token')).map(Number));
    expect((await imported).code).toBe(0);
    expect(tokens.filter((token, at) => token <= (tokens[at - 1] ?? 0))).toEqual([]);
    expect(Number(await say(fencepost, 'INCR token'))).toBeGreaterThan(1_000_000_000);
  });

  test('never changes a held lock, even if its owner is a number', async () => {
    await say(redis, 'SET a ann PX 900000', 'SET b 9 PX 900000', 'SET c 9', 'SET d ann', 'SET e 9');
    await say(redis, 'HSET f ann 1', 'PEXPIRE f 900000', 'HSET g n 9 owner ann', 'SET h ann');
    await say(redis, 'SET i 99999999999999999999', 'SADD j ann');
    await say(fencepost, 'KLOCK a bob 600000', 'SET b 1 PX 600000', 'SET c 1 PX 600000');
    await say(fencepost, 'SET d ann PX 600000', 'KLOCK e bob 600000 SHARED', 'HSET f bob 1');
    await say(fencepost, 'PEXPIRE f 600000', 'HSET g n 1 owner bob', 'SET h bob', 'SET i 1');
    await say(fencepost, 'SADD j ann bob');
    const { code, listed } = await run();
    expect(code).toBe(7);
    expect(listed).toEqual(Object.fromEntries([...'abcdefghij'].map((key) => [key, 'conflict'])));
    expect(await say(fencepost, 'MGET a b c h i', 'HKEYS f', 'HGET g n')).toEqual([
      ['bob', '1', '1', 'bob', '1'],
      ['bob'],
      '1',
    ]);
    for (const ms of await say(fencepost, ...[...'abcdf'].map((key) => `PTTL ${key}`))) {
      expect(Number(ms) > 0 && Number(ms) <= 600_000).toBe(true);
    }
  });

  test('never changes the deadline in a lock made of SETNX and GETSET', async () => {
    const ms = Date.now();
    const seconds = Math.floor(ms / 1_000);
    await say(redis, `SETNX a ${ms + 60_000}`, `SETNX b ${seconds + 60}`);
    await say(fencepost, `SETNX a ${ms}`, `SETNX b ${seconds}`);
    expect((await run()).listed).toEqual({ a: 'conflict', b: 'conflict' });
    expect(await say(fencepost, 'MGET a b')).toEqual([[`${ms}`, `${seconds}`]]);
  });

  test('raises no lock that stores a process id, but a counter that SETNX created', async () => {
    await say(redis, 'MSET a 900 b 900 zero 900 used 900 plain 900');
    await say(fencepost, 'SETNX a 41', 'SET b 41 NX', 'SETNX zero 0', 'SETNX used 5', 'INCR used');
    await say(fencepost, 'SET plain 41');
    const raised = { zero: 'raised', used: 'raised', plain: 'raised' };
    expect((await run()).listed).toEqual({ a: 'conflict', b: 'conflict', ...raised });
    expect(await say(fencepost, 'MGET a b zero')).toEqual([['41', '41', '900']]);
  });

  test('never adds a second owner to a reentrant lock without an expiry', async () => {
    await say(redis, 'HSET a ann 1');
    await say(fencepost, 'HSET a bob 1');
    expect((await run()).listed).toEqual({ a: 'conflict' });
    expect(await say(fencepost, 'HKEYS a')).toEqual([['bob']]);
  });

  test('asks for the database if only the URL of Redis has one', async () => {
    const urls = [`redis://${redis.address}/2`, '--url', `redis://${fencepost.address}`];
    expect(await runMain(['import', ...urls, '--match', '*'])).toMatchObject({
      code: 64,
      stderr: expect.stringContaining('add --db 0 or --db 2'),
    });
  });

  test('follows an extension in Redis, but never shortens a lease', async () => {
    await say(redis, 'SET longer ann PX 900000', 'SET shorter ann PX 300000');
    await say(fencepost, 'SET longer ann PX 600000', 'SET shorter ann PX 600000');
    expect((await run()).summary).toMatchObject({ extended: 1, unchanged: 1 });
    const [longer, shorter] = await say(fencepost, 'PTTL longer', 'PTTL shorter');
    expect(longer).toBeGreaterThan(600_000);
    expect(shorter).toBeGreaterThan(300_000);
  });

  test('a dry run lists the changes, and makes none', async () => {
    await say(redis, 'SET new 1', 'SET low 5', 'SET held ann');
    await say(fencepost, 'SET low 2', 'SET held bob');
    const args = [redis.address, '--node', fencepost.address, '--match', '*', '--dry-run'];
    const { code, stdout } = await runFencepost(['import', ...args]);
    expect(code).toBe(7);
    expect(stdout).toMatch(/^copied new$/m);
    expect(stdout).toMatch(/^raised low: from 2 to 5$/m);
    expect(stdout).toMatch(/^skipped held: it has another value/m);
    expect(stdout).toMatch(/^Incomplete: 1 copied, 1 raised, 1 skipped in database 0 \(dry run/m);
    expect(await say(fencepost, 'MGET new low')).toEqual([[null, '2']]);
  });

  test('reports keys that Fencepost cannot store, and copies no part of them', async () => {
    const longName = 'k'.repeat(16_001);
    await say(redis, 'XADD stream * a 1', 'SETRANGE value 1048576 x', `SET ${longName} 1`);
    await say(redis, `HSET field a 1 b ${longName}`, 'SET fine 1');
    await redis.client.send('EVAL', "for n = 0, 1e5 do redis.call('RPUSH', 'many', n) end", '0');
    const { code, listed } = await run();
    expect(code).toBe(7);
    const tooLarge = ['value', longName, 'field', 'many'].map((key) => [key, 'too-large']);
    expect(listed).toEqual({ stream: 'unsupported', ...Object.fromEntries(tooLarge) });
    expect(await say(fencepost, 'KEYS *')).toEqual([['fine']]);
  });

  test('skips a hash whose fields expire', async () => {
    await say(redis, 'HSET plain a 1', 'HSET h a 1 b 2');
    const address = await withExpiringField(redis, 'b');
    const { listed } = await runImport(address, '--node', fencepost.address);
    expect(listed).toEqual({ h: 'unsupported' });
    expect(await say(fencepost, 'KEYS *')).toEqual([['plain']]);
  });

  test('a large collection appears whole, and is compared to its end', {
    tags: 'nightly',
  }, async () => {
    const names = numbered(1_700, 'm');
    const pairs = names.map((name, at) => `${name} ${at}`).join(' ');
    await say(redis, `RPUSH list ${names.join(' ')}`, `SADD set ${names.join(' ')}`);
    await say(redis, `HSET hash ${pairs}`, `ZADD zset 1 ${names.join(' 1 ')}`, 'EXPIRE list 900');
    let isDone = false;
    const imported = run().finally(() => {
      isDone = true;
    });
    const seen = new Set<string>();
    while (!isDone) {
      const look = `local seconds = math.min(redis.call('TTL', 'list'), 100)
        return redis.call('LLEN', 'list') .. ' ' .. seconds`;
      seen.add(String(await fencepost.client.send('EVAL', look, '0')));
    }
    expect([...seen].filter((state) => state !== '0 -2' && state !== '1700 100')).toEqual([]);
    expect((await imported).summary).toMatchObject({ copied: 4 });
    const reads = ['LRANGE list 0 -1', 'SCARD set', 'HLEN hash', 'ZRANGE zset 0 -1', 'TTL set'];
    expect(await say(fencepost, ...reads, 'DBSIZE')).toEqual(await say(redis, ...reads, 'DBSIZE'));
    await say(redis, 'LSET list -1 other', 'HINCRBY hash m1699 1');
    expect((await run()).listed).toEqual({ list: 'conflict', hash: 'raised' });
  });

  test('a key that changes its type during the scan gets a matching expiry', async () => {
    const keys = numbered(300, 'k');
    const change = `for _, key in ipairs(KEYS) do
      local kind = redis.call('TYPE', key).ok
      redis.call('DEL', key)
      if kind == 'string' then redis.call('RPUSH', key, 'a', 'b') redis.call('EXPIRE', key, 900)
      else redis.call('SET', key, 'forever') end
    end`;
    const changeAll = () => redis.client.send('EVAL', change, '300', ...keys);
    await changeAll();
    let isDone = false;
    const imported = run().finally(() => {
      isDone = true;
    });
    while (!isDone) await changeAll();
    const { listed, summary } = await imported;
    expect(Number(summary?.copied) + Number(summary?.skipped)).toBe(300);
    for (const key of keys) {
      const [type, ttl] = await say(fencepost, `TYPE ${key}`, `TTL ${key}`);
      if (type === 'none') expect(listed[key]).toBe('changing');
      else expect(ttl === -1).toBe(type === 'string');
    }
  });

  test('keeps the database, names the others, and fails if no key matches', async () => {
    await say(redis, 'SELECT 2', 'SET token 5', 'SELECT 0');
    const none = await run();
    expect(none).toMatchObject({ code: 7, summary: { isComplete: false } });
    expect(none.stdout).toMatch(/Other databases of Redis have keys too: 2\..*No key matches/);
    const args = [`redis://${redis.address}/2`, '--node', fencepost.address];
    expect((await runImport(...args)).summary).toMatchObject({ copied: 1, database: 2 });
    expect((await runImport(...args, '--db', '0')).summary).toMatchObject({ copied: 1 });
    const mistyped = await runImport(...args, '--match', 'token', '--match', 'tokn:*');
    expect([mistyped.code, mistyped.stdout]).toEqual([7, expect.stringContaining('tokn:*')]);
    const values = await say(fencepost, 'SELECT 2', 'GET token', 'SELECT 0', 'GET token');
    expect(values).toEqual(['OK', '5', 'OK', '5']);
  });

  test('--max-ttl neither shortens a copy nor makes a counter expire', {
    tags: 'nightly',
  }, async () => {
    const args = [...patient, '--max-ttl', '600', '--guard-locks', '*'];
    const limited = await openForTest({ args });
    await say(redis, 'SET n 5', 'HSET h n 5', 'SET short a EX 300', 'SET text a', 'SADD set a');
    await say(
      redis,
      'HSET long a 1',
      'EXPIRE long 900',
      `HSET big ${numbered(600, 'f').join(' 1 ')} 1`,
    );
    const { listed } = await runImport(redis.address, '--node', limited.address);
    expect(listed).toEqual({ text: 'refused', set: 'refused', long: 'refused' });
    expect(await say(limited, 'TTL n', 'TTL h', 'TTL big', 'DBSIZE')).toEqual([-1, -1, -1, 4]);
  });

  test('leaves a held lock alone if the server is too slow to compare it', async () => {
    const slow = exceedTimeLimitAbove(400);
    await say(redis, `HSET lock ${numbered(200, 'f').join(' 1 ')} 1`);
    await say(fencepost, 'HSET lock bob 1');
    const { code, listed } = await run();
    expect(slow.refusalCount).toBeGreaterThan(0);
    expect(await say(fencepost, 'HGETALL lock')).toEqual([['bob', '1']]);
    expect(listed).toEqual({ lock: 'refused' });
    expect(code).not.toBe(0);
  });

  test('never writes to Redis, and never reads Fencepost', async () => {
    await say(redis, 'SET token 5');
    const toRedis = await runImport(redis.address, '--node', redis.address, '--db', '1');
    expect(toRedis).toMatchObject({ code: 1, stderr: expect.stringContaining("isn't Fencepost") });
    const same = await runImport(fencepost.address, '--node', fencepost.address);
    expect(same).toMatchObject({ code: 1, stderr: expect.stringContaining('must be Redis') });
  });

  test('logs in to both servers with TLS, and needs only to read Redis', {
    tags: 'nightly',
  }, async () => {
    const authority = new TestAuthority();
    onTestFinished(() => authority.remove());
    const { cert, key } = authority.issue('server');
    const [from, to] = [String(await findFreePort()), String(await findFreePort())];
    const tls = ['--tls-cert-file', cert, '--tls-key-file', key];
    tls.push('--tls-ca-cert-file', authority.cert);
    const source = await openForTest({ kind: 'redis', args: ['--tls-port', from, ...tls] });
    const target = await openForTest({ args: ['--tls-port', to, ...tls] });
    await say(source, 'MSET a:1 1 b:1 1 c:1 1', 'SADD a:2 x');
    await say(source, 'ACL SETUSER reader on >hunter2 ~[ab]:* +@read +multi +exec +select +info');
    await say(target, 'ACL SETUSER writer on >hunter3 ~a:* +@all -@dangerous');
    const file = join(authority.folder, 'password');
    writeFileSync(file, 'hunter2\n');
    const files = { cacert: authority.cert, cert, key };
    const args = [
      ...Object.entries(files).flatMap(([name, path]) => [
        `--${name}=${path}`,
        `--source-${name}=${path}`,
      ]),
      `--url=rediss://writer:hunter3@127.0.0.1:${to}`,
    ];
    const login = ['--source-user', 'reader', '--source-password-file', file];
    const done = await runImport(`localhost:${from}`, ...login, ...args);
    expect(done).toMatchObject({ code: 7, summary: { copied: 2 } });
    expect(done.listed).toEqual({ 'b:1': 'refused', 'c:1': 'refused' });
    const wrong = await runImport(`rediss://reader:hunter1@localhost:${from}`, ...args);
    expect(wrong).toMatchObject({ code: 1, stderr: expect.stringContaining('WRONGPASS') });
    expect(JSON.stringify([done, wrong])).not.toContain('hunter');
  });

  test('a server that does not reply gives exit code 69, and a missing pattern 64', async () => {
    const closed = `127.0.0.1:${await findFreePort()}`;
    expect((await runImport(closed, '--node', fencepost.address)).code).toBe(69);
    expect((await runImport(redis.address, '--node', closed, '--timeout', '1s')).code).toBe(69);
    expect((await runMain(['import', redis.address])).code).toBe(64);
  });
});
