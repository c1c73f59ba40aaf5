import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../test/harness/connection.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { Prng } from '../../test/harness/prng.ts';
import { lacks } from '../../test/harness/requirements.ts';
import { type ServerProcess, startServer } from '../../test/harness/server-process.ts';
import { countUnreadConnections } from '../../test/harness/socket-owner.ts';
import { seedOf } from '../../test/seed.ts';
import { type Balancer, placeHosts, startHaproxy } from '../harness/haproxy.ts';
import { targetArgs, targetKind } from '../harness/target.ts';
import { runsAllFaults } from '../suites/cluster-suite.ts';
import { type Contender, Contest } from './contenders.ts';
import { hasLostRelease, type Job, violationsOf } from './jobs.ts';

/*
 * Libraries on three hosts compete for locks behind HAProxy, while a node is frozen. No lock may
 * have two holders, and no lock may stay after a release that its client has waited for.
 */

export interface Pause {
  readonly role: 'a follower' | 'the leader';
  readonly seconds: number;
}

export interface PauseSuite {
  readonly pauses: readonly Pause[];
  /** Spreads each pool over the nodes. That can lose releases, so only overlaps fail the test. */
  readonly isRoundRobin?: boolean;
  /** Repeats each pause with one Redis server, which must leave at least as many locks. */
  readonly comparesWithRedis?: boolean;
}

export const canPause =
  targetKind === 'fencepost' && runsAllFaults && process.platform === 'linux' && !lacks('haproxy');

/**
 * Pauses up to this length test late commands on connections that are still open. The documented
 * file would close them after about 4 s, which the longer pauses test.
 */
const openSecondsMax = 7;

/**
 * In a longer pause, HAProxy ends a call after about this time, as a timeout would. redis-py then
 * repeats its SET NX, and is refused by its own lease.
 */
const closedAfterMs = 3_000;
/** By then, the workers of a frozen node have sent their next command, and none has timed out. */
const inFlightMs = 2_500;
/** Longer than a job, so that a rival meets the holder of a lease that has ended. */
const afterMs = 3_000;
const warmUpJobCount = 30;
const warmUpCountMax = 8;
const pauseMsMax = 240_000;

const columns = ['in flight', 'jobs', 'failed', 'overlaps', 'locks left', 'lost releases'] as const;
type Figures = Partial<Record<(typeof columns)[number], number>>;
/** The figures of each library, added up over the pauses. */
type Table = Record<string, Figures>;

const prng = new Prng(seedOf());

export function testPauses(contenders: readonly Contender[], suite: PauseSuite): void {
  const table: Table = {};
  const redisTable: Table = {};
  let group: NodeGroup;

  beforeAll(async () => {
    group = await NodeGroup.start({
      partitionCount: 1,
      args: targetArgs,
      flagsOf: (port) => ['--http-port', String(port)],
    });
  });

  afterAll(async () => {
    console.table(table);
    try {
      console.log(`the nodes have refused ${await countLateRefusals(group)} commands as late`);
    } finally {
      await group?.stop();
    }
  });

  const claim = `have no overlap${suite.isRoundRobin ? '' : ' and lose no release'}`;
  for (const [at, pause] of suite.pauses.entries()) {
    const name = `${claim} with ${pause.role} frozen for ${pause.seconds} s (pause ${at + 1})`;
    const run = () =>
      pauseNode(group, { contests: newContests(contenders, at), pause, table }, suite);
    test(name, run, pauseMsMax);
  }

  // On a busy machine, a node may read all commands before one of its pauses, but not before all.
  test('have had commands of every library in a frozen node', () => {
    expect(contenders.filter(({ name }) => !table[name]?.['in flight'])).toEqual([]);
  });

  if (suite.comparesWithRedis !== true) return;
  test('leave no more locks than with one frozen Redis', { timeout: 2 * pauseMsMax }, async () => {
    for (const [at, pause] of suite.pauses.entries()) {
      await pauseRedis({ contests: newContests(contenders, at), pause, table: redisTable });
    }
    console.table(redisTable);
    for (const { name } of contenders) {
      const { failed, 'locks left': leftOnRedis = 0 } = redisTable[name] ?? {};
      expect.soft(failed, `timeouts of ${name} on the frozen Redis`).toBeGreaterThan(0);
      expect.soft(table[name]?.['locks left'], name).toBeLessThanOrEqual(leftOnRedis);
    }
  });
}

interface Round {
  readonly contests: readonly Contest[];
  readonly pause: Pause;
  readonly table: Table;
}

function newContests(contenders: readonly Contender[], round: number): readonly Contest[] {
  return contenders.map((each, at) => new Contest(each, `lock:${round}:${at}:`, prng));
}

async function pauseNode(group: NodeGroup, round: Round, suite: PauseSuite): Promise<void> {
  const { contests, pause, table } = round;
  // Each library has its own, so that the nodes' connections show which library they belong to.
  const balancers = new Map<Contest, Balancer>();
  onTestFinished(async () => {
    await Promise.all(contests.map((each) => each.close()));
    for (const { process } of balancers.values()) await process.end('SIGKILL');
  }, pauseMsMax);
  const opening = contests.map(async (contest) => {
    const balancer = await startHaproxy(group, {
      isSlow: pause.seconds <= openSecondsMax,
      ...(suite.isRoundRobin && { balance: 'roundrobin' }),
    });
    balancers.set(contest, balancer);
    await placeHosts(balancer, group.ids);
    await contest.open(balancer.hostPorts);
  });
  await Promise.all(opening);
  await warmUp(contests);

  const leader = await group.leader();
  const victim = group.server(pause.role === 'the leader' ? leader : (leader % 3) + 1);
  const frozenAt = `the node froze at ${Date.now()}`;
  const pausing = freezeAndFinish(victim, round);
  await delay(inFlightMs);
  for (const [contest, { process }] of balancers) {
    const unread = countUnreadConnections({ pid: process.pid, port: victim.port });
    addUp(table, contest, { 'in flight': unread });
  }
  const resumedAtMs = await pausing;
  for (const { contender, jobs } of contests) {
    const hasWorked = jobs.some(({ holds }) => holds.some(({ untilMs }) => untilMs > resumedAtMs));
    expect.soft(hasWorked, `jobs of ${contender.name} after the pause`).toBe(true);
  }
  await group.leaders();
  const problems = await judge(victim, round, resumedAtMs);
  const failures = problems.filter(({ kind }) => kind === 'two holders' || !suite.isRoundRobin);
  const texts = await Promise.all(failures.map((problem) => explain(group, problem)));
  expect(texts.join('\n'), frozenAt).toBe('');
  expect(group.running.filter((id) => group.server(id).hasCrashed)).toEqual([]);
}

async function pauseRedis(round: Round): Promise<void> {
  const { contests } = round;
  const server = await startServer({ kind: 'redis' });
  try {
    await Promise.all(contests.map((each) => each.open([server.port, server.port, server.port])));
    await warmUp(contests);
    await judge(server, round, await freezeAndFinish(server, round));
  } finally {
    await Promise.all(contests.map((each) => each.close()));
    await server.stop();
  }
}

/** On a busy machine, the first calls can time out, which would excuse the locks that are left. */
async function warmUp(contests: readonly Contest[]): Promise<void> {
  const hasFailed = () => contests.some(({ jobs }) => jobs.some(isFailed));
  for (let attempt = 1; attempt <= warmUpCountMax; attempt += 1) {
    for (const each of contests) each.start();
    await expect
      .poll(() => (hasFailed() ? [] : contests.flatMap(describeIfIdle)), {
        timeout: pauseMsMax / 2,
      })
      .toEqual([]);
    if (!hasFailed()) return;
    await Promise.all(contests.map((each) => each.stop()));
  }
  const failed = contests.flatMap(({ jobs }) => jobs).find(isFailed);
  expect.fail(`jobs fail without a fault: ${failed?.calls}`);
}

function isFailed({ outcome }: Job): boolean {
  return outcome === 'failed';
}

function describeIfIdle({ contender, heldCount, jobs }: Contest): readonly string[] {
  if (heldCount >= warmUpJobCount) return [];
  return [
    `${contender.name} has run ${heldCount} jobs`,
    ...jobs.slice(-3).flatMap((job) => job.calls),
  ];
}

/** Freezes and resumes a server, and lets the jobs finish. Returns the time of the resumption. */
async function freezeAndFinish(server: ServerProcess, { contests, pause }: Round): Promise<number> {
  server.signal('SIGSTOP');
  await delay(pause.seconds * 1_000);
  server.signal('SIGCONT');
  const resumedAtMs = performance.now();
  await delay(afterMs);
  await Promise.all(contests.map((each) => each.stop()));
  return resumedAtMs;
}

interface Problem {
  readonly library: string;
  readonly kind: 'two holders' | 'a lost release';
  readonly jobs: readonly Job[];
}

/** Adds up the libraries' figures, and returns their problems. */
async function judge(
  server: ServerProcess,
  { contests, table, pause }: Round,
  resumedAtMs: number,
): Promise<readonly Problem[]> {
  const connection = await Connection.open(server.port);
  onTestFinished(() => connection.close());
  const problems: Problem[] = [];
  for (const contest of contests) {
    const { name: library, timeoutMs: ownMs } = contest.contender;
    const timeoutMs = pause.seconds > openSecondsMax ? Math.min(ownMs, closedAfterMs) : ownMs;
    const overlaps = violationsOf(contest.jobs);
    const left = await contest.readHeldKeys(connection);
    const lost = contest.keys.flatMap((key) => {
      const jobs = contest.jobs.filter((job) => job.key === key);
      const isLeft = left.includes(key);
      return hasLostRelease(jobs, { isLeft, timeoutMs, resumedAtMs }) ? [jobs] : [];
    });
    addUp(table, contest, {
      jobs: contest.heldCount,
      failed: contest.jobs.filter(isFailed).length,
      overlaps: overlaps.length,
      'locks left': left.length,
      'lost releases': lost.length,
    });
    for (const { jobs } of overlaps) problems.push({ library, kind: 'two holders', jobs });
    for (const jobs of lost) problems.push({ library, kind: 'a lost release', jobs });
  }
  return problems;
}

function addUp(table: Table, { contender }: Contest, figures: Figures): void {
  const row = table[contender.name] ?? {};
  for (const column of columns) {
    if (figures[column] !== undefined) row[column] = (row[column] ?? 0) + figures[column];
  }
  table[contender.name] = row;
}

async function explain(group: NodeGroup, { library, kind, jobs }: Problem): Promise<string> {
  const key = jobs[0]?.key ?? '';
  const history = [await group.ask(1, 'KHISTORY', key)].flat();
  const telling = jobs.filter(({ outcome }) => outcome !== 'refused');
  const lines = [...telling.map(({ calls }) => `job: ${calls.join('; ')}`), ...history];
  return [`${library}: ${kind} of ${key}`, ...lines].join('\n  ');
}

async function countLateRefusals(group: NodeGroup): Promise<number> {
  let count = 0;
  for (const id of group.running) {
    const response = await fetch(`http://127.0.0.1:${group.sparePortOf(id)}/metrics`);
    const series = /^fencepost_refused_commands_total\{reason="late"\} (\d+)/m;
    count += Number(series.exec(await response.text())?.[1]);
  }
  return count;
}
