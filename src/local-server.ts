/** The package's export `fencepost/server`. The server itself runs in child processes. */
import { join } from 'node:path';
import { type LocalServer, type LocalServerOptions, startLocalCluster } from './local/cluster.ts';

export { FencepostError } from './base/errors.ts';
export type { LocalServer, LocalServerOptions };

/**
 * Starts a server for tests, on a free port and with a temporary data folder. It stops when `stop`
 * is called or this process ends.
 *
 * @throws FencepostError if an option is invalid, or the server can't start
 */
export async function startServer(options: LocalServerOptions = {}): Promise<LocalServer> {
  // This file is only compiled to CommonJS, into `dist/library`.
  const { server } = await startLocalCluster(join(__dirname, '../cli/local-node.js'), options);
  return server;
}
