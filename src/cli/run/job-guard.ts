import { createInterface } from 'node:readline';
import { JobProcesses } from './job-processes.ts';

/*
 * A process that stops a job if `fencepost run` can't, because it was killed or stopped. Its
 * arguments are the job's id, the time between SIGTERM and SIGKILL, and the first of these lines,
 * whose rest it reads from its input:
 *
 *   command PID      the command has started; `group PID` if it leads a process group
 *   until MS         the lock can be trusted until this time of the system's monotonic clock
 *
 * The end of the input means that `run` is gone.
 */

const [id = '', graceMs, firstLines = ''] = process.argv.slice(2);
const processes = new JobProcesses(id, process.ppid);
const lines = createInterface({ input: process.stdin });
let timer: NodeJS.Timeout | undefined;

// A supervisor may signal all processes at once. The guard must outlive the job.
for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP', 'SIGUSR1']) process.on(signal, () => {});
process.stdout.on('error', () => {}).write('ready\n');

for (const line of firstLines.split('\n')) if (line !== '') follow(line);
for await (const line of lines) follow(line);
await processes.stop(Number(graceMs));
process.exit();

function follow(line: string): void {
  const [kind, number] = line.split(' ');
  if (kind !== 'until') return processes.addCommand(Number(number), kind === 'group');
  clearTimeout(timer);
  const leftMs = Number(number) - Number(process.hrtime.bigint() / 1_000_000n);
  timer = setTimeout(closeUnlessExtended, Math.min(leftMs, 2 ** 31 - 1));
}

/** Timers run before input is read, so a later deadline may already be waiting there. */
function closeUnlessExtended(): void {
  const due = timer;
  setImmediate(() => {
    if (timer === due) lines.close();
  });
}
