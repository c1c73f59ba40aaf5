import { displayText } from '../base/lossless-text.ts';
import type { LockInfo } from './lock-info.ts';

/** An error reply from the server. `code` is its first word, such as `NOAUTH`. */
export class ReplyError extends Error {
  override readonly name: string = 'ReplyError';
  readonly code: string;

  constructor(message: string) {
    super(message);
    this.code = message.split(' ', 1)[0] ?? '';
  }
}

/** The leader was lost while it ran the command, so it is unknown whether it took effect. */
export class UncertainError extends ReplyError {
  override readonly name = 'UncertainError';
}

/** No node leads the partition of the lock, for example because a majority is unreachable. */
export class ClusterDownError extends ReplyError {
  override readonly name = 'ClusterDownError';
}

/** The client was closed before or during the call. */
export class ClosedError extends Error {
  constructor() {
    super('the client closed the connection');
  }
}

/** Converts an error reply from the class of ioredis. Returns other failures unchanged. */
export function failureOf(failure: unknown): unknown {
  const isReply = failure instanceof Error && failure.name === 'ReplyError';
  return isReply ? replyErrorOf(failure.message) : failure;
}

/**
 * Explains the failure of a connection whose server replied with `HTTP/1.1 400 Bad Request`.
 * Returns undefined for other failures.
 */
export function findHttpProblem({ message }: Error): string | undefined {
  return message.startsWith('Unknown RESP type 72')
    ? 'this is an HTTP port; use the port for Redis clients, by default 7379'
    : undefined;
}

/** Creates the error for an error reply. */
export function replyErrorOf(message: string): ReplyError {
  if (message.startsWith('UNCERTAIN')) return new UncertainError(message);
  if (message.startsWith('CLUSTERDOWN')) return new ClusterDownError(message);
  // A server that doesn't know a login command quotes its arguments.
  return new ReplyError(message.replace(/^(ERR unknown command .(?:auth|hello).),.*/is, '$1'));
}

/** Quotes a name or an owner for a message. */
export function quoted(text: string): string {
  const shown = displayText(text);
  return shown === text ? `'${text}'` : shown;
}

/** Who in this process holds a lock for which a call has waited in vain. */
export type OwnHolder = 'caller' | 'client';

const ownHolderTexts: Readonly<Record<OwnHolder, string>> = {
  caller: '; its own caller holds it, and a lock is reentrant only with the option reentrant',
  client: '; this client holds it, perhaps for the caller itself',
};

/** Other owners held the lock until the end of `waitMs`. */
export class LockTimeoutError extends Error {
  override readonly name = 'LockTimeoutError';
  readonly lockName: string;
  /** Who holds the lock; null if it was released at the last moment, or if no node says. */
  readonly holder: LockInfo | null;
  /** Whether the call comes from a callback of `using` or `elect` that holds the lock. */
  readonly isHeldByCaller: boolean;

  constructor(
    lockName: string,
    waitMs: number,
    holder: LockInfo | null | undefined,
    ownHolder?: OwnHolder,
  ) {
    const after = waitMs > 0 ? `not acquired within ${waitMs} ms` : 'not acquired';
    const hint = ownHolder === undefined ? '' : ownHolderTexts[ownHolder];
    super(`lock ${quoted(lockName)} ${after}: ${describeHolder(holder)}${hint}`);
    this.isHeldByCaller = ownHolder === 'caller';
    this.lockName = lockName;
    this.holder = holder ?? null;
  }
}

function describeHolder(holder: LockInfo | null | undefined): string {
  if (holder === undefined) return 'held by another owner';
  if (holder === null) return 'other clients were first';
  const { owner, token, ttlMs } = holder;
  const seconds = Math.ceil(ttlMs / 1_000);
  const end = ttlMs < 0 ? 'it never expires' : `it expires in ${seconds} s unless it is extended`;
  return `held by ${quoted(owner ?? 'unknown')} with token ${token}; ${end}`;
}

/**
 * Why a lease was lost:
 *
 * - `expired`: it ended before it could be extended, because this process was suspended or blocked,
 *   or because `maxHoldMs` was reached.
 * - `forced`: another client released the lock, for example an operator with `KFORCE`.
 * - `recovered`: the server was restored from a backup, which has given the lease a new token.
 * - `unconfirmed`: no node confirmed an extension in time. The server may still keep the lock.
 * - `closed`: this client was closed, stepped down in an election, or failed to hand the lock over.
 */
export type LossReason = 'expired' | 'forced' | 'recovered' | 'unconfirmed' | 'closed';

const lossTexts: Readonly<Record<LossReason, string>> = {
  expired: 'the lease has expired',
  forced: 'it was released by another client',
  recovered: 'the server has recovered from a backup, which has given the lock a new token',
  unconfirmed: 'the server did not confirm an extension in time',
  closed: 'this client gave it up',
};

/** The cause of a loss if the lock has the same owner, but another token, for an unknown reason. */
export class TokenChangedError extends Error {
  override readonly name = 'TokenChangedError';

  constructor() {
    super(
      'it has a new token, because the server has recovered from a backup, or because its owner ' +
        'has acquired it again',
    );
  }
}

/** The client no longer holds the lock, or can't be sure that it does. */
export class LockLostError extends Error {
  override readonly name = 'LockLostError';
  readonly lockName: string;
  readonly reason: LossReason;

  constructor(lockName: string, reason: LossReason, cause?: unknown) {
    const reply = cause instanceof ReplyError ? ` (last reply: ${cause.message})` : '';
    const text = cause instanceof TokenChangedError ? cause.message : lossTexts[reason];
    const message = `lock ${quoted(lockName)} was lost: ${text}${reply}`;
    super(message, cause === undefined ? undefined : { cause });
    this.lockName = lockName;
    this.reason = reason;
  }
}
