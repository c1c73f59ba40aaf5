import { createServer, type Server } from 'node:net';
import { afterEach, describe, expect, test } from 'vitest';
import { bytesField, findBytes, numberField } from './etcd-client.ts';
import { parseOptions } from './options.ts';
import { PairNames } from './pair-load.ts';
import { runQuorum } from './quorum-load.ts';
import { failoverTable, idleTable } from './report.ts';

const servers: Server[] = [];
afterEach(async () => {
  for (const server of servers.splice(0)) {
    await new Promise((resolve) => server.close(resolve));
  }
});

/** Starts a server that sends one reply to each request, and returns its port. */
async function serve(replyTo: (request: string) => string): Promise<number> {
  const server = createServer((socket) => {
    socket.on('error', () => {});
    socket.on('data', (chunk) => {
      for (const request of chunk.toString('latin1').split('*').slice(1)) {
        socket.write(replyTo(request));
      }
    });
  });
  servers.push(server);
  await new Promise<void>((resolve) => server.listen({ host: '127.0.0.1', port: 0 }, resolve));
  const address = server.address();
  return address === null || typeof address === 'string' ? 0 : address.port;
}

const grants = (request: string): string => (request.includes('SET') ? '+OK\r\n' : ':1\r\n');
const refuses = (request: string): string => (request.includes('SET') ? '$-1\r\n' : ':0\r\n');
const job = { clients: 2, warmupMs: 5, measureMs: 40 };

describe('Redlock without a library', () => {
  test('counts a pair if a majority of the servers grants the lock', async () => {
    const ports = [await serve(grants), await serve(refuses), await serve(grants)];
    const result = await runQuorum({ ports, ...job });
    expect(result.pairsPerSecond).toBeGreaterThan(0);
  });

  test('selects a different database on each server', async () => {
    const selected: string[][] = [[], [], []];
    const recording = (databases: string[]) => (request: string) => {
      if (!request.includes('SELECT')) return grants(request);
      databases.push(request.trim().slice(-1));
      return '+OK\r\n';
    };
    const ports = await Promise.all(selected.map((databases) => serve(recording(databases))));
    await runQuorum({ ports, ...job, clients: 1, hasDatabases: true });
    expect(selected).toEqual([['1'], ['2'], ['3']]);
  });

  test('lets its clients share connections, and releases their locks on every server', async () => {
    const balances = [0, 0, 0];
    const counting = (at: number) => (request: string) => {
      balances[at] = (balances[at] ?? 0) + (request.includes('SET') ? 1 : -1);
      return grants(request);
    };
    const ports = await Promise.all(balances.map((_, at) => serve(counting(at))));
    let connectionCount = 0;
    for (const server of servers) server.on('connection', () => (connectionCount += 1));
    const { pairCount } = await runQuorum({ ports, ...job, clients: 20, connections: 2 });
    expect(pairCount).toBeGreaterThanOrEqual(10);
    expect([connectionCount, ...balances]).toEqual([6, 0, 0, 0]);
  });

  test('fails if a majority refuses', async () => {
    const ports = [await serve(refuses), await serve(grants), await serve(refuses)];
    await expect(runQuorum({ ports, ...job })).rejects.toThrow('a majority replied $-1');
  });

  test('fails if a server returns an error', async () => {
    const broken = await serve(() => '-MISCONF no\r\n');
    const ports = [await serve(grants), broken, await serve(grants)];
    await expect(runQuorum({ ports, ...job })).rejects.toThrow('MISCONF');
  });
});

test('keys repeat after a thousand pairs, but owners never do', () => {
  const names = new PairNames(3);
  const seen = Array.from({ length: 1_001 }, () => names.next());
  expect(seen[0]?.key).toBe('bench:0003-00:001');
  expect(seen[1_000]?.key).toBe(seen[0]?.key);
  expect(new Set(seen.map(({ owner }) => owner)).size).toBe(1_001);
});

test('Protocol Buffers fields are encoded as documented', () => {
  // The examples from protobuf.dev: "A Simple Message" and "Length-Delimited Records".
  expect(numberField(1, 150).toString('hex')).toBe('089601');
  expect(bytesField(2, Buffer.from('testing')).toString('hex')).toBe('120774657374696e67');
  const large = numberField(2, 2 ** 41 + 1);
  const message = Buffer.concat([bytesField(1, Buffer.from('header')), large]);
  const whole = Buffer.concat([message, bytesField(2, Buffer.alloc(300, 'k'))]);
  expect(findBytes(whole, 2)).toEqual(Buffer.alloc(300, 'k'));
  expect(findBytes(message, 2)).toBeUndefined();
});

test('options select which benchmarks run', () => {
  expect(parseOptions([]).parts).toBe('both');
  expect(parseOptions(['--recovery']).parts).toBe('single');
  expect(parseOptions(['--cluster', '--kills', '0'])).toMatchObject({ parts: 'cluster', kills: 0 });
  expect(parseOptions(['--failover'])).toMatchObject({ parts: 'failover', kills: 30, freezes: 30 });
  expect(() => parseOptions(['--forwarded'])).toThrow('--forwarded needs --compare');
  expect(() => parseOptions(['--kills=-1'])).toThrow('invalid --kills: -1');
});

test('the tables for failover and idle clusters include units', () => {
  const samples = Array.from({ length: 30 }, (_, at) => ({
    gapMs: 10 * (30 - at),
    errorCount: 2,
    leftCount: at % 2,
  }));
  expect(failoverTable([{ contender: 'etcd', fault: 'kill', samples }])).toMatch(
    /median ms +p95 ms +max ms +errors +locks left.*etcd +30 × kill +155 +290 +300 +60 +15$/s,
  );
  const load = { partitions: 64, leases: 10_000, seconds: 20 };
  const idle = { ...load, nodeCpuFirst: [0.0234, undefined], nodeCpu: [0.0123, undefined] };
  expect(idleTable(idle)).toMatch(/node 1 +2\.34 % of a core +1\.23 % of a core\nnode 2 +- +-$/);
});
