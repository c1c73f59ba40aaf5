import { join } from 'node:path';
import { Connection, type PlainReply } from '../harness/connection.ts';
import { eventually } from '../harness/eventually.ts';
import { findFreePort } from '../harness/free-port.ts';
import { median } from '../harness/statistics.ts';
import { readMetric } from './cluster-target.ts';
import { measureInRotation } from './in-turns.ts';
import type { BenchOptions } from './options.ts';
import { cpuMsOf, startTarget, type Target } from './target.ts';

/* Measures how the cost of changing one element depends on the size of its collection. */

type Request = readonly string[];

interface Change {
  readonly name: string;
  readonly isInRedis: boolean;
  readonly sizeMax?: number;
  readonly add: (key: string, member: string, at: number) => Request;
  /** Returns the requests of one step, which keeps the size. */
  readonly change: (key: string, member: string, step: number) => readonly Request[];
}

const hset = (key: string, member: string): Request => ['HSET', key, member, '1'];
const zadd = (key: string, member: string, at: number): Request => ['ZADD', key, `${at}`, member];
const rpush = (key: string, member: string): Request => ['RPUSH', key, member];
const sadd = (key: string, member: string): Request => ['SADD', key, member];
const ttlMs = '3600000';

const changes: readonly Change[] = [
  { name: 'HINCRBY', isInRedis: true, add: hset, change: (k, m) => [['HINCRBY', k, m, '1']] },
  { name: 'ZADD', isInRedis: true, add: zadd, change: (k, m, step) => [zadd(k, m, step)] },
  {
    name: 'SREM, SADD',
    isInRedis: true,
    add: sadd,
    change: (key, member) => [['SREM', key, member], sadd(key, member)],
  },
  {
    name: 'LPOP, RPUSH',
    isInRedis: true,
    add: rpush,
    change: (k, m) => [['LPOP', k], rpush(k, m)],
  },
  { name: 'PEXPIRE', isInRedis: true, add: hset, change: (key) => [['PEXPIRE', key, ttlMs]] },
  {
    name: 'KEXTEND of a permit',
    isInRedis: false,
    sizeMax: 10_000,
    add: (key, member) => ['KLOCK', key, member, ttlMs, 'LIMIT', '10000'],
    change: (key, member) => [['KEXTEND', key, member, ttlMs]],
  },
];

const sizes = [10, 1_000, 10_000, 100_000];
const batchCount = 100;

/** Like the clean-up of a fair lock's queue. */
const updateAll =
  "for _, member in ipairs(redis.call('zrange', KEYS[1], 0, -1)) do " +
  "local score = redis.call('zscore', KEYS[1], member) " +
  "redis.call('zadd', KEYS[1], score + 1, member) end";

interface Server extends Target {
  readonly name: string;
  readonly client: Connection;
  readonly logBytes: () => Promise<number>;
  readonly stop: () => Promise<unknown>;
}

/** Two tables, each with its header as the first line. */
export interface CollectionResults {
  readonly changes: readonly (readonly string[])[];
  readonly others: readonly (readonly string[])[];
}

export async function measureCollections(
  options: BenchOptions,
  { folder, hasRedis }: { readonly folder: string; readonly hasRedis: boolean },
): Promise<CollectionResults> {
  const fencepost = await startFencepost(folder);
  const servers = hasRedis ? [fencepost, await startRedis(folder)] : [fencepost];
  try {
    const rows = [['elements', ...sizes.map((size) => size.toLocaleString('en-US'))]];
    for (const change of changes) {
      for (const server of change.isInRedis ? servers : [fencepost]) {
        rows.push([`${change.name}, ${server.name}`, ...(await measure(server, change, options))]);
      }
    }
    const others = [['operation', 'CPU ms']];
    for (const server of servers) {
      const name = `a script updates each of 5,000 members, ${server.name}`;
      others.push([name, await measureScript(server, options)]);
    }
    for (const command of ['KLOCK', 'KMLOCK'] as const) {
      const name = `handover with 10,000 ${command} waiters`;
      others.push([name, await measureHandover(fencepost, command)]);
    }
    return { changes: rows, others };
  } finally {
    for (const { client } of servers) client.close();
    for (const server of servers) await server.stop();
  }
}

async function measure(
  server: Server,
  change: Change,
  { rounds, seconds }: BenchOptions,
): Promise<readonly string[]> {
  const measured = sizes.filter((size) => size <= (change.sizeMax ?? size));
  await server.client.send('FLUSHALL');
  for (const size of measured) await fill(server, size, change.add);
  let step = 0;
  const measureRound = async (size: number): Promise<{ micros: number; bytes: number }> => {
    const [cpuMs, bytes] = [await cpuMsOf(server), await server.logBytes()];
    let count = 0;
    for (const untilMs = performance.now() + seconds * 200; performance.now() < untilMs; ) {
      const requests = Array.from({ length: batchCount }, () => {
        step += 1;
        return change.change(`${size}`, memberAt((step * 7_919) % size), step);
      }).flat();
      check(await server.client.sendAll(requests));
      count += requests.length;
    }
    const micros = (1_000 * (await cpuMsSince(server, cpuMs))) / count;
    return { micros, bytes: ((await server.logBytes()) - bytes) / count };
  };
  // Without a warm-up, the JIT compiler takes most of the time.
  await measureInRotation(measured, 1, measureRound);
  const results = await measureInRotation(measured, rounds, measureRound);
  return results.map((all) => {
    const [micros, bytes] = [all.map((each) => each.micros), all.map((each) => each.bytes)];
    return `${median(micros).toFixed(1)} µs, ${median(bytes).toFixed(0)} B`;
  });
}

async function measureScript(server: Server, { rounds }: BenchOptions): Promise<string> {
  await server.client.send('FLUSHALL');
  await fill(server, 5_000, zadd);
  const [cpuMs, count] = [await cpuMsOf(server), 10 * rounds];
  for (let at = 0; at < count; at += 1) {
    check([await server.client.send('EVAL', updateAll, '1', '5000')]);
  }
  return ((await cpuMsSince(server, cpuMs)) / count).toFixed(1);
}

/** Each client releases the lock at once and waits again, so that the queue keeps its length. */
async function measureHandover(server: Server, command: 'KLOCK' | 'KMLOCK'): Promise<string> {
  const [waiterCount, handoverCount] = [10_000, 5_000];
  await server.client.sendAll([['FLUSHALL'], ['KLOCK', 'lock', 'first', ttlMs]]);
  const clients: Connection[] = [];
  let left = handoverCount;
  let finish = (): void => undefined;
  const finished = new Promise<void>((resolve) => (finish = resolve));
  const loop = async (client: Connection, owner: string): Promise<void> => {
    const keys = command === 'KLOCK' ? ['lock'] : ['2', 'lock', owner];
    while (left > 0) {
      check([await client.send(command, ...keys, owner, ttlMs, 'WAIT', ttlMs)]);
      await client.send(command === 'KLOCK' ? 'KUNLOCK' : 'KMUNLOCK', ...keys, owner);
      left -= 1;
    }
    finish();
  };
  for (let at = 0; at < waiterCount; at += 1) {
    const client = await Connection.open(server.port);
    clients.push(client);
    loop(client, memberAt(at)).catch(finish);
  }
  await eventually('all clients wait', 60_000, async () => {
    const fields = (await server.client.send('KGET', 'lock')) as readonly PlainReply[];
    return fields[fields.indexOf('waiters') + 1] === waiterCount || undefined;
  });
  const cpuMs = await cpuMsOf(server);
  await server.client.send('KUNLOCK', 'lock', 'first');
  await finished;
  if (left > 0) throw new Error(`a client failed, with ${left} handovers left`);
  const usedMs = await cpuMsSince(server, cpuMs);
  for (const client of clients) client.close();
  await eventually('all clients have left', 60_000, async () => {
    return /connected_clients:1\r/.test(`${await server.client.send('INFO')}`) || undefined;
  });
  return (usedMs / handoverCount).toFixed(3);
}

async function fill({ client }: Server, size: number, add: Change['add']): Promise<void> {
  for (let start = 0; start < size; start += 1_000) {
    const places = Array.from({ length: Math.min(1_000, size - start) }, (_, at) => start + at);
    check(await client.sendAll(places.map((at) => add(`${size}`, memberAt(at), at))));
  }
}

/** As long as the UUID and thread id of a Redisson client. */
function memberAt(at: number): string {
  return `${at}`.padStart(40, '0');
}

function check(replies: readonly PlainReply[]): void {
  for (const reply of replies) if (reply instanceof Error) throw reply;
}

async function cpuMsSince(server: Target, startMs: number | undefined): Promise<number> {
  const nowMs = await cpuMsOf(server);
  if (nowMs === undefined || startMs === undefined) throw new Error('CPU time requires /proc');
  return nowMs - startMs;
}

async function startFencepost(folder: string): Promise<Server> {
  const metricsPort = await findFreePort();
  const args = ['--http-port', `${metricsPort}`, '--maxclients', '11000'];
  const server = await startTarget({ kind: 'fencepost', folder: join(folder, 'node'), args });
  const { pid, port } = server;
  const logBytes = () => readMetric(metricsPort, 'fencepost_disk_wal_write_bytes_total');
  const client = await Connection.open(port);
  return { name: 'Fencepost', pid, port, client, logBytes, stop: () => server.end('SIGKILL') };
}

async function startRedis(folder: string): Promise<Server> {
  const server = await startTarget({ kind: 'redis-always', folder: join(folder, 'redis') });
  const { pid, port } = server;
  const client = await Connection.open(port);
  const logBytes = async () =>
    Number(/aof_current_size:(\d+)/.exec(`${await client.send('INFO', 'persistence')}`)?.[1]);
  return { name: 'Redis', pid, port, client, logBytes, stop: () => server.end('SIGKILL') };
}
