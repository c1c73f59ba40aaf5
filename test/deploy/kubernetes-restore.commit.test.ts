import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { repositoryFolder } from '../harness/product.ts';
import { runMain } from '../harness/run-main.ts';
import { startServer } from '../harness/server-process.ts';

/* The script imports modules of the build. `npm run guests -- kubernetes` runs the whole script. */

test("the restore script reads a backup's users, without the password of requirepass", {
  tags: 'nightly',
}, async () => {
  const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-'));
  onTestFinished(() => fs.rmSync(folder, { recursive: true }));
  const server = await startServer();
  onTestFinished(async () => {
    await server.stop();
  });
  const client = await Connection.open(server.port);
  await client.send('CONFIG', 'SET', 'requirepass', 'secret');
  await client.send('ACL', 'SETUSER', 'app', 'on', '>password', '~app:*', '+@lock');
  const file = join(folder, 'backup');
  await runMain(['backup', file, '--url', `redis://:secret@127.0.0.1:${server.port}`]);

  const cwd = repositoryFolder();
  const script = fs.readFileSync(join(cwd, 'deploy/kubernetes-restore.sh'), 'utf8');
  const args = ['--input-type=module', '-e', /import \{[^']*/.exec(script)?.[0] ?? '', file];
  expect(String(execFileSync(process.execPath, args, { cwd }))).toMatch(
    /^user app on .*#5e8848\w+ ~app:\* .*\+@lock\nuser default on nopass /,
  );
});
