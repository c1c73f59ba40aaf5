import { FencepostError, messageOf } from '../../base/errors.ts';
import { LockTimeoutError, quoted } from '../../client/errors.ts';
import type { Lock } from '../../client/lock.ts';
import { limitAfterAbort } from '../../client/timers.ts';
import { formatDuration } from '../duration.ts';
import { exitCodes, writeError } from '../exit-codes.ts';
import { type Action, acquire, type Context, type LockOptions } from '../locks/action.ts';
import { Output } from '../output.ts';
import { isInsideJob, refuseOwnLock, variablesForJob } from './enclosing-jobs.ts';
import { writeRecord } from './hold-record.ts';
import { exitCodeOfSignal, Job } from './job.ts';
import { findOutageNotice, keepReleasingOverdue, releaseOverdue } from './overdue-holds.ts';

const forwardedSignals = ['SIGTERM', 'SIGINT', 'SIGHUP', 'SIGQUIT', 'SIGUSR1', 'SIGUSR2'] as const;

/**
 * `fencepost run`: runs a command while holding a lock.
 *
 * Starts the job's guard at once, so that it boots while this process loads the client. If the
 * returned action is never called, the guard ends with this process.
 */
export function prepareRun({ ttl, quiet }: LockOptions): Action {
  // Windows has no process groups to signal, and can't list the environments of processes.
  if (process.platform === 'win32') {
    const why = "it couldn't stop all processes of the command if the lock is lost";
    throw new FencepostError('BAD_OPTION', `'run' doesn't work on Windows: ${why}; use WSL`);
  }
  const job = new Job(ttl, quiet);
  // `run` reports this failure.
  job.guarded.catch(() => {});
  return (context, args, options) => run(job, context, args, options);
}

/** Returns the command's exit code, but never 0 if the lock was lost before the command ended. */
async function run(
  job: Job,
  context: Context,
  [name = '', ...words]: readonly string[],
  options: LockOptions,
): Promise<number> {
  const interrupted = new AbortController();
  let handleSignal = (signal: NodeJS.Signals): void => interrupted.abort(signal);
  for (const signal of forwardedSignals) process.on(signal, () => handleSignal(signal));
  let hasSigint = false;
  process.once('SIGINT', () => {
    hasSigint = true;
  });
  try {
    await job.guarded;
    const lock = await acquireOrExplain({ ...context, signal: interrupted.signal }, name, options);
    handleSignal = (signal) => job.forward(signal);
    const holdEndMs = performance.now() + (options.holdAtLeast ?? 0);
    const record = (hasJobEnded: boolean): Promise<void> =>
      writeRecord(context.client, lock, { leftMs: holdEndMs - performance.now(), hasJobEnded });
    const [, exitCode] = await Promise.all([record(false), runJob(job, words, lock, options)]);
    const [wasHeld] = await Promise.all([release(lock, options), record(true)]);
    if (hasSigint && (exitCode !== 0 || job.isCutShort)) return dieOfSigint();
    return wasHeld && !job.isCutShort ? exitCode : exitCode || exitCodes.failed;
  } catch (failure) {
    if (!interrupted.signal.aborted) throw failure;
    return hasSigint ? dieOfSigint() : exitCodeOfSignal(interrupted.signal.reason);
  } finally {
    job.close();
  }
}

/**
 * Makes the process end with SIGINT once it has closed its client. A shell stops its script after
 * Ctrl-C only then, because an exit code says that the command has handled the signal.
 *
 * @returns the exit code for process 1, which no signal of its own can end
 */
function dieOfSigint(): number {
  process.once('exit', () => {
    process.removeAllListeners('SIGINT');
    process.kill(process.pid, 'SIGINT');
  });
  return exitCodeOfSignal('SIGINT');
}

/** Acquires the lock. If an outage may be the cause of a refusal, says so even with `--quiet`. */
async function acquireOrExplain(
  context: Context,
  name: string,
  options: LockOptions,
): Promise<Lock> {
  const { client } = context;
  // Standard output belongs to the command.
  const output = context.isJson ? new Output(process.stderr, true) : undefined;
  if (isInsideJob()) {
    // The acquisition reports a server that fails.
    const lookup = client.get(name).catch(() => undefined);
    refuseOwnLock(await limitAfterAbort(lookup, context.signal, 0), options);
  }
  const settled = new AbortController();
  // The job doesn't wait for a check that is in flight.
  if (options.wait > 0) void keepReleasingOverdue(client, name, settled.signal);
  try {
    return await acquire({ ...context, output }, name, options, ({ holder }) =>
      releaseOverdue(client, holder),
    );
  } catch (failure) {
    if (failure instanceof LockTimeoutError) refuseOwnLock(failure.holder, options);
    const notice = failure instanceof LockTimeoutError && (await findOutageNotice(client, name));
    if (notice) writeError(notice);
    throw failure;
  } finally {
    settled.abort();
  }
}

async function runJob(
  job: Job,
  words: readonly string[],
  lock: Lock,
  { ttl, holdAtMost = Number.POSITIVE_INFINITY, allowDaemons = false }: LockOptions,
): Promise<number> {
  job.allow(lock.trustedMs);
  const timer = setInterval(() => job.allow(lock.trustedMs), Math.min(ttl / 20, 60_000));
  let stopped: Promise<void> | undefined;
  const stop = (reason: string): void => {
    if (stopped !== undefined) return;
    clearInterval(timer);
    writeError(`${reason}; stopping the command`);
    stopped = job.stop();
  };
  lock.signal.addEventListener('abort', () => stop(lock.signal.reason.message));
  const stopOverdue = (): void =>
    stop(`lock ${quoted(lock.name)} has reached its maximum hold of ${formatDuration(holdAtMost)}`);
  const limit = holdAtMost < timerMsMax ? setTimeout(stopOverdue, holdAtMost) : undefined;
  const variables = { FENCEPOST_TOKEN: String(lock.token), ...variablesForJob(lock.owner) };
  const exitCode = await job.run(words, variables, allowDaemons);
  clearTimeout(limit);
  await stopped;
  clearInterval(timer);
  // A job may handle SIGTERM, and exit with 0.
  return stopped === undefined ? exitCode : exitCode || exitCodes.failed;
}

/** No timer lasts longer, so only the client's own limit stops such a job. */
const timerMsMax = 2 ** 31;

/** Returns whether the lock was held until now. */
async function release(lock: Lock, { ttl, holdAtLeast = 0 }: LockOptions): Promise<boolean> {
  const wasLost = lock.signal.aborted;
  try {
    if ((await lock.release()) || wasLost) return !wasLost;
    writeError(`lock ${quoted(lock.name)} was lost before the command ended`);
    return false;
  } catch (failure) {
    const reason = messageOf(failure);
    const expiry = `it expires within ${formatDuration(Math.max(ttl, holdAtLeast))}`;
    if (!wasLost) writeError(`can't release lock ${quoted(lock.name)}, ${expiry}: ${reason}`);
    return !wasLost;
  }
}
