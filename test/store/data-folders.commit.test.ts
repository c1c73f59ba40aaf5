import fs from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import { bulk, bulks, double, simple } from '../../src/resp/reply.ts';
import { startNode, type TestNode } from '../node/start-node.ts';
import { pack, unpack } from './packed-folder.ts';
import { temporaryFolder } from './temporary-folder.ts';

/*
 * `data-folders` contains data folders from the first release and from later ones, in the formats
 * that they wrote: one with locks, and one with collections. This command adds those of
 * the current version if they are missing:
 *
 *   DATA_FOLDER_WRITE=1 npx vitest run test/store/data-folders.commit.test.ts
 */
const archiveFolder = fileURLToPath(new URL('./data-folders', import.meta.url));

const day = String(24 * 60 * 60 * 1000);

if (process.env.DATA_FOLDER_WRITE === '1') {
  test.each([
    ['', writeLeases],
    ['-collections', writeCollections],
  ])('writes the data folder VERSION%s', async (suffix, write) => {
    const { version } = JSON.parse(fs.readFileSync('package.json', 'utf8'));
    const archive = path.join(archiveFolder, `${version}${suffix}.json.gz`);
    if (fs.existsSync(archive)) return;
    const folder = temporaryFolder();
    await write(folder);
    fs.writeFileSync(archive, pack(folder));
  });
}

const archives = fs.readdirSync(archiveFolder);
const hasCollections = (name: string): boolean => name.includes('-collections.');

test.each(archives.filter((name) => !hasCollections(name)))('this build opens %s', async (name) => {
  const folder = temporaryFolder();
  unpack(fs.readFileSync(path.join(archiveFolder, name)), folder);
  // The first start reads the old format, and the second one reads what the first has written.
  const granted: number[] = [];
  for (const key of ['first', 'second']) {
    const node = await start(folder);
    expect(await run(node, 'kget', 'in-checkpoint')).toMatch(/"worker-1".*"value":1}/);
    expect(await run(node, 'kget', 'in-log')).toMatch(/"worker-2".*"value":3}/);
    expect(await run(node, 'kget', 'expires')).toMatch(/"worker-3".*"value":4}/);
    expect(await run(node, 'kget', 'released')).toBe('{"kind":"null"}');
    await run(node, 'fencepost', 'end-recovery');
    granted.push(JSON.parse(await run(node, 'klock', key, 'worker-4', day)).value);
    await node.stop();
  }
  // Since 0.4.0, a folder has a mark. The unpacked folder is then a copy, so its tokens leap.
  const [first = 0] = granted;
  if (name.startsWith('0.1.0')) expect(first).toBe(5);
  else expect(first).toBeGreaterThan(1e12);
  expect(granted).toEqual([first, first + 1]);
});

test.each(archives.filter(hasCollections))('this build opens %s', async (name) => {
  const folder = temporaryFolder();
  unpack(fs.readFileSync(path.join(archiveFolder, name)), folder);
  await checkCollections(folder, name.startsWith('0.1.0') ? [1, 2, 3, 4, 5, 6, 7, 8] : tokens);
});

/** Adding or removing an element gives a collection a new token. */
const tokens = [1, 3, 5, 7, 8, 10, 12, 14];

test('collections survive restarts with their tokens', async () => {
  const folder = temporaryFolder();
  await writeCollections(folder);
  await checkCollections(folder, tokens);
});

/** A collection of each type: the commands that write it, without the key, and its content. */
const collections = [
  {
    type: 'hash',
    writes: [
      ['hset', 'owner', '1'],
      ['hincrby', 'owner', '1'],
    ],
    read: ['hget', 'owner'],
    content: bulk('2'),
  },
  {
    type: 'list',
    writes: [['rpush', 'a', 'b', 'c'], ['lpop']],
    read: ['lrange', '0', '-1'],
    content: bulks(['b', 'c']),
  },
  {
    type: 'set',
    writes: [
      ['sadd', 'x', 'y'],
      ['srem', 'x'],
    ],
    read: ['smembers'],
    content: { kind: 'set', items: [bulk('y')] },
  },
  {
    type: 'zset',
    writes: [
      ['zadd', '2.5', 'second'],
      ['zadd', '-1', 'first'],
    ],
    read: ['zrange', '0', '-1', 'withscores'],
    content: {
      kind: 'pairs',
      entries: [
        [bulk('first'), double(-1)],
        [bulk('second'), double(2.5)],
      ],
    },
  },
] as const;

const places = ['checkpoint', 'log'];

/** Writes a collection of each type to a checkpoint, and others to the log after it. */
async function writeCollections(folder: string): Promise<void> {
  const node = await start(folder);
  for (const place of places) {
    for (const { type, writes } of collections) {
      const key = `${type}-in-${place}`;
      for (const [name, ...args] of writes) await run(node, name, key, ...args);
      await run(node, 'pexpire', key, day);
    }
    if (place === 'checkpoint') await fillLog(node);
  }
  await node.stop();
}

/** Opens the folder twice, because the second start reads what the first one has written. */
async function checkCollections(folder: string, expected: readonly number[]): Promise<void> {
  for (let restart = 0; restart < 2; restart += 1) {
    const node = await start(folder);
    const left = [...expected];
    for (const place of places) {
      for (const { type, read, content } of collections) {
        const key = `${type}-in-${place}`;
        const [name, ...args] = read;
        const token = left.shift();
        expect(await run(node, 'type', key)).toBe(JSON.stringify(simple(type)));
        expect(await run(node, name, key, ...args)).toBe(JSON.stringify(content));
        expect(await run(node, 'kget', key)).toContain(
          `"token"},{"kind":"integer","value":${token}}`,
        );
        expect(await run(node, 'pttl', key)).toMatch(/"value":[1-9]/);
      }
    }
    await node.stop();
  }
}

/** Writes some leases to a checkpoint, and others to the log after it. */
async function writeLeases(folder: string): Promise<void> {
  const node = await start(folder);
  await run(node, 'set', 'in-checkpoint', 'worker-1');
  await run(node, 'set', 'released', 'worker-1');
  await fillLog(node);
  await run(node, 'del', 'released');
  await run(node, 'set', 'in-log', 'worker-2');
  await run(node, 'set', 'expires', 'worker-3', 'PX', day);
  await node.stop();
}

/** Publishes messages until the node writes a checkpoint. */
async function fillLog(node: TestNode): Promise<void> {
  while (node.status().log.checkpointCount === 0) {
    await run(node, 'publish', 'channel', 'm'.repeat(64 * 1024));
  }
}

async function start(folder: string): Promise<TestNode> {
  // Little memory makes the node write a checkpoint after 1 MiB of log.
  return await startNode({ dataFolder: folder, memoryBytesMax: () => 16 * 1024 * 1024 });
}

/** Returns the reply as JSON. */
async function run(node: TestNode, ...args: string[]): Promise<string> {
  return JSON.stringify(await node.run(...args));
}
