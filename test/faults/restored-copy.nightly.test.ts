import { cp, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { Connection, type PlainReply } from '../harness/connection.ts';
import { runFencepost } from '../harness/run-command.ts';
import { startServer } from '../harness/server-process.ts';

let folder = '';
beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-restored-'));
});
afterAll(async () => {
  await rm(folder, { recursive: true, force: true });
});

/** Returns the tokens of new locks. The clock is off, because it would hide a missing leap. */
async function tokensOf(dataFolder: string, keys: readonly string[]): Promise<PlainReply[]> {
  const server = await startServer({ dataFolder, args: ['--tokens-above', '0'] });
  const client = await Connection.open(server.port);
  await client.send('FENCEPOST', 'END-RECOVERY');
  const tokens = await client.sendAll(keys.map((key) => ['KLOCK', key, 'owner', '86400000']));
  client.close();
  await server.stop();
  return [...tokens];
}

test('`repair --restored` prevents repeated tokens, even if it runs several times', async () => {
  const original = join(folder, 'original');
  const copy = join(folder, 'copy');
  expect(await tokensOf(original, ['a'])).toEqual([1]);
  await cp(original, copy, { recursive: true });
  expect(await tokensOf(original, ['b', 'c'])).toEqual([2, 3]);

  const floor = await repair(copy);
  expect(floor).toBeGreaterThan(2 ** 40);
  const [held, first] = await tokensOf(copy, ['a', 'b']);
  expect(held).toBe(1);
  expect(first).toBeGreaterThan(floor);

  const secondFloor = await repair(copy);
  expect(secondFloor).toBeGreaterThan(Number(first));
  const [kept, second] = await tokensOf(copy, ['b', 'c']);
  expect(kept).toBe(first);
  expect(second).toBeGreaterThan(secondFloor);
});

/** Returns the number above which the command promises new tokens. */
async function repair(dataFolder: string): Promise<number> {
  const { code, stdout } = await runFencepost(['repair', '--data', dataFolder, '--restored']);
  expect(code).toBe(0);
  expect(stdout).toMatch(/KFENCE accepts.*fencepost restore FOLDER/s);
  return Number(/tokens start above (\d+)/.exec(stdout)?.[1]);
}
