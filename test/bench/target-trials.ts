import { Connection, type PlainReply } from '../harness/connection.ts';
import { elapse } from '../harness/elapse.ts';
import { eventually } from '../harness/eventually.ts';
import { sha1Hex } from '../harness/request.ts';
import type { ServerProcess } from '../harness/server-process.ts';
import { leaseAt, runFill } from './fill.ts';
import { Histogram } from './histogram.ts';
import { type RedisBenchmarkJob, runRedisBenchmark } from './redis-benchmark.ts';
import { getCpuMs, keyCount, startTarget, type TargetKind } from './target.ts';
import type { EntrantName, Sample } from './target-results.ts';

/* The loads of `--targets` for a single server. */

export interface Entrant {
  readonly name: EntrantName;
  readonly kind: TargetKind;
  readonly build?: string;
  /** The environment of `buildSlowDisk`, if the disk is to be slow. */
  readonly env?: Readonly<Record<string, string>>;
}

export interface TrialSetting {
  readonly entrant: Entrant;
  readonly folder: string;
  /** Multiplies the number of callers, or the rate of a load that has a fixed one. */
  readonly scale: number;
}

export function scaled(size: number, { scale }: Pick<TrialSetting, 'scale'>): number {
  return Math.ceil(size * scale);
}

/** The running servers of one entrant, prepared for one load. */
export interface Trial {
  measure(ms: number): Promise<Sample>;
  close(): Promise<void>;
}

/** Like Redisson's reentrant lock. Releases the lock if the owner holds it, or else takes it. */
export const hashLockScript = `
if redis.call('hexists', KEYS[1], ARGV[2]) == 1 then
  if redis.call('hincrby', KEYS[1], ARGV[2], -1) > 0 then return 0 end
  redis.call('del', KEYS[1])
  return 1
end
if redis.call('exists', KEYS[1]) == 0 then
  redis.call('hincrby', KEYS[1], ARGV[2], 1)
  redis.call('pexpire', KEYS[1], ARGV[1])
  return nil
end
return redis.call('pttl', KEYS[1])`;

const renewScript =
  'if redis.call("get", KEYS[1]) == ARGV[1] then ' +
  'return redis.call("pexpire", KEYS[1], ARGV[2]) else return 0 end';

/** At the peak, each lock is renewed every ten seconds, as Redisson's watchdog does. */
export const renewalsPerSecond = { ordinary: 2_500, peak: 10_000 };

const renewals = { lockCount: 100_000, connectionCount: 2_000 };
const hourMs = '3600000';
const waitMsMax = 120_000;

type Job = Omit<RedisBenchmarkJob, 'port' | 'requestCount'>;

export function setJob(depth: number): Job {
  const command = ['SET', 'l:__rand_int__', 'o__rand_int__', 'NX', 'PX', '1000'];
  return { depth, keyCount: 1_000_000_000, command };
}

const hashOwner = '6f1c0b52-7d0e-4c58-9a43-2f6e1d8b7a90:1';

export const scriptJob: Job = {
  depth: 16,
  keyCount: 100_000,
  command: ['EVALSHA', sha1Hex(hashLockScript), '1', 'l:__rand_int__', '30000', hashOwner],
};

/** Takes locks that are never released. The CPU time includes the expiry of all of them. */
export async function pipelinedTrial(setting: TrialSetting): Promise<Trial> {
  return await withServer(setting, async (server) => redisBenchmarkLoad(server, setJob(16)));
}

/**
 * Sends renewals on schedule, whether or not earlier ones have been answered. Latency counts from
 * the planned time, so a pause of the server affects every renewal that was due during it.
 */
export async function renewalTrial(setting: TrialSetting, perSecond: number): Promise<Trial> {
  const { lockCount, connectionCount } = renewals;
  const perMs = scaled(perSecond, setting) / 1_000;
  const sha1 = sha1Hex(renewScript);
  return await withServer(setting, async (server, connect) => {
    await runFill({ port: server.port, count: lockCount });
    await send(await connect(), 'SCRIPT', 'LOAD', renewScript);
    const clients: Connection[] = [];
    while (clients.length < connectionCount) clients.push(await connect());
    let turn = 0;
    return async (ms) => {
      const latencies = new Histogram();
      const renew = async (plannedAtMs: number): Promise<boolean> => {
        turn += 1;
        const { key, owner } = leaseAt(turn % lockCount);
        const client = clients[turn % connectionCount];
        const reply = await client?.send('EVALSHA', sha1, '1', key, owner, hourMs).catch(() => 0);
        latencies.add((performance.now() - plannedAtMs) * 1_000);
        return reply === 1;
      };
      const finish = await beginSample(server, latencies);
      const startMs = performance.now();
      const sent: Promise<boolean>[] = [];
      while (sent.length < ms * perMs) {
        const plannedAtMs = startMs + sent.length / perMs;
        if (plannedAtMs > performance.now()) await elapse(1);
        else sent.push(renew(plannedAtMs));
      }
      if ((await Promise.all(sent)).includes(false)) throw new Error('a renewal failed');
      return await finish();
    };
  });
}

/** Starts a server. Closing the trial also closes the connections that `prepare` has opened. */
async function withServer(
  { entrant, folder }: TrialSetting,
  prepare: (server: ServerProcess, connect: () => Promise<Connection>) => Promise<Trial['measure']>,
): Promise<Trial> {
  const server = await startTarget({ ...entrant, folder });
  const clients: Connection[] = [];
  const connect = async (): Promise<Connection> => {
    const client = await Connection.open(server.port);
    clients.push(client);
    return client;
  };
  const close = async (): Promise<void> => {
    for (const client of clients) client.close();
    await server.end('SIGKILL');
  };
  try {
    return { measure: await prepare(server, connect), close };
  } catch (failure) {
    await close();
    throw failure;
  }
}

/** redis-benchmark has no time limit, so the previous rate determines the number of requests. */
function redisBenchmarkLoad(server: ServerProcess, job: Job): Trial['measure'] {
  const { port } = server;
  const batchCount = 50 * job.depth;
  let perSecond: number | undefined;
  return async (ms) => {
    const probe = { ...job, port, requestCount: 5_000 * job.depth };
    perSecond ??= (await runRedisBenchmark(probe)).perSecond;
    const requestCount = Math.ceil((perSecond * ms) / 1_000 / batchCount) * batchCount;
    const cpuMs = await getCpuMs(server);
    const result = await runRedisBenchmark({ ...job, port, requestCount });
    perSecond = result.perSecond;
    await untilKeyCount(server, 0);
    return { ...result, cpuMicros: (((await getCpuMs(server)) - cpuMs) * 1_000) / requestCount };
  };
}

/** Returns the function that ends the measurement. Each latency counts as one operation. */
async function beginSample(
  server: ServerProcess,
  latencies: Histogram,
): Promise<() => Promise<Sample>> {
  const cpuMs = await getCpuMs(server);
  const startMs = performance.now();
  return async () => ({
    perSecond: (latencies.count * 1_000) / (performance.now() - startMs),
    cpuMicros: (((await getCpuMs(server)) - cpuMs) * 1_000) / latencies.count,
    p50Ms: latencies.percentile(0.5) / 1_000,
    p99Ms: latencies.percentile(0.99) / 1_000,
    maxMs: latencies.maxMicros / 1_000,
  });
}

export async function untilKeyCount(server: ServerProcess, count: number): Promise<void> {
  await eventually(`the server has ${count} keys`, waitMsMax, async () => {
    if ((await keyCount(server)) === count) return true;
    // Each question opens a connection, which must not add much to the server's CPU time.
    await elapse(100);
    return undefined;
  });
}

/** @throws Error if the server replies with an error or a refusal */
async function send(client: Connection, ...args: readonly string[]): Promise<PlainReply> {
  const reply = await client.send(...args);
  if (!reply || reply instanceof Error) throw new Error(`${args[0]} replied ${reply}`);
  return reply;
}
