import { Redis } from 'ioredis';
import { expect, onTestFinished, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { startServer } from '../../harness/server-process.ts';

/**
 * Returns a value for NODE_OPTIONS that imitates Windows, after loading the native LevelDB:
 * `process.platform` is `win32`, and syncing a folder fails with EPERM.
 */
function likeWindows({ platform = 'win32' } = {}): string {
  const code = `
    import fs from 'node:fs';
    import { createRequire, syncBuiltinESMExports } from 'node:module';
    createRequire(process.argv[1])('level');
    Object.defineProperty(process, 'platform', { value: '${platform}' });
    const refusal = Object.assign(new Error('EPERM: operation not permitted'), { code: 'EPERM' });
    const { fsync, fsyncSync } = fs;
    const isFolder = (file) => fs.fstatSync(file).isDirectory();
    fs.fsync = (file, done) => (isFolder(file) ? setImmediate(done, refusal) : fsync(file, done));
    fs.fsyncSync = (file) => {
      if (isFolder(file)) throw refusal;
      fsyncSync(file);
    };
    syncBuiltinESMExports();`;
  return `--import=data:text/javascript,${encodeURIComponent(code)}`;
}

const env = { NODE_OPTIONS: likeWindows() };

test.each(['on-loop', 'asynchronous'])(
  "with --fsync %s, the server starts new log segments although it can't sync folders",
  async (mode) => {
    const server = await startServer({ args: ['--fsync', mode], env });
    onTestFinished(async () => void (await server.stop()));
    const redis = new Redis(server.port, server.host);
    onTestFinished(() => redis.disconnect());
    const value = 'x'.repeat(256 * 1024);
    await server.whileServing(async () => {
      for (let bytes = 0; bytes < 1.2 * limits.segmentBytes; bytes += 16 * value.length) {
        const replies = await Promise.all(Array.from({ length: 16 }, () => redis.set('k', value)));
        expect(new Set(replies)).toEqual(new Set(['OK']));
      }
    });
  },
);

test('negative control: elsewhere, a failed sync of a folder stops the server', async () => {
  const started = startServer({ env: { NODE_OPTIONS: likeWindows({ platform: 'linux' }) } });
  await expect(started).rejects.toThrow('EPERM');
});

test.each([
  [['run', 'job', '--', 'echo', 'started'], "'run' doesn't work on Windows"],
  [['demo'], 'the demo needs SIGSTOP'],
])('%j refuses to start', async (args, text) => {
  const server = await startServer();
  onTestFinished(async () => void (await server.stop()));
  const result = await runFencepost(args, { env: { ...env, FENCEPOST_PORT: String(server.port) } });
  expect(result).toEqual({ code: 64, stdout: '', stderr: expect.stringContaining(text) });
});
