import { canDescribe } from '../adapters/driver-build.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { targetKind } from '../harness/target.ts';
import { describeClusterClient, describeForwardedClient } from '../suites/cluster-suite.ts';
import { describeConnection } from '../suites/connection-contract.ts';
import { describeLockClient } from '../suites/contract-suite.ts';
import { describeRedlockList } from '../suites/redlock-list-suite.ts';
import { buildDotnet, type DotnetLibrary, dotnetClient } from './dotnet-client.ts';
import { dotnetConnection } from './dotnet-connection.ts';

/** Versions before 8.4 support neither IFEQ nor DELEX. */
const olderVersion = '7.2.0';
const announceOlder = ['--redis-version', olderVersion];

export function describeDotnet(library: DotnetLibrary, testUrl: string): void {
  if (!canDescribe(library.id, 'dotnet', () => buildDotnet(library))) return;
  describeVersions(library, dotnetClient(library), testUrl);
  if (library.otherProtocol !== undefined) {
    describeVersions(library, dotnetClient(library, library.otherProtocol), testUrl);
  }
  if (library.list !== undefined) describeRedlockList(dotnetClient(library), library.list);
  if (library.isConnection === true) {
    describeConnection(dotnetConnection(library));
    describeConnection(dotnetConnection(library, library.otherProtocol));
    const client = dotnetClient(library);
    // By default, the library sees a standalone server, and stays with its address.
    describeForwardedClient(client);
    const showCluster = ['--cluster-enabled', 'yes'];
    describeClusterClient({ ...client, name: `${client.name} (cluster)` }, showCluster);
    describeClusterClient({ ...client, name: `${client.name} (cluster) on ${olderVersion},` }, [
      ...showCluster,
      ...announceOlder,
    ]);
  }
}

/** Tests the library with Fencepost's default `redis_version` and with an older one. */
function describeVersions(library: DotnetLibrary, client: LockClient, testUrl: string): void {
  const protocol = client.protocol === library.protocol ? '' : `-over-resp${client.protocol}`;
  const older = library.dependsOnVersion === true ? `-on-${olderVersion}` : '';
  const listing = `${library.id}${protocol}.commands.txt`;
  const olderListing = `${library.id}${protocol}${older}.commands.txt`;
  if (targetKind !== 'fencepost') {
    describeLockClient(client, testUrl, { listing: olderListing });
    return;
  }
  describeLockClient(client, testUrl, { listing });
  describeLockClient({ ...client, name: `${client.name} on ${olderVersion},` }, testUrl, {
    listing: olderListing,
    serverArgs: announceOlder,
  });
}
