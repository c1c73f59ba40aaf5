import { randomUUID } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { partitionOfSlot, slotOf } from '../../src/keyspace/slot.ts';
import { CriticalSection } from '../../test/checker/critical-section.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { canCutLinks } from '../../test/harness/loopback.ts';
import { type GroupOptions, type NodeFault, NodeGroup } from '../../test/harness/node-group.ts';
import { type LockClient, type LockSession, pollMs } from '../adapters/lock-client.ts';
import { findToken, openObserver } from '../harness/lock-observer.ts';
import { targetArgs, targetKind } from '../harness/target.ts';
import { type ContractCheck, type ContractContext, contractOf } from './contract.ts';
import { runWithDoctor } from './doctor-check.ts';
import { survivesFault } from './failover-contract.ts';
import { ReleaseCheck } from './lost-releases.ts';

/*
 * Tests clients against a cluster of three nodes: with the shared contract, while leaders move, and
 * when the leader of all partitions fails. The observer connects to a different node than the
 * client.
 */

const nodeIds = [1, 2, 3];
const longTtlMs = 30_000;
/** Enough time for an election, and for the client to reload the slot map. */
const recoveryMsMax = 20_000;
const retryMs = 50;
/** The number of locks that competing clients acquire before and after the crash. */
const crashVisits = 10;
/** Short, because a lock with an unknown outcome is only free when it expires. */
const crashTtlMs = 2_000;
const crashMsMax = 40_000;
const failoverMsMax = 180_000;

/** Set by `npm run compat`. Without it, the slower faults run only for a few clients. */
export const runsAllFaults = process.env.COMPAT_ALL_FAULTS === '1';

/** The kill comes last, because the node stays down. */
export const leaderFaults: readonly NodeFault[] = [
  'frozen',
  ...(canCutLinks ? (['cut off'] as const) : []),
  'killed',
];

export interface Outage {
  readonly role: 'follower' | 'leader';
  readonly fault: 'killed' | 'frozen';
}

export const allOutages: readonly Outage[] = [
  { role: 'follower', fault: 'frozen' },
  { role: 'follower', fault: 'killed' },
  { role: 'leader', fault: 'frozen' },
  { role: 'leader', fault: 'killed' },
];

/**
 * Tests a client in cluster mode, which must send each command directly to the leader.
 *
 * @param args additional flags for every node
 */
export function describeClusterClient(client: LockClient, args: readonly string[] = []): void {
  describeOnCluster(client, {
    args,
    partitionCount: 8,
    checks: [
      { name: 'sends each command directly to the leader of its partition', run: routesDirectly },
      { name: 'works with an outdated slot map', run: survivesTransfers },
      ...(client.keepsSlotMap === true ? [] : [crashCheck]),
    ],
  });
}

/**
 * Tests a client that knows the address of only one node, which forwards its commands.
 *
 * @param faults what happens to the leader
 */
export function describeForwardedClient(
  client: LockClient,
  faults: readonly NodeFault[] = runsAllFaults ? leaderFaults : ['killed'],
): void {
  describeOnCluster(withOneAddress(client), {
    isCuttable: faults.includes('cut off'),
    checks: [transferCheck, ...faults.map(failoverCheck)],
  });
}

/** Tests only failovers, for locks that can't fulfil the rest of the contract. */
export function describeFailover(client: LockClient): void {
  const checks = leaderFaults.map(failoverCheck);
  describeOnCluster(withOneAddress(client), { isCuttable: canCutLinks, contract: [], checks });
}

/**
 * Tests a library that confirms its locks with `WAIT`, while a node fails. The client connects to
 * node 1, and node 3 fails.
 *
 * @param outages those that the library also survives on Redis
 */
export function describeConfirmingClient(client: LockClient, outages = allOutages): void {
  describeOnCluster(client, { contract: [], checks: outages.map(outageCheck) });
}

function withOneAddress(client: LockClient): LockClient {
  return { ...client, name: `${client.name} with one address of a cluster,` };
}

/** The negative control for the crash check, which must report this failure. */
export function describeBrokenOnCluster(client: LockClient, failure: string): void {
  const run = async (context: ClusterContext): Promise<void> => {
    await expect(crashCheck.run(context)).rejects.toThrow(failure);
  };
  describeOnCluster(client, {
    isBroken: true,
    contract: [],
    checks: [{ name: 'fails the crash check', run }],
  });
}

/** The negative control for the failover contract, which must report this failure. */
export function describeBrokenInFailover(client: LockClient, failure: string): void {
  const run = async (context: ClusterContext): Promise<void> => {
    const nothing = async (): Promise<void> => undefined;
    await expect(survivesFault(context, { inject: nothing, end: nothing })).rejects.toMatchObject({
      actual: expect.arrayContaining([expect.stringContaining(failure)]),
    });
  };
  describeOnCluster(client, {
    isBroken: true,
    contract: [],
    checks: [{ name: `fails with "${failure}"`, run }],
  });
}

interface ClusterSuite {
  readonly checks: readonly ClusterCheck[];
  readonly args?: readonly string[];
  /** By default, there is one, so that scripts can use any keys. */
  readonly partitionCount?: number;
  /** Puts proxies between the nodes. */
  readonly isCuttable?: boolean;
  readonly contract?: readonly ContractCheck[];
  /** Set for a negative control, which the doctor may rightly report. */
  readonly isBroken?: boolean;
}

function describeOnCluster(client: LockClient, suite: ClusterSuite): void {
  const { checks, args = [], partitionCount = 1, isCuttable = false } = suite;
  describe.skipIf(targetKind !== 'fencepost')(`${client.name} ${client.version}`, () => {
    let context: ClusterContext | undefined;

    beforeAll(async () => {
      const options = { partitionCount, isCuttable, args: [...targetArgs, ...args] };
      const group = await startCluster(options);
      const { host, port } = group.server(1);
      const observer = await openObserver({ host, port: group.place(2).port });
      context = { client, endpoint: { host, port }, observer, group };
    });

    afterAll(() => context?.observer.close());

    function started(): ClusterContext {
      if (context === undefined) throw new Error('the cluster has not started');
      return context;
    }

    for (const check of suite.contract ?? contractOf(client)) {
      test(check.name, () =>
        started()
          .group.server(1)
          .whileServing(() => runWithDoctor(check, started())),
      );
    }

    for (const check of checks) {
      const run = () =>
        suite.isBroken === true ? check.run(started()) : runWithDoctor(check, started());
      test(check.name, run, check.msMax);
    }
  });
  afterAll(stopCluster);
}

/** All suites of a test file use the same cluster, unless they need different options. */
let cluster: { readonly group: NodeGroup; readonly options: string } | undefined;

async function startCluster(options: GroupOptions): Promise<NodeGroup> {
  const key = JSON.stringify(options);
  if (cluster?.options !== key) {
    await stopCluster();
    cluster = { options: key, group: await NodeGroup.start(options) };
  }
  const { group } = cluster;
  await group.heal();
  await spreadLeaders(group);
  return group;
}

async function stopCluster(): Promise<void> {
  const stopping = cluster?.group;
  cluster = undefined;
  await stopping?.stop();
}

interface ClusterContext extends ContractContext {
  readonly group: NodeGroup;
}

interface ClusterCheck {
  readonly name: string;
  readonly msMax?: number;
  run(context: ClusterContext): Promise<void>;
}

const transferCheck: ClusterCheck = { name: 'works while leaders move', run: survivesTransfers };

/** The client uses node 1, and node 3 leads all partitions until it fails. */
function failoverCheck(fault: NodeFault): ClusterCheck {
  const run = async (context: ClusterContext): Promise<void> => {
    const { group, observer } = context;
    const inject = () => group.inject(fault, 3);
    let leader: number | undefined;
    const end = async (): Promise<void> => {
      leader = (await group.replicas(1))[1]?.leader;
      if (fault !== 'killed') await group.heal();
    };
    await observer.call('FENCEPOST', 'TRANSFER', 'ALL', '3');
    await survivesFault(context, { inject, end });
    expect(leader, 'the leader during the fault').toBeOneOf([1, 2]);
  };
  return { name: `notices nothing when the leader is ${fault}`, msMax: failoverMsMax, run };
}

/** For clients that use the crashing node themselves. Must be the last check: it kills a node. */
const crashCheck: ClusterCheck = {
  name: 'excludes other clients and recovers when the leader of all partitions crashes',
  run: (context) => survivesOutage(context, { role: 'leader', fault: 'killed' }),
};

function outageCheck(outage: Outage): ClusterCheck {
  const run = async (context: ClusterContext): Promise<void> => {
    const { client, endpoint, group, observer } = context;
    await group.heal();
    await group.ask(1, 'CONFIG', 'RESETSTAT');
    await group.ask(2, 'CONFIG', 'RESETSTAT');
    const name = `compat:${randomUUID()}`;
    const readToken = async () =>
      findToken(await observer.call('KGET', client.storedKey?.(name) ?? name));
    const holder = await client.open(endpoint);
    onTestFinished(() => holder.close());
    const held = await holder.tryAcquire(name, failoverMsMax);
    expect(held, 'a free lock on a healthy cluster').toBeDefined();
    const token = await readToken();
    expect(token).toBeDefined();

    await survivesOutage(context, outage);

    // coredis sends WAIT only once its slot map lacks a node, so this client starts afterwards. If
    // too few replicas confirm its refused attempt, it deletes the holder's key.
    await eventually('node 3 leaves the slot map', recoveryMsMax, async () => {
      const slots = JSON.stringify(await group.ask(1, 'CLUSTER', 'SLOTS'));
      return !slots.includes(`,${group.portOf(3)},`) || undefined;
    });
    const rival = await client.open(endpoint);
    onTestFinished(() => rival.close());
    expect(await rival.tryAcquire(name, longTtlMs)).toBeUndefined();
    expect(await readToken(), 'the token of the held lock').toBe(token);
    await takeAndRelease(rival, `compat:${randomUUID()}`);
    const stats = await Promise.all([1, 2].map((id) => group.ask(id, 'INFO', 'commandstats')));
    expect(stats.join()).toContain('cmdstat_wait:');
  };
  const name = `excludes other clients and gets locks while a ${outage.role} is ${outage.fault}`;
  return { name, msMax: failoverMsMax, run };
}

async function routesDirectly(context: ClusterContext): Promise<void> {
  const { client, endpoint, group } = context;
  const leaders = await group.leaders();
  const names = newNames(context);
  const session = await client.open(endpoint);
  const before = await setCounts(group);
  for (const name of names) await takeAndRelease(session, name);
  const after = await setCounts(group);
  await session.close();
  const expected = nodeIds.map(
    (id) => names.filter((name) => leaders[partitionOf(name, context)] === id).length,
  );
  expect(after.map((count, at) => count - (before[at] ?? 0))).toEqual(expected);
  expect(Math.min(...expected)).toBeGreaterThan(0);
}

/**
 * Distributes the leaders evenly. Because the transfers are explicit, the leaders then stay: if one
 * moved between WATCH and EXEC, the transaction would fail.
 */
async function spreadLeaders(group: NodeGroup): Promise<void> {
  const transfers = Array.from({ length: group.partitionCount + 1 }, (_, partition) => {
    const nodeId = nodeIds[partition % nodeIds.length];
    return group.ask(2, 'FENCEPOST', 'TRANSFER', String(partition), String(nodeId));
  });
  expect(new Set(await Promise.all(transfers))).toEqual(new Set(['OK']));
  await group.leaders();
}

async function survivesTransfers(context: ClusterContext): Promise<void> {
  const { client, endpoint, group, observer } = context;
  const session = await client.open(endpoint);
  await takeAndRelease(session, `compat:${randomUUID()}`);
  for (const id of nodeIds) await group.ask(id, 'CONFIG', 'RESETSTAT');
  for (const nodeId of ['3', '1', '2']) {
    await observer.call('FENCEPOST', 'TRANSFER', 'ALL', nodeId);
    for (const name of newNames(context)) await takeAndRelease(session, name);
  }
  await session.close();
  for (const id of nodeIds) {
    expect(await group.ask(id, 'INFO', 'errorstats')).not.toMatch(
      /errorstat_(MOVED|ASK|CLUSTERDOWN)/,
    );
  }
}

/**
 * Makes node 3 fail while clients compete for a lock. Another client must then be able to acquire
 * locks in every partition. The node stays down.
 */
async function survivesOutage(context: ClusterContext, { role, fault }: Outage): Promise<void> {
  const { client, endpoint, group, observer } = context;
  const leader = role === 'leader' ? 3 : 2;
  await observer.call('FENCEPOST', 'TRANSFER', 'ALL', String(leader));
  const section = new CriticalSection();
  const contended = `compat:${randomUUID()}`;
  const releases = new ReleaseCheck({ findLease: () => findLease(context, contended) });
  const deadlineMs = performance.now() + crashMsMax;
  let visitsMin = Number.POSITIVE_INFINITY;
  const compete = async (visitor: string): Promise<void> => {
    const session = await client.open(endpoint);
    while (section.visits < visitsMin) {
      const waitMs = Math.floor(deadlineMs - performance.now());
      if (waitMs < 0) throw new Error(`${section.visits} locks acquired`);
      try {
        const options = { ttlMs: crashTtlMs, waitMs };
        const validUntilMs = performance.now() + crashTtlMs;
        const held = await session.acquire(contended, options);
        section.enter(visitor, undefined);
        await delay(pollMs);
        section.leave(visitor);
        await releases.release(held, validUntilMs);
      } catch {
        // The outcome is unknown. If the lock was acquired, it expires.
        await delay(retryMs);
      }
    }
    await session.close();
  };
  const crash = async (): Promise<void> => {
    const session = await client.open(endpoint);
    for (const name of newNames(context)) await takeAndRelease(session, name);
    await eventually(
      'the first locks',
      crashMsMax,
      () => section.visits > crashVisits || undefined,
    );
    expect((await group.replicas(3))[1]?.leader, 'the leader before the fault').toBe(leader);
    await group.inject(fault, 3);
    visitsMin = section.visits + crashVisits;
    const recoveredMs = performance.now() + recoveryMsMax;
    for (const name of newNames(context)) await takeBefore(session, name, recoveredMs);
    await session.close();
  };
  await Promise.all([crash(), ...['one', 'two', 'three'].map(compete)]);
  expect(section.violations, 'mutual exclusion').toEqual([]);
  expect(releases.lost, 'lost releases').toEqual([]);
  expect(await group.replicas(3), 'the reply of the failed node').toEqual([]);
}

async function findLease({ client, observer }: ClusterContext, name: string) {
  return findToken(await observer.call('KGET', client.storedKey?.(name) ?? name));
}

/** Returns a new lock name in every partition. */
function newNames(context: ClusterContext): readonly string[] {
  const names = new Map<number, string>();
  while (names.size < context.group.partitionCount) {
    const name = `compat:${randomUUID()}`;
    names.set(partitionOf(name, context), name);
  }
  return [...names.values()];
}

function partitionOf(name: string, { client, group }: ClusterContext): number {
  return partitionOfSlot(slotOf(client.storedKey?.(name) ?? name), group.partitionCount);
}

async function takeAndRelease(session: LockSession, name: string): Promise<void> {
  const held = await session.tryAcquire(name, longTtlMs);
  if (held === undefined) throw new Error(`${name} is free but could not be acquired`);
  expect(await held.release()).not.toBe(false);
}

/** After an error the outcome is unknown, so each attempt uses a new name in the same slot. */
async function takeBefore(session: LockSession, name: string, deadlineMs: number): Promise<void> {
  for (let tries = 1; ; tries += 1) {
    try {
      const held = await session.tryAcquire(`{${name}}:${tries}`, longTtlMs);
      expect(held).toBeDefined();
      return;
    } catch (failure) {
      if (performance.now() > deadlineMs) throw failure;
      await delay(retryMs);
    }
  }
}

/** Counts each node's SETs and MSETNXs (redislock 0.10), excluding forwarded ones. */
async function setCounts(group: NodeGroup): Promise<readonly number[]> {
  const replies = await Promise.all(
    group.running.map((id) => group.ask(id, 'INFO', 'commandstats')),
  );
  return replies.map((text) => {
    const lines = [...String(text).matchAll(/^cmdstat_(?:set|msetnx):calls=(\d+)/gm)];
    return lines.reduce((sum, [, calls]) => sum + Number(calls), 0);
  });
}
