import { mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, expect, test } from 'vitest';
import type { Cluster } from '../../src/cluster/cluster.ts';
import { storedSecret, storeSecret } from '../../src/cluster/cluster-identity.ts';
import { clusterView } from '../../src/node/status.ts';

let folder = '';

beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'fencepost-secret-'));
});

afterEach(() => rmSync(folder, { recursive: true }));

test('stores the secret in a file that only its owner can read', () => {
  expect(storedSecret(folder)).toBeUndefined();
  storeSecret(folder, undefined);
  expect(storedSecret(folder)).toBeUndefined();
  storeSecret(folder, Buffer.from('a secret of a cluster'));
  expect(storedSecret(folder)?.toString()).toBe('a secret of a cluster');
  expect(statSync(path.join(folder, 'cluster-secret')).mode & 0o777).toBe(0o600);
});

test('a secret that a crash left empty is reported at startup', () => {
  writeFileSync(path.join(folder, 'cluster-secret'), '');
  expect(() => storedSecret(folder)).toThrow(
    expect.objectContaining({
      code: 'DATA_FOLDER_UNUSABLE',
      message: expect.stringContaining('is empty: start the node with --cluster-secret-file'),
    }),
  );
});

test("clients do not see the cluster id, which seeds the log's checksums", () => {
  const clusterId = 'ab'.repeat(16);
  // The id depends only on the options.
  const view = clusterView({ clusterId, nodeId: 1, cluster: {} as Cluster, partitions: [] });
  expect(view.clusterId).toMatch(/^[0-9a-f]{32}$/);
  expect(view.clusterId).not.toBe(clusterId);
});
