import { formatDuration } from './duration-text.ts';
import { limits } from './limits.ts';

/* The words in which replies, the log and the command line describe a recovery period. */

export const endRecoveryAdvice =
  'if no holder from before the recovery is left, run "fencepost cluster end-recovery"';

/** Is printed by the commands after which a period begins. */
export const recoveryNotice =
  'The server will refuse new locks and most other writes for a minute, and each new lock until ' +
  'its time to live has passed since the start, because a worker may still hold it; ' +
  `${endRecoveryAdvice}.`;

interface RecoveryTimes {
  readonly elapsedMs: number;
  /** The time until the period allows all that it has refused; undefined if that is unknown. */
  readonly leftMs: number | undefined;
}

export function recoveryWarning({ elapsedMs, leftMs = 0 }: RecoveryTimes): string {
  const minuteLeftMs = Math.max(0, limits.recoveryMinuteMs - elapsedMs);
  return [
    `a recovery period began ${formatDuration(elapsedMs)} ago, after a restore or another start ` +
      'from old data',
    minuteLeftMs > 0 &&
      'the server refuses new locks and most other writes for another ' +
        formatDuration(minuteLeftMs),
    leftMs > minuteLeftMs &&
      `the locks that it has refused so far are allowed in ${formatDuration(leftMs)}`,
    `for up to ${formatDuration(limits.recoveryPeriodMsMax - elapsedMs)}, it refuses a new lock ` +
      'whose time to live is longer than the time since the recovery',
    endRecoveryAdvice,
  ]
    .filter((clause) => clause !== false)
    .join('; ');
}

/** `error-kind.ts` recognizes this reply by its first words. */
export function recoveryRefusalText(leftMs: number): string {
  const seconds = Math.max(1, Math.ceil(leftMs / 1_000));
  return (
    'TRYAGAIN the server has recovered from data that may be old, so this lock may still be ' +
    `held for ${seconds} s; ${endRecoveryAdvice}`
  );
}

/** The client name of `fencepost import`, which copies leases that their holders already have. */
export const importClientName = 'fencepost-import';
