import { afterAll, beforeAll, expect, test } from 'vitest';
import { elapse, monotonicMs } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { expectRealTimeBelow } from '../../harness/real-time.ts';
import { RunningProcess } from '../../harness/running-process.ts';
import { MixedLoad } from '../mixed-load.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start();
});

afterAll(async () => {
  await group.stop();
});

/** The server replies within four seconds. The margin allows for busy machines. */
const refusalMsMax = 6_000;
const failoverMsMax = 4_000;
/** Two election timeouts, after which a leader without followers has stepped down. */
const isolatedMs = 2_000;

test('kill -9 of a leader causes no errors for clients of other nodes', async () => {
  const { code, stdout } = await group.runClusterCommand(1, 'transfer', 'all', '3');
  expect(code, stdout).toBe(0);
  const load = await MixedLoad.start(group, [1, 2]);
  await group.end(3, 'SIGKILL');
  const killedAtMs = monotonicMs();
  // A lock whose reply was lost would stay held, and block the other workers.
  await load.progress();
  expectRealTimeBelow(monotonicMs() - killedAtMs, failoverMsMax);
  expect(await group.leaders()).not.toContain(3);
  await load.stop();
  expect(load.problems).toEqual([]);
  await group.start(3);
  await group.leaders();
});

test('fencepost run keeps its lock after kill -9 of the leader', { tags: 'nightly' }, async () => {
  const { code, stdout } = await group.runClusterCommand(1, 'transfer', 'all', '3');
  expect(code, stdout).toBe(0);
  const key = 'lock:run';
  const nodes = [3, 1].map((id) => `127.0.0.1:${group.place(id).port}`).join();
  const script = "trap 'exit 0' USR1; echo ready; while :; do sleep 0.05; done";
  const running = new RunningProcess({
    command: [
      process.execPath,
      fencepostCommand,
      'run',
      key,
      '--ttl',
      '6s',
      '--',
      'sh',
      '-c',
      script,
    ],
    env: { FENCEPOST_NODES: nodes },
  });
  await eventually('the command runs', 30_000, () => running.output !== '' || undefined);
  await group.end(3, 'SIGKILL');
  const findEvents = async () => {
    const reply = await group.ask(1, 'KHISTORY', key);
    return Array.isArray(reply) ? reply.map((event) => [event].flat()[1]) : [];
  };
  await eventually('the lock is extended', 30_000, async () => {
    return (await findEvents()).includes('extended') || undefined;
  });
  running.signal('SIGUSR1');
  expect(await running.ended()).toEqual({ code: 0, signal: null });
  expect(running.output).not.toContain('fencepost:');
  expect(await findEvents()).toEqual(['granted', 'extended', 'released']);
  await group.start(3);
  await group.leaders();
});

const commands = [
  ['SET', 'lock:minority', 'me', 'NX', 'PX', '60000'],
  ['KLOCK', 'lock:minority:2', 'me', '60000'],
  ['GET', 'lock:held'],
  ['PEXPIRE', 'lock:held', '90000'],
  ['EVAL', "return redis.call('set', KEYS[1], 'me')", '1', 'lock:minority:3'],
  ['EVAL', "return redis.call('del', KEYS[1])", '1', 'lock:minority:4'],
  ['EVAL', "return redis.call('get', KEYS[1])", '1', 'lock:minority:5'],
] as const;

/** Checks that node 3 rejects all commands within the time limit. */
async function expectRejections(afterMs: number, allowed: RegExp): Promise<void> {
  await elapse(afterMs);
  const begunAtMs = monotonicMs();
  const replies = await Promise.all(commands.map((args) => group.ask(3, ...args)));
  expectRealTimeBelow(monotonicMs() - begunAtMs, refusalMsMax);
  for (const reply of replies) {
    expect(reply).toBeInstanceOf(Error);
    expect(reply).toHaveProperty('message', expect.stringMatching(allowed));
  }
}

test('a node without a majority returns CLUSTERDOWN, grants no locks, and recovers', {
  tags: 'nightly',
}, async () => {
  expect(await group.ask(3, 'SET', 'lock:held', 'you', 'NX', 'PX', '60000')).toBe('OK');
  await Promise.all([group.end(1, 'SIGKILL'), group.end(2, 'SIGKILL')]);
  // At first, node 3 may still be a leader. Later, it must have stepped down.
  await Promise.all([
    expectRejections(0, /^(CLUSTERDOWN|UNCERTAIN) /),
    expectRejections(isolatedMs, /^CLUSTERDOWN /),
  ]);
  await Promise.all([group.start(1), group.start(2)]);
  await eventually('the cluster has recovered', 10_000, async () =>
    (await group.ask(3, 'GET', 'lock:held')) === 'you' ? true : undefined,
  );
  expect(await group.ask(2, 'SET', 'lock:held', 'me', 'NX', 'PX', '60000')).toBeNull();
});
