import path from 'node:path';
import { expect } from 'vitest';
import { eventually } from '../harness/eventually.ts';
import { runFencepost } from '../harness/run-command.ts';
import {
  type Archive,
  addressOf,
  archiveOf,
  type Contents,
  day,
  partitionsOfTags,
  readKeys,
  type Sample,
  tags,
} from './release-samples.ts';
import { readArchive, Site, settleMsMax } from './stored-site.ts';

/** The stopped nodes of a sample, and the data that they must contain. */
export interface Stored {
  readonly site: Site;
  readonly contents: Contents;
}

export async function unpack(sample: Sample): Promise<Stored> {
  const { contents, files } = readArchive<Archive>(archiveOf(sample));
  const site = await Site.create(sample);
  site.writeFiles(files);
  return { site, contents };
}

/** Starts all nodes. A node that rejected its folder would copy the data from the others. */
export async function open({ site, contents }: Stored): Promise<void> {
  await site.startAll();
  await expectContents({ site, contents });
  for (const id of site.ids) expect(site.group.server(id).output).not.toMatch(/not usable|damaged/);
}

/** Longer than any test, and much shorter than the differences between the times to live. */
const elapsedMsMax = 3_600_000;

/** Compares all keys, and checks that tokens continue. A restore gives each key a larger token. */
export async function expectContents(
  { site, contents }: Stored,
  { id = 1, isRestored = false } = {},
): Promise<void> {
  const keys = await readKeys(site, id);
  expect(keys).toHaveLength(contents.keys.length);
  const changed = contents.keys.filter(({ db, key, owner, token, ttlMs }, at) => {
    const now = keys[at];
    if (now?.db !== db || now.key !== key || now.owner !== owner) return true;
    if (isRestored ? now.token <= token : now.token !== token) return true;
    return ttlMs === -1 ? now.ttlMs !== -1 : Math.abs(now.ttlMs - ttlMs) > elapsedMsMax;
  });
  expect(changed.slice(0, 10)).toEqual([]);
  const requests = contents.reads.map(([args]) => args);
  expect(await site.send(requests, id)).toEqual(contents.reads.map(([, reply]) => reply));
  // An unpacked sample is a copy, and the recovery period would refuse the next locks.
  await site.send([['FENCEPOST', 'END-RECOVERY']], id);
  for (const [at, tag] of tags.entries()) {
    const [token] = await site.run([['KLOCK', `${tag}next`, 'owner', day]], id);
    expect(token).toBeGreaterThan(contents.lastTokens[at] ?? Infinity);
    await site.run([['KUNLOCK', `${tag}next`, 'owner']], id);
  }
}

/** Changes the release's rows, and writes checkpoints on top of them. Then restarts the nodes. */
export async function changeAndRestart({ site, contents }: Stored): Promise<Stored> {
  await site.run([
    ['DEL', '{b}early:counter'],
    ['SET', '{b}early:large', 'replaced'],
    ['KLOCK', '{b}new', 'owner', day],
    ['SELECT', '1'],
    ['FLUSHDB'],
    ['SET', '{b}early:lock', 'after the flush'],
  ]);
  const changed = { site, contents: { ...contents, keys: await readKeys(site) } };
  for (const id of site.ids) {
    // A backup starts with a checkpoint of every partition.
    await site.run([['FENCEPOST', 'BACKUP']], id);
    expect(await site.checkpointCount(id)).toBeGreaterThan(0);
  }
  await site.endAll('SIGKILL');
  await open(changed);
  return changed;
}

/** Takes a backup of a running site, and returns the file. */
export async function backUp(site: Site): Promise<string> {
  const file = path.join(site.group.folder, 'new-backup');
  await expectSuccess(['backup', file, '--node', addressOf(site, 1)]);
  return file;
}

/** Restores a backup file or a data folder to a new single node, with two partitions. */
export async function expectRestore(source: string, contents: Contents): Promise<void> {
  const site = await Site.create({ nodeCount: 1, partitionCount: 2 });
  const { folder } = site.group.place(1);
  await expectSuccess(['restore', source, '--data', folder, '--partitions', '2']);
  await site.startAll();
  await expectContents({ site, contents }, { isRestored: true });
  await site.endAll('SIGKILL');
}

export async function expectNoDamage(site: Site): Promise<void> {
  const output = await expectSuccess(['repair', '--data', site.group.place(1).folder]);
  expect(output).toContain('No damage found');
}

/** Deletes the folder of node 3, which then has to get the others' checkpoints as snapshots. */
export async function replaceNode(sample: Sample, stored: Stored): Promise<void> {
  const { site } = stored;
  await site.group.end(3, 'SIGTERM');
  site.removeFile('node-3');
  await site.start(3, ['--join', 'yes']);
  await eventually('node 3 votes again', settleMsMax, async () =>
    (await site.group.runClusterCommand(3, 'status')).code === 0 ? true : undefined,
  );
  expect(site.group.server(3).output).toContain('installed a snapshot');
  await site.lead(3, [0, ...partitionsOfTags(sample)]);
  await expectContents(stored, { id: 3 });
}

async function expectSuccess(args: readonly string[]): Promise<string> {
  const { code, stdout, stderr } = await runFencepost(args);
  expect(code, stdout + stderr).toBe(0);
  return stdout;
}
