/*
 * The test files that only `npm run test:nightly` runs. Every mechanism keeps a test that runs for
 * each commit; the comments name it. To move a part of a file, use the tag `nightly`.
 */
export const nightlyFiles = [
  // Cluster clients: `ioredis-cluster` runs for each commit.
  'compat/node-redis-cluster/node-redis-cluster.test.ts',
  'compat/redis-cli/redis-cli-cluster.test.ts',
  'compat/stackexchange-redis/cluster-wire.test.ts',
  // Failovers under load: `system/failover`, `system/membership` and the simulator.
  'test/chaos/campaign.test.ts',
  'test/system/client.test.ts',
  'test/system/http.test.ts',
  'test/system/pipeline-order.test.ts',
  'test/system/standalone.test.ts',
  'test/cli/operate/cluster-members.test.ts',
  // Lost and outdated data folders: `system/recovery` and `cli/operate/backup`.
  'test/system/incarnation.test.ts',
  'test/system/rollback.test.ts',
  'test/faults/restored-copy.test.ts',
  // Growing a node, TLS between nodes and pasted commands: `system/production`.
  'test/system/grow.test.ts',
  'test/system/tls.test.ts',
  'test/system/docs.test.ts',
  // The data of earlier releases: `system/upgrade` and `store/data-folders`.
  'test/system/full-stop.test.ts',
  'test/system/release-data.test.ts',
  'test/store/release-data.test.ts',
  // The same features are tested on one node, or on one transport.
  'test/system/client-reports.test.ts',
  'test/system/key-events.test.ts',
  'test/system/session-locks.test.ts',
  'test/system/strangers.test.ts',
  'test/system/tracking.test.ts',
  // Further cases of `import`, `run`, local clusters and binary names.
  'test/cli/import/topologies.test.ts',
  'test/cli/recipes.test.ts',
  'test/cli/run/windows.test.ts',
  'test/cli/demo/dev.test.ts',
  'test/http/names.test.ts',
  // Random runs, in addition to the simulator and `script/differential`.
  'test/raft/randomized.test.ts',
  'test/routing/order.test.ts',
  'test/script/known-scripts.test.ts',
  // Measurements and long waits in real time: `faults/pause` and the tests in virtual time.
  'test/system/idle.test.ts',
  'test/faults/dead-machine.test.ts',
  'test/faults/long-turn.test.ts',
  'test/faults/slow-scripts.test.ts',
];
