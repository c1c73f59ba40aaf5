import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../../test/harness/node-group.ts';
import type { Endpoint, HeldLock, LockClient, LockSession } from '../adapters/lock-client.ts';
import { findToken, type LockObserver, openObserver } from '../harness/lock-observer.ts';
import { Rivals, rivalTtlMs } from '../harness/rivals.ts';
import { targetArgs, targetKind } from '../harness/target.ts';
import { runsAllFaults } from './cluster-suite.ts';
import { contractOf } from './contract.ts';
import { type ExaminedCheck, runWithDoctor } from './doctor-check.ts';
import { ReleaseCheck } from './lost-releases.ts';

/*
 * Tests a Redlock library that is given the address of every node. As with `fencepost dev`, the
 * nodes have no setting for locks. On the Redlock ports, the library's requests must add up to one
 * lease with one token. With a database for each address, node n stores a copy in database n, and a
 * majority of the copies is the lock.
 *
 * Node 1 never fails, because the observer and `readToken` use it.
 */

export interface ListOptions {
  /** Set if `tryAcquireAll` is available. */
  readonly takesSeveralKeys?: boolean;
  /** Set if the library doesn't wait for the other replies once it has a majority. */
  readonly returnsAtMajority?: boolean;
  /** Set if the library fails while any server is down, as it does with Redis. */
  readonly needsAllServers?: boolean;
  /** Set if the library waits for every reply without a time limit, as it does with Redis. */
  readonly lacksTimeout?: boolean;
  /** Checks that apply only to this library. */
  readonly checks?: readonly ListCheck[];
}

export interface ListCheck extends ExaminedCheck<ListContext> {
  readonly name: string;
}

export interface ListContext {
  readonly client: LockClient;
  readonly options: ListOptions;
  readonly group: NodeGroup;
  /** The library's list. */
  readonly endpoints: readonly [Endpoint, ...Endpoint[]];
  readonly hasDatabases: boolean;
  readonly observer: LockObserver;
}

export interface Fault {
  readonly name: string;
  readonly kind: 'killed' | 'frozen';
  readonly nodeIds: readonly number[];
  readonly leader: number;
}

const killedLeader: Fault = { name: 'the leader', kind: 'killed', nodeIds: [2], leader: 2 };
const frozenFollower: Fault = { name: 'a follower', kind: 'frozen', nodeIds: [2], leader: 3 };
const faultsOfOneNode: readonly Fault[] = [
  frozenFollower,
  { ...killedLeader, kind: 'frozen' },
  { ...frozenFollower, kind: 'killed' },
  killedLeader,
];
export const databaseFaults: readonly Fault[] = [{ ...killedLeader, kind: 'frozen' }, killedLeader];
const twoKilled: Fault = { ...killedLeader, name: 'a follower and the leader', nodeIds: [2, 4] };

const host = '127.0.0.1';
/** Never expires during a check. */
const longTtlMs = 300_000;
const checkMsMax = 240_000;
const waitMs = 60_000;
/** Libraries give up on a frozen node after this time. It runs their requests when it resumes. */
const timeoutMs = 300;

/** Without `npm run compat`, only three nodes, and neither the shared contract nor all faults. */
export function describeRedlockList(client: LockClient, options: ListOptions = {}): void {
  if (runsAllFaults) {
    const contract = contractChecks(client);
    describeList(client, options, { nodeCount: 3, faults: faultsOfOneNode, contract });
    // Five nodes add a majority that can lose two. The rest would only repeat the three.
    describeList(client, options, { nodeCount: 5, faults: [frozenFollower, twoKilled] });
  } else {
    describeList(client, options, { nodeCount: 3, faults: [frozenFollower, killedLeader] });
  }
}

/**
 * Tests a list of the client ports, without faults.
 *
 * @param args the flags that make the nodes count votes, unless they recognise the library
 */
export function describeListOfClientPorts(
  client: LockClient,
  options: ListOptions,
  args: readonly string[] = [],
): void {
  describeList(client, options, { nodeCount: 3, faults: [], usesClientPorts: true, args });
}

/**
 * Tests a list with a database for each address. The contract and the faults use the client ports,
 * and the basic checks also use the Redlock ports.
 */
export function describeDatabaseList(client: LockClient, options: ListOptions = {}): void {
  describeList(client, options, { ...databaseSuite(client), usesClientPorts: true });
}

/** The same with the ports exchanged, on nodes whose client ports always announce a cluster. */
export function describeDatabaseListInClusterMode(
  client: LockClient,
  options: ListOptions = {},
): void {
  const args = ['--cluster-enabled', 'yes'];
  describeList(client, options, { ...databaseSuite(client), args });
}

/** Runs `work` during the fault, and checks that the fault happened. Killed nodes stay down. */
export async function duringFault(
  group: NodeGroup,
  { kind, nodeIds, leader }: Fault,
  work: () => Promise<void>,
): Promise<void> {
  expect(await group.leader(), 'the leader before the fault').toBe(leader);
  const frozen = kind === 'frozen' ? nodeIds.map((id) => group.server(id)) : [];
  for (const server of frozen) server.signal('SIGSTOP');
  if (kind === 'killed') await Promise.all(nodeIds.map((id) => group.end(id, 'SIGKILL')));
  try {
    const replies = Promise.all(nodeIds.map((id) => group.replicas(id)));
    await work();
    expect((await replies).flat(), 'the replies of the failed nodes').toEqual([]);
  } finally {
    for (const server of frozen) server.signal('SIGCONT');
  }
}

/** Returns the list with a timeout for the frozen nodes. The others may be slow, but must reply. */
export function listForFault({ endpoints }: ListContext, fault: Fault): ListContext['endpoints'] {
  return mapList(endpoints, (endpoint, id) =>
    fault.kind === 'frozen' && fault.nodeIds.includes(id) ? { ...endpoint, timeoutMs } : endpoint,
  );
}

function databaseSuite(client: LockClient): ListSuite {
  const contract = contractChecks(client);
  return { nodeCount: 3, hasDatabases: true, faults: databaseFaults, contract };
}

interface ListSuite {
  readonly nodeCount: number;
  readonly faults: readonly Fault[];
  readonly contract?: readonly ListCheck[];
  readonly hasDatabases?: boolean;
  readonly usesClientPorts?: boolean;
  readonly args?: readonly string[];
}

function describeList(client: LockClient, options: ListOptions, suite: ListSuite): void {
  const { nodeCount, faults, contract = [], usesClientPorts = false, args = [] } = suite;
  const { hasDatabases = false } = suite;
  const list = `${nodeCount} ${portsName(usesClientPorts)}${hasDatabases ? ' and databases' : ''}`;
  const title = `${client.name} with a list of ${list}, ${client.version}`;
  const checks = [
    ...(hasDatabases ? databaseChecks(usesClientPorts) : listChecks),
    ...(options.takesSeveralKeys === true ? [severalKeysCheck] : []),
    ...(options.checks ?? []),
    ...contract,
    ...faults
      .filter(({ kind }) => kind !== 'killed' || options.needsAllServers !== true)
      .map(faultCheck),
  ];
  describe.skipIf(targetKind !== 'fencepost')(title, () => {
    let group: NodeGroup | undefined;
    let context: ListContext;

    beforeAll(async () => {
      group = await NodeGroup.start({
        nodeCount,
        partitionCount: 1,
        args: [...targetArgs, ...args],
        flagsOf: (port) =>
          usesClientPorts && !hasDatabases ? [] : ['--redlock-port', String(port)],
      });
      await warmUp(group);
      const endpoints = listOf(group, { usesClientPorts, hasDatabases });
      const [first, ...others] = throughOneNode({ group, endpoints, hasDatabases }, 1);
      const observer = await openObserver(first, others);
      context = { client, options, group, endpoints, hasDatabases, observer };
    });

    beforeEach(() => restartKilled(context.group));

    afterAll(async () => {
      await context?.observer.close();
      await group?.stop();
    });

    for (const check of checks) {
      const run = () => runWithDoctor(check, context);
      test(check.name, () => context.group.server(1).whileServing(run), checkMsMax);
    }
  });
}

/**
 * A new node compiles its code during its first requests, and runs a major garbage collection.
 * Five nodes that do so at once on two slow cores can exceed a library's timeout, such as the
 * 500 ms of rslock. The warm-up uses no library, so no script is cached before the first check.
 */
async function warmUp(group: NodeGroup): Promise<void> {
  const useNode = async (id: number): Promise<void> => {
    for (let round = 0; round < 10; round += 1) {
      const owner = randomUUID();
      await group.ask(id, 'KLOCK', `warm-up:${id}`, owner, String(longTtlMs));
      expect(await group.ask(id, 'KUNLOCK', `warm-up:${id}`, owner)).toBe(1);
    }
  };
  await Promise.all(group.ids.map(useNode));
}

function portsName(usesClientPorts: boolean): string {
  return usesClientPorts ? 'client ports' : 'Redlock ports';
}

function listOf(
  group: NodeGroup,
  { usesClientPorts, hasDatabases }: Pick<ListSuite, 'usesClientPorts' | 'hasDatabases'>,
): ListContext['endpoints'] {
  const endpointOf = (id: number): Endpoint => ({
    host,
    port: usesClientPorts ? group.portOf(id) : group.sparePortOf(id),
    ...(hasDatabases && { db: id }),
  });
  return [endpointOf(1), ...group.ids.slice(1).map(endpointOf)];
}

/** Returns a node's client port, once for each database if the list has databases. */
function throughOneNode(
  { group, endpoints, hasDatabases }: Pick<ListContext, 'group' | 'endpoints' | 'hasDatabases'>,
  id: number,
): ListContext['endpoints'] {
  const port = group.portOf(id);
  return hasDatabases ? mapList(endpoints, (each) => ({ ...each, port })) : [{ host, port }];
}

function mapList(
  [first, ...others]: ListContext['endpoints'],
  change: (endpoint: Endpoint, nodeId: number) => Endpoint,
): ListContext['endpoints'] {
  return [change(first, 1), ...others.map((each, at) => change(each, at + 2))];
}

async function restartKilled(group: NodeGroup): Promise<void> {
  const killed = [...group.places.keys()].filter((id) => !group.running.includes(id));
  await Promise.all(killed.map((id) => group.start(id)));
  await group.leaders();
}

const listChecks: readonly ListCheck[] = [
  {
    name: 'acquires, extends and releases one lease with one token',
    run: async (context) => holdsOneLease(context, await open(context)),
  },
  { name: 'excludes a client of one client port, and is excluded by it', run: excludesOneAddress },
  { name: 'excludes KLOCK, and is excluded by it', run: excludesKlock },
  { name: 'takes turns with other lists and a client of one client port', run: takesTurns },
];

function databaseChecks(usesClientPorts: boolean): readonly ListCheck[] {
  const basic: readonly ListCheck[] = [
    { name: 'holds a copy in each database, with one token, while leaders move', run: holdsCopies },
    { name: 'takes turns with other lists, one of which uses a single node', run: takesTurns },
  ];
  const otherPorts = { usesClientPorts: !usesClientPorts, hasDatabases: true };
  const onOtherPorts = ({ name, run }: ListCheck): ListCheck => ({
    name: `on the ${portsName(!usesClientPorts)}, also ${name}`,
    run: (context) => run({ ...context, endpoints: listOf(context.group, otherPorts) }),
  });
  return [...basic, ...basic.map(onOtherPorts)];
}

const severalKeysCheck: ListCheck = { name: 'takes several keys, or none', run: takesSeveralKeys };

function contractChecks(library: LockClient): readonly ListCheck[] {
  return contractOf(library).map(({ run, ...check }) => ({
    ...check,
    run: async ({ client, endpoints, group, observer, options }) => {
      // The doctor excuses a late holder if the leader has changed during its lease.
      if (check.hasLateHolder === true) await pinLeader(group);
      await run({
        client: { ...client, open: async () => settling(await client.open(...endpoints), options) },
        endpoint: endpoints[0],
        observer,
        isRedlock: true,
      });
    },
  }));
}

/** Replaces an earlier check's transfer, which would return leadership to a restarted node. */
async function pinLeader(group: NodeGroup): Promise<void> {
  const leader = await group.leader();
  expect(await group.ask(leader, 'FENCEPOST', 'TRANSFER', 'ALL', String(leader))).toBe('OK');
}

function faultCheck(fault: Fault): ListCheck {
  const what = fault.kind === 'frozen' ? 'frozen and resumed' : 'killed';
  return {
    name: `rivals take turns with ${fault.name} ${what}`,
    run: (context) => survivesFault(context, fault),
  };
}

async function holdsOneLease(context: ListContext, session: LockSession): Promise<void> {
  const { observer } = context;
  const { name, key } = newLock(context);
  const held = await takeFree(session, name);
  const { token } = await observer.observe(key);
  expect(token).toBeGreaterThan(0);
  expect(await held.readToken?.()).toBe(token);
  await expectExtension(context, held, key);
  expect(await observer.call('KLOCKS', '0', 'MATCH', key, 'COUNT', '1000')).toEqual([
    '0',
    [expect.arrayContaining([key, token])],
  ]);
  expect(await held.release(), 'the release').not.toBe(false);
  expect((await observer.observe(key)).owner).toBeNull();
  expect(await held.readToken?.()).toBeUndefined();
  const history = [await observer.call('KHISTORY', key)].flat(2);
  expect(history.filter((field) => field === 'granted')).toHaveLength(1);
}

async function holdsCopies(context: ListContext): Promise<void> {
  const { group, observer } = context;
  const { name, key } = newLock(context);
  const held = await takeFree(await open(context), name);
  expect(await databasesWith(context, key)).toEqual([1, 2, 3]);
  expect(await group.ask(1, 'EXISTS', key), 'the key in database 0').toBe(0);
  const { token } = await observer.observe(key);
  expect(token).toBeGreaterThan(0);
  const follower = ((await group.leader()) % group.ids.length) + 1;
  expect(await observer.call('FENCEPOST', 'TRANSFER', 'ALL', String(follower))).toBe('OK');
  await expectExtension(context, held, key);
  expect(await held.readToken?.()).toBe(token);
  expect(await held.release(), 'the release').not.toBe(false);
  expect(await held.readToken?.()).toBeUndefined();
  await expect.poll(() => databasesWith(context, key)).toEqual([]);
}

async function databasesWith({ observer }: ListContext, key: string): Promise<readonly number[]> {
  const copies = await observer.observeCopies(key);
  return copies.flatMap(({ owner }, at) => (owner === null ? [] : [at + 1]));
}

async function expectExtension(context: ListContext, held: HeldLock, key: string): Promise<void> {
  if (!isExtendedByCaller(context.client)) return;
  const before = await context.observer.observe(key);
  expect(await held.extend(2 * longTtlMs), 'the extension').toBe(true);
  const after = await context.observer.observe(key);
  expect(after.token).toBe(before.token);
  expect(after.ttlMs).toBeGreaterThan(longTtlMs);
  expect(after.ttlMs).toBeLessThanOrEqual(2 * longTtlMs);
}

async function excludesOneAddress(context: ListContext): Promise<void> {
  const { name } = newLock(context);
  const list = await open(context);
  let lastToken = 0;
  for (const id of context.group.ids) {
    const single = await openClientPort(context, id);
    for (const [holder, other] of [
      [list, single],
      [single, list],
    ] as const) {
      const held = await takeFree(holder, name);
      expect(await other.tryAcquire(name, longTtlMs)).toBeUndefined();
      const token = (await held.readToken?.()) ?? 0;
      expect(token).toBeGreaterThan(lastToken);
      lastToken = token;
      expect(await held.release()).not.toBe(false);
    }
  }
}

async function excludesKlock(context: ListContext): Promise<void> {
  const { observer } = context;
  const { name, key } = newLock(context);
  const owner = randomUUID();
  const session = await open(context);
  const held = await takeFree(session, name);
  const listToken = await held.readToken?.();
  expect(await observer.call('KLOCK', key, owner, String(longTtlMs))).toBeNull();
  expect(await held.release()).not.toBe(false);
  const token = await observer.call('KLOCK', key, owner, String(longTtlMs));
  expect(token).toBeGreaterThan(Number(listToken));
  expect(await session.tryAcquire(name, longTtlMs)).toBeUndefined();
  expect(await observer.observe(key)).toMatchObject({ owner, token });
  expect(await observer.call('KUNLOCK', key, owner)).toBe(1);
}

async function takesSeveralKeys(context: ListContext): Promise<void> {
  const [a = '', b = '', c = ''] = [1, 2, 3].map(() => newLock(context).key);
  const observeAll = () => Promise.all([a, b, c].map((key) => context.observer.observe(key)));
  const [first, second] = [await open(context), await open(context)];
  const held = await first.tryAcquireAll?.([a, b], longTtlMs);
  const before = await observeAll();
  const owner = expect.any(String);
  expect(before).toMatchObject([{ owner }, { owner: before[0]?.owner }, { owner: null }]);
  expect(await second.tryAcquireAll?.([c, b], longTtlMs)).toBeUndefined();
  expect(await held?.extend(2 * longTtlMs)).toBe(true);
  const after = await observeAll();
  expect(after.map(({ token }) => token)).toEqual(before.map(({ token }) => token));
  expect(after.map(({ ttlMs }) => ttlMs > longTtlMs)).toEqual([true, true, false]);
  expect(await held?.release()).toBe(true);
  expect((await observeAll()).map((lock) => lock.owner)).toEqual([null, null, null]);
  expect(await (await second.tryAcquireAll?.([c, b], longTtlMs))?.release()).toBe(true);
}

async function takesTurns(context: ListContext): Promise<void> {
  const { name, key } = newLock(context);
  const rivals = await startRivals(context, name);
  const turnCount = runsAllFaults && !context.hasDatabases ? 20 : 8;
  await Promise.all([rivals.untilServed(turnCount), rivals.untilOneAddressIsServed()]);
  await rivals.stop();
  expect(rivals.violations).toEqual([]);
  expect(rivals.failures).toEqual([]);
  await expectExpiry(context, key, rivalTtlMs);
}

/** One client holds a lock throughout the fault, while rivals compete for another one. */
async function survivesFault(context: ListContext, fault: Fault): Promise<void> {
  const { group, observer, options, hasDatabases } = context;
  expect(await observer.call('FENCEPOST', 'TRANSFER', 'ALL', String(fault.leader))).toBe('OK');
  const [kept, contended, job] = [newLock(context), newLock(context), newLock(context)];
  const endpoints = listForFault(context, fault);
  const worker = hasDatabases ? await open({ ...context, endpoints }) : undefined;
  const session = await open(context);
  const held = await takeFree(session, kept.name);
  const { token } = await observer.observe(kept.key);
  const rivals = await startRivals(context, contended.name, fault);
  await rivals.untilServed();
  const isBlocked = fault.kind === 'frozen' && (options.needsAllServers || options.lacksTimeout);
  await duringFault(group, fault, async () => {
    if (isBlocked) return await rivals.untilOneAddressIsServed();
    await rivals.untilServed();
    if (fault.kind === 'killed') await group.leaders();
    if (worker !== undefined) await holdsMajority(context, worker, job);
    else if (fault.kind === 'killed') await holdsOneLease(context, session);
  });
  if (fault.kind === 'frozen') await rivals.untilServed(runsAllFaults && !hasDatabases ? 10 : 4);
  await rivals.stop();
  expect(rivals.violations).toEqual([]);
  await expectExpiry(context, contended.key, rivalTtlMs);

  expect(await held.readToken?.()).toBe(token);
  await expectExtension(context, held, kept.key);
  expect(await held.release(), 'the release').not.toBe(false);
  expect((await observer.observe(kept.key)).owner).toBeNull();
  if (!hasDatabases) return;
  const unreachable = fault.kind === 'killed' ? fault.nodeIds : [];
  await expect.poll(() => databasesWith(context, kept.key)).toEqual(unreachable);
  // A resumed node may run the job's acquisition after its release, but one copy blocks no client.
  await takeFree(session, job.name);
}

/** Runs a job with a long lease while node 2 is down. It must leave no copy behind. */
async function holdsMajority(
  context: ListContext,
  session: LockSession,
  { name, key }: NewLock,
): Promise<void> {
  const held = await takeFree(session, name);
  expect(await databasesWith(context, key)).toEqual([1, 3]);
  expect(await held.readToken?.()).toBe((await context.observer.observe(key)).token);
  expect(await held.release(), 'the release').not.toBe(false);
  expect(await databasesWith(context, key), 'the copies left behind').toEqual([]);
}

async function startRivals(context: ListContext, name: string, fault?: Fault): Promise<Rivals> {
  const { observer, hasDatabases } = context;
  const endpoints = fault === undefined ? context.endpoints : listForRivals(context, fault);
  const rival = { ...context, options: { ...context.options, returnsAtMajority: false } };
  const key = context.client.storedKey?.(name) ?? name;
  const releases = new ReleaseCheck({
    findLease: async () =>
      hasDatabases
        ? (await observer.observe(key)).token
        : findToken(await observer.call('KGET', key)),
    // One timeout is that of the frozen node. After two, the client may have had no majority.
    ...(fault?.kind === 'frozen' && { releaseMsMax: 2 * timeoutMs }),
  });
  const rivals = new Rivals({
    name,
    lists: await Promise.all([1, 2, 3].map(() => open({ ...rival, endpoints }))),
    oneAddress: await openClientPort(rival, 1),
    extendsLocks: isExtendedByCaller(context.client),
    releases,
  });
  onTestFinished(() => rivals.stop());
  return rivals;
}

/** A frozen leader delays every node, so rivals that share one lease give up on each of them. */
function listForRivals(context: ListContext, fault: Fault): ListContext['endpoints'] {
  const delaysAll = fault.kind === 'frozen' && fault.nodeIds.includes(fault.leader);
  const nodeIds = delaysAll && !context.hasDatabases ? context.group.ids : fault.nodeIds;
  return listForFault(context, { ...fault, nodeIds });
}

/** Requests that were lost or late may keep a lock, but only for its time to live. */
async function expectExpiry(context: ListContext, key: string, ttlMs: number): Promise<void> {
  const { observer } = context;
  const copies = await observer.observeCopies(key);
  for (const copy of copies) {
    expect(copy.ttlMs).not.toBe(-1);
    expect(copy.ttlMs).toBeLessThanOrEqual(ttlMs);
  }
  if (context.hasDatabases) return await expect.poll(() => databasesWith(context, key)).toEqual([]);
  const token = await observer.call('KLOCK', key, randomUUID(), '1', 'WAIT', String(waitMs));
  expect(token).toBeGreaterThan(copies[0]?.token ?? 0);
}

/** Opens a session that closes when the test ends. */
async function open({ client, endpoints, options }: ListContext): Promise<LockSession> {
  const session = await client.open(...endpoints);
  onTestFinished(() => session.close());
  return settling(session, options);
}

/** Opens a session whose only address is the client port of a node. */
function openClientPort(context: ListContext, id: number): Promise<LockSession> {
  return open({ ...context, endpoints: throughOneNode(context, id) });
}

/**
 * On a busy machine, the last request of an acquisition can arrive after the release, and take the
 * lock again. Checks that expect a free lock therefore wait for that request. Rivals don't.
 */
function settling(session: LockSession, { returnsAtMajority }: ListOptions): LockSession {
  if (returnsAtMajority !== true) return session;
  const settle = () => session.settle?.();
  return {
    tryAcquire: (name, ttlMs) => session.tryAcquire(name, ttlMs).finally(settle),
    tryAcquireAll: async (names, ttlMs) =>
      await session.tryAcquireAll?.(names, ttlMs).finally(settle),
    acquire: (name, options) => session.acquire(name, options).finally(settle),
    close: () => session.close(),
  };
}

function isExtendedByCaller({ lacksExtension, extendsAutomatically }: LockClient): boolean {
  return lacksExtension !== true && extendsAutomatically !== true;
}

interface NewLock {
  readonly name: string;
  readonly key: string;
}

function newLock({ client }: ListContext): NewLock {
  const name = `compat:${randomUUID()}`;
  return { name, key: client.storedKey?.(name) ?? name };
}

async function takeFree(session: LockSession, name: string): Promise<HeldLock> {
  const held = await session.tryAcquire(name, longTtlMs);
  if (held === undefined) throw new Error(`${name} is free but could not be acquired`);
  return held;
}
