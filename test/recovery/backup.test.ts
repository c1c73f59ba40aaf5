import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { indexOf, termOf } from '../../src/raft/types.ts';
import { Backups } from '../../src/recovery/backup.ts';

beforeEach(() => void vi.useFakeTimers());

afterEach(() => void vi.useRealTimers());

test('a backup ends if its client is idle, but not while the server prepares a piece', async () => {
  const checkpoint = { index: indexOf(1), term: termOf(1), timeMs: 0, meta: Buffer.alloc(0) };
  const reader = { checkpoint, read: async () => [], close: async () => undefined };
  const identity = {
    clusterId: '0'.repeat(32),
    nodeId: 1,
    incarnation: 0,
    lostToken: 0,
    writtenAtMs: 0,
    floors: new Map(),
    peers: new Map(),
    peerAddress: '',
  };
  let finishCheckpoint = (): void => undefined;
  const backups = new Backups({
    partitions: [{ id: 0 } as unknown as Partition],
    store: { identity, openSnapshot: async () => reader },
    catchUp: async () => [],
    checkpoint: () =>
      new Promise((resolve) => {
        finishCheckpoint = resolve;
      }),
  });
  const request = (isNext: boolean) =>
    backups.handle({ clientId: 1, isNext, mayBeStale: false }, { find: () => undefined });
  const first = request(false);
  await vi.advanceTimersByTimeAsync(limits.backupIdleMs);
  finishCheckpoint();
  expect(await first).toMatchObject({ kind: 'bulk' });
  expect(await request(true)).toMatchObject({ kind: 'bulk' });
  await vi.advanceTimersByTimeAsync(limits.backupIdleMs);
  expect(await request(true)).toMatchObject({ kind: 'error' });
});
