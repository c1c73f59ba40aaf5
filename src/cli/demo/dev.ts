import { once } from 'node:events';
import { fileURLToPath } from 'node:url';
import { FencepostError } from '../../base/errors.ts';
import { stayAlive } from '../../client/timers.ts';
import {
  type LocalCluster,
  type LocalServerOptions,
  startLocalCluster,
} from '../../local/cluster.ts';
import { exitCodes, writeError } from '../exit-codes.ts';
import { formatTable } from '../output.ts';

/**
 * `fencepost dev`: runs a temporary server or cluster until a signal arrives. A node that ends
 * isn't restarted, so that users can watch the others take over.
 *
 * @returns the exit code
 */
export async function dev(options: LocalServerOptions): Promise<number> {
  const interrupted = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.on(signal, () => interrupted.abort());
  }
  const signalled = once(interrupted.signal, 'abort');
  const cluster = await startCluster(options).catch(explainTakenPort);
  process.stdout.write(describe(cluster));
  const ended = cluster.members.map(async (member, at) => {
    const how = await member.process.ended;
    if (!interrupted.signal.aborted) writeError(`node ${at + 1} has ended: ${how}`);
  });
  await stayAlive(() => Promise.race([signalled, Promise.all(ended)]));
  await cluster.server.stop();
  return interrupted.signal.aborted ? exitCodes.done : exitCodes.failed;
}

/** Starts the nodes of `dev` and `demo`. */
export async function startCluster(options: LocalServerOptions): Promise<LocalCluster> {
  const program = fileURLToPath(new URL('../local-node.js', import.meta.url));
  return await startLocalCluster(program, options);
}

function explainTakenPort(failure: unknown): never {
  if (!(failure instanceof FencepostError) || failure.code !== 'ADDRESS_IN_USE') throw failure;
  const advice = 'stop that process, or choose another --port; 0 picks free ports';
  throw new FencepostError(failure.code, `${failure.message}; ${advice}`);
}

function describe({ server, members }: LocalCluster): string {
  const rows = members.map(({ port, httpUrl, process }, at) => {
    return [at + 1, `redis://${server.host}:${port}`, httpUrl, process.pid];
  });
  return [
    formatTable(['NODE', 'CLIENTS', 'DASHBOARD', 'PID'], rows),
    `only for Redlock libraries: ${server.redlockNodes.join(',')}\n`,
    `export FENCEPOST_NODES=${server.nodes.join(',')}\n`,
    'Ready. Ctrl-C stops all nodes and deletes their data.\n',
  ].join('\n');
}
