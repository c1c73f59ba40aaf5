import { readFileSync } from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../harness/connection.ts';
import { elapse } from '../../harness/elapse.ts';
import { startServer } from '../../harness/server-process.ts';

const megabyte = 1024 * 1024;
const ttlMs = '3600000';

/** Starts a server with the young generation of the launcher. */
async function start(flags: string, args: readonly string[] = []) {
  const server = await startServer({
    args,
    env: { NODE_OPTIONS: `--max-semi-space-size=16 ${flags}` },
  });
  const connection = await Connection.open(server.port);
  onTestFinished(async () => {
    connection.close();
    await server.stop();
  });
  /** Sends the command for so many locks, and returns the distinct kinds of replies. */
  const sendForAll = async (name: string, count: number, first = 0): Promise<Set<string>> => {
    const kinds = new Set<string>();
    for (let at = first; at < first + count; at += 250) {
      const keys = Array.from({ length: 250 }, (_, offset) => `lock:${at + offset}`);
      for (const reply of await connection.sendAll(keys.map((key) => [name, key, 'me', ttlMs])))
        kinds.add(reply instanceof Error ? reply.message.slice(0, 3) : typeof reply);
    }
    return kinds;
  };
  return { server, connection, sendForAll };
}

const tokens = new Set(['number']);

/** Every lease has outlived a sweep after this time, unless the server is slow. */
const sweepMs = 5_500;

test.skipIf(process.platform !== 'linux')('renewals stay within the sizing guide', async () => {
  const count = 100_000;
  const { server, sendForAll } = await start('');
  expect(await sendForAll('KLOCK', count)).toEqual(tokens);
  await elapse(sweepMs);
  for (let round = 0; round < 4; round += 1)
    expect(await sendForAll('KEXTEND', count)).toEqual(tokens);
  const status = readFileSync(`/proc/${server.pid}/status`, 'latin1');
  const peakBytes = 1024 * Number(/^VmHWM:\s+(\d+)/m.exec(status)?.[1]);
  expect(peakBytes).toBeLessThan(250e6 + 500 * count);
});

test('a full server with a small heap replies OOM, and still renews all locks', async () => {
  const args = ['--maxmemory', `${32 * megabyte}`];
  const { connection, sendForAll } = await start('--max-old-space-size=64', args);
  let count = 0;
  while (!(await sendForAll('KLOCK', 1_000, count)).has('OOM')) count += 1_000;
  expect(count).toBeGreaterThan(50_000);
  await elapse(sweepMs);
  for (let round = 0; round < 3; round += 1)
    expect(await sendForAll('KEXTEND', count)).toEqual(tokens);
  expect(String(await connection.send('SET', 'data', 'x'.repeat(1_000)))).toMatch(/OOM/);
});
