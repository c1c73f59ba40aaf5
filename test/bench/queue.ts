import { randomUUID } from 'node:crypto';
import { Redis } from 'ioredis';
import { wakeMark } from '../../src/base/wake-channel.ts';
import type { Connection, PlainReply } from '../harness/connection.ts';
import { contractClientOn } from '../harness/contract-client.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { median } from '../harness/statistics.ts';
import { measureCpu } from './idle.ts';
import type { BenchOptions } from './options.ts';
import { cpuMsOf } from './target.ts';

/*
 * What `QUEUE` and `FINAL` cost on three nodes. Node 1 leads, and the clients use node 2. Each
 * ratio is the median of rounds in which the two sides take turns.
 */

const [leaderId, followerId] = [1, 2];
const callerCount = 50;
const waiterCount = 16;
const idleWaitCount = 10_000;
const eventMsMax = 60_000;

type Row = readonly [figure: string, measured: string, target: string];

/** Acquires a lock, runs the job, and releases the lock. */
type Hold = (connection: Connection, key: string, job: () => Promise<void>) => Promise<void>;

interface Load {
  readonly hold: Hold;
  readonly count: number;
  readonly keyOf: (caller: number) => string;
  readonly jobMs: number;
}

/** Returns a table with each figure and its target. */
export async function measureQueue(
  { seconds, rounds }: Pick<BenchOptions, 'seconds' | 'rounds'>,
  progress: (line: string) => void,
): Promise<readonly Row[]> {
  const group = await NodeGroup.start({ partitionCount: 1 });
  try {
    await eventually(`node ${leaderId} leads`, eventMsMax, async () => {
      await group.ask(leaderId, 'FENCEPOST', 'TRANSFER', 'ALL', `${leaderId}`);
      return (await group.leaders()).every((id) => id === leaderId) || undefined;
    });
    const queued = await queuedHold(group);
    const compare = async (unit: 'cpuMs' | 'perSecond', plain: Load): Promise<string> => {
      const ratios: number[] = [];
      // The first round warms up.
      for (let round = 0; round <= rounds; round += 1) {
        const before = await run(group, plain, seconds);
        const after = await run(group, { ...plain, hold: queued }, seconds);
        progress(`${unit}: ${before[unit].toFixed(3)}, with QUEUE ${after[unit].toFixed(3)}`);
        if (round > 0) ratios.push(after[unit] / before[unit]);
      }
      return median(ratios).toFixed(2);
    };
    const free = { hold: plainHold([]), count: callerCount, keyOf: String, jobMs: 0 };
    const busy = { hold: plainHold(['WAIT', '60000']), count: waiterCount, keyOf: () => 'busy' };
    return [
      ['figure', 'measured', 'target'],
      ["the nodes' CPU time for a free lock ÷ plain KLOCK", await compare('cpuMs', free), '≤ 1.15'],
      ['handovers ÷ WAIT, empty jobs', await compare('perSecond', { ...busy, jobMs: 0 }), '≥ 0.4'],
      ['handovers ÷ WAIT, 10 ms', await compare('perSecond', { ...busy, jobMs: 10 }), '≥ 0.8'],
      ...(await measureIdleWaits(group)),
    ];
  } finally {
    await Promise.all(group.running.map((id) => group.end(id, 'SIGKILL')));
    await group.stop();
  }
}

function plainHold(options: readonly string[]): Hold {
  return async (connection, key, job) => {
    const owner = randomUUID();
    tokenIn(await connection.send('KLOCK', key, owner, '30000', ...options));
    await job();
    tokenIn(await connection.send('KUNLOCK', key, owner));
  };
}

async function queuedHold(group: NodeGroup): Promise<Hold> {
  const channel = wakeMark + randomUUID();
  const sleepers = new Map<string, () => void>();
  const subscriber = await group.connect(followerId);
  await subscriber.send('SUBSCRIBE', channel);
  subscriber.onMessage = (message) => sleepers.get(message.slice(-38, -2))?.();
  return async (connection, key, job) => {
    const owner = randomUUID();
    let reply: PlainReply = [0, '0'];
    while (Array.isArray(reply)) {
      const { promise, resolve } = Promise.withResolvers<void>();
      sleepers.set(owner, resolve);
      const options: readonly string[] = ['QUEUE', `${reply[1]}`, 'NOTIFY', channel];
      reply = await connection.send('KLOCK', key, owner, '30000', ...options);
      if (!Array.isArray(reply)) break;
      const timer = setTimeout(resolve, Number(reply[0]));
      await promise;
      clearTimeout(timer);
    }
    sleepers.delete(owner);
    await job();
    tokenIn(await connection.send('KUNLOCK', key, owner, 'FINAL', `${tokenIn(reply)}`));
  };
}

/** @throws Error unless the reply is a token, or the 1 of a release */
function tokenIn(reply: PlainReply): number {
  if (typeof reply !== 'number' || reply < 1) throw new Error(`a lock command replied ${reply}`);
  return reply;
}

/** Returns the rate of holds, and the nodes' CPU time for each. */
async function run(group: NodeGroup, { hold, count, keyOf, jobMs }: Load, seconds: number) {
  const connections = await Promise.all(
    Array.from({ length: count }, () => group.connect(followerId)),
  );
  const readCpuMs = async (): Promise<number> => {
    const times = await Promise.all(group.running.map((id) => cpuMsOf(group.server(id))));
    return times.reduce<number>((sum, ms) => sum + (ms ?? Number.NaN), 0);
  };
  const job = async (): Promise<void> => (jobMs > 0 ? await elapse(jobMs) : undefined);
  const [cpuBeforeMs, startMs] = [await readCpuMs(), monotonicMs()];
  let holdCount = 0;
  await Promise.all(
    connections.map(async (connection, caller) => {
      for (; monotonicMs() < startMs + 1_000 * seconds; holdCount += 1) {
        await hold(connection, keyOf(caller), job);
      }
      connection.close();
    }),
  );
  const perSecond = (1_000 * holdCount) / (monotonicMs() - startMs);
  return { perSecond, cpuMs: ((await readCpuMs()) - cpuBeforeMs) / holdCount };
}

/** The contract's own client waits, and a holder shares its connection. */
async function measureIdleWaits(group: NodeGroup): Promise<readonly Row[]> {
  const open = () => new Redis({ port: group.portOf(followerId) });
  const [redis, subscriber] = [open(), open()];
  const locks = await contractClientOn(redis, subscriber);
  const keys = Array.from({ length: 100 }, (_, at) => `idle:${at}`);
  for (const key of [...keys, 'held']) await redis.call('KLOCK', key, 'holder', 3_600_000);
  const waits = Array.from({ length: idleWaitCount }, (_, at) =>
    locks.using(keys[at % keys.length] ?? '', { waitMs: 3_600_000 }, () => undefined),
  );
  const untilQueued = () =>
    eventually('all waits are in the queue', eventMsMax, async () => {
      const stats = await group.ask(followerId, 'KSTATS');
      return (
        (Array.isArray(stats) && stats[stats.indexOf('waiters') + 1] === idleWaitCount) || undefined
      );
    });
  await untilQueued();
  // The first repetitions come sooner, while the holders are new.
  await elapse(45_000);
  const [leaderCpu = Number.NaN] = await measureCpu([group.server(leaderId)], 40);
  await group.end(leaderId, 'SIGKILL');
  const extend = () => redis.call('KEXTEND', 'held', 'holder', 3_600_000);
  await extend();
  let [stallMs, isBack] = [0, false];
  const back = untilQueued().finally(() => {
    isBack = true;
  });
  while (!isBack) {
    const sentMs = monotonicMs();
    await extend();
    stallMs = Math.max(stallMs, monotonicMs() - sentMs);
  }
  await back;
  for (const key of keys) await redis.call('KUNLOCK', key, 'holder');
  await Promise.all(waits);
  for (const client of [redis, subscriber]) client.disconnect();
  return [
    [`the leader's core with ${idleWaitCount} idle waits`, leaderCpu.toFixed(3), '≤ 0.1'],
    ['the slowest extension while they return, ms', stallMs.toFixed(0), '≤ 1000'],
  ];
}
