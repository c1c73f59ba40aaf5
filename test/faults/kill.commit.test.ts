import { cp, mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { readKeys, startLoadOn } from '../chaos/workload.ts';
import { HistoryChecker } from '../checker/history-checker.ts';
import { elapse } from '../harness/elapse.ts';
import { Prng } from '../harness/prng.ts';
import { startServer } from '../harness/server-process.ts';
import { numberFromEnvironment, seedOf } from '../seed.ts';

const killCount = numberFromEnvironment('FENCEPOST_KILLS', 20);
const cycleMsMax = 10_000;
/** Each start of the server uses a random one of these modes. */
const fsyncModes = ['auto', 'on-loop', 'asynchronous'];

/** The keys that any load has used. */
const keys = new Set<string>();

let root = '';
beforeAll(async () => {
  root = await mkdtemp(join(tmpdir(), 'fencepost-kill-'));
});
afterAll(async () => {
  await rm(root, { recursive: true, force: true });
});

test(
  `${killCount} kills under load lose no acknowledged lease and repeat no token`,
  async () => {
    const prng = new Prng(seedOf());
    const checker = new HistoryChecker();
    const dataFolder = join(root, 'data');
    let eventCount = 0;
    for (let cycle = 0; cycle < killCount; cycle += 1) {
      eventCount += await killUnderLoad({ dataFolder, checker, prng, name: `c${cycle}` });
      expect(checker.violations.join('\n'), `after kill ${cycle + 1}`).toBe('');
    }
    await expectCleanStop(dataFolder, checker);
    process.stderr.write(
      `kill -9: ${killCount} kills, ${eventCount} operations, ${checker.tokenCount} tokens seen\n`,
    );
    expect(checker.tokenCount).toBeGreaterThan(killCount);
  },
  killCount * cycleMsMax,
);

test('negative control: resetting the data folder to an earlier state is detected', {
  tags: 'nightly',
}, async () => {
  const prng = new Prng(seedOf());
  const checker = new HistoryChecker();
  const folder = join(root, 'control');
  const earlier = join(root, 'earlier');
  await killUnderLoad({ dataFolder: folder, checker, prng, name: 'first' });
  await cp(folder, earlier, { recursive: true });
  await killUnderLoad({ dataFolder: folder, checker, prng, name: 'second' });
  expect(checker.violations).toEqual([]);
  await killUnderLoad({ dataFolder: earlier, checker, prng, name: 'third' });
  expect(checker.violations).not.toEqual([]);
});

/** Starts the server, reads all keys, and kills it under load. Returns the number of operations. */
async function killUnderLoad({
  dataFolder,
  checker,
  prng,
  name,
}: {
  readonly dataFolder: string;
  readonly checker: HistoryChecker;
  readonly prng: Prng;
  readonly name: string;
}): Promise<number> {
  const server = await startServer({ dataFolder, args: ['--fsync', prng.pick(fsyncModes)] });
  const before = await readKeys(server, [...keys]);
  const workload = startLoadOn(server, { prng, name });
  // On a busy machine, the kill could otherwise precede the first change.
  await expect.poll(() => workload.events.length).toBeGreaterThan(50);
  await elapse(prng.between(20, 200));
  server.signal('SIGKILL');
  expect(await server.ended()).toEqual({ code: null, signal: 'SIGKILL' });
  await workload.stop();
  expect(workload.violations).toEqual([]);
  for (const key of workload.keys) keys.add(key);
  expect(server.output).not.toMatch(/damaged|assertion|unhandled/i);
  const events = [...before, ...workload.events];
  checker.addSegment(events);
  return events.length;
}

/**
 * Checks that a server can start on the folder with the same content, and then stops gracefully.
 */
async function expectCleanStop(dataFolder: string, checker: HistoryChecker): Promise<void> {
  const server = await startServer({ dataFolder });
  checker.addSegment(await readKeys(server, [...keys]));
  expect(checker.violations).toEqual([]);
  server.signal('SIGTERM');
  expect(await server.ended()).toEqual({ code: 0, signal: null });
}
