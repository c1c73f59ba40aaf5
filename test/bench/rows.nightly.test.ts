import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { lacks } from '../harness/requirements.ts';
import { reconnectTrial } from './reconnects.ts';
import { checkSlowDisk } from './slow-disk.ts';
import { startTarget } from './target.ts';

async function createFolder(): Promise<string> {
  const folder = await mkdtemp(join(tmpdir(), 'fencepost-rows-'));
  onTestFinished(() => rm(folder, { recursive: true, force: true }));
  return folder;
}

describe.skipIf(lacks('redis'))('the rows of --targets', () => {
  test.each([
    ['fencepost', false],
    ['fencepost', true],
    ['redis-always', true],
  ] as const)('connect all clients to a saturated %s (TLS: %s)', async (kind, usesTls) => {
    const entrant = { name: 'Fencepost', kind } as const;
    const setting = { entrant, folder: await createFolder(), scale: usesTls ? 0.03 : 0.005 };
    const trial = await reconnectTrial(setting, usesTls);
    onTestFinished(() => trial.close());
    expect((await trial.measure(1_000)).attemptCount).toBeGreaterThanOrEqual(15);
  });

  test('refuse a slow disk whose server does not wait for it', async () => {
    const server = await startTarget({ kind: 'redis-memory', folder: await createFolder() });
    onTestFinished(async () => void (await server.stop()));
    await expect(checkSlowDisk([server])).rejects.toThrow('are not delayed');
  });
});
