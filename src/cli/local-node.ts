import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { FencepostError } from '../base/errors.ts';
import { type NodeReport, type NodeRequest, removeFolder } from '../local/node-process.ts';
import type { RunningServer } from '../server/server.ts';

/*
 * One node of `startServer`, `fencepost dev` or `fencepost demo`, in a process of its own. The
 * system closes the channel to the parent however that one ends, even after `kill -9`. The node
 * then exits and deletes its folder.
 */

const startMsMax = 120_000;
const pollMs = 20;

const [folder = ''] = process.argv.slice(2);
process.on('exit', () => removeFolder(folder));
process.on('disconnect', () => process.exit());
if (!process.connected) process.exit();
// The reader of the log may end before this process does.
process.stderr.on('error', () => {});

const deadline = setTimeout(() => {
  const message = `the server was not ready within ${startMsMax / 1_000} s`;
  void report({ kind: 'failed', code: 'NO_REPLY', message });
}, startMsMax);

try {
  const [request] = await once(process, 'message');
  process.exit(await run(request));
} catch (failure) {
  if (!(failure instanceof FencepostError)) throw failure;
  await report({ kind: 'failed', code: failure.code, message: failure.message });
  process.exit(1);
}

async function run({ flags }: NodeRequest): Promise<number> {
  // Load the server only now, so that the folder is deleted even if that fails.
  const { serve } = await import('./serve.ts');
  const { chosenSettings } = await import('../server/config-table.ts');
  for (const name of Object.keys(flags)) {
    if (chosenSettings.some(({ flag }) => flag === name)) continue;
    const what = `unknown setting '${name}': use a flag of 'fencepost serve', without its dashes`;
    throw new FencepostError('BAD_OPTION', what);
  }
  return await serve({
    flags: { ...flags, data: folder },
    // Variables such as FENCEPOST_REQUIREPASS are meant for the application's real server.
    environment: {},
    writeLine: (line) => process.stderr.write(line),
    createsCluster: true,
    onStarted: (server) => void reportWhenReady(server),
  });
}

async function reportWhenReady(server: RunningServer): Promise<void> {
  while (!server.isReady()) await sleep(pollMs);
  clearTimeout(deadline);
  await report({ kind: 'ready' });
}

async function report(message: NodeReport): Promise<void> {
  await new Promise((resolve) => process.send?.(message, resolve));
}
