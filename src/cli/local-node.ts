import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { dirname } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { FencepostError } from '../base/errors.ts';
import type { NodeReport, NodeRequest } from '../local/node-process.ts';
import type { RunningServer } from '../server/start.ts';

/*
 * One node of `startServer`, `fencepost dev` or `fencepost demo`, in a process of its own. The
 * system closes the channel to the parent however that one ends, even after `kill -9`. The node
 * then exits and deletes its folder.
 */

const startMsMax = 120_000;
const pollMs = 20;

// Without a listener, SIGUSR1 makes Node.js open a debugger port.
process.on('SIGUSR1', () => {});

const [folder = ''] = process.argv.slice(2);
let hasFailed = false;
// After a failed start, the parent deletes the folder.
process.on('exit', () => (hasFailed && process.connected) || removeFolderAfterExit());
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
  hasFailed = true;
  await report({ kind: 'failed', code: failure.code, message: failure.message });
  process.exit(1);
}

/**
 * Leaves the folder to another process, because this one's threads can create files until it has
 * ended. The other process then reaches the end of its standard input.
 */
function removeFolderAfterExit(): void {
  const remove = 'fs.rmSync(process.argv[1], { recursive: true, force: true, maxRetries: 5 })';
  spawn(process.execPath, ['-e', `process.stdin.resume().on('close', () => ${remove})`, folder], {
    cwd: dirname(folder),
    stdio: ['pipe', 'ignore', 'ignore'],
    detached: true,
    windowsHide: true,
  });
}

async function run({ flags }: NodeRequest): Promise<number> {
  // Load the server only now, so that the folder is deleted even if that fails.
  const { serve } = await import('./operate/serve.ts');
  const { chosenSettings } = await import('../config/config-table.ts');
  for (const name of Object.keys(flags)) {
    if (chosenSettings.some(({ flag }) => flag === name)) continue;
    const what = `unknown setting '${name}': use a flag of 'fencepost serve', without its dashes`;
    throw new FencepostError('BAD_OPTION', what);
  }
  const { addPatterns } = await import('../config/key-patterns.ts');
  const texts = Object.entries(flags).map(([name, value]) => [
    name,
    typeof value === 'string' ? value : addPatterns('', value),
  ]);
  return await serve({
    flags: { ...Object.fromEntries(texts), data: folder },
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
