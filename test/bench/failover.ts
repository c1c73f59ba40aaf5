import { elapse, monotonicMs } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import type { FailingCluster, FailoverContender, Fault } from './failover-clusters.ts';

/** What the clients of the healthy nodes observed during one fault. */
export interface FaultSample {
  /** The longest time between two successful replies on any connection. */
  readonly gapMs: number;
  readonly errorCount: number;
  /** Locks that still existed after all clients had stopped, and shared permits that were lost. */
  readonly leftCount: number;
}

export interface FailoverResult {
  readonly contender: string;
  readonly fault: Fault;
  readonly samples: readonly FaultSample[];
}

const connectionCount = 20;
const servedMsMax = 60_000;
/** The load runs for one to two times this long, so that faults fall between any heartbeats. */
const calmMs = 200;
/** Keeps a client whose commands fail at once from counting thousands of errors. */
const pauseAfterErrorMs = 20;

/** Kills and freezes each contender's leader, while connections to the other nodes are busy. */
export async function measureFailover(
  contenders: readonly FailoverContender[],
  counts: Readonly<Record<Fault, number>>,
  progress: (line: string) => void,
): Promise<readonly FailoverResult[]> {
  const faults = (['kill', 'freeze'] as const).filter((fault) => counts[fault] > 0);
  const results: FailoverResult[] = [];
  for (const { name, clusterCount, start } of contenders) {
    progress(`failover, ${name}: ${counts.kill} kills and ${counts.freeze} freezes of the leader`);
    const own = faults.map((fault) => ({ contender: name, fault, samples: [] as FaultSample[] }));
    const open = own.flatMap((result) =>
      Array.from({ length: counts[result.fault] }, () => result),
    );
    const work = async (number: number): Promise<void> => {
      const cluster = await start(number);
      try {
        for (let next = open.shift(); next !== undefined; next = open.shift()) {
          next.samples.push(await measureFault(cluster, next.fault, `bench:${open.length}:`));
        }
      } finally {
        await cluster.stop();
      }
    };
    const workers = Array.from({ length: Math.min(clusterCount, open.length) }, (_, at) =>
      work(at),
    );
    for (const ended of await Promise.allSettled(workers)) {
      if (ended.status === 'rejected') throw ended.reason;
    }
    results.push(...own);
  }
  return results;
}

/** Like most lock libraries, the clients never retry: after an error, they take the next lock. */
export async function measureFault(
  cluster: FailingCluster,
  fault: Fault,
  prefix: string,
): Promise<FaultSample> {
  const [leader = 0, ...healthy] = await cluster.roles();
  const clients = await Promise.all(
    Array.from({ length: connectionCount }, (_, at) => cluster.open(healthy[at % 2] ?? 0)),
  );
  const shared = await cluster.shareKeys?.(healthy, `${prefix}shared:`);
  /** When each connection began the last pair that succeeded. */
  const servedAtMs = clients.map(() => 0);
  let [gapMs, errorCount, faultAtMs, isStopping] = [0, 0, Number.POSITIVE_INFINITY, false];
  const loops = clients.map(async (client, at) => {
    let repliedAtMs = monotonicMs();
    const noteReply = (): void => {
      const nowMs = monotonicMs();
      if (nowMs > faultAtMs) gapMs = Math.max(gapMs, nowMs - repliedAtMs);
      repliedAtMs = nowMs;
    };
    for (let count = 0; !isStopping; count += 1) {
      const beganMs = monotonicMs();
      try {
        const release = await client.acquire(`${prefix}${at}:${count}`);
        noteReply();
        await release();
        noteReply();
        servedAtMs[at] = beganMs;
      } catch {
        errorCount += 1;
        await elapse(pauseAfterErrorMs);
      }
    }
  });
  const untilServed = async (sinceMs = monotonicMs()): Promise<void> => {
    const isServed = () => servedAtMs.every((ms) => ms > sinceMs) || undefined;
    await eventually('every connection is served', servedMsMax, isServed);
  };
  let lostCount = 0;
  try {
    await untilServed();
    await elapse(calmMs * (1 + Math.random()));
    faultAtMs = monotonicMs();
    await cluster.inject(fault, leader);
    await untilServed();
    await shared?.progress();
    isStopping = true;
    await Promise.all(loops);
  } finally {
    isStopping = true;
    for (const client of clients) client.close();
    lostCount = (await shared?.stop()) ?? 0;
  }
  errorCount += shared?.errors.length ?? 0;
  const leftCount = lostCount + (await cluster.countLocks(healthy[0] ?? 0, prefix));
  await cluster.recover(fault, leader);
  return { gapMs, errorCount, leftCount };
}
