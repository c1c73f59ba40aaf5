import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { findFreePort } from '../harness/free-port.ts';
import { buildRelease, isInHistory } from '../harness/release-build.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

test.skipIf(!isInHistory('16c10793'))(
  'during an upgrade, a secret file with a comment works, and rules for missing commands wait',
  async () => {
    const folder = mkdtempSync(join(tmpdir(), 'fencepost-upgrade-files-'));
    const nodes: ServerProcess[] = [];
    onTestFinished(async () => {
      await Promise.all(nodes.map((node) => node.end('SIGKILL')));
      rmSync(folder, { recursive: true });
    });
    const secret = join(folder, 'secret');
    writeFileSync(secret, '# Managed by Ansible\n0123456789abcdef\n');
    const peers = `1=127.0.0.1:${await findFreePort()},2=127.0.0.1:${await findFreePort()}`;
    const port = await findFreePort();
    const start = async (at: number, build?: string): Promise<void> => {
      await nodes[at]?.stop();
      const args = ['--node-id', `${at + 1}`, '--peers', peers, '--cluster-secret-file', secret];
      const dataFolder = join(folder, `${at}`);
      nodes[at] = await startServer({
        args,
        dataFolder,
        ...(at === 0 && { port }),
        ...(build && { build }),
      });
    };
    const ask = async (...args: readonly string[]): Promise<string> => {
      const connection = await Connection.open(port);
      return String(await connection.send(...args).finally(() => connection.close()));
    };
    const replyTo = (...args: readonly string[]) =>
      expect.poll(() => ask(...args), { timeout: 60_000, interval: 200 });

    const release = await buildRelease('16c10793');
    const created = replyTo('FENCEPOST', 'INIT').not.toMatch(/TRYAGAIN/);
    await Promise.all([start(0, release), start(1, release), created]);
    await replyTo('SET', 'a', 'b').toBe('OK');

    await start(0);
    await replyTo('SET', 'a', 'c').toBe('OK');
    // The words depend on which node leads.
    await replyTo('ACL', 'SETUSER', 'a', '-debug').toMatch(/upgrade all nodes|Unknown command/);

    await start(1);
    await replyTo('ACL', 'SETUSER', 'a', '-debug').toBe('OK');
  },
);
