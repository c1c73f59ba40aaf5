import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { askOnce } from '../../test/harness/connection.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { findingsIn } from '../../test/harness/findings.ts';
import { reservePorts } from '../../test/harness/free-port.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { lacks } from '../../test/harness/requirements.ts';
import type { Endpoint } from '../adapters/lock-client.ts';
import { type Balancer, placeHosts, startHaproxy } from '../harness/haproxy.ts';
import { openObserver } from '../harness/lock-observer.ts';
import { targetArgs, targetKind } from '../harness/target.ts';
import { runsAllFaults } from '../suites/cluster-suite.ts';
import { Application } from './application.ts';
import { causeOf, type Job, type LeftoverCause, mayBeUnread, violationsOf } from './jobs.ts';
import { findSetups, type Setup, shortInitialTtlMs } from './setups.ts';

/*
 * Runs all setups at once against one cluster, while one node is paused or killed. Node 1 never
 * fails, because the observer uses it, and lists read their tokens from it.
 */

interface Fault {
  readonly role: 'a follower' | 'the leader';
  readonly kind: 'frozen' | 'killed';
  readonly seconds: number;
}

const faults = (['a follower', 'the leader'] as const).flatMap((role): Fault[] => [
  ...[5, 20, 60].map((seconds) => ({ role, kind: 'frozen' as const, seconds })),
  { role, kind: 'killed', seconds: 5 },
]);

const host = '127.0.0.1';
/** Shorter than every pause, and usually longer than a failover. */
const timeoutMs = 3_000;
/** The doctor reports a release without effect after three seconds. */
const settleMs = 4_000;
const faultMsMax = 240_000;

const columns = [
  'jobs',
  'failed',
  'overlap',
  'lost',
  'smaller token',
  'ignored release',
  'dropped release',
  'late acquisition',
  'outvoted',
  'error',
] as const;
type Figures = Record<(typeof columns)[number], number>;

const isWanted = targetKind === 'fencepost' && runsAllFaults;
const hasHaproxy = isWanted && process.platform === 'linux' && !lacks('haproxy');
const setups = (isWanted ? findSetups() : []).filter(
  ({ addresses }) => hasHaproxy || addresses === 'list',
);
const figures = new Map<Setup, Figures>();
const applications = setups.map((setup) => new Application(setup, prefixOf(setup)));
let group: NodeGroup;
/** Each node's Redlock port, by its spare port, which HAProxy's health checks need. */
const redlockPorts = new Map<number, number>();
/** `closing` is a round robin that closes idle connections, so that a holder changes its node. */
let balancers: Record<'documented' | 'roundRobin' | 'closing', Balancer> | undefined;

describe.skipIf(!isWanted)('applications with leases of ten minutes', () => {
  beforeAll(async () => {
    group = await NodeGroup.choose({
      partitionCount: 1,
      args: [...targetArgs, '--unique-owners', 'unique:*'],
      flagsOf: (port) => ['--http-port', `${port}`, '--redlock-port', `${redlockPorts.get(port)}`],
    });
    for (const id of group.ids) redlockPorts.set(group.sparePortOf(id), await reservePorts(1));
    await group.startAll();
    await group.leaders();
    for (const id of group.ids) {
      const look = async () => (await group.ask(id, 'DBSIZE')) === 0 || undefined;
      await eventually(`node ${id} accepts commands`, faultMsMax, look);
    }
    if (hasHaproxy) {
      balancers = {
        documented: await startHaproxy(group),
        roundRobin: await startHaproxy(group, { balance: 'roundrobin' }),
        closing: await startHaproxy(group, { balance: 'roundrobin', idleTime: '4s' }),
      };
    }
    for (const each of applications) await each.open(endpointsOf(each.setup));
    await group.ask(1, 'FLUSHALL');
  });

  afterAll(async () => {
    await Promise.all(applications.map((each) => each.close()));
    for (const { process } of Object.values(balancers ?? {})) await process.end('SIGKILL');
    await group?.stop();
    console.table(Object.fromEntries([...figures].map(([setup, row]) => [titleOf(setup), row])));
  });

  for (const [at, fault] of faults.entries()) {
    const name = `keep their locks, and leave none, with ${fault.role} ${fault.kind}`;
    // Symfony asks its nodes one after the other, so the position of the failing one matters.
    test(`${name} for ${fault.seconds} s`, () => survive(fault, 2 + (at % 2)), faultMsMax);
  }
});

async function survive(fault: Fault, victim: number): Promise<void> {
  const leader = fault.role === 'the leader' ? victim : 5 - victim;
  expect(await group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', String(leader))).toBe('OK');
  if (balancers !== undefined) await moveHostTo(balancers.documented, victim);
  const startMs = Date.now();
  onTestFinished(async () => {
    await Promise.all(applications.map((each) => each.stop()));
    await group.ask(1, 'FLUSHALL');
  });
  for (const [at, each] of applications.entries()) each.start(at * 80);
  await delay(3_000);

  await group.inject(fault.kind, victim);
  console.log(
    `node ${victim} is ${fault.kind} at ${Date.now()}, and node ${leader} was the leader`,
  );
  const times = { startMs, resumeMs: Date.now() + fault.seconds * 1000 };
  const recovered = delay(fault.seconds * 1000)
    .then(() => group.heal())
    .then(() => delay(shortInitialTtlMs + 1_000));
  for (const each of applications) each.startKeepers(recovered);
  await recovered;
  await Promise.all(applications.map((each) => each.stop()));
  const [haveRecovered] = await Promise.all([
    Promise.all(applications.map((each) => each.hasRecovered())),
    delay(settleMs),
  ]);

  const problems = (await Promise.all(applications.map((each) => judge(each, times)))).flat();
  const stuck = applications.filter((_, at) => !haveRecovered[at]);
  problems.push(
    ...stuck.map(({ setup, jobs }) => explain(setup, 'jobs fail after the fault', jobs.slice(-2))),
  );
  expect(problems.join('\n')).toBe('');
  expect(group.running.filter((id) => group.server(id).hasCrashed)).toEqual([]);
}

/** The host would otherwise stay on the node to which the previous fault has moved it. */
async function moveHostTo(balancer: Balancer, id: number): Promise<void> {
  await placeHosts(balancer, [id]);
  const info = await askOnce({ port: balancer.hostPorts[0] ?? 0 }, ['INFO', 'server'], faultMsMax);
  expect(info).toContain(`tcp_port:${group.portOf(id)}`);
  for (const each of applications) if (each.setup.addresses === 'HAProxy') await each.connect();
  await group.ask(1, 'FLUSHALL');
}

/** Adds up the application's figures, and returns its violations. */
async function judge(
  application: Application,
  { startMs, resumeMs }: Record<'startMs' | 'resumeMs', number>,
): Promise<readonly string[]> {
  const { setup, jobs, failedJobs } = application;
  const count = (column: keyof Figures, amount = 1) => {
    const row = figures.get(setup) ?? (Object.fromEntries(columns.map((c) => [c, 0])) as Figures);
    figures.set(setup, { ...row, [column]: row[column] + amount });
  };
  count('jobs', jobs.filter(({ outcome }) => outcome === 'released').length + failedJobs.length);
  count('failed', failedJobs.length);
  const problems = violationsOf(jobs).map((violation) => {
    count(violation.kind);
    return explain(setup, violation.kind, violation.jobs);
  });
  const isOutvoted = findingsIn(await group.ask(1, 'KDOCTOR')).some(
    ({ kind, key, lastMs }) =>
      kind === 'outvoted-release' && key.startsWith(application.prefix) && lastMs >= startMs,
  );
  for (const { key, token, history, changedMs, grantedMs } of await readLeftovers(application)) {
    const own = jobs.filter((job) => job.key === key);
    const found = causeOf(token, own);
    // If a reconnect times out, ioredis drops the queued release, but still sends the acquisition
    // again, to Redis too. Unlike a request in the paused node, that runs before the node resumes.
    const isResent = setup.needsNoSetting === true && changedMs < resumeMs;
    const cause = found === 'late acquisition' && isResent ? 'error' : found;
    const mayBeOutvoted = setup.addresses.endsWith('round robin') && setup.releasesOnce !== true;
    const mayBeOwn = cause !== 'late acquisition' || mayBeUnread(grantedMs, own);
    const column = isOutvoted && mayBeOutvoted && mayBeOwn ? 'outvoted' : cause;
    count(column);
    const text = `${explain(setup, `${column}, token ${token}`, own)}\n  history: ${history}`;
    if (column === 'outvoted' || isExcused(setup, cause)) console.log(text);
    else problems.push(text);
  }
  return problems;
}

/** Returns whether one Redis server could be left with the same lock, or the manual warns. */
function isExcused(setup: Setup, cause: LeftoverCause): boolean {
  if (setup.addresses === 'list' || cause === 'ignored release') return false;
  if (cause === 'dropped release') return setup.addresses !== 'HAProxy';
  // Without votes, the server can't know that the owner of a delayed request has finished.
  return cause === 'error' || !(setup.hasUniqueOwners || setup.needsNoSetting === true);
}

async function readLeftovers({ setup, prefix }: Application) {
  const observer = await openObserver({ host, port: group.portOf(1), db: setup.db ?? 0 });
  const leftovers = [];
  for (const key of [await observer.call('KEYS', `${prefix}*`)].flat().map(String)) {
    const { token, ttlMs } = await observer.observe(key);
    if (ttlMs !== -1 && ttlMs <= shortInitialTtlMs) continue;
    const events = [await observer.call('KHISTORY', key)].flat();
    const timeOf = (event: unknown) => Number(/time-ms,(\d+)/.exec(String(event))?.[1]);
    const changedMs = timeOf(events.at(-1));
    const grant = events.findLast((event) => String(event).startsWith('event,granted'));
    // Jobs measure their times with `performance.now`. A later failover makes the grant seem
    // newer, by the time without a leader, so check that first if a job's own lease is reported.
    const grantedMs = timeOf(grant) - Date.now() + performance.now();
    leftovers.push({ key, token, changedMs, grantedMs, history: events.slice(-6).join('\n    ') });
  }
  await observer.close();
  return leftovers;
}

function explain(setup: Setup, what: string, jobs: readonly Job[]): string {
  const telling = jobs.filter(({ outcome }) => outcome !== 'refused' || jobs.length <= 2);
  const calls = telling.slice(-4).map((job) => `\n  job: ${job.calls.join('; ')}`);
  return `${titleOf(setup)}: ${what} on ${jobs[0]?.key}${calls.join('')}`;
}

function titleOf({ name, addresses, hasUniqueOwners }: Setup): string {
  return `${name}, ${addresses}${hasUniqueOwners ? ', unique owners' : ''}`;
}

/** The doctor groups its findings by key pattern, and would take digits for an ID. */
function prefixOf(setup: Setup): string {
  const letter = String.fromCharCode('a'.charCodeAt(0) + setups.indexOf(setup));
  return `${setup.hasUniqueOwners ? 'unique' : 'plain'}:setup-${letter}:`;
}

function endpointsOf({ addresses, db, isPhp }: Setup): readonly [Endpoint, ...Endpoint[]] {
  const at = (port: number): Endpoint => ({ host, port, timeoutMs, ...(db && { db }) });
  if (addresses === 'list')
    return [at(redlockPortOf(1)), at(redlockPortOf(2)), at(redlockPortOf(3))];
  if (addresses === 'HAProxy') return [at(balancers?.documented.hostPorts[0] ?? 0)];
  const balanced = at(balancers?.[isPhp === true ? 'roundRobin' : 'closing'].port ?? 0);
  return addresses === 'round robin' ? [balanced] : [balanced, balanced, balanced];
}

function redlockPortOf(id: number): number {
  return redlockPorts.get(group.sparePortOf(id)) ?? 0;
}
