import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import { assert, FencepostError } from '../../src/base/errors.ts';
import { NO_CONNECTION, Session } from '../../src/commands/connection/session.ts';
import type { ServerPort } from '../../src/commands/context.ts';
import { set } from '../../src/commands/keys/strings.ts';
import { isPartitionCommand } from '../../src/execution/partition-map.ts';
import type { RunningNode } from '../../src/node/node.ts';
import { Share } from '../../src/routing/share.ts';
import { CommandLog } from '../commands/command-log.ts';
import { timeLimitOf } from '../time-limit.ts';
import { startNode } from './start-node.ts';

const session = new Session(NO_CONNECTION);
/** The cast is safe: these commands use no other parts of the server. */
const server = {
  timeLimit: timeLimitOf(),
  observer: new CommandLog(),
  subscriptions: { receiverCount: () => 0 },
} as unknown as ServerPort;

let folder: string;

beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'fencepost-stop-'));
});

afterEach(() => rmSync(folder, { recursive: true, force: true }));

function freePort(): Promise<number> {
  return new Promise((resolve) => {
    const probe = createServer().listen(0, '127.0.0.1', () => {
      const address = probe.address();
      const port = typeof address === 'object' ? (address?.port ?? 0) : 0;
      probe.close(() => resolve(port));
    });
  });
}

async function startThree(): Promise<readonly RunningNode[]> {
  const ids = [1, 2, 3];
  const peers = new Map<number, string>();
  for (const id of ids) peers.set(id, `127.0.0.1:${await freePort()}`);
  const start = (nodeId: number): Promise<RunningNode> =>
    startNode(server, {
      dataFolder: path.join(folder, `${nodeId}`),
      fsyncMode: 'on-loop',
      cluster: {
        nodeId,
        peers,
        peerPort: 0,
        peerHost: '',
        secret: undefined,
        clientAddress: () => '',
      },
      onFailure: () => undefined,
    });
  return Promise.all(ids.map(start));
}

async function until<Found>(find: () => Found | undefined): Promise<Found> {
  for (;;) {
    const found = find();
    if (found !== undefined) return found;
    await new Promise((resolve) => setImmediate(resolve));
  }
}

test('a leader stops even if no majority is left to commit a pending command', async () => {
  const nodes = await startThree();
  const leads = (node: RunningNode) => node.partitions[1]?.servingTerm !== 0;
  const leader = await until(() => nodes.find(leads));
  const raft = leader.partitions[1]?.raft;
  const followers = nodes.filter((node) => node !== leader);
  for (const node of followers) node.fail(new FencepostError('DISK_FAILED', 'they are gone'));
  // Right after an election, the leader does not know yet which followers can take over.
  if (raft !== undefined) Object.assign(raft, { progress: () => [] });
  assert(isPartitionCommand(set), 'the command runs in a partition');
  const outcome = leader.router.execute(
    { session, share: new Share(leader.router.pool, () => undefined) },
    set,
    ['set', 'lock', 'me', 'NX', 'PX', '9000'],
  );
  expect(outcome.isDone).toBe(false);
  await leader.stop();
  expect(outcome.reply).toMatchObject({ kind: 'error' });
  for (const node of followers) await node.stop();
}, 30_000);
