import { displayText } from '../../base/lossless-text.ts';
import type { ClientOptions, FencepostClient } from '../../client/client.ts';
import { LockTimeoutError } from '../../client/errors.ts';
import type { Lock } from '../../client/lock.ts';
import type { Call } from '../../inspection/inspect-locks.ts';
import type { LockSort } from '../../inspection/lock-details.ts';
import type { Output } from '../output.ts';

/* The parts that the actions of the lock commands share. */

/** The options of all commands for locks. Each command has some of them. */
export interface LockOptions {
  readonly ttl: number;
  readonly wait: number;
  readonly holdAtLeast?: number;
  readonly holdAtMost?: number;
  readonly shared?: boolean;
  readonly limit?: number;
  readonly owner?: string;
  readonly reason?: string;
  readonly token?: readonly number[];
  readonly match?: string;
  readonly yes?: boolean;
  readonly allowDaemons?: boolean;
  readonly quiet?: boolean;
  /** False with `--no-expiry`. */
  readonly expiry?: boolean;
  readonly sort?: LockSort;
  readonly count?: number;
  /** Set by the shell's `get-lock`, which prints only the table. */
  readonly table?: boolean;
}

/** What the commands entered in an interactive shell have in common. */
export interface Shell {
  readonly connection: ClientOptions;
  readonly isJson: boolean;
  /** Whether names and owners in double quotes have escapes. */
  readonly isQuoted: boolean;
  /** Follows a suggested command; see `serverSuffixOf`. */
  readonly serverSuffix?: string | undefined;
  /** The owners of the locks taken in this shell, by the name of the lock. */
  readonly owners: Map<string, string>;
  /** Aborts when the user presses Ctrl-C. */
  readonly signal: AbortSignal;
}

export interface Context extends Partial<Shell> {
  readonly connection: ClientOptions;
  readonly isJson: boolean;
  readonly isQuoted: boolean;
  readonly client: FencepostClient;
  readonly output: Output;
}

/** Runs a command for locks, and returns its exit code. */
export type Action = (
  context: Context,
  args: readonly string[],
  options: LockOptions,
) => Promise<number>;

export function callOf({ client }: Pick<Context, 'client'>): Call {
  return (command, ...args) => client.call(command, ...args);
}

/**
 * `run` stops its job at the end of the maximum hold. The client's limit comes this much later, and
 * ends the lease of a job that survives even SIGKILL, as on a file system that hangs.
 */
const stopDelayMs = 1_000;

/**
 * Acquires a lock, and prints its owner and token.
 *
 * @param makeRoom is called after a refusal, and returns whether to ask once more
 */
export async function acquire(
  { client, signal, output }: Pick<Context, 'client' | 'signal'> & { output: Output | undefined },
  name: string,
  options: LockOptions,
  makeRoom?: (refusal: LockTimeoutError) => Promise<boolean>,
): Promise<Lock> {
  const { ttl: ttlMs, wait: waitMs, shared = false, limit, owner: chosen, quiet } = options;
  try {
    const terms = {
      ttlMs,
      waitMs,
      shared,
      ...(limit !== undefined && { limit }),
      ...(chosen !== undefined && { owner: chosen }),
      ...(signal && { signal }),
      minHoldMs: options.holdAtLeast ?? 0,
      maxHoldMs: (options.holdAtMost ?? Number.POSITIVE_INFINITY) + stopDelayMs,
    };
    const lock = await client.acquire(name, terms).catch(async (failure: unknown) => {
      if (!(failure instanceof LockTimeoutError && (await makeRoom?.(failure)))) throw failure;
      return await client.acquire(name, { ...terms, waitMs: 0 });
    });
    const { token, owner } = lock;
    const text = quiet ? undefined : `${displayText(owner)} ${token}`;
    output?.print({ name, isAcquired: true, token, owner }, text);
    return lock;
  } catch (failure) {
    if (failure instanceof LockTimeoutError) output?.print({ name, isAcquired: false });
    throw failure;
  }
}
