import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { findFailure, lacks } from '../../../test/harness/requirements.ts';
import type { Form } from '../form.ts';
import { long, Node } from '../node.ts';
import { prepare } from './form.ts';

/* Gives the driver a file as `/proc/uptime`, which advances while its monotonic clock doesn't. */

const withUptime = ['unshare', '-rm', 'sh', '-c', 'mount --bind "$0" /proc/uptime && exec "$@"'];
const lacksMounts = lacks('namespaces', () =>
  findFailure([...withUptime, '/dev/null', 'true'], 'it needs unshare'),
);

describe.skipIf(lacksMounts).each(prepare())('a suspended holder in $title', (form) => {
  test('is woken by its loss, although its job checks nothing', async () => {
    const { holder, node, suspend } = await startHolder(form);
    node.signal('SIGSTOP');
    suspend(long.ttlMs);
    expect(await holder.lost).toBe(true);
  });

  test('extends its lease if that has become due', async () => {
    const { holder, node, suspend } = await startHolder(form);
    const owner = String((await holder.grant)?.owner);
    expect(await node.ask('KEXTEND', 'app:job', owner, '100000')).toBeTruthy();
    suspend(long.ttlMs / 2);
    await expect.poll(() => node.ask('PTTL', 'app:job')).toBeGreaterThan(100_000);
    expect(await holder.end('finish')).toBe('ok');
  });
});

async function startHolder(form: Form) {
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-java-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const file = join(folder, 'uptime');
  writeFileSync(file, '1000.00 0.00\n');
  const node = await Node.start({ ...form, command: [...withUptime, file, ...form.command] });
  const holder = (await node.open()).hold('app:job', long);
  await holder.token;
  expect((await holder.write())?.isLost).toBe(false);
  const suspend = (ms: number): void =>
    writeFileSync(file, String(1_000 + ms / 1_000), { flag: 'r+' });
  return { holder, node, suspend };
}
