import fs from 'node:fs';
import path from 'node:path';
import { PassThrough } from 'node:stream';
import { text as textOf } from 'node:stream/consumers';
import { describe, expect, test } from 'vitest';
import { repair } from '../../../src/cli/operate/repair.ts';
import { indexOf, replicaIdOf, termOf } from '../../../src/raft/types.ts';
import { slotBytes } from '../../../src/store/identity.ts';
import type { StoreOptions } from '../../../src/store/types.ts';
import {
  append,
  appended,
  openStore,
  rowsOf,
  segmentPath,
  summarize,
} from '../../store/sample-log.ts';
import { temporaryFolder } from '../../store/temporary-folder.ts';

interface Run {
  readonly code: number;
  readonly text: string;
}

async function run(
  folder: string,
  given: { readonly yes?: boolean; readonly restored?: boolean; readonly answer?: string } = {},
): Promise<Run> {
  const output = new PassThrough();
  const input: PassThrough & { isTTY?: boolean } = new PassThrough();
  if (given.answer !== undefined) {
    input.isTTY = true;
    input.end(`${given.answer}\n`);
  }
  const { yes = false, restored = false } = given;
  const code = await repair({ folder, input, output, yes, restored });
  return { code, text: await textOf(output.end()) };
}

/**
 * Writes entries 1 to 9 for partition 0, each in its own record, with a checkpoint at index 3. Also
 * writes a small partition 1.
 */
async function writeData(
  folder: string,
  create?: NonNullable<StoreOptions['create']>,
): Promise<void> {
  const options = { folder, segmentBytes: 600, mode: 'on-loop' } as const;
  const store = await openStore({ ...options, ...(create && { create }) });
  const hardState = { term: termOf(2), votedFor: replicaIdOf(5) };
  await appended(store, { ...append({ partition: 1, first: 1, last: 2 }), hardState });
  for (let index = 1; index <= 9; index += 1) {
    await appended(store, append({ first: index, last: index }));
  }
  await store.checkpoint({
    partition: 0,
    index: indexOf(3),
    term: termOf(1),
    timeMs: 1,
    meta: Buffer.from('meta'),
    changes: [[Buffer.from('k'), Buffer.from('v')]],
  });
  await store.close();
}

function change(folder: string, text: string): string {
  const names = fs.readdirSync(path.join(folder, 'log'));
  for (const name of names) {
    const file = path.join(folder, 'log', name);
    const bytes = fs.readFileSync(file);
    const at = bytes.indexOf(text);
    if (at < 0) continue;
    bytes[at] = 0x51;
    fs.writeFileSync(file, bytes);
    return file;
  }
  throw new Error(`${text} is in no segment`);
}

function treeOf(folder: string): Record<string, string> {
  const names = fs.readdirSync(folder, { recursive: true, encoding: 'utf8' });
  const files = names.filter((name) => name.startsWith('log/') || name === 'identity');
  return Object.fromEntries(
    files.map((name) => [name, fs.readFileSync(path.join(folder, name)).toString('base64')]),
  );
}

describe('fencepost repair', () => {
  test("doesn't change an undamaged folder", async () => {
    const folder = temporaryFolder();
    await writeData(folder);
    const before = treeOf(folder);
    const { code, text } = await run(folder, { yes: true });
    expect(text).toContain('No damage found');
    expect(code).toBe(0);
    expect(treeOf(folder)).toEqual(before);
  });

  test('keeps tokens on the clock through a second --restored', async () => {
    const folder = temporaryFolder();
    await writeData(folder);
    const copy = path.join(temporaryFolder(), 'copy');
    fs.cpSync(folder, copy, { recursive: true });
    const tokenOf = async (data: string) =>
      Number(/above (\d+)/.exec((await run(data, { restored: true })).text)?.[1]);
    const tokens = [await tokenOf(folder), await tokenOf(folder), await tokenOf(folder)];
    // Less than a minute of the clock, where a further leap would be 50 days.
    const spread = Math.max(...tokens) - (await tokenOf(copy));
    expect(spread).toBeLessThan(15_000_000);
    expect(tokens).toEqual(tokens.toSorted((one, other) => one - other));
  });

  test('rejects --restored for a cluster node', async () => {
    const folder = temporaryFolder();
    const peers = new Map([[2, '127.0.0.1:1']]);
    await (
      await openStore({ folder, create: { clusterId: 'ab'.repeat(16), nodeId: 1, peers } })
    ).close();
    const before = treeOf(folder);
    const { code, text } = await run(folder, { restored: true });
    expect(text).toContain('start the node with --node-id and --peers');
    expect(code).toBe(1);
    expect(treeOf(folder)).toEqual(before);
  });

  test('lists damage and lost entries, and changes nothing without confirmation', async () => {
    const folder = temporaryFolder();
    await writeData(folder);
    const file = change(folder, 'payload 6');
    const before = treeOf(folder);
    const { code, text } = await run(folder);
    expect(code).toBe(1);
    expect(text).toContain(`Damaged: ${file} is damaged at byte`);
    expect(text).toMatch(/partition 0: kept up to index 5 .*LOST: entries 6 to 9 \(4\)/);
    expect(text).toMatch(/partition 1: kept up to index 2 .*no entry is known to be lost/);
    expect(text).toMatch(/4 records after the damage are readable/);
    expect(text).toContain('partition 0 entry 8');
    expect(text).toContain('Use --yes');
    expect(treeOf(folder)).toEqual(before);
  });

  test('truncates the log only after confirmation', async () => {
    const folder = temporaryFolder();
    await writeData(folder);
    change(folder, 'payload 6');
    const before = treeOf(folder);
    for (const answer of ['', 'yes', 'no', 'Cut!']) {
      const { code, text } = await run(folder, { answer });
      expect(code).toBe(1);
      expect(text).toContain('Nothing was changed.');
      expect(treeOf(folder)).toEqual(before);
    }
    expect((await run(folder, { answer: 'cut' })).code).toBe(0);
    expect(treeOf(folder)).not.toEqual(before);
  });

  test('truncates the log after the last valid record, and keeps the removed part', async () => {
    const folder = temporaryFolder();
    await writeData(folder);
    change(folder, 'payload 6');
    const { code, text } = await run(folder, { yes: true });
    expect(text).toContain('Done.');
    expect(code).toBe(0);
    const side = fs.readdirSync(path.join(folder, 'cut-2'));
    const kept = side.map((name) => fs.readFileSync(path.join(folder, 'cut-2', name)).toString());
    expect(kept.join('')).toContain('payload 8');
    expect(kept.join('')).toContain('payload 9');
    const store = await openStore({ folder });
    expect(store.identity).toMatchObject({ incarnation: 2 });
    expect(store.identity.lostToken).toBeGreaterThan(2 ** 40);
    const recovered = store.recovered.get(0);
    expect(recovered?.entries.map(({ index }) => index)).toEqual([4, 5]);
    expect(await rowsOf(recovered)).toEqual(['k=v']);
    expect(summarize(store.recovered.get(1))).toMatchObject({ term: 2, votedFor: 5 });
    await appended(store, append({ first: 6, last: 7, term: 3 }));
    await store.close();
    expect((await run(folder)).text).toContain('No damage found');
    const again = await openStore({ folder });
    expect(again.recovered.get(0)?.entries.map(({ index, term }) => [index, term])).toEqual([
      [4, 1],
      [5, 1],
      [6, 3],
      [7, 3],
    ]);
    await again.close();
  });

  test('continues from the checkpoint if the log is damaged before it', async () => {
    const folder = temporaryFolder();
    await writeData(folder);
    change(folder, 'payload 2');
    const { code, text } = await run(folder, { yes: true });
    expect(text).toMatch(
      /partition 0: kept up to index 3 \(checkpoint at 3\), LOST: entries 4 to 9/,
    );
    expect(code).toBe(0);
    const store = await openStore({ folder });
    expect(summarize(store.recovered.get(0))).toMatchObject({ checkpoint: 3, entries: [] });
    await appended(store, append({ first: 4, last: 4 }));
    await store.close();
  });

  test.each([1, 2])('repairs the log if segment %s is missing', async (sequence) => {
    const folder = temporaryFolder();
    await writeData(folder);
    fs.rmSync(segmentPath(folder, sequence));
    expect((await run(folder, { yes: true })).code).toBe(0);
    const store = await openStore({ folder });
    expect(store.recovered.get(0)?.checkpoint?.index).toBe(3);
    await appended(store, append({ first: sequence === 1 ? 4 : nextOf(store), last: 20 }));
    await store.close();
    await (await openStore({ folder })).close();

    function nextOf(opened: { readonly recovered: typeof store.recovered }): number {
      return (opened.recovered.get(0)?.entries.at(-1)?.index ?? 3) + 1;
    }
  });

  test('continues from the checkpoint if the entries directly after it are missing', async () => {
    const folder = temporaryFolder();
    await writeData(folder);
    const last = change(folder, 'payload 4');
    for (let at = 1; segmentPath(folder, at) <= last; at += 1) fs.rmSync(segmentPath(folder, at));
    // The identity file would show that the first segment is missing.
    fs.rmSync(path.join(folder, 'identity'));
    await expect(openStore({ folder })).rejects.toMatchObject({ code: 'DATA_DAMAGED' });
    expect(await run(folder, { yes: true })).toMatchObject({ code: 0 });
    const store = await openStore({ folder });
    expect(summarize(store.recovered.get(0))).toMatchObject({ checkpoint: 3, entries: [] });
    expect(store.identity.lostToken).toBeGreaterThan(0);
    await store.close();
  });

  test('rebuilds the identity file from the log if it is unreadable', async () => {
    const folder = temporaryFolder();
    const create = { clusterId: 'cd'.repeat(16), nodeId: 1 };
    const first = await openStore({ folder, create });
    await appended(first, append({ first: 1, last: 3 }));
    await first.close();
    fs.writeFileSync(path.join(folder, 'identity'), Buffer.alloc(2 * slotBytes, 1));
    const { code, text } = await run(folder, { yes: true });
    expect(text).toContain('A new identity file will be written');
    expect(code).toBe(0);
    const store = await openStore({ folder });
    expect(store.identity).toMatchObject({ ...create, incarnation: 2 });
    expect(store.identity.lostToken).toBeGreaterThan(2 ** 40);
    expect(store.recovered.get(0)?.entries).toHaveLength(3);
    await store.close();
  });

  test("doesn't truncate the log if the state database is missing", async () => {
    const folder = temporaryFolder();
    await writeData(folder);
    fs.rmSync(path.join(folder, 'state'), { recursive: true });
    const before = treeOf(folder);
    const { code, text } = await run(folder, { yes: true });
    expect(code).toBe(1);
    expect(text).toContain('expected the checkpoint at index 3');
    expect(text).toContain('fencepost restore');
    expect(treeOf(folder)).toEqual(before);
  });

  test("doesn't change the folder of a cluster node", async () => {
    const clusterId = 'c'.repeat(32);
    const peers = new Map([1, 2, 3].map((id) => [id, `127.0.0.1:1738${id}`]));
    for (const { nodeId, loses } of [
      { nodeId: 1, loses: 'an entry' },
      { nodeId: 2, loses: 'an entry' },
      { nodeId: 2, loses: 'its identity' },
    ]) {
      const folder = temporaryFolder();
      await writeData(folder, { clusterId, nodeId, peers });
      if (loses === 'an entry') change(folder, 'payload 7');
      else fs.rmSync(path.join(folder, 'identity'));
      const before = treeOf(folder);
      const { code, text } = await run(folder, { yes: true });
      expect(code).toBe(1);
      expect(text).toContain(`node ${nodeId} of a cluster and was not changed`);
      expect(text).toContain('with --node-id and --peers');
      expect(treeOf(folder)).toEqual(before);
    }
  });

  test('keeps the incarnation of the only node of a cluster', async () => {
    const folder = temporaryFolder();
    const peers = new Map([[1, '127.0.0.1:17381']]);
    await writeData(folder, { clusterId: 'c'.repeat(32), nodeId: 1, peers });
    for (const [cuts, lost] of [[1, 'payload 8'] as const, [2, 'payload 6'] as const]) {
      change(folder, lost);
      const { code, text } = await run(folder, { yes: true });
      expect(code, text).toBe(0);
      expect(text).toContain(`cut-${cuts + 1}`);
      const store = await openStore({ folder });
      expect(store.identity).toMatchObject({ nodeId: 1, incarnation: 1, peers });
      expect(store.identity.lostToken).toBeGreaterThan(cuts * 2 ** 40);
      await store.close();
    }
  });

  test('rejects a folder that is in use or contains no data', async () => {
    const folder = temporaryFolder();
    await expect(run(folder, { yes: true })).rejects.toThrow('is not a data folder');
    expect(fs.existsSync(folder)).toBe(false);
    const store = await openStore({ folder });
    const busy = run(folder, { yes: true });
    await expect(busy).rejects.toThrow('another process has the data folder');
    await store.close();
  });

  test('repairs the log wherever a single byte is corrupted', async () => {
    const whole = temporaryFolder();
    await writeData(whole);
    const file = segmentPath(whole, 1);
    const { length } = fs.readFileSync(file);
    const folder = temporaryFolder();
    for (let offset = 0; offset < length; offset += 41) {
      fs.cpSync(whole, folder, { recursive: true });
      const bytes = fs.readFileSync(segmentPath(folder, 1));
      bytes[offset] = (bytes[offset] ?? 0) ^ 0x20;
      fs.writeFileSync(segmentPath(folder, 1), bytes);
      const { code, text } = await run(folder, { yes: true });
      expect(code, text).toBe(0);
      const store = await openStore({ folder });
      expect(await rowsOf(store.recovered.get(0))).toEqual(['k=v']);
      await store.close();
      fs.rmSync(folder, { recursive: true });
    }
  });
});
