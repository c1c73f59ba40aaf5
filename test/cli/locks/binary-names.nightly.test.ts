import { spawnSync } from 'node:child_process';
import * as fc from 'fast-check';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, beforeEach, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { decodeText, displayText, encodeText, quoteText } from '../../../src/base/lossless-text.ts';
import { readArgument } from '../../../src/cli/arguments.ts';
import { FencepostClient } from '../../../src/index.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { RunningProcess } from '../../harness/running-process.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';
import { seedOf } from '../../seed.ts';

const seed = seedOf(25);
let server: ServerProcess;
let redis: Redis;
let client: FencepostClient;
let env: Record<string, string>;

beforeAll(async () => {
  server = await startServer();
  redis = new Redis(server.port, server.host);
  client = new FencepostClient({ port: server.port });
  env = { FENCEPOST_NODES: `${server.host}:${server.port}`, HOME: server.dataFolder };
});

afterAll(async () => {
  await client.close();
  redis.disconnect();
  await server.stop();
});

beforeEach(async () => void (await redis.flushall()));

const awkward = ['"', '\\', ' ', '-', '*', '[', '\n', '\0', '\x1b', '\u009b', '\ufffd', 'ä', '😀'];

const bytes = fc
  .array(
    fc.oneof(
      fc.integer({ min: 0, max: 255 }).map((byte) => Buffer.of(byte)),
      fc.constantFrom(...awkward).map((text) => Buffer.from(text)),
    ),
    { minLength: 1, maxLength: 8 },
  )
  .map((parts) => Buffer.concat(parts));

/** Reads a field as a program in another language does. */
function bytesOf(object: Record<string, string>, field: string): Buffer {
  const base64 = object[`${field}Base64`];
  return base64 === undefined ? Buffer.from(object[field] ?? '') : Buffer.from(base64, 'base64');
}

test('the client lists, inspects, forces, acquires and releases any name and owner', async () => {
  const property = fc.property(bytes, bytes, bytes, async (keyPrefix, name, owner) => {
    const prefixed = new FencepostClient({ port: server.port, keyPrefix });
    const key = Buffer.concat([keyPrefix, name]);
    await redis.set(key, owner, 'PX', 60_000);
    const { value: listed } = await prefixed.list().next();
    expect([listed?.name, listed?.owner].map((text) => encodeText(text ?? ''))).toEqual([
      name,
      owner,
    ]);
    expect((await prefixed.get(name))?.owner).toBe(listed?.owner);
    expect(await prefixed.force(listed?.name ?? '')).toBe(true);
    expect(await prefixed.force(name)).toBe(false);
    const lock = await prefixed.acquire(name, { ttlMs: 60_000, owner });
    expect(await redis.getBuffer(key)).toEqual(owner);
    expect([await lock.release(), await redis.dbsize()]).toEqual([true, 0]);
    await prefixed.close();
  });
  await fc.assert(property, { seed, numRuns: 60 });
});

test('--quoted-input reads every name as it is displayed', async () => {
  const property = fc.property(bytes, (name) => {
    const shown = displayText(decodeText(name)).replaceAll('\ufffd', '?');
    const expected = encodeText(decodeText(name).replaceAll('\ufffd', '?'));
    expect(encodeText(readArgument(shown, true))).toEqual(expected);
  });
  await fc.assert(property, { seed, numRuns: 2_000 });
  for (const text of ['"a', '"\\x1"', '"a"b"', '"\\q"']) {
    expect(() => readArgument(text, true)).toThrow('--quoted-input');
  }
});

test('the command line lists, watches, inspects and forces any name and owner', async () => {
  const names = (await fc.sample(bytes, { seed, numRuns: 40 })).map((name) => name.toString('hex'));
  const locks = [...new Set(['', ...names])].map((hex) => ({
    name: Buffer.from(hex, 'hex'),
    owner: Buffer.from(`ff${hex}`, 'hex'),
  }));
  const command = [process.execPath, fencepostCommand, 'watch', '--json'];
  const watcher = new RunningProcess({ command, env });
  onTestFinished(async () => void (await watcher.end('SIGKILL')));
  const timeout = 20_000;
  await expect.poll(() => redis.pubsub('CHANNELS'), { timeout }).toHaveLength(1);
  for (const { name, owner } of locks) await redis.set(name, owner, 'PX', 600_000);
  const pairsIn = (output: string) =>
    output
      .split('\n')
      .filter((line) => line.endsWith('}'))
      .map((line) => JSON.parse(line))
      .map(
        (lock) =>
          `${bytesOf(lock, 'resource').toString('hex')} ${bytesOf(lock, 'owner').toString('hex')}`,
      )
      .sort();
  const expected = locks
    .map(({ name, owner }) => `${name.toString('hex')} ${owner.toString('hex')}`)
    .sort();
  await expect.poll(() => pairsIn(watcher.output), { timeout }).toEqual(expected);
  const json = (await runFencepost(['locks', '--json'], { env })).stdout;
  expect(pairsIn(json)).toEqual(expected);
  expect(json).not.toMatch(/\\udc|[\x7f-\x9f]/);

  const table = (await runFencepost(['locks'], { env })).stdout;
  expect(table.replaceAll('\n', '')).not.toMatch(/\p{Cc}/u);
  const rows = table.trimEnd().split('\n').slice(1);
  const shown = rows.map((row) => /^"(?:[^"\\]|\\.)*"|^.*?(?= {2})/.exec(row)?.[0] ?? '');
  expect(new Set(shown).size).toBe(locks.length);
  // A shell can't distinguish U+FFFD from bytes that were lost.
  const words = shown.map((name) =>
    (name.startsWith('"') ? name : quoteText(name)).replaceAll('\ufffd', '\\xef\\xbf\\xbd'),
  );
  const run = async (verb: string) => {
    const input = words.map((word) => `${verb} ${word}\n`).join('');
    return await runFencepost(['shell', '--quoted-input', '--json'], { env, input });
  };
  expect(pairsIn((await run('get')).stdout)).toEqual(expected);
  expect(await run('force')).toMatchObject({ code: 0, stderr: '' });
  expect(await redis.dbsize()).toBe(0);
});

test('call sends and shows bytes', async () => {
  const args = ['call', '--quoted-input', 'ECHO', '"\\xff\\x00\\n"'];
  expect((await runFencepost(args, { env })).stdout).toBe('"\\xff\\x00\\n"\n');
});

test.each(['lock "$name"', 'run job echo "$name"'])(
  "an argument that isn't UTF-8 is refused: %s",
  async (words) => {
    const script = `name=$(printf 'caf\\351'); "$0" "$1" ${words}`;
    const options = { env: { ...process.env, ...env }, encoding: 'utf8' } as const;
    const result = spawnSync('sh', ['-c', script, process.execPath, fencepostCommand], options);
    expect(result).toMatchObject({ status: 64, stdout: '' });
    expect(result.stderr).toMatch(/use --quoted-input.*of a job into a script/);
    expect(await redis.dbsize()).toBe(0);
  },
);

test('the shell names the encoding of a script that it cannot read', async () => {
  const { code, stderr } = await runFencepost(['shell'], { env, input: '\ufffdg\0e\0t\0\n' });
  expect([code, stderr]).toEqual([64, expect.stringContaining("isn't UTF-8")]);
});

test('force releases a lock with the most holders that it can have', async () => {
  const owners = Array.from({ length: limits.holderCountMax }, (_, at) =>
    Buffer.of(255, at >> 8, at),
  );
  await Promise.all(owners.map((owner) => redis.call('KLOCK', 'many', owner, 600_000, 'SHARED')));
  const result = await runFencepost(['force', 'many', '--reason', 'owner'], { env });
  expect(result).toEqual({ code: 0, stdout: "released 'many'\n", stderr: '' });
  expect(await redis.exists('many')).toBe(0);
});
