import { randomBytes } from 'node:crypto';
import { cp, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { timing } from '../../../src/base/timing.ts';
import { exitCodes } from '../../../src/cli/exit-codes.ts';
import { refusalPatienceMs } from '../../../src/cluster/admission.ts';
import { createPartitions } from '../../../src/recovery/open-data.ts';
import { Store } from '../../../src/store/store.ts';
import { elapse } from '../../harness/elapse.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import type { CommandResult } from '../../harness/run-command.ts';
import { undisturbed } from '../mixed-load.ts';

/** Checks that the command failed and printed the reason in a single line. */
function expectRefusal(
  { code, stderr }: CommandResult,
  reason: string | RegExp,
  exitCode: number = exitCodes.failed,
): void {
  expect(stderr).toMatch(/(^|\n)fencepost: [^\n]+\n$/);
  expect(stderr).toMatch(reason);
  expect(code).toBe(exitCode);
}

/** Checks that a node exited after its start and logged the reason in a single line. */
function expectEnd({ code, stderr }: CommandResult, reason: string | RegExp, exitCode = 1): void {
  const lines = stderr.split('\n').filter((line) => / (fatal|error) /.test(line));
  expect(lines, stderr).toHaveLength(1);
  expect(lines[0]).toMatch(reason);
  expect(code).toBe(exitCode);
}

let group: NodeGroup;
/** A data folder that belongs to node 3 of a different cluster. */
let otherCluster = '';

beforeAll(async () => {
  group = await NodeGroup.choose();
  otherCluster = join(group.folder, 'other-cluster');
  const peers = new Map([1, 2, 3].map((id) => [id, `127.0.0.1:${group.place(id).peerPort}`]));
  const create = { clusterId: randomBytes(16).toString('hex'), nodeId: 3, peers };
  const store = await Store.open({ folder: otherCluster, create, onFailure: () => undefined });
  await createPartitions(store, 5, [1, 2, 3]);
  await store.close();
  await group.startAll();
  await group.leaders();
});

afterAll(async () => {
  await group.stop();
});

test('a killed node rejoins the cluster after a restart', async () => {
  await group.end(2, 'SIGKILL');
  const server = await group.start(2);
  await group.leaders();
  // Peers that haven't noticed the crash may briefly reject it as a second node 2.
  for (const id of [1, 2, 3]) {
    await expect.poll(() => group.ask(id, 'INFO', 'fencepost')).toContain('voters_reachable:3');
  }
  // A refusal that lasts this long would end the node.
  await elapse(refusalPatienceMs + 500);
  await group.leaders();
  expect(await group.ask(2, 'SET', 'after', 'restart', 'NX', 'PX', '1000')).toBe('OK');
  for (const id of [1, 2, 3]) {
    const { stdout } = await group.runClusterCommand(id, 'status');
    for (const { port } of group.places.values()) expect(stdout).toContain(`127.0.0.1:${port} `);
  }
  expect(server.output).not.toContain('fatal');
  const { mode } = await stat(join(group.place(2).folder, 'cluster-secret'));
  expect(mode & 0o777).toBe(0o600);
});

describe("node 3 doesn't start with", () => {
  beforeAll(async () => {
    await group.end(3, 'SIGTERM');
    await group.leaders();
  });

  afterAll(async () => {
    await group.start(3);
    await group.leaders();
  });

  test('flags that contradict its data folder', async () => {
    const place = group.place(3);
    const otherId = ['--node-id', '2', '--peers', group.peers()];
    const wrongId = await group.runUntilExit(place, otherId);
    expectRefusal(wrongId, 'belongs to node 3, but --node-id is 2', exitCodes.usage);
    const wrongCount = await group.runUntilExit(place, ['--partitions', '9']);
    expectRefusal(wrongCount, 'has 4 partition(s), but --partitions is 9', exitCodes.usage);
    const elsewhere = '1=127.0.0.1:2,2=127.0.0.1:3,3=127.0.0.1:4';
    const ended = await group.runUntilExit(place, ['--node-id', '3', '--peers', elsewhere]);
    const other = `belongs to the cluster ${group.peers()}, but --peers is ${elsewhere}`;
    expectRefusal(ended, other, exitCodes.usage);
  });

  test('a peer list or partition count that differs from that of the other nodes', async () => {
    await undisturbed(group, [1, 2], async () => {
      const { port, peerPort } = group.place(3);
      const spare = await group.addPlace(9);
      group.places.delete(9);
      const peers = group.peers().replace(`:${peerPort}`, `:${spare.peerPort}`);
      const ended = await group.runUntilExit({ port, folder: join(group.folder, 'new-a') }, [
        ...['--node-id', '3', '--peers', peers, '--partitions', '7'],
        ...['--cluster-secret-file', group.secretFile],
      ]);
      const addresses = `node 3 is 127.0.0.1:${spare.peerPort} there, 127.0.0.1:${peerPort} here`;
      expectRefusal(ended, addresses, exitCodes.usage);
      expectRefusal(ended, '--partitions is 7 there, 4 here', exitCodes.usage);
    });
  });

  test('the data folder of another cluster', async () => {
    await undisturbed(group, [1, 2], async () => {
      const { port } = group.place(3);
      const secret = ['--cluster-secret-file', group.secretFile];
      const ended = await group.runUntilExit({ port, folder: otherCluster }, secret);
      expectEnd(
        ended,
        /node [12] refuses this node: nodes 3 and [12] do not belong to the same cluster/,
        exitCodes.usage,
      );
      expectEnd(ended, '--partitions is 5 there, 4 here', exitCodes.usage);
    });
  });
});

describe("the ID of a running node can't be used by", () => {
  test('a second node with an empty folder', async () => {
    await undisturbed(group, [1, 2, 3], async () => {
      const { port } = await group.addPlace(9);
      group.places.delete(9);
      const ended = await group.runUntilExit({ port, folder: join(group.folder, 'new-c') }, [
        ...group.foundingFlags(2),
        ...['--peer-host', '127.0.0.2'],
      ]);
      expectRefusal(ended, 'another node with the id 2 is already connected');
    });
  });

  test('a copy of its data folder', async () => {
    const { folder } = group.place(2);
    const copy = join(group.folder, 'copy');
    await group.end(2, 'SIGTERM');
    await cp(folder, copy, { recursive: true });
    await group.start(2);
    await group.leaders();
    await undisturbed(group, [1, 2, 3], async () => {
      const { port } = await group.addPlace(9);
      group.places.delete(9);
      const samePort = await group.runUntilExit({ port, folder: copy });
      expectRefusal(samePort, `cannot listen for peers on 127.0.0.1:${group.place(2).peerPort}`);
      const elsewhere = await group.runUntilExit({ port, folder: copy }, [
        '--peer-host',
        '127.0.0.2',
      ]);
      expectEnd(
        elsewhere,
        /node [13] refuses this node: another node with the id 2 is already connected/,
      );
    });
    await eventually('node 2 still works', 20_000, async () =>
      (await group.ask(2, 'PING')) === 'PONG' ? true : undefined,
    );
  });
});

test('a secret is required unless the peer port listens on loopback', async () => {
  const place = { port: group.place(1).port, folder: join(group.folder, 'new-d') };
  const flags = ['--node-id', '1', '--peers', '1=127.0.0.1:17379,2=127.0.0.1:17380'];
  const ended = await group.runUntilExit(place, [...flags, '--peer-host', '0.0.0.0']);
  expectRefusal(ended, /secret/, exitCodes.usage);
});

test('with one partition, leadership stays where it is', async () => {
  const small = await NodeGroup.start({ partitionCount: 1 });
  try {
    let [, leader] = await small.leaders();
    // Several partitions are assigned to the nodes in turn, which would assign this one to node 2.
    if (leader === 2) {
      await small.end(2, 'SIGTERM');
      await small.start(2);
      [, leader] = await small.leaders();
    }
    expect(leader).not.toBe(2);
    await elapse(timing.steadyMs + 3_000);
    expect((await small.leaders())[1]).toBe(leader);
  } finally {
    await small.stop();
  }
});
