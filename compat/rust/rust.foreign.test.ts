import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { NodeFault } from '../../test/harness/node-group.ts';
import { buildDriver } from '../adapters/driver-build.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { drivenClient } from '../adapters/lock-driver.ts';
import { describeClusterClient, describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeDatabaseList, describeRedlockList } from '../suites/redlock-list-suite.ts';

/* Tests lock libraries for Rust. */

const program = fileURLToPath(new URL('./target/release/lock-driver', import.meta.url));
const manifest = readFileSync(new URL('./Cargo.toml', import.meta.url), 'utf8');

const isBuilt = buildDriver(
  {
    language: 'Rust',
    requirement: 'rust',
    fetch: ['cargo', 'fetch', '--locked'],
    build: ['cargo', 'build', '--release', '--locked', '--offline'],
  },
  import.meta.url,
);

if (isBuilt) {
  // The blocking ClusterConnection of redis-rs is not tested: after a connection error, it doesn't
  // reload the slot map, so it can't find a new leader. rslock uses the asynchronous one.
  describeRust('redis-rs', 'redis');

  // rslock gives up on a reply after 500 ms, before a silent leader has been replaced.
  const rslock = describeRust('rslock', 'rslock', ['killed']);
  const command = [program, 'rslock', '--cluster'];
  describeClusterClient(drivenClient({ ...rslock, name: 'rslock (cluster)', command }));
  describeDatabaseList(rslock);
  describeRedlockList(rslock);
}

/** Tests a library with one address: first of a single node, then of a cluster. */
function describeRust(name: string, crate: string, faults?: readonly NodeFault[]): LockClient {
  const version = new RegExp(`^${crate} = .*"=([\\d.]+)"`, 'm').exec(manifest)?.[1] ?? 'unknown';
  const client = drivenClient({ name, version, protocol: 2, command: [program, name] });
  describeLockClient(client, import.meta.url, { listing: `${name}.commands.txt` });
  describeForwardedClient(client, faults);
  return client;
}
