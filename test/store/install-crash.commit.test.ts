import { describe, expect, test } from 'vitest';
import { indexOf, replicaIdOf, termOf } from '../../src/raft/types.ts';
import type { KeyAndValue } from '../../src/store/platform.ts';
import type { Store } from '../../src/store/store.ts';
import type { StoreMode } from '../../src/store/types.ts';
import { Prng } from '../harness/prng.ts';
import { seedOf } from '../seed.ts';
import { FailingDisk } from './failing-disk.ts';
import { append, appended, openStore, rowsOf, summarize } from './sample-log.ts';

/*
 * Simulates a power loss at every disk and database call while a snapshot is staged and installed.
 * Afterwards, the store must contain either the old or the new state, and always the new one if
 * `install` had resolved. `FENCEPOST_SEED=n npx vitest run test/store/install-crash.commit.test.ts`
 * repeats a run.
 */
const seed = seedOf();

/** Indexes of the snapshot. The log has a checkpoint at index 2 and entries up to index 6. */
const places = { 'inside the log': 5, 'beyond the log': 20 } as const;

const rowsBefore = { a: '1', b: '2', c: '3' };
const rowsAfter = { b: 'two', d: 'four', e: 'five', f: 'six' };

interface World {
  readonly disk: FailingDisk;
  readonly prng: Prng;
  readonly mode: StoreMode;
  /** Index of the snapshot. */
  readonly index: number;
}

function pairs(rows: Record<string, string>): KeyAndValue[] {
  return Object.entries(rows).map(([key, value]) => [Buffer.from(key), Buffer.from(value)]);
}

function texts(rows: Record<string, string>): string[] {
  return Object.entries(rows).map(([key, value]) => `${key}=${value}`);
}

function open({ disk, mode }: World, failCall = 0): Promise<Store> {
  const platform = disk.start();
  disk.failCall = failCall;
  return openStore({
    ...platform,
    mode,
    // Segments have room for one or two records, so the log's restart is often the first in one.
    segmentBytes: 700,
    onFailure: () => undefined,
  });
}

async function prepare(world: World): Promise<void> {
  const store = await open(world);
  await appended(store, append({ first: 1, last: 6 }), append({ partition: 1, first: 1, last: 3 }));
  await store.checkpoint({
    partition: 0,
    index: indexOf(2),
    term: termOf(1),
    timeMs: 1002,
    meta: Buffer.from('before'),
    changes: pairs(rowsBefore),
  });
  await store.close();
}

interface Progress {
  voted: boolean;
  installed: boolean;
  appendedAfter: boolean;
  /** The last durable index of another partition, which is written at the same time. */
  neighbour: number;
}

async function stageAndInstall(store: Store, index: number, meanwhile = () => {}): Promise<void> {
  const stage = await store.stageSnapshot(0);
  const rows = pairs(rowsAfter);
  await stage.add(rows.slice(0, 3));
  meanwhile();
  await stage.add(rows.slice(3));
  meanwhile();
  const meta = Buffer.from('after');
  const place = { index: indexOf(index), term: termOf(3), timeMs: 1000 + index, meta };
  const installed = stage.install(place);
  meanwhile();
  const floor = store.saveFloor();
  meanwhile();
  await Promise.all([installed, floor]);
}

/** Installs the snapshot and appends entries after it, until the power loss. */
async function live(store: Store, index: number, progress: Progress): Promise<void> {
  const hardState = { term: termOf(3), votedFor: replicaIdOf(9) };
  store.append([{ partition: 0, hardState, entries: [] }], () => {
    progress.voted = true;
  });
  let next = 4;
  await stageAndInstall(store, index, () => {
    const last = next++;
    store.append([append({ partition: 1, first: last, last })], () => {
      progress.neighbour = last;
    });
  });
  progress.installed = true;
  store.append([append({ first: index + 1, last: index + 2, term: 3 })], () => {
    progress.appendedAfter = true;
  });
  await store.saveFloor();
  for (let turn = 0; turn < 30; turn += 1) await new Promise((resolve) => setImmediate(resolve));
}

async function verify(world: World, store: Store, progress: Progress): Promise<boolean> {
  const { index } = world;
  const recovered = store.recovered.get(0);
  const { term, checkpoint, entries } = summarize(recovered);
  const context = JSON.stringify({ progress, term, checkpoint, entries });
  if (progress.voted) expect(term, context).toBe(3);
  const installed = checkpoint === index;
  if (progress.installed) expect(installed, context).toBe(true);
  expect(await rowsOf(recovered), context).toEqual(texts(installed ? rowsAfter : rowsBefore));
  expect(recovered?.checkpoint?.meta.toString()).toBe(installed ? 'after' : 'before');
  const found = entries.map((text) => text.split(' ')[0]);
  const whole = installed ? [`${index + 1}/3`, `${index + 2}/3`] : ['3/1', '4/1', '5/1', '6/1'];
  if (installed && !progress.appendedAfter && found.length === 0) whole.length = 0;
  expect(found, context).toEqual(whole);
  if (!installed) expect(checkpoint, context).toBe(2);
  const neighbours = summarize(store.recovered.get(1)).entries.length;
  expect(neighbours, context).toBeGreaterThanOrEqual(progress.neighbour);
  expect(neighbours, context).toBeLessThanOrEqual(7);
  return installed;
}

/** Simulates another power loss, at a random call while the store is being opened. */
async function crashAgain(world: World): Promise<void> {
  const opened = await open(world, world.prng.between(1, 25)).catch((error) => {
    expect(error).toMatchObject({ code: 'DISK_FAILED' });
  });
  world.disk.crash();
  await opened?.close();
}

/** Checks that the store continues normally after the crash. */
async function goOn(world: World, progress: Progress): Promise<void> {
  const { index } = world;
  const store = await open(world);
  const installed = await verify(world, store, progress);
  if (!installed) await stageAndInstall(store, index);
  const next = (store.recovered.get(0)?.entries.at(-1)?.index ?? index) + 1;
  const first = installed ? next : index + 1;
  await appended(store, append({ first, last: first, term: 4 }));
  const changes = [[Buffer.from('g'), Buffer.from('seven')] as const];
  await store.checkpoint({
    partition: 0,
    index: indexOf(first),
    term: termOf(4),
    timeMs: 1,
    meta: Buffer.alloc(0),
    changes,
  });
  await store.close();
  const again = await open(world);
  expect(await rowsOf(again.recovered.get(0))).toEqual(texts({ ...rowsAfter, g: 'seven' }));
  expect(summarize(again.recovered.get(0))).toMatchObject({ checkpoint: first, entries: [] });
  await again.close();
  // Only one checkpoint and its rows are left.
  expect(world.disk.state.rows.size).toBe(1 + Object.keys(rowsAfter).length + 1);
}

/** Returns the progress at the power loss, or undefined if everything was complete before it. */
async function crashAt(world: World, call: number): Promise<Progress | undefined> {
  await prepare(world);
  const { disk } = world;
  const store = await open(world);
  disk.failCall = disk.calls + call;
  const progress = { voted: false, installed: false, appendedAfter: false, neighbour: 3 };
  await live(store, world.index, progress).catch((error) => {
    expect(error).toMatchObject({ code: 'DISK_FAILED' });
  });
  const done = disk.calls < disk.failCall;
  disk.crash();
  await store.close();
  return done ? undefined : progress;
}

function worldOf(parts: Pick<World, 'mode' | 'index'>, start: number): World {
  const prng = new Prng(start);
  return { disk: new FailingDisk(prng), prng, ...parts };
}

describe.each(Object.entries(places))('a snapshot %s', (_, index) => {
  test.each(['on-loop', 'asynchronous'] as const)(
    'is installed completely or not at all if the power fails, %s',
    async (mode) => {
      let before = 0;
      let after = 0;
      for (let call = 1; ; call += 1) {
        const world = worldOf({ mode, index }, seed + call);
        const progress = await crashAt(world, call);
        if (progress === undefined) break;
        if (progress.installed) after += 1;
        else before += 1;
        await crashAgain(world);
        await goOn(world, progress);
      }
      expect(before).toBeGreaterThan(8);
      expect(after).toBeGreaterThan(2);
    },
    60_000,
  );
});

test('a database that ignores syncs is detected (negative control)', async () => {
  let found = 0;
  for (let call = 1; call < 60; call += 1) {
    const world = worldOf({ mode: 'on-loop', index: 20 }, seed + call);
    await prepare(world);
    world.disk.ignoredSyncs = 'database';
    const { disk } = world;
    const store = await open(world);
    disk.failCall = disk.calls + call;
    const progress = { voted: false, installed: false, appendedAfter: false, neighbour: 3 };
    await live(store, world.index, progress).catch(() => undefined);
    disk.crash();
    await store.close();
    disk.ignoredSyncs = undefined;
    await goOn(world, progress).catch(() => {
      found += 1;
    });
  }
  expect(found).toBeGreaterThan(0);
});
