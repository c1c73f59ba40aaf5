import { execFile } from 'node:child_process';
import fs from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect, onTestFinished, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { fencepostCommand, productEnvironment, repositoryFolder } from '../harness/product.ts';
import { runMain } from '../harness/run-main.ts';
import { startServer } from '../harness/server-process.ts';
import { temporaryFolder } from '../store/temporary-folder.ts';

/* `npm run guests -- kubernetes` runs the script with the real kubectl. */

const nightly = { tags: 'nightly' };

test('the restore script asks, waits, and keeps the current users', nightly, async () => {
  const pod = temporaryFolder();
  const cwd = repositoryFolder();
  fs.mkdirSync(pod);
  fs.symlinkSync(join(cwd, 'test/deploy/kubectl.sh'), join(pod, 'kubectl'));
  fs.symlinkSync(fencepostCommand, join(pod, 'fencepost'));
  const server = await startServer();
  onTestFinished(async () => void (await server.stop()));
  const client = await Connection.open(server.port);
  await client.send('KLOCK', 'order:1', 'worker', '3600000');
  await client.send('ACL', 'SETUSER', 'retired', 'on', '>leaked');
  const file = join(pod, 'locks.backup');
  await runMain(['backup', file, '--port', `${server.port}`]);
  await client.send('CONFIG', 'SET', 'requirepass', 'secret');
  await client.send('ACL', 'DELUSER', 'retired');
  await client.send('ACL', 'SETUSER', 'app', 'on', '>password', '~app:*', '+@lock');

  const env = {
    ...productEnvironment(),
    PATH: `${pod}:${process.env.PATH}`,
    POD: pod,
    ALLOWED: 'yes',
    IMAGE: fencepostCommand,
    FENCEPOST_PORT: `${server.port}`,
    FENCEPOST_REQUIREPASS: 'secret',
  };
  const restore = (...flags: string[]) =>
    promisify(execFile)('sh', ['deploy/kubernetes-restore.sh', ...flags, 'locks', file], {
      cwd,
      env,
    });
  await expect(restore()).rejects.toThrow('add -y to agree');
  await expect(restore('-y', '-n', '')).rejects.toThrow('usage:');
  env.ALLOWED = 'no';
  await expect(restore('-y')).rejects.toThrow('a role that may get secret/locks.restore');
  Object.assign(env, { ALLOWED: 'yes', REPLICAS: '0' });
  await expect(restore('-w', '1')).rejects.toThrow(/Restore the backup's users\?.*add -y/);
  Object.assign(env, { REPLICAS: '1' });
  expect(fs.readFileSync(join(pod, 'calls'), 'utf8')).not.toContain('scale');

  expect((await restore('--yes')).stdout).toMatch(/restored .*cluster end-recovery.*Starting/s);
  expect((await restore('-w', '01')).stdout).toMatch(/Stopping.* 1s left\nrestored .*Starting/s);
  expect((await runMain(['backup', '--users', join(pod, 'data')])).stdout).toMatch(
    /^user app on .*#5e8848\w+ ~app:\* .*\+@lock\nuser default on nopass .*\n$/,
  );
});
