import { existsSync } from 'node:fs';
import { CommanderError } from 'commander';
import { findErrorKind } from '../base/error-kind.ts';
import { BadOptionsError, FencepostError } from '../base/errors.ts';
import {
  ClusterDownError,
  LockTimeoutError,
  quoted,
  ReplyError,
  UncertainError,
} from '../client/errors.ts';
import { escapeControls } from './output.ts';

/**
 * Exit codes of `fencepost`. Codes of 64 and above come from sysexits.h, because they rarely
 * collide with the exit codes of scripts and other commands.
 */
export const exitCodes = {
  done: 0,
  failed: 1,
  leaderless: 2,
  degraded: 3,
  blocked: 4,
  unchecked: 5,
  unsafe: 6,
  incomplete: 7,
  usage: 64,
  unavailable: 69,
  internalError: 70,
  busy: 75,
  recovering: 77,
  notExecutable: 126,
  notFound: 127,
} as const;

/**
 * Returns the exit code for an operating error. systemd restarts the server after code 1, but not
 * after 0 and 64.
 */
export function exitCodeOf({ code }: FencepostError): number {
  if (code === 'NODE_REMOVED') return exitCodes.done;
  if (code === 'NO_REPLY') return exitCodes.unavailable;
  const needsOperator = ['BAD_OPTION', 'PEER_SECRET_MISSING', 'NOT_ACCEPTED'].includes(code);
  return needsOperator ? exitCodes.usage : exitCodes.failed;
}

/** The section about exit codes in `--help`. */
export const exitCodesHelp = `
Exit codes:
  0   success
  1   the server replied with an error, or the command failed
  2   cluster status: a partition has no leader, or is unavailable on this node
  3   cluster status: degraded, a voter or link is sick, or a node has no data yet
      cluster pre-stop: the majority still needs the node
  4   check: Redis runs commands that Fencepost lacks
  5   check: the statistics of Redis are unavailable, empty or partial
  6   doctor: a late holder had a successor, or a lock was taken away
  7   import: keys were skipped, or no key matches
  64  an argument or a setting is invalid, or the other nodes refuse the data folder
  69  no reply from the server
  70  serve: internal error
  75  another client holds the lock
  77  a recovery period refuses the request
  126 run: the command can't be executed
  127 run: the command doesn't exist`;

/**
 * Prints why a command failed.
 *
 * @returns its exit code
 * @throws the failure if it is a bug
 */
export function reportFailure(failure: unknown): number {
  // Commander has already printed its errors.
  if (failure instanceof CommanderError) return failure.exitCode === 0 ? 0 : exitCodes.usage;
  if (failure instanceof BadOptionsError) {
    for (const problem of failure.problems) writeError(problem);
    return exitCodeOf(failure);
  }
  if (failure instanceof FencepostError) {
    const { message, cause } = failure;
    const reason = failure.code === 'NO_REPLY' && cause instanceof Error ? cause.message : '';
    writeError(reason === '' ? message : `${message}: ${reason}`);
    return exitCodeOf(failure);
  }
  if (!(failure instanceof ReplyError || failure instanceof LockTimeoutError)) throw failure;
  const isUnknown = findErrorKind(failure.message) === 'unknown-command';
  writeError(
    isUnknown
      ? `the server isn't Fencepost, or is older: ${failure.message}`
      : withLoginHint(failure.message),
  );
  return failure instanceof LockTimeoutError ? exitCodes.busy : exitCodeOfReply(failure);
}

/** Prints that an owner can't extend or release a lock, and returns the exit code. */
export function reportNotHeld(name: string, owner: string): number {
  writeError(`${quoted(owner)} doesn't hold lock ${quoted(name)}`);
  return exitCodes.failed;
}

export const lostMajorityAdvice =
  'if most of the machines are lost for good, start with ' +
  '"fencepost backup survivors.backup --from-survivors"';

/** Explains how to log in if the server requires it. */
export function withLoginHint(message: string): string {
  return message.replace(
    /^NOAUTH .*/,
    '$& Give the password with --requirepass-file or FENCEPOST_REQUIREPASS.',
  );
}

/**
 * Prints why standard output can't be written, unless its reader has closed the pipe, as `head`
 * does. A backup is incomplete in this case.
 *
 * @returns the exit code
 */
export function reportOutputFailure(
  { code, message }: NodeJS.ErrnoException,
  [command]: readonly string[],
): number {
  if (code === 'EPIPE' && command !== 'backup') return exitCodes.done;
  writeError(`can't write to standard output: ${message}`);
  return exitCodes.failed;
}

export function exitCodeOfReply(failure: ReplyError): number {
  // A script must neither skip its job, as after 75, nor run it without the lock, as after 69.
  if (findErrorKind(failure.message) === 'recovering') return exitCodes.recovering;
  const isLeaderless = failure instanceof ClusterDownError || failure instanceof UncertainError;
  return isLeaderless ? exitCodes.unavailable : exitCodes.failed;
}

/** Prints an error of Commander like all others. It may quote an argument with a password. */
export function writeUsageError(text: string): void {
  writeError(
    text
      .replace(/^error: /, '')
      .replace(/^(too many arguments.*? but got \d+): .*/s, '$1.')
      .replace(/:\/\/.*@/s, '://***@')
      .replace(/(unknown option '(?:--[^=']*=|-[^-'])).+'/s, "$1***'"),
  );
}

/** Prints an error on a single line. A URL may have been given in the place of any other value. */
export function writeError(message: string): void {
  const line = message
    .trim()
    .replaceAll(/\s*\n\s*/g, ' ')
    .replace(/((?:redis|valkey)s?:\/\/)(?! ).*@/i, '$1***@')
    .replace(/([?&]password=).*/i, '$1***');
  const hints = addressHintOf(line) + passwordHintOf(line);
  process.stderr.write(`fencepost: ${escapeControls(line)}${hints}\n`);
}

const passwordRemarks = new Set<string>();

/**
 * Keeps a remark on a password file for the error of a failed login. A password may really end with
 * a space, so a warning on every run would fill the mail of a correct cron job.
 */
export function remarkOnPassword(remark: string): void {
  passwordRemarks.add(remark);
}

function passwordHintOf(message: string): string {
  if (!/\bWRONGPASS\b/.test(message)) return '';
  const hints = [...passwordRemarks].map((remark) => ` (${escapeControls(remark)})`);
  passwordRemarks.clear();
  return hints.join('');
}

/** Explains a refusal at the default address, if the user has another one at hand. */
function addressHintOf(message: string): string {
  const { FENCEPOST_NODES: nodes, FENCEPOST_URL: url } = process.env;
  if (nodes || !/ECONNREFUSED 127\.0\.0\.1:7379\b/.test(message)) return '';
  const hints = [
    existsSync('cluster.env') && "; for this folder's cluster, run '. ./cluster.env' first",
    url && '; the commands ignore FENCEPOST_URL, so put that URL in FENCEPOST_NODES',
  ];
  return hints.filter(Boolean).join('');
}
