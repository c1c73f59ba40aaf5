import { rm } from 'node:fs/promises';
import { expect, onTestFinished } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { protocolVersions } from '../../../src/base/versions.ts';
import type { PlainReply } from '../../harness/connection.ts';
import { elapse, monotonicMs } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { patientUnlessTimed } from '../../harness/real-time.ts';
import { buildRelease, lastRelease } from '../../harness/release-build.ts';
import { ListLocks, listVoteRecords, uniqueOwners } from '../list-locks.ts';
import { MixedLoad } from '../mixed-load.ts';
import { restartWithChangedLock } from '../recovery/changed-log.ts';

const ids = [1, 2, 3];
const settleMsMax = 60_000;

/**
 * Replaces the nodes of the last release one by one under load, which must cause no client error
 * and no report of different data.
 */
export async function upgradeUnderLoad(): Promise<void> {
  const oldBuild = await buildRelease(lastRelease);
  const { group, load, stored } = await startUnderLoad(oldBuild);
  const votes = await VoteChecks.start(group);

  for (const id of [1, 2]) {
    await restart(group, load, { id, build: repositoryFolder() });
    // New leaders serve old followers, and then the other way round.
    for (const leader of [id, id + 1]) {
      await lead(group, load, leader);
      expect(await readLastingData(group, leader)).toEqual(stored);
      await votes.checkLeader();
    }
    for (const each of ids) expect(await versionOf(group, each)).toBe(protocolVersions.oldest);
  }
  // Nodes 1 and 2 compare the entries of an old leader.
  await awaitComparisons(group, load);

  // The last old node loses its data, so it has to read the snapshots of this build.
  for (const id of [1, 2, 1, 2]) await writeCheckpoints(group, id);
  await restart(group, load, { id: 3, build: oldBuild, losesData: true });
  expect(group.server(3).output).toContain('installed a snapshot');
  await lead(group, load, 3);
  expect(await readLastingData(group, 3)).toEqual(stored);
  await votes.checkLeader();

  await restart(group, load, { id: 3, build: repositoryFolder() });
  await awaitVersion(group, protocolVersions.current);
  // Node 3 has read the data that the release wrote.
  await awaitComparisons(group, load);
  // The formats that the new protocol version allows must survive a restart, too.
  await load.progress();
  expect(await readLastingData(group, 1)).toEqual(stored);
  expect(await sendToAll(group, acquire)).toEqual(['OK', 'OK', 'OK']);
  await restart(group, load, { id: 1, build: repositoryFolder() });
  for (const id of [1, 3, 1, 3]) await writeCheckpoints(group, id);
  await restart(group, load, { id: 2, build: repositoryFolder(), losesData: true });
  expect(group.server(2).output).toContain('installed a snapshot');
  for (const id of ids) {
    await lead(group, load, id);
    expect(await readLastingData(group, id)).toEqual(stored);
    expect(await versionOf(group, id)).toBe(protocolVersions.current);
    await votes.checkLeader();
  }
  await awaitComparisons(group, load);
  expect(await sendToAll(group, unlock)).toEqual([1, 1, 1]);
  await load.stop();
  expect(load.problems).toEqual([]);
  await votes.releaseAll();
  await expectSameData(group);

  // The negative control: the upgraded nodes do compare their data.
  await restartWithChangedLock(group, 3);
  await expect.poll(() => statusOf(group, 1), { timeout: settleMsMax }).toMatch(differenceReport);
}

async function startUnderLoad(build: string) {
  const group = await NodeGroup.start({
    build,
    partitionCount: 2,
    args: ['--command-time-limit', '1000'],
    env: { FENCEPOST_UNIQUE_OWNERS: uniqueOwners, ...patientUnlessTimed },
  });
  const load = new MixedLoad();
  onTestFinished(async ({ task }) => {
    if (task.result?.state === 'fail') console.error(await group.diagnostics());
    await Promise.all([load.stop(), group.stop()]);
  });
  const stored = await storeLastingData(group);
  await load.attach(ids.map((id) => group.portOf(id)));
  await load.progress();
  return { group, load, stored };
}

/** The number of times that `upgradeUnderLoad` checks a leader. */
const leaderCount = 8;

/** Each leader gets an old release for votes of the release, and for those of its predecessor. */
class VoteChecks {
  readonly #group: NodeGroup;
  /** Locks that the release has granted, and that have had no request since. */
  readonly #untouched: ListLocks[] = [];
  /** Locks that have survived an old release. */
  readonly #survivors: ListLocks[] = [];
  #latest: ListLocks | undefined;
  #count = 0;

  private constructor(group: NodeGroup) {
    this.#group = group;
  }

  static async start(group: NodeGroup): Promise<VoteChecks> {
    const checks = new VoteChecks(group);
    for (let at = 0; at < leaderCount; at += 1) checks.#untouched.push(await checks.#acquire());
    checks.#latest = await checks.#acquire();
    // Of the four locks in each set, the string with a single vote needs no record.
    expect(await listVoteRecords(group)).toHaveLength(3 * (leaderCount + 1));
    return checks;
  }

  async checkLeader(): Promise<void> {
    for (const locks of [...this.#untouched, ...this.#survivors]) await locks.expectHeld();
    for (const locks of [this.#untouched.pop(), this.#latest]) {
      if (locks === undefined) throw new Error('raise leaderCount');
      await locks.surviveOldRelease();
      this.#survivors.push(locks);
    }
    this.#latest = await this.#acquire();
  }

  async releaseAll(): Promise<void> {
    await this.#latest?.surviveOldRelease();
    await this.#latest?.release();
    for (const locks of this.#survivors) await locks.release();
    await expect
      .poll(() => listVoteRecords(this.#group), { interval: 3_000, timeout: 2 * settleMsMax })
      .toEqual([]);
  }

  async #acquire(): Promise<ListLocks> {
    const locks = new ListLocks(this.#group, `${this.#count++}`);
    await locks.acquire();
    return locks;
  }
}

interface Restart {
  readonly id: number;
  readonly build: string;
  readonly losesData?: boolean;
}

/** Follows the steps in docs/operate/upgrade.md. The node restarts from a checkpoint and a log. */
async function restart(group: NodeGroup, load: MixedLoad, step: Restart): Promise<void> {
  const { id, build, losesData = false } = step;
  const { port, folder } = group.place(id);
  await writeCheckpoints(group, id);
  await load.detach([port]);
  await expectSameData(group);
  const stopped = await group.end(id, 'SIGTERM');
  expect(await stopped.ended(), stopped.output).toEqual({ code: 0, signal: null });
  if (losesData) await rm(folder, { recursive: true });
  await load.progress();
  group.useBuild(build);
  const started = await group.start(id);
  // The release reports success before it has received its data, so ask another node first.
  for (const asked of losesData ? [1, id] : [id]) {
    await eventually(`"cluster status" succeeds on node ${asked}`, settleMsMax, async () =>
      (await group.runClusterCommand(asked, 'status')).code === 0 ? true : undefined,
    );
  }
  // A node that can't read its folder would hide that by copying the data from the others.
  expect(started.output).not.toContain('the data folder is not usable');
  await load.attach([port]);
  await load.progress();
}

/** Lets one node lead all partitions while the load runs. */
async function lead(group: NodeGroup, load: MixedLoad, id: number): Promise<void> {
  for (let partition = 0; partition <= group.partitionCount; partition += 1) {
    expect(await group.ask(id, 'FENCEPOST', 'TRANSFER', `${partition}`, `${id}`)).toBe('OK');
  }
  await load.progress();
  expect(new Set(await group.leaders())).toEqual(new Set([id]));
}

/** Matches a diverged node, and also a difference that no majority decides. */
const differenceReport = /has different data|disagree about the data/;

/**
 * Runs the load until the replicas have compared two more samples. Nodes don't report a comparison
 * that finds no difference, so there is no event to wait for.
 */
async function awaitComparisons(group: NodeGroup, load: MixedLoad): Promise<void> {
  for (const endMs = monotonicMs() + 2.2 * limits.comparisonMs; monotonicMs() < endMs;) {
    await Promise.all([load.progress(), elapse(1_000)]);
    await expectSameData(group);
  }
}

async function expectSameData(group: NodeGroup): Promise<void> {
  for (const id of ids) {
    expect(await statusOf(group, id)).not.toMatch(differenceReport);
    expect(group.server(id).output).not.toMatch(differenceReport);
  }
}

async function statusOf(group: NodeGroup, id: number): Promise<string> {
  const reply = await group.ask(id, 'FENCEPOST', 'STATUS');
  expect(reply).not.toBeInstanceOf(Error);
  return String(reply);
}

/** A backup starts with a checkpoint of every partition. */
async function writeCheckpoints(group: NodeGroup, id: number): Promise<void> {
  expect(await group.ask(id, 'FENCEPOST', 'BACKUP')).toMatch(/^FENCEBK1/);
}

const day = String(24 * 60 * 60 * 1000);

const acquire = ['SET', 'redlock:1', 'a-unique-random-owner', 'NX', 'PX', day];
const unlock = ['DELEX', 'redlock:1', 'IFEQ', 'a-unique-random-owner'];

/** Sends a request through one node after another, as some Redlock libraries do. */
async function sendToAll(group: NodeGroup, args: readonly string[]): Promise<PlainReply[]> {
  const replies: PlainReply[] = [];
  for (const id of ids) replies.push(await group.ask(id, ...args));
  return replies;
}

const manyNames = Array.from({ length: 500 }, (_, at) => `name ${at}`);

/** Stores data of every kind that must stay unchanged, and returns the replies that show it. */
async function storeLastingData(group: NodeGroup): Promise<readonly PlainReply[]> {
  const writes = [
    ...MixedLoad.scripts.map((source) => ['SCRIPT', 'LOAD', source]),
    ['KLOCK', 'lasting:lock', 'owner', day],
    ['KLOCK', 'lasting:readers', 'first', day, 'SHARED'],
    ['KLOCK', 'lasting:readers', 'second', day, 'SHARED'],
    ['HSET', 'lasting:hash', 'field', 'value'],
    ['RPUSH', 'lasting:list', 'a', 'b'],
    ['SADD', 'lasting:set', 'a'],
    ['ZADD', 'lasting:zset', '1.5', 'a'],
    ['ZADD', 'lasting:queue', ...manyNames.flatMap((name, at) => [`${at}`, name])],
    ...manyNames.slice(0, 20).map((name) => ['KLOCK', 'lasting:permits', name, day, 'LIMIT', '20']),
    ['KWRITE', 'lasting:value', 'written'],
    ['KFENCE', 'lasting:fence', '7'],
    ['ACL', 'SETUSER', 'alice', 'on', '>secret', '~lasting:*', '+@read'],
  ];
  for (const args of writes) expect(await group.ask(1, ...args)).not.toBeInstanceOf(Error);
  const replies = await readLastingData(group, 1);
  for (const reply of replies) expect(reply === null || reply instanceof Error).toBe(false);
  return replies;
}

async function readLastingData(group: NodeGroup, id: number): Promise<readonly PlainReply[]> {
  const connection = await group.connect(id);
  const replies = await connection.sendAll([
    // These return the tokens.
    ['KEXTEND', 'lasting:lock', 'owner', day],
    ['KEXTEND', 'lasting:readers', 'first', day],
    ['KEXTEND', 'lasting:readers', 'second', day],
    ['HGETALL', 'lasting:hash'],
    ['LRANGE', 'lasting:list', '0', '-1'],
    ['SMEMBERS', 'lasting:set'],
    ['ZRANGE', 'lasting:zset', '0', '-1', 'WITHSCORES'],
    // These change large values, whose elements are in rows of their own.
    ['ZINCRBY', 'lasting:queue', '1', 'name 7'],
    ['ZINCRBY', 'lasting:queue', '-1', 'name 7'],
    ['ZRANGE', 'lasting:queue', '0', '-1', 'WITHSCORES'],
    ['KEXTEND', 'lasting:permits', 'name 7', day],
    ['KLOCK', 'lasting:permits', 'name 19', day, 'LIMIT', '20'],
    ['KREAD', 'lasting:value'],
    ['KFENCE', 'lasting:fence', '6'],
    ['AUTH', 'alice', 'secret'],
  ]);
  connection.close();
  return replies;
}

async function awaitVersion(group: NodeGroup, version: number): Promise<void> {
  for (const id of ids) {
    await eventually(`node ${id} uses protocol ${version}`, settleMsMax, async () =>
      (await versionOf(group, id)) === version ? true : undefined,
    );
  }
}

async function versionOf(group: NodeGroup, id: number): Promise<number> {
  const info = await group.ask(id, 'INFO', 'fencepost');
  return Number(/^cluster_protocol_version:(\d+)/m.exec(String(info))?.[1]);
}
