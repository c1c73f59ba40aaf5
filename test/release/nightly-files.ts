/*
 * The test files that only `npm run test:nightly` runs. The comments name the test of the same
 * mechanism that runs for each commit. To move a part of a file, use the tag `nightly`.
 */
export const nightlyFiles = [
  // Further libraries: `ioredis6`, `redlock5` and `redis-semaphore/semaphores`.
  'compat/fencepost-commands/fencepost-commands.test.ts',
  'compat/ioredis5/ioredis5.test.ts',
  'compat/microfleet-ioredis-lock/microfleet-ioredis-lock.test.ts',
  'compat/node-redis-warlock/node-redis-warlock.test.ts',
  'compat/node-redis4/node-redis4.test.ts',
  'compat/node-redis5/node-redis5.test.ts',
  'compat/node-redis6/client-side-cache.test.ts',
  'compat/node-redis6/node-redis6.test.ts',
  'compat/redis-semaphore/redis-semaphore.test.ts',
  'compat/redlock-universal/redlock-universal.test.ts',
  'compat/redlock4/redlock4.test.ts',
  'test/policies/redlock/node-redlock.test.ts',
  'compat/sesamecare-redlock/sesamecare-redlock.test.ts',
  'compat/stackexchange-redis/careless.test.ts',
  'compat/server-call/server-call.test.ts',
  // The negative controls of the libraries' contract, and of the doctor: `cli/operate/doctor`.
  'compat/broken/broken.test.ts',
  'compat/broken/doctor.test.ts',
  // Cluster clients: `commands/server/cluster` runs for each commit.
  'compat/ioredis-cluster/ioredis-cluster.test.ts',
  'compat/node-redis-cluster/node-redis-cluster.test.ts',
  'compat/redis-cli/redis-cli-cluster.test.ts',
  'compat/stackexchange-redis/cluster-wire.test.ts',
  // Failovers under load: `system/failover`, `cluster/membership` and the simulator.
  'compat/ioredis6/own-node-dies.test.ts',
  'test/chaos/campaign.test.ts',
  'test/system/client.test.ts',
  'test/system/http.test.ts',
  'test/system/membership.test.ts',
  'test/system/pipeline-order.test.ts',
  'test/system/standalone.test.ts',
  'test/system/start.test.ts',
  'test/system/shared-keys.test.ts',
  'test/system/paused-follower.test.ts',
  'test/node/stop.test.ts',
  'test/cli/operate/cluster-members.test.ts',
  // Sick nodes: `system/late-commands`, `faults/pause`, the simulator and the tests of `cluster`.
  'test/system/paused-leader.test.ts',
  'test/faults/disk-full.test.ts',
  'test/system/sick-disk.test.ts',
  'test/system/cut-off-node.test.ts',
  // The load balancer has no test that runs for each commit.
  'test/system/load-balancer.test.ts',
  // Lost, copied and damaged data folders: `system/recovery`, `cli/operate/backup`, `store/damage`
  // and the tests of `recovery`.
  'test/system/incarnation.test.ts',
  'test/system/rollback.test.ts',
  'test/system/divergence.test.ts',
  'test/system/clock-tokens.test.ts',
  'test/system/fork.test.ts',
  'test/system/move.test.ts',
  'test/faults/damage.test.ts',
  'test/faults/restored-copy.test.ts',
  // Growing a node into a cluster has no test that runs for each commit.
  'test/system/grow.test.ts',
  // TLS between nodes, and pasted commands: `transport/tls` and `cli/quick-start`.
  'test/system/production.test.ts',
  'test/system/production-grow.test.ts',
  'test/system/production-recovery.test.ts',
  'test/system/tls.test.ts',
  'test/system/changed-files.test.ts',
  'test/system/docs.test.ts',
  'test/cli/cron.test.ts',
  'test/server/tls-recipe.test.ts',
  // Earlier releases: `store/data-folders` and `surface`.
  'test/system/upgrade.test.ts',
  'test/system/full-stop.test.ts',
  'test/system/release-data.test.ts',
  'test/store/release-data.test.ts',
  // The same features are tested on one node, in virtual time, or on one transport.
  'test/system/client-reports.test.ts',
  'test/system/ephemeral.test.ts',
  'test/system/internal-errors.test.ts',
  'test/system/key-events.test.ts',
  'test/system/memory.test.ts',
  'test/system/missed-messages.test.ts',
  'test/system/sentinel.test.ts',
  'test/system/session-locks.test.ts',
  'test/system/settings.test.ts',
  'test/system/slow-patterns.test.ts',
  'test/system/strangers.test.ts',
  'test/system/tracking.test.ts',
  'test/system/users.test.ts',
  'test/faults/garbage.test.ts',
  'test/faults/stop.test.ts',
  'test/faults/wall-clock.test.ts',
  'test/server/open-files.test.ts',
  'test/server/sentinel-port.test.ts',
  'test/http/doctor.test.ts',
  'test/http/tls.test.ts',
  // Further cases in virtual time: `server/session-locks`, `routing/forwarding` and the simulator.
  'test/routing/session-locks.test.ts',
  'test/routing/shares.test.ts',
  // Further options and errors: `cli/quick-start`, `cli/locks/locks` and `client/client`.
  'test/cli/connecting.test.ts',
  'test/cli/locks/force.test.ts',
  'test/cli/operate/call.test.ts',
  'test/cli/operate/serve.test.ts',
  'test/client/denials.test.ts',
  'test/client/options.test.ts',
  // Further cases of `import`, `run`, local clusters and binary names.
  'compat/redlock5/migration.test.ts',
  'test/cli/import/topologies.test.ts',
  'test/cli/recipes.test.ts',
  'test/cli/run/windows.test.ts',
  'test/cli/run/flock-options.test.ts',
  'test/cli/demo/demo.test.ts',
  'test/cli/kahuna/kahuna.test.ts',
  'test/http/kahuna.test.ts',
  'test/cli/run/job.test.ts',
  'test/cli/demo/dev.test.ts',
  'test/cli/locks/binary-names.test.ts',
  'test/http/names.test.ts',
  // The views of a stuck lock: `execution/lock-details`, `http/dashboard` and `cli/locks/locks`.
  'test/cli/locks/stuck-lock.test.ts',
  'test/http/dashboard-stuck-lock.test.ts',
  // Slow name lookups: `client/slow-connect` and `transport/dialler`.
  'test/cli/slow-dns.test.ts',
  // The packed archives: `surface` and `client/deprecated` check the exports of the build.
  'test/client/package.test.ts',
  // Comparisons with Redis: `commands/redis-differential`, `script/differential`, and the tests of
  // each command in memory.
  'test/commands/collections/hashes-differential.test.ts',
  'test/commands/collections/large-lists-and-hashes-differential.test.ts',
  'test/commands/collections/large-sets-differential.test.ts',
  'test/commands/collections/lists-differential.test.ts',
  'test/commands/collections/sets-differential.test.ts',
  'test/commands/collections/sorted-sets-differential.test.ts',
  'test/commands/collections/waiting-differential.test.ts',
  'test/commands/connection/connection-differential.test.ts',
  'test/commands/connection/monitor-differential.test.ts',
  'test/commands/keys/long-double-differential.test.ts',
  'test/commands/scripting/script-differential.test.ts',
  'test/commands/server/cluster-differential.test.ts',
  'test/commands/server/server-differential.test.ts',
  'test/commands/users/acl-differential.test.ts',
  'test/server/key-events-differential.test.ts',
  'test/server/tracking-differential.test.ts',
  // Random runs, in addition to the simulator and `policies/redlock/ballot`.
  'test/comparison/comparison.test.ts',
  'test/policies/redlock/vote-model.test.ts',
  'test/sim/run.test.ts',
  'test/fuzz/fuzz.test.ts',
  'test/raft/any-message.test.ts',
  'test/raft/randomized.test.ts',
  'test/routing/order.test.ts',
  'test/script/known-scripts.test.ts',
  'test/server/fuzz.test.ts',
  'test/server/tracking-races.test.ts',
  // Values up to the limits: `script/time-limit`, `script/limits` and the tests of each type.
  'test/execution/time-limit.test.ts',
  'test/keyspace/collections/edit.test.ts',
  'test/keyspace/key-index.test.ts',
  'test/script/lua/substring-memory.test.ts',
  // Further cases of expiry and of a lock's events: `keyspace/keyspace`, `execution/lock-details`.
  'test/keyspace/first-expiry.test.ts',
  'test/keyspace/lock-history.test.ts',
  // Every kind of late command: `system/late-commands` and `client/late-commands`.
  'test/policies/late/late-commands.test.ts',
  // Further cases of the command line, settings and the HTTP API: `cli/quick-start`, `config` and
  // `http/locks`.
  'test/cli/usage.test.ts',
  'test/cli/operate/check.test.ts',
  'test/config/saved-files.test.ts',
  'test/http/fields.test.ts',
  // The warnings of a real server have no test that runs for each commit.
  'test/telemetry/warnings.test.ts',
  // Tools that only the nightly level uses.
  'test/chaos/machine.test.ts',
  'test/release/release.test.ts',
  // Measurements and long waits in real time: `faults/pause` and the tests in virtual time.
  'test/system/idle.test.ts',
  'test/faults/dead-machine.test.ts',
  'test/faults/long-turn.test.ts',
  'test/faults/slow-scripts.test.ts',
];

/** One call of `npm run test:nightly` runs a file only once, in the stage that checks most. */
export function leftOutFiles(): readonly string[] {
  return process.env.TEST_LEAVE_OUT?.split(',').filter(Boolean) ?? [];
}
