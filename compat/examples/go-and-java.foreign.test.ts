import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { findFailure, lacks } from '../../test/harness/requirements.ts';
import { type Form, prepareGo, prepareJava } from './forms.ts';
import { long, Node } from './node.ts';

/* Has the contract's cases that need the way in which the files for Go and Java work. */

const forms = [...prepareGo(), ...prepareJava()];
const withUptime = ['unshare', '-rm', 'sh', '-c', 'mount --bind "$0" /proc/uptime && exec "$@"'];
const lacksMounts = lacks('namespaces', () =>
  findFailure([...withUptime, '/dev/null', 'true'], 'it needs unshare'),
);

describe.skipIf(lacksMounts).each(forms)('a suspended holder in $title', (form) => {
  test('sees its loss at its first check', async () => {
    const { holder, node, suspend } = await startHolder(form);
    node.signal('SIGSTOP');
    suspend(long.ttlMs);
    expect((await holder.write())?.isLost).toBe(true);
  });

  test('is woken by its loss', async () => {
    const { holder, node, suspend } = await startHolder(form);
    node.signal('SIGSTOP');
    suspend(long.ttlMs);
    expect(await holder.lost).toBe(true);
  });

  test('extends its lease if that has become due', async () => {
    const { holder, node, suspend } = await startHolder(form);
    expect(await node.ask('KEXTEND', 'app:job', await ownerOf(node), '100000')).toBeTruthy();
    suspend(long.ttlMs / 2);
    await expect.poll(() => node.ask('PTTL', 'app:job')).toBeGreaterThan(100_000);
    expect(await holder.end('finish')).toBe('ok');
  });
});

describe.each(forms)('a caller in $title', (form) => {
  test('can wait for the longest duration of Go', async () => {
    const node = await Node.start(form);
    await node.take('app:job');
    const waiter = (await node.open()).hold('app:job', { ...long, waitMs: 9_223_372_036_854 });
    await node.untilWaiting(1);
    await node.free('app:job');
    expect(await waiter.token.then(() => waiter.end('finish'))).toBe('ok');
  });

  test('locks a name with spaces, line breaks and other alphabets', async () => {
    const node = await Node.start(form);
    const name = 'app:Größe 日本\r\nKPOLL';
    const holder = (await node.open()).hold(name, long);
    await holder.token;
    const script = "return redis.call('EXISTS', KEYS[1])";
    const bytes = Buffer.from(name).toString('latin1');
    expect(await node.ask('EVAL', script, '1', bytes)).toBe(1);
    expect(await holder.end('finish')).toBe('ok');
    await node.expectClean();
  });
});

/** Gives the driver a file as `/proc/uptime`, which advances while its monotonic clock doesn't. */
async function startHolder(form: Form) {
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-examples-'));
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

async function ownerOf(node: Node): Promise<string> {
  return String(await node.ask('GET', 'app:job'));
}
