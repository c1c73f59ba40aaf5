import { execFileSync } from 'node:child_process';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { partitionOfSlot, slotOf } from '../../src/keyspace/slot.ts';
import type { Leap, readIdentity } from '../../src/store/identity.ts';
import { nodeDisk } from '../../src/store/platform.ts';
import { folders } from '../../src/store/recover.ts';
import type { PlainReply } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { commandIn, repositoryFolder } from '../harness/product.ts';
import { buildRelease, type Release } from '../harness/release-build.ts';
import { releaseScript, sha1Hex } from '../harness/request.ts';
import { ListLocks, uniqueOwners } from '../system/list-locks.ts';
import { type Request, Site, type SiteShape, settleMsMax } from './stored-site.ts';

/*
 * The program that wrote the archives in `release-data`. It builds a release from the git history,
 * stores data through its port, asks it what it contains, and stops it. This command writes the
 * archives that are missing:
 *
 *   DATA_FOLDER_WRITE=1 npx vitest run test/store/release-data.nightly.test.ts -t writes
 */

export interface Sample extends SiteShape {
  readonly release: Release;
  readonly signal: 'SIGTERM' | 'SIGKILL';
  /** Whether tokens have leapt, so that the identity files contain a token and a time. */
  readonly hasLeap?: boolean;
}

/** With 31 partitions, ca9a0cd4 writes a checkpoint after 1 MiB of log instead of 16 MiB. */
export const samples: readonly Sample[] = [
  { release: 'ca9a0cd4', nodeCount: 1, partitionCount: 1, signal: 'SIGTERM' },
  { release: 'ca9a0cd4', nodeCount: 1, partitionCount: 31, signal: 'SIGKILL' },
  { release: 'ca9a0cd4', nodeCount: 3, partitionCount: 31, signal: 'SIGTERM' },
  { release: 'ca9a0cd4', nodeCount: 3, partitionCount: 31, signal: 'SIGKILL' },
  { release: '16c10793', nodeCount: 1, partitionCount: 1, signal: 'SIGTERM' },
  { release: '16c10793', nodeCount: 1, partitionCount: 4, signal: 'SIGKILL' },
  { release: '16c10793', nodeCount: 3, partitionCount: 4, signal: 'SIGTERM' },
  { release: '16c10793', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL' },
  { release: '08eebd17', nodeCount: 1, partitionCount: 1, signal: 'SIGTERM' },
  { release: '08eebd17', nodeCount: 1, partitionCount: 4, signal: 'SIGKILL' },
  { release: '08eebd17', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL' },
  { release: 'cbe0c65c', nodeCount: 1, partitionCount: 4, signal: 'SIGKILL' },
  { release: 'cbe0c65c', nodeCount: 3, partitionCount: 4, signal: 'SIGTERM' },
  { release: 'cbe0c65c', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL' },
  { release: '70d69a75', nodeCount: 1, partitionCount: 4, signal: 'SIGKILL' },
  { release: '70d69a75', nodeCount: 3, partitionCount: 4, signal: 'SIGTERM' },
  { release: '70d69a75', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL' },
  { release: '19817d46', nodeCount: 1, partitionCount: 4, signal: 'SIGKILL', hasLeap: true },
  { release: '19817d46', nodeCount: 3, partitionCount: 4, signal: 'SIGTERM' },
  { release: '19817d46', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL', hasLeap: true },
  { release: 'c1d39984', nodeCount: 1, partitionCount: 4, signal: 'SIGTERM' },
  { release: 'c1d39984', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL', hasLeap: true },
  { release: '61daf2e3', nodeCount: 1, partitionCount: 4, signal: 'SIGTERM' },
  { release: '61daf2e3', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL', hasLeap: true },
  { release: '79c9d585', nodeCount: 1, partitionCount: 4, signal: 'SIGTERM' },
  { release: '79c9d585', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL', hasLeap: true },
  { release: '73dafd8b', nodeCount: 1, partitionCount: 4, signal: 'SIGTERM' },
  { release: '73dafd8b', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL', hasLeap: true },
  { release: '68e307d7', nodeCount: 1, partitionCount: 4, signal: 'SIGTERM' },
  { release: '68e307d7', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL', hasLeap: true },
  { release: '042f7032', nodeCount: 1, partitionCount: 4, signal: 'SIGTERM' },
  { release: '042f7032', nodeCount: 3, partitionCount: 4, signal: 'SIGKILL', hasLeap: true },
];

/** Returns the locks with votes: in a checkpoint, and in the log after it. */
export function listLocksOf({ release, nodeCount }: Sample, site: Site): readonly ListLocks[] {
  const hasVotes = !['ca9a0cd4', '16c10793', '08eebd17'].includes(release);
  if (!hasVotes || nodeCount === 1) return [];
  return ['early', 'late'].map((name) => new ListLocks(site.group, name));
}

export function archiveOf({ release, nodeCount, signal }: Sample): URL {
  const name = `${release}-${nodeCount === 1 ? 'single' : 'cluster'}-${signal.toLowerCase()}`;
  return new URL(`./release-data/${name}.json.br`, import.meta.url);
}

export interface StoredKey {
  readonly db: number;
  readonly key: string;
  readonly owner: PlainReply;
  readonly token: number;
  readonly ttlMs: number;
}

/** What a server said that it contained. */
export interface Contents {
  readonly keys: readonly StoredKey[];
  /** Requests that change nothing, and the replies to them. */
  readonly reads: readonly (readonly [Request, PlainReply])[];
  /** The last token that was granted in the partition of each of the `tags`. */
  readonly lastTokens: readonly number[];
}

export interface Archive {
  readonly contents: Contents;
  /** In base64, by path. */
  readonly files: Readonly<Record<string, string>>;
  /** The leap in each node's identity file, as the release itself has read it. */
  readonly leaps?: readonly Leap[];
}

/** Keys with the first tag are in a checkpoint and the log after it, the others in a checkpoint. */
export const tags = ['{a}', '{b}'] as const;
export const databases = [0, 1, 2, 3, 15] as const;
export const backupName = 'backup';
export const day = String(24 * 60 * 60 * 1000);

/** Keys that only ca9a0cd4 could store, in database 0. The last one has its maximum length. */
export const longKeys = Array.from({ length: 12 }, (_, at) =>
  `{a}long-${at}-`.padEnd(at === 11 ? 64 * 1024 : 16_001 + 100 * at, 'k'),
);

export function partitionsOfTags({ partitionCount }: SiteShape): readonly number[] {
  return [...new Set(tags.map((tag) => partitionOfSlot(slotOf(tag), partitionCount)))];
}

/**
 * Lets a release write a sample. Returns its stopped site, which then starts this build.
 *
 * @param lockCount the number of additional locks, which are spread over all partitions
 */
export async function writeSample(
  sample: Sample,
  lockCount = 20,
): Promise<{ readonly site: Site; readonly contents: Contents }> {
  const { release, nodeCount, signal } = sample;
  const build = await buildRelease(release);
  const site = await Site.create(sample);
  site.useBuild(build);
  const needsInit = release !== 'ca9a0cd4' && nodeCount > 1;
  const [early, late] = listLocksOf(sample, site);
  const flags = early === undefined ? [] : ['--unique-owners', uniqueOwners];
  await Promise.all([site.startAll(flags), needsInit && site.group.init(1)]);
  if (sample.hasLeap) await restartAsCopy(site, flags);
  // Since 042f7032, a start from copies begins a recovery period. Earlier releases reply an error.
  if (sample.hasLeap) await site.send([['FENCEPOST', 'END-RECOVERY']]);
  const backUp = (id: number): void => {
    const args = [path.join(site.group.folder, backupName), '--node', addressOf(site, id)];
    execFileSync(process.execPath, [commandIn(build), 'backup', ...args]);
  };
  await site.runMany(
    Array.from({ length: lockCount }, (_, at) => ['KLOCK', `lock:${at}`, `owner-${at}`, day]),
  );
  for (const tag of tags) await site.run(writesOf(release, `${tag}early`));
  if (release === 'ca9a0cd4') {
    await site.run(longKeys.map((key) => ['KLOCK', key, 'long-owner', day]));
  }
  await early?.acquire();
  const lastTokens = [0, await grantAndRelease(site, `${tags[1]}last`)];
  if (release === 'ca9a0cd4') await fillPartitions(site, sample);
  else for (const id of site.ids) backUp(id);
  await site.run([...writesOf(release, '{a}late'), ...changesOfCheckpoint]);
  await late?.acquire();
  const keys = await readKeys(site);
  const requests = readsOf(release);
  const replies = await site.run(requests);
  const reads = requests.map((args, at) => [args, replies[at] ?? null] as const);
  // A backup writes checkpoints, which leaves only the next grant in the log after them.
  const hasBackup = release !== 'ca9a0cd4' && signal === 'SIGTERM';
  if (hasBackup) backUp(nodeCount);
  lastTokens[0] = await grantAndRelease(site, `${tags[0]}last`);
  await site.endAll(signal);
  if (!hasBackup) site.removeFile(backupName);
  site.useBuild(repositoryFolder());
  return { site, contents: { keys, reads, lastTokens } };
}

/** Reads each node's identity file with the code of the build in `checkout`. */
export async function readLeaps(site: Site, checkout: string): Promise<readonly Leap[]> {
  const module = pathToFileURL(path.join(checkout, 'dist/store/identity.js'));
  const build: { readIdentity: typeof readIdentity } = await import(module.href);
  return site.ids.map((id) => {
    const identity = build.readIdentity(nodeDisk, folders.identity(site.group.place(id).folder));
    if (identity === undefined) throw new Error(`node ${id} has no identity file`);
    const { lostToken, writtenAtMs } = identity.record;
    return { lostToken, writtenAtMs };
  });
}

export function addressOf(site: Site, id: number): string {
  return `127.0.0.1:${site.group.place(id).port}`;
}

/** Returns all keys of the sample's databases, in order. */
export async function readKeys(site: Site, id = 1): Promise<readonly StoredKey[]> {
  const found: StoredKey[] = [];
  for (const db of databases) {
    const select = ['SELECT', `${db}`];
    const names = new Set<string>();
    let cursor = '0';
    do {
      const [, page] = await site.run([select, ['SCAN', cursor, 'COUNT', '2000']], id);
      const [next, keys] = page as [string, string[]];
      for (const key of keys) names.add(key);
      cursor = next;
    } while (cursor !== '0');
    const keys = [...names].sort();
    const replies = await site.runMany([select, ...keys.map((key) => ['KGET', key])], id);
    for (const [at, key] of keys.entries()) {
      const [, owner, , token, , ttlMs] = replies[at + 1] as readonly PlainReply[];
      found.push({ db, key, owner: owner ?? null, token: Number(token), ttlMs: Number(ttlMs) });
    }
  }
  return found;
}

/** A folder counts as a copy if its mark contains a wrong time of creation. */
async function restartAsCopy(site: Site, flags: readonly string[]): Promise<void> {
  await site.endAll('SIGTERM');
  for (const id of site.ids) site.writeFiles({ [`node-${id}/original`]: btoa('1') });
  await site.startAll(flags);
}

const manyMembers = Array.from({ length: 300 }, (_, at) => [`${at}`, `member ${at}`]).flat();

const scriptOf = (prefix: string): string => `return '${prefix}'`;

function writesOf(release: Release, prefix: string): readonly Request[] {
  const strings = databases.flatMap((db) => [
    ['SELECT', `${db}`],
    ['KLOCK', `${prefix}:lock`, `owner-${db}`, day],
    ['SET', `${prefix}:forever`, 'owner'],
    ['SET', `${prefix}:extended`, 'owner', 'NX', 'PX', '600000'],
    ['PEXPIRE', `${prefix}:extended`, `${2 * Number(day)}`],
    ['INCRBY', `${prefix}:counter`, '7'],
    ['INCR', `${prefix}:counter`],
    ['SET', `${prefix}:released`, 'owner'],
    ['EVAL', releaseScript, '1', `${prefix}:released`, 'owner'],
    ['SET', `${prefix}:large`, 'v'.repeat(2_000)],
  ]);
  const flushed = prefix === '{a}early' ? [['SELECT', '2'], ['FLUSHDB']] : [];
  const script = ['SCRIPT', 'LOAD', scriptOf(prefix)];
  const common = [...strings, ...flushed, ['SELECT', '0'], script];
  if (release === 'ca9a0cd4') return [...common, ['KLOCK', `${prefix}:no-owner`, '', day]];
  return [
    ...common,
    ['HSET', `${prefix}:hash`, 'owner', '2'],
    ['PEXPIRE', `${prefix}:hash`, day],
    ['RPUSH', `${prefix}:list`, 'a', 'b'],
    ['SADD', `${prefix}:set`, 'a'],
    ['ZADD', `${prefix}:zset`, '2.5', 'second', '-1', 'first'],
    ...['first', 'second'].flatMap((owner) => [
      ['KLOCK', `${prefix}:readers`, owner, day, 'SHARED'],
      ['KLOCK', `${prefix}:permits`, owner, day, 'LIMIT', '2'],
    ]),
    // Since 08eebd17, a large collection has its elements in rows: keyspace format 4, leases 3.
    ...(release !== '16c10793' ? [['ZADD', `${prefix}:zset`, ...manyMembers]] : []),
    ['KFENCE', `${prefix}:fence`, '7'],
    ['KWRITE', `${prefix}:value`, 'written'],
    ['ACL', 'SETUSER', userOf(prefix), 'on', '>secret', `~${prefix}:*`, '+@read'],
    // Its token ceiling gives the checkpoint of this partition keyspace format 3.
    ...(prefix.startsWith('{a}') ? [['KLOCK', `${prefix}:quick`, 'owner', day, 'EPHEMERAL']] : []),
  ];
}

/** Entries in the log that change or delete the rows of a checkpoint. */
const changesOfCheckpoint: readonly Request[] = [
  ['KEXTEND', '{a}early:lock', 'owner-0', `${3 * Number(day)}`],
  ['DEL', '{a}early:forever'],
  ['SELECT', '3'],
  ['FLUSHDB'],
  ['SET', '{a}after-flush', 'owner'],
];

const userOf = (prefix: string): string => prefix.replace(/\W/g, '');

function readsOf(release: Release): readonly Request[] {
  return ['{a}early', '{b}early', '{a}late'].flatMap((prefix) => {
    const script = ['EVALSHA', sha1Hex(scriptOf(prefix)), '0'];
    if (release === 'ca9a0cd4') return [script];
    return [
      script,
      ['HGETALL', `${prefix}:hash`],
      ['LRANGE', `${prefix}:list`, '0', '-1'],
      ['SMEMBERS', `${prefix}:set`],
      ['ZRANGE', `${prefix}:zset`, '0', '-1', 'WITHSCORES'],
      ['KLOCK', `${prefix}:permits`, 'third', day, 'LIMIT', '2'],
      ['EVAL', ownersScript, '1', `${prefix}:readers`],
      ['EVAL', ownersScript, '1', `${prefix}:permits`],
      ['KFENCE', `${prefix}:fence`, '6'],
      ['KREAD', `${prefix}:value`],
      ['ACL', 'DRYRUN', userOf(prefix), 'GET', `${prefix}:lock`],
    ];
  });
}

const ownersScript = `
  local owners = {}
  for at, holder in ipairs(redis.call('kget', KEYS[1])[12]) do owners[at] = holder[2] end
  return owners`;

const filler = 'f'.repeat(128 * 1024);

/** ca9a0cd4 has no command that writes a checkpoint, so this makes its logs long enough. */
async function fillPartitions(site: Site, { partitionCount }: SiteShape): Promise<void> {
  await fillUntilCheckpoint(site, () => ['PUBLISH', tags[0], filler]);
  if (partitionCount === 1) return;
  await fillUntilCheckpoint(site, () => ['PUBLISH', tags[1], filler]);
  await fillUntilCheckpoint(site, (count) => ['SCRIPT', 'LOAD', `--${count}${filler}`]);
}

async function fillUntilCheckpoint(site: Site, fill: (count: number) => Request): Promise<void> {
  const counts = () => Promise.all(site.ids.map((id) => site.checkpointCount(id)));
  const before = await counts();
  let count = 0;
  await eventually('every node writes a checkpoint', settleMsMax, async () => {
    await site.run([fill(count++)]);
    return (await counts()).every((now, at) => now > (before[at] ?? 0)) ? true : undefined;
  });
}

/** Only the partition's counter then remembers the token. */
async function grantAndRelease(site: Site, key: string): Promise<number> {
  const [token] = await site.run([
    ['KLOCK', key, 'owner', day],
    ['KUNLOCK', key, 'owner'],
  ]);
  return Number(token);
}
