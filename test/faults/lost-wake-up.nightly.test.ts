import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';
import { startServer } from '../harness/server-process.ts';

const binding = join(repositoryFolder(), 'node_modules/classic-level/binding.js');

/** Holds back the job that opens LevelDB until the thread pool gets another job. */
const loseWakeUp = `
  const binding = require(${JSON.stringify(binding)});
  const { db_open: open } = binding;
  binding.db_open = async (...args) => {
    binding.db_open = open;
    await new Promise((wake) => {
      const init = (_, type) => /^(FSREQ|RANDOMBYTES)/.test(type) && wake(hook.disable());
      const hook = require('node:async_hooks').createHook({ init }).enable();
    });
    require('node:fs').writeFileSync(__dirname + '/woken', '');
    return open(...args);
  };`;

test('a server starts although the thread pool has lost a wake-up', async () => {
  const folder = await mkdtemp(join(tmpdir(), 'fencepost-test-'));
  onTestFinished(() => rm(folder, { recursive: true }));
  await writeFile(join(folder, 'hook.cjs'), loseWakeUp);
  const env = { NODE_OPTIONS: `--require ${join(folder, 'hook.cjs')}` };
  const server = await startServer({ env, startMsMax: 30_000 });
  await server.stop();
  expect(await readdir(folder)).toContain('woken');
});
