import { once } from 'node:events';
import { connect } from 'node:net';
import * as fc from 'fast-check';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { timing } from '../../src/base/timing.ts';
import { askOnce, Connection } from '../harness/connection.ts';
import { untilInTime } from '../harness/in-time.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { requestOf } from '../harness/request.ts';
import { lacks } from '../harness/requirements.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';
import { seedOf } from '../seed.ts';

type Requests = readonly (readonly string[])[];

const release =
  "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end";
const locks = ['a', 'b', 'c'];

const key = fc.constantFrom(...locks);
const owner = fc.constantFrom('x', 'y');
const command = fc.oneof(
  fc.tuple(key, owner).map(([name, value]) => ['SET', name, value, 'NX', 'PX', '600000']),
  fc.tuple(key, owner).map(([name, value]) => ['EVAL', release, '1', name, value]),
  key.map((name) => ['DEL', name]),
  fc.constantFrom(['INCR', 'n'], ['RPUSH', 'list', 'e'], ['GET', 'large'], ['LPOP', 'n']),
);
const step: fc.Arbitrary<Requests> = fc.oneof(
  { weight: 12, arbitrary: command.map((args) => [args]) },
  { weight: 3, arbitrary: fc.array(command).map((queue) => [['MULTI'], ...queue, ['EXEC']]) },
  { weight: 2, arbitrary: command.map((args) => [['WATCH', 'a'], ['MULTI'], args, ['EXEC']]) },
  { weight: 4, arbitrary: fc.nat().map((id) => [['SCRIPT', 'LOAD', `return ${id}`]]) },
  { weight: 1, arbitrary: fc.constantFrom([['BLPOP', 'list', '0']], [['MULTI'], ['INCR', 'n']]) },
);

/** Redis reads 16 KiB at a time, and may lose the rest too. */
const pipeline = fc
  .array(step, { minLength: 1, maxLength: 40, size: 'max' })
  .map((steps) => steps.flat())
  .filter((requests) => requests.map(requestOf).join('').length < 16_000);

const ending = fc.constantFrom('close', 'half-close', 'reset');

/** Sends the pipeline in one write, ends the connection at once, and returns what it has left. */
async function leave(port: number, requests: Requests, how: string) {
  const observer = await Connection.open(port);
  await observer.send('DEL', ...locks, 'n', 'list');
  const socket = connect({ host: '127.0.0.1', port, noDelay: true }).on('error', () => {});
  // A connection that is reset before the server has accepted it has no address.
  socket.write(requestOf(['CLIENT', 'ID']));
  const id = String((await once(socket, 'data'))[0]).slice(1, -2);
  await new Promise((written) => socket.write(requests.map(requestOf).join(''), written));
  if (how === 'close') socket.destroy();
  else if (how === 'reset') socket.resetAndDestroy();
  else socket.end();
  await expect.poll(() => observer.send('CLIENT', 'LIST', 'ID', id), { interval: 5 }).toBe('');
  const keys = [await observer.send('MGET', ...locks, 'n'), await observer.send('LLEN', 'list')];
  observer.close();
  return keys;
}

describe.skipIf(lacks('redis'))('a pipeline whose client leaves at once', () => {
  let redis: ServerProcess;
  let single: ServerProcess;
  let group: NodeGroup;
  const ports = { 'one node': 0, 'a follower': 0 };

  beforeAll(async () => {
    redis = await startServer({ kind: 'redis' });
    single = await startServer();
    group = await NodeGroup.start({ partitionCount: 1 });
    ports['one node'] = single.port;
    ports['a follower'] = group.portOf(((await group.leader()) % 3) + 1);
    for (const port of [redis.port, ...Object.values(ports)]) {
      await askOnce({ port }, ['SET', 'large', 'x'.repeat(200_000)], 30_000);
    }
  });

  afterAll(() => Promise.all([redis?.stop(), single?.stop(), group?.stop()]));

  /** Sums all nodes, because the leader may be the one that counts a follower's error. */
  async function countLate() {
    let count = 0;
    for (const port of [single.port, ...group.ids.map((id) => group.portOf(id))]) {
      const info = String(await askOnce({ port }, ['INFO', 'errorstats'], 30_000));
      count += Number(/errorstat_LATE:count=(\d+)/.exec(info)?.[1] ?? 0);
    }
    return count;
  }

  test.for(['one node', 'a follower'] as const)('leaves the keys of Redis on %s', async (name) => {
    const property = fc.property(pipeline, ending, async (requests, how) => {
      const expected = await leave(redis.port, requests, how);
      await untilInTime(async () => {
        const lateBefore = await countLate();
        const startMs = performance.now();
        const keys = await leave(ports[name], requests, how);
        const tookMs = Math.round(performance.now() - startMs);
        // A delayed command takes no lock for a client that has left, which Redis would do.
        if (tookMs >= timing.pauseMs && (await countLate()) > lateBefore)
          return { tooSlow: `LATE after ${tookMs} ms` };
        expect(keys).toEqual(expected);
      });
    });
    await fc.assert(property, { seed: seedOf(), numRuns: 40 });
  });
});
