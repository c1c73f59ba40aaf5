import { once } from 'node:events';
import { expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../src/index.ts';
import { findFreePort } from '../harness/free-port.ts';
import { runFencepost } from '../harness/run-command.ts';
import { runMain } from '../harness/run-main.ts';
import { startServer } from '../harness/server-process.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

test('holders whose tokens a restore has changed name the recovery', {
  timeout: 120_000,
}, async () => {
  const port = await findFreePort();
  const [original, restored] = [temporaryFolder(), temporaryFolder()];
  const old = await startServer({ port, dataFolder: original });
  onTestFinished(async () => void (await old.stop()));
  const client = new FencepostClient({ port });
  onTestFinished(() => client.close());
  const job = runFencepost([
    'run',
    '--port',
    `${port}`,
    '--ttl',
    '24s',
    'job',
    '--',
    'sleep',
    '100',
  ]);
  await expect.poll(() => client.get('job'), { timeout: 20_000 }).not.toBeNull();
  const ttlMs = 24_000;
  const generated = await client.acquire('generated', { ttlMs });
  const chosen = await client.acquire('chosen', { ttlMs, owner: 'me' });
  const losses = Promise.all([generated, chosen].map(({ signal }) => once(signal, 'abort')));

  await old.stop();
  expect(await runMain(['restore', original, '--data', restored])).toMatchObject({ code: 0 });
  const server = await startServer({ port, dataFolder: restored });
  onTestFinished(async () => void (await server.stop()));
  await losses;

  const message = expect.stringMatching(/^(?!.*another client).*recovered from a backup/s);
  expect(generated.signal.reason).toMatchObject({ reason: 'recovered', message });
  // Another process may have acquired the lock with the same owner.
  expect(chosen.signal.reason).toMatchObject({ reason: 'forced', message });
  expect([await generated.release(), await chosen.release()]).toEqual([false, false]);
  expect(await job).toMatchObject({ code: 143, stderr: message });
  expect(await client.call('DBSIZE')).toBe(0);
});
