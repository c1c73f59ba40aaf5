import { rm } from 'node:fs/promises';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { undisturbed } from '../mixed-load.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start();
});

afterAll(async () => {
  await group.stop();
});

async function operate(id: number, ...args: readonly string[]): Promise<string> {
  const { code, stdout } = await group.runClusterCommand(id, ...args);
  if (code !== 0)
    throw new Error(`${args.join(' ')}: ${code} ${stdout}\n${await group.diagnostics()}`);
  return stdout;
}

async function voters(id: number): Promise<readonly string[]> {
  const { stdout } = await group.runClusterCommand(id, 'status');
  const rows = stdout.slice(stdout.indexOf('PARTITION')).trimEnd().split('\n').slice(1);
  return rows.map((row) => row.trim().split(/ {2,}/).at(-1) ?? '');
}

test('adding, promoting and removing a node under load causes no errors', async () => {
  const all = group.partitionCount + 1;
  await undisturbed(group, [1, 2, 3], async () => {
    const { peerPort } = await group.addPlace(4);
    await group.start(4, group.joiningFlags(4));
    const added = await operate(2, 'add', '4', `127.0.0.1:${peerPort}`);
    expect(added).toContain('node 4 is a member of the cluster');
    expect(await voters(2)).toEqual(Array(all).fill('1/2/3, learning 4'));
    // A learner accepts commands like any other node.
    expect(await group.ask(4, 'SET', 'through:4', 'me', 'NX', 'PX', '60000')).toBe('OK');
    expect(await group.ask(1, 'GET', 'through:4')).toBe('me');
    expect(await operate(3, 'promote', '4')).toContain('node 4 is a voter');
    expect(await voters(3)).toEqual(Array(all).fill('1/2/3/4'));
    expect(await operate(1, 'remove', '4')).toContain('node 4 is not a member of the cluster');
    expect(await voters(1)).toEqual(Array(all).fill('1/2/3'));
    await group.end(4, 'SIGTERM');
    await group.leaders();
  });
});

test('a removed node exits, and can join again with a new data folder', async () => {
  const { port, peerPort, folder } = group.place(4);
  const ended = await group.runUntilExit({ port, folder });
  expect(ended.stderr).toMatch(/ info +node 4 was removed from the cluster/);
  expect(ended.stderr).not.toContain(' fatal ');
  expect(ended.code).toBe(0);
  await rm(folder, { recursive: true });
  await undisturbed(group, [1, 2, 3], async () => {
    const { output } = await group.start(4, group.joiningFlags(4));
    expect(output).toContain(
      `node 4 is not a member yet; run "fencepost cluster add 4 127.0.0.1:${peerPort}"`,
    );
    const reply = await group.ask(4, 'GET', 'lock').catch(String);
    expect(String(reply)).toMatch(/CLUSTERDOWN node 4 has no data yet; .*fencepost cluster add 4/);
    await operate(1, 'add', '4', `127.0.0.1:${peerPort}`);
    await operate(1, 'promote', '4');
    expect(await voters(4)).toEqual(Array(group.partitionCount + 1).fill('1/2/3/4'));
    const itself = await group.runClusterCommand(4, 'remove', '4');
    expect(itself).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('cannot remove itself'),
    });
    await operate(2, 'remove', '4');
    await group.end(4, 'SIGTERM');
  });
});

test('a node is removed only when a majority of the remaining nodes is reachable', {
  timeout: 180_000,
}, async () => {
  await group.end(3, 'SIGKILL');
  const removal = operate(1, 'remove', '2');
  const all = Array.from({ length: group.partitionCount + 1 }, (_, id) => id);
  const reasons = all.map((id) => {
    return `partition ${id} can't change its members yet: node 3 is unreachable`;
  });
  await eventually('every partition says why it waits', 20_000, async () => {
    const { stdout } = await group.runClusterCommand(1, 'status');
    return reasons.every((reason) => stdout.includes(reason)) ? true : undefined;
  });
  const { stdout: pending } = await group.runClusterCommand(1, 'status');
  expect(pending).toMatch(/^2 .* voter, to be removed /m);
  await group.start(3);
  expect(await removal).toContain('node 2 is not a member of the cluster');
  const { peerPort } = group.place(2);
  await group.end(2, 'SIGKILL');
  await rm(group.place(2).folder, { recursive: true });
  await group.start(2, group.joiningFlags(2, [1, 3]));
  await operate(1, 'add', '2', `127.0.0.1:${peerPort}`);
  await operate(1, 'promote', '2');
});

test('SIGTERM of a leader causes no errors for clients of other nodes', async () => {
  await undisturbed(group, [1, 2], async () => {
    await operate(1, 'transfer', 'all', '3');
    const server = await group.end(3, 'SIGTERM');
    expect(server.output).toContain('stopped');
    expect(await group.leaders()).not.toContain(3);
  });
  await group.start(3);
  // The preferred leaders are assigned round-robin, by partition number.
  const spread = Array.from({ length: group.partitionCount + 1 }, (_, at) => 1 + (at % 3));
  await eventually('the leaders are spread evenly again', 15_000, async () =>
    String(await group.leaders()) === String(spread) ? true : undefined,
  );
});
