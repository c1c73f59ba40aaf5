import { cp, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { afterEach, expect, test } from 'vitest';
import { Store } from '../../../src/store/store.ts';
import { elapse } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';

let group: NodeGroup | undefined;

afterEach(async () => {
  await group?.stop();
});

/** Returns the incarnation stored in the node's folder, if any. */
function incarnationOf(of: NodeGroup, id: number): number | undefined {
  return Store.findIdentity(of.place(id).folder)?.incarnation;
}

function clusterIdOf(of: NodeGroup, id: number): string | undefined {
  return Store.findIdentity(of.place(id).folder)?.clusterId;
}

/** Starts a node that may never serve. Resolves to how the start ended. */
async function startOf(of: NodeGroup, id: number): Promise<string> {
  return await of.start(id).then(
    () => 'it serves',
    (failure: unknown) => String(failure),
  );
}

/** Stops a node that is waiting for its cluster. `NodeGroup` doesn't know its process yet. */
async function endWaiting(of: NodeGroup, id: number): Promise<void> {
  const info = String(await of.ask(id, 'INFO', 'server'));
  process.kill(Number(/process_id:([0-9]+)/.exec(info)?.[1]), 'SIGTERM');
}

/** Waits until the node is a voter in every partition. */
async function votes(of: NodeGroup, id: number, members: string): Promise<void> {
  await eventually(`node ${id} votes`, 20_000, async () => {
    const { stdout } = await of.runClusterCommand(id, 'status');
    const rows = stdout.split('\n').filter((line) => /^\d+ /.test(line) && line.endsWith(members));
    return rows.length >= of.partitionCount + 1 ? true : undefined;
  });
}

test("a peer that was cut off doesn't grant an incarnation twice", async () => {
  const five = await NodeGroup.start({ nodeCount: 5, partitionCount: 1 });
  group = five;
  const begin = async (id: number) => await five.start(id);
  // Node 4 can only answer a claim once it knows the members.
  expect((await five.runClusterCommand(4, 'status', '--wait')).code).toBe(0);
  five.server(4).signal('SIGSTOP');
  await five.end(5, 'SIGKILL');
  await rm(five.place(5).folder, { recursive: true });
  await begin(5);
  await votes(five, 5, ' 1/2/3/4/5');
  expect(incarnationOf(five, 5)).toBe(2);
  // Now all nodes that know about incarnation 2 are down, and node 4, which doesn't, is back.
  for (const id of [1, 2, 3, 5]) await five.end(id, 'SIGKILL');
  await rm(five.place(5).folder, { recursive: true });
  five.server(4).signal('SIGCONT');
  const back = begin(5);
  // Otherwise, a slow node 5 would pass the next check without having asked node 4.
  await eventually('node 4 has answered the claim of node 5', 60_000, async () => {
    const reply = String(await five.ask(5, 'GET', 'lock').catch(() => ''));
    return reply.includes('node 4 has asked the leader to grant') || undefined;
  });
  // A wrong grant could still follow.
  await elapse(5_000);
  expect(incarnationOf(five, 5)).toBeUndefined();
  await Promise.all([1, 2, 3].map((id) => five.start(id)));
  // Node 4 alone can only tell node 5 to wait, and so can nodes that haven't caught up yet.
  expect((await back).output).toMatch(/joining the cluster/);
  expect(incarnationOf(five, 5)).toBe(3);
  await votes(five, 5, ' 1/2/3/4/5');
}, 300_000);

test('init creates only one cluster, even if it runs on several nodes', async () => {
  const three = await NodeGroup.choose({ nodeCount: 3, partitionCount: 1 });
  group = three;
  const ids = [1, 2, 3];
  const starts = ids.map((id) => three.start(id));
  const answers = await Promise.all(ids.map((id) => three.runClusterCommand(id, 'init')));
  for (const { code, stderr } of answers) expect(code, stderr).toBe(0);
  await Promise.all(starts);
  await three.leaders();
  expect(await three.ask(1, 'KLOCK', 'lock', 'me', '600000')).toBeGreaterThan(0);
  const again = await three.runClusterCommand(2, 'init');
  expect(again).toMatchObject({ code: 0, stdout: 'the cluster already exists\n' });
  expect(new Set(ids.map((id) => clusterIdOf(three, id))).size).toBe(1);
  expect(await three.ask(3, 'GET', 'lock')).toBe('me');
});

test("empty nodes don't create a cluster while another node still has data", async () => {
  const three = await NodeGroup.start({ nodeCount: 3, partitionCount: 1 });
  group = three;
  expect(await three.ask(1, 'KLOCK', 'lock', 'old', '600000')).toBeGreaterThan(0);
  for (const id of [1, 2, 3]) await three.end(id, 'SIGKILL');
  await cp(three.place(3).folder, join(three.folder, 'old'), { recursive: true });
  for (const id of [1, 2]) await rm(three.place(id).folder, { recursive: true });
  await three.start(3);
  const starts = [1, 2].map((id) => three.start(id));
  const refused = await three.runClusterCommand(1, 'init', '--timeout', '5000');
  expect(refused).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('joining the cluster'),
  });
  expect([1, 2].map((id) => clusterIdOf(three, id))).toEqual([undefined, undefined]);
  // Now all data is lost. The operator knows the largest token that the protected resources have
  // seen.
  await three.end(3, 'SIGKILL');
  await rm(three.place(3).folder, { recursive: true });
  starts.push(three.start(3));
  const created = await three.runClusterCommand(2, 'init', '--tokens-above', '90000000000000');
  expect(created.code, created.stderr).toBe(0);
  await Promise.all(starts);
  expect(await three.ask(1, 'KLOCK', 'lock', 'new', '600000')).toBe(90_000_000_000_001);
  // The old data folder has the same settings, but belongs to a different cluster.
  await three.end(3, 'SIGTERM');
  const { port } = three.place(3);
  const ended = await three.runUntilExit({ port, folder: join(three.folder, 'old') });
  expect(ended.stderr).toContain('do not belong to the same cluster: their cluster ids differ');
  expect(await three.ask(2, 'GET', 'lock')).toBe('new');
}, 120_000);

test('a waiting node answers PING, but obeys only clients with a password', async () => {
  const three = await NodeGroup.choose({ nodeCount: 3, partitionCount: 1 });
  group = three;
  const started = startOf(three, 1);
  // The cluster may exist and have users, whom this node doesn't know.
  const reply = await eventually('node 1 answers', 30_000, async () =>
    three.ask(1, 'GET', 'lock').catch(() => undefined),
  );
  expect(String(reply)).toMatch(/CLUSTERDOWN waiting for node 2 .* run "fencepost cluster init"/);
  expect(await three.ask(1, 'PING')).toBe('PONG');
  expect(await three.ask(1, 'INFO', 'fencepost')).toContain('partitions_ready:0');
  const { code, stderr } = await three.runClusterCommand(1, 'status');
  expect([code, stderr]).toEqual([69, expect.stringMatching(/CLUSTERDOWN waiting for node 2/)]);
  for (const command of ['SHUTDOWN', 'CLIENT LIST']) {
    const refusal = String(await three.ask(1, ...command.split(' ')));
    expect(refusal).toMatch(/CLUSTERDOWN .* log in with the password/);
  }
  // Libraries send these commands when they connect.
  for (const command of ['CONFIG SET maxclients 1', 'CONFIG GET *'])
    await expect(three.ask(1, ...command.split(' '))).rejects.toThrow('the connection ended');
  await three.start(2, [...three.foundingFlags(2), '--requirepass', 'secret']);
  const admin = await three.connect(2);
  for (const request of [
    ['AUTH', 'secret'],
    ['CONFIG', 'SET', 'maxclients', '100'],
  ]) {
    expect(await admin.send(...request)).toBe('OK');
  }
  await endWaiting(three, 1);
  const end = await started;
  expect(end).toContain('the process exited');
  expect(end).toContain(`listening on 127.0.0.1:${three.place(1).port}, waiting for a cluster`);
});

test('a founder that lost its disk rejoins, although its --peers names no other node', async () => {
  const three = await NodeGroup.choose({ nodeCount: 1, partitionCount: 1 });
  group = three;
  const flags = three.foundingFlags(1);
  await three.startAll();
  await three.leaders();
  for (const id of [2, 3]) {
    const { peerPort } = await three.addPlace(id);
    await three.start(id, three.joiningFlags(id, [1]));
    for (const args of [
      ['add', `${id}`, `127.0.0.1:${peerPort}`],
      ['promote', `${id}`],
    ]) {
      const { code, stderr } = await three.runClusterCommand(1, ...args);
      expect(code, stderr).toBe(0);
    }
  }
  expect(await three.ask(1, 'KLOCK', 'lock', 'old', '600000')).toBeGreaterThan(0);
  await three.end(1, 'SIGKILL');
  await rm(three.place(1).folder, { recursive: true });
  await eventually('the other nodes take over', 20_000, async () =>
    (await three.leaders()).includes(1) ? undefined : true,
  );
  // Compose or Kubernetes may run `init` at each start.
  await Promise.all([three.start(1, flags), three.init(1)]);
  expect(clusterIdOf(three, 1)).toBe(clusterIdOf(three, 2));
  expect(await three.ask(1, 'GET', 'lock')).toBe('old');
});

test('a node without a valid identity file still belongs to its cluster', async () => {
  const three = await NodeGroup.start({ nodeCount: 3, partitionCount: 1 });
  group = three;
  const { folder } = three.place(3);
  for (const id of [1, 2, 3]) await three.end(id, 'SIGKILL');
  await writeFile(join(folder, 'identity'), Buffer.alloc(131_072));
  // The node rejoins the others even if it is stopped while it waits for them.
  const waiting = startOf(three, 3);
  await eventually('node 3 waits', 20_000, async () =>
    String(await three.ask(3, 'GET', 'lock').catch(() => '')).includes('CLUSTERDOWN')
      ? true
      : undefined,
  );
  await endWaiting(three, 3);
  expect(await waiting).toContain('the process exited');
  await Promise.all([1, 2, 3].map((id) => three.start(id)));
  await three.leaders();
  // Without the file, the log shows that the node isn't new.
  for (const id of [1, 2, 3]) await three.end(id, 'SIGKILL');
  for (const id of [1, 2]) await rm(three.place(id).folder, { recursive: true });
  await rm(join(folder, 'identity'));
  const starts = [1, 2, 3].map((id) => startOf(three, id));
  const { code, stderr } = await three.runClusterCommand(1, 'init', '--timeout', '5000');
  expect(stderr).toMatch(/node 3 at .*: belongs to a cluster, but has lost its data/);
  expect(code).toBe(1);
  for (const id of [1, 2, 3]) await endWaiting(three, id);
  await Promise.all(starts);
});
