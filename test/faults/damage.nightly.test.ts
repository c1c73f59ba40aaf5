import { cp, mkdtemp, readdir, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { messageOf } from '../../src/base/errors.ts';
import { Connection, type PlainReply } from '../harness/connection.ts';
import { findFreePort } from '../harness/free-port.ts';
import { Prng } from '../harness/prng.ts';
import { runFencepost } from '../harness/run-command.ts';
import { startServer } from '../harness/server-process.ts';
import { numberFromEnvironment, seedOf } from '../seed.ts';

/*
 * When a server stops gracefully, it records the exact end of its log, so any changed or missing
 * byte can be distinguished from an incomplete write. After such damage, the next start must either
 * fail with an error that names the position or, if the damaged bytes are unused, serve exactly the
 * previous state.
 */

const damageCount = numberFromEnvironment('FENCEPOST_DAMAGES', 20);
/** A server is started on each copy. This can take seconds on a busy machine. */
const damageMsMax = 10_000;
const leaseCount = 300;
const keys = Array.from({ length: leaseCount }, (_, number) => `kept:${number}`);

let folder = '';
let intact = '';
let acknowledged: readonly PlainReply[] = [];
let logFile = '';
let usedBytes = 0;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-damage-'));
  intact = join(folder, 'intact');
  const server = await startServer({ dataFolder: intact });
  const client = await Connection.open(server.port);
  for (const key of keys) await client.send('KLOCK', key, `owner-of-${key}`, '86400000');
  acknowledged = await readAll(client);
  client.close();
  server.signal('SIGTERM');
  await server.ended();
  const files = (await filesOf(intact)).filter((file) => file.endsWith('.log'));
  const ofLog = files.filter((file) => relative(intact, file).startsWith('log'));
  [logFile = ''] = ofLog.sort().map((file) => relative(intact, file));
  usedBytes = lastUsedByte(await readFile(join(intact, logFile)));
});
afterAll(async () => {
  await rm(folder, { recursive: true, force: true });
});

describe('after damage to the log of a stopped server', () => {
  test('startup reports the position of the damage, or the state is unchanged', {
    timeout: damageCount * damageMsMax,
  }, async () => {
    const prng = new Prng(seedOf());
    let refused = 0;
    for (let count = 0; count < damageCount; count += 1) {
      const { copy, change } = await damagedCopy(prng, [logFile]);
      const outcome = await startOn(copy);
      const isFlip = change.includes('flipped');
      if (outcome.kind === 'refused') {
        refused += 1;
        expect(outcome.text, change).toMatch(/\.log\b/);
        expect(outcome.text, change).toMatch(/\d+/);
        expect(outcome.text, change).toMatch(/fencepost repair/);
      } else {
        expect(outcome.seen, `${change}: ${differenceOf(outcome.seen)}`).toEqual(acknowledged);
      }
      if (isFlip) expect(outcome.kind, change).toBe('refused');
      await rm(copy, { recursive: true });
    }
    expect(refused).toBeGreaterThan(damageCount / 2);
  });

  test('the same applies to all other files in the data folder', {
    timeout: damageCount * damageMsMax,
  }, async () => {
    const prng = new Prng(seedOf());
    const names = (await filesOf(intact)).map((file) => relative(intact, file));
    for (let count = 0; count < damageCount; count += 1) {
      const { copy, change } = await damagedCopy(prng, names);
      const outcome = await startOn(copy);
      if (outcome.kind === 'refused') expect(outcome.text, change).toContain(copy);
      else expect(outcome.seen, `${change}: ${differenceOf(outcome.seen)}`).toEqual(acknowledged);
      await rm(copy, { recursive: true });
    }
  });

  test('`fencepost repair` repairs the log after confirmation', async () => {
    const copy = join(folder, 'to-repair');
    await cp(intact, copy, { recursive: true });
    const place = Math.floor(usedBytes / 2);
    await flip(join(copy, logFile), place, 0);
    expect((await startOn(copy)).kind).toBe('refused');

    const asked = await runFencepost(['repair', '--data', copy], { input: 'no\n' });
    expect(asked.stdout + asked.stderr).toMatch(/lost|cut/i);
    expect((await startOn(copy)).kind).toBe('refused');

    const repaired = await runFencepost(['repair', '--data', copy, '--yes']);
    expect(repaired.code, repaired.stderr).toBe(0);
    const outcome = await startOn(copy);
    if (outcome.kind === 'refused') throw new Error(outcome.text);
    // The server has kept exactly the leases from before the damaged position.
    const kept = outcome.seen.filter((reply) => reply !== null);
    expect(kept.length).toBeGreaterThan(0);
    expect(kept).toEqual(acknowledged.slice(0, kept.length));
  });
});

type StartOutcome =
  | { readonly kind: 'refused'; readonly text: string }
  | { readonly kind: 'served'; readonly seen: readonly PlainReply[] };

/**
 * Starts a server on the folder. Returns the content of its keys, or the error if it doesn't start.
 */
async function startOn(dataFolder: string): Promise<StartOutcome> {
  const port = await findFreePort();
  try {
    const server = await startServer({ dataFolder, port });
    const client = await Connection.open(server.port);
    const seen = await readAll(client);
    client.close();
    await server.stop();
    return { kind: 'served', seen };
  } catch (failure) {
    const text = messageOf(failure);
    expect(text).not.toMatch(/^\s+at .*:\d+:\d+\)?$/m);
    expect(text).toMatch(/the process exited/);
    return { kind: 'refused', text };
  }
}

/** Returns the owner and token of each key, without the remaining time. */
async function readAll(client: Connection): Promise<readonly PlainReply[]> {
  const replies = await client.sendAll(keys.map((key) => ['KGET', key]));
  return replies.map((reply) => (Array.isArray(reply) ? reply.slice(0, 4).join(' ') : null));
}

function differenceOf(seen: readonly PlainReply[]): string {
  const missing = keys.filter((_, at) => seen[at] !== acknowledged[at]);
  return `${missing.length} leases differ from the acknowledged ones`;
}

/** Copies the intact folder, and flips a bit in one file or truncates it. */
async function damagedCopy(
  prng: Prng,
  names: readonly string[],
): Promise<{ readonly copy: string; readonly change: string }> {
  const copy = await mkdtemp(join(folder, 'copy-'));
  await cp(intact, copy, { recursive: true });
  const name = prng.pick(names);
  const file = join(copy, name);
  const bytes = name === logFile ? usedBytes : (await stat(file)).size;
  if (bytes === 0) return { copy, change: `left ${name} empty` };
  const place = prng.below(bytes);
  if (prng.oneIn(3)) {
    await truncate(file, place);
    return { copy, change: `cut ${name} to ${place} bytes of ${bytes}` };
  }
  const bit = prng.below(8);
  await flip(file, place, bit);
  return { copy, change: `flipped bit ${bit} of byte ${place} of ${bytes} in ${name}` };
}

async function flip(file: string, place: number, bit: number): Promise<void> {
  const bytes = await readFile(file);
  bytes[place] = (bytes[place] ?? 0) ^ (1 << bit);
  await writeFile(file, bytes);
}

/** Returns the length of the data in a segment. Segments are preallocated and filled with zeros. */
function lastUsedByte(bytes: Buffer): number {
  let length = bytes.length;
  while (length > 0 && bytes[length - 1] === 0) length -= 1;
  return length;
}

async function filesOf(path: string): Promise<string[]> {
  const entries = await readdir(path, { withFileTypes: true, recursive: true });
  return entries
    .filter((entry) => entry.isFile() && entry.name !== 'LOCK')
    .map((entry) => join(entry.parentPath, entry.name))
    .sort();
}
