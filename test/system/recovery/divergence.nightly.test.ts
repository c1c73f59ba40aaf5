import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { exitCodes } from '../../../src/cli/exit-codes.ts';
import { Store } from '../../../src/store/store.ts';
import { monotonicMs } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { type GroupOptions, NodeGroup } from '../../harness/node-group.ts';
import { expectRealTimeBelow } from '../../harness/real-time.ts';
import { type CommandResult, runFencepost } from '../../harness/run-command.ts';
import { MixedLoad, undisturbed } from '../mixed-load.ts';
import { changedLock, readStoredKeys, restartWithChangedLock } from './changed-log.ts';

const { key, owner } = changedLock;
const report = 'node 3 has different data than the majority';
const waitMsMax = 90_000;
const patiently = { timeout: waitMsMax, interval: 250 };

let group: NodeGroup;
let token: number;

afterEach(async ({ task }) => {
  if (task.result?.state === 'fail') console.error(await group.diagnostics());
});

// Each test continues with the cluster that the previous one has left.
describe('a node with a changed lock and valid checksums', () => {
  beforeAll(() => startCluster({ partitionCount: 1 }));
  afterAll(() => group?.stop());

  test('is named by the status and the metric of every node, and by its own log', async () => {
    await expectDiverged([]);
    await changeNode3();
    expect(group.server(3).output).toContain(report);
    await expectDiverged([3]);
    expect(await (await get(3, '/readyz')).text()).toContain(report);
  });

  test('refuses a backup, and a transfer of leadership', async () => {
    const file = join(group.folder, 'backup');
    expectRefusal(await run(3, 'backup', file), 'back up another node');
    expect(existsSync(file)).toBe(false);
    expect(await run(2, 'backup', file)).toMatchObject({ code: 0 });
    for (const id of group.ids) {
      expectRefusal(await run(id, 'cluster', 'transfer', 'all', '3'), `${report}, so it cannot`);
    }
  });

  test('refuses a backup from its folder, and is still diverged after a restart', async () => {
    await group.end(3, 'SIGTERM');
    const args = ['backup', '--from-folder', group.place(3).folder, '-'];
    expectRefusal(await runFencepost(args), 'has different data than the majority had');
    // Without node 2, no majority can outvote node 3 again.
    await group.end(2, 'SIGTERM');
    await group.start(3);
    await awaitReport(1);
    expect(group.server(3).output).toContain(report);
    await group.start(2);
    await expectDiverged([3]);
  });

  test('grants no lock twice when the leader is killed, and survives the release', async () => {
    await lead(1);
    const load = await MixedLoad.start(group, [2, 3]);
    onTestFinished(() => load.stop());
    await group.end(1, 'SIGKILL');
    await expectHeld();
    await load.progress();
    expect(await group.leaders()).toEqual([2, 2]);
    await expectHeld();
    // Node 3 doesn't have this lease, and no entry commits without node 3.
    expect(await group.ask(3, 'KEXTEND', key, owner, '3600000')).toBe(token);
    expect(await group.ask(3, 'KUNLOCK', key, owner)).toBe(1);
    const nextToken = await group.ask(3, 'KLOCK', key, owner, '3600000');
    expect(nextToken).toBeGreaterThan(token);
    token = Number(nextToken);
    await load.progress();
    await load.stop();
    expect(load.problems).toEqual([]);
    expect(group.server(3).isRunning).toBe(true);
  });

  test('is not replaced while the majority needs its vote', async () => {
    for (const id of [2, 3]) {
      expectRefusal(await runPrintedCommand(id), 'the majority needs the vote of node 3');
    }
    expect(Store.findIdentity(group.place(3).folder)?.incarnation).toBe(1);
  });

  test('is replaced by the printed command, sent to another node under load', async () => {
    await group.start(1);
    await expectDiverged([3]);
    expectRefusal(await run(2, 'cluster', 'replace', '1'), "only a diverged node's data");
    await undisturbed(group, [1, 2], () => replaceThrough(2));
    await expectRepaired();
  });
});

describe('such a node in a cluster with a password and four partitions', () => {
  beforeAll(() => startCluster({ partitionCount: 4, password: 'a password of the test' }));
  afterAll(() => group?.stop());

  test('is replaced by the printed command, sent to the node itself', async () => {
    await changeNode3();
    await expectHeld();
    expectRefusal(await group.runClusterCommand(3, 'replace', '3'), 'password');
    await replaceThrough(3);
    await expectRepaired();
  });
});

async function startCluster(options: GroupOptions): Promise<void> {
  group = await NodeGroup.start({ ...options, flagsOf: (port) => ['--http-port', String(port)] });
}

/** Changes the data of node 3, and waits until every node reports it. */
async function changeNode3(): Promise<void> {
  token = await restartWithChangedLock(group, 3);
  const startMs = monotonicMs();
  for (const id of group.ids) await awaitReport(id);
  const tookMs = monotonicMs() - startMs;
  console.info(`all nodes named node 3 within ${Math.round(tookMs)} ms of its start`);
  expectRealTimeBelow(tookMs, 30_000);
}

/** Returns the output of `cluster status`, once it names node 3. */
async function awaitReport(id: number): Promise<string> {
  return await eventually(`node ${id} says "${report}"`, waitMsMax, async () => {
    const { code, stdout } = await run(id, 'cluster', 'status');
    return code === exitCodes.degraded && stdout.includes(report) ? stdout : undefined;
  });
}

/** Checks the metric and the readiness of every node. */
async function expectDiverged(ids: readonly number[]): Promise<void> {
  const lines = group.ids.map(
    (id) => `fencepost_data_differs{node="${id}"} ${Number(ids.includes(id))}`,
  );
  for (const id of group.ids) {
    const readMetric = async () =>
      (await (await get(id, '/metrics')).text()).match(/^fencepost_data_differs.*/gm);
    await expect.poll(readMetric, patiently).toEqual(lines);
    const readStatus = async () => (await get(id, '/readyz')).status;
    await expect.poll(readStatus, patiently).toBe(ids.includes(id) ? 503 : 200);
  }
}

async function expectHeld(): Promise<void> {
  for (const id of group.running) {
    expect(await group.ask(id, 'KLOCK', key, 'second holder', '60000')).toBeNull();
    expect(await group.ask(id, 'GET', key)).toBe(owner);
  }
}

async function replaceThrough(id: number): Promise<void> {
  const { code, stdout, stderr } = await runPrintedCommand(id);
  expect(code, stdout + stderr).toBe(0);
  expect(Store.findIdentity(group.place(3).folder)?.incarnation).toBe(2);
  for (const each of group.ids) {
    expect(await run(each, 'cluster', 'status')).toMatchObject({ code: 0 });
  }
}

/** Only a leader replies from its own data. */
async function expectRepaired(): Promise<void> {
  await lead(3);
  await expectHeld();
  expect(await group.ask(3, 'KEXTEND', key, owner, '3600000')).toBe(token);
  await expectDiverged([]);
  await group.end(3, 'SIGTERM');
  expect(await readStoredKeys(group.place(3).folder)).toEqual([key]);
}

async function lead(id: number): Promise<void> {
  expect(await run(id, 'cluster', 'transfer', 'all', String(id))).toMatchObject({ code: 0 });
}

async function runPrintedCommand(id: number): Promise<CommandResult> {
  const [, command = ''] = /run "fencepost (.+?)"/.exec(await awaitReport(id)) ?? [];
  return await run(id, ...command.split(' '));
}

/** Names the node in the environment, so that a printed command needs no further arguments. */
async function run(id: number, ...args: readonly string[]): Promise<CommandResult> {
  const { port, password } = group.place(id);
  const env = {
    FENCEPOST_PORT: String(port),
    ...(password && { FENCEPOST_REQUIREPASS: password }),
  };
  return await runFencepost(args, { env });
}

async function get(id: number, path: string): Promise<Response> {
  const { password } = group.place(id);
  const headers = password === undefined ? {} : { authorization: `Bearer ${password}` };
  return await fetch(`http://127.0.0.1:${group.sparePortOf(id)}${path}`, { headers });
}

function expectRefusal({ code, stderr }: CommandResult, reason: string): void {
  expect(stderr).toContain(reason);
  expect(code).toBeGreaterThan(0);
}
