import type { ByteString } from '../../base/byte-string.ts';
import { assertNever } from '../../base/errors.ts';
import type { Caller, WatchedKey } from '../context.ts';
import { UNLIMITED } from '../users/users.ts';

/** A command that another node runs. Its name is the first argument. */
export interface ForwardedCommand {
  readonly db: number;
  readonly args: readonly ByteString[];
}

/** The caller of commands that the node itself runs. INFO and the slow log omit them. */
export const NOT_REPORTED: Caller = {
  peerAddress: '',
  name: '',
  account: UNLIMITED,
  protocol: 2,
  noTouch: false,
  author: '',
};

/** Returns the state of a session now, for a request that may run later. */
export function copyOfCaller(session: Required<Caller>): Caller {
  const { peerAddress, name, account, protocol, noTouch, author } = session;
  const { id, handshake, localAddress, usesTls, usesRedlockPort } = session;
  const caller = {
    peerAddress,
    name,
    account,
    protocol,
    noTouch,
    author,
    id,
    handshake,
    localAddress,
    usesTls,
  };
  // Every request has such a copy, so the usual one stays as small as it can.
  return usesRedlockPort ? { usesRedlockPort, ...caller } : caller;
}

/**
 * The position of a request in the queue of a key: the term and the order in which a leader first
 * parked it. The next leader restores the order of the queue from these tickets.
 */
export interface Ticket {
  readonly term: number;
  readonly sequence: number;
  /** The log time at which the first leader parked the request. */
  readonly sinceMs: number;
}

/** The ticket of a request that no leader has parked yet. */
export const NEW_TICKET: Ticket = { term: 0, sequence: 0, sinceMs: 0 };

export type WatchStart = Omit<WatchedKey, 'watchId'>;

/** Work that a partition's leader runs for a session on any node. */
export type Work =
  /**
   * `requestId` is stored in the lease that the command acquires, so that later requests can refer
   * to it; '' if none will.
   */
  | ({
      readonly kind: 'command';
      readonly caller: Caller;
      readonly requestId: ByteString;
    } & ForwardedCommand)
  /**
   * Ends the wait of an earlier request. `keys` is empty, unless the client has disconnected: if
   * the request has already acquired one of these locks, the lock is released.
   */
  | {
      readonly kind: 'end-wait';
      readonly requestId: ByteString;
      readonly db: number;
      readonly keys: readonly ByteString[];
    }
  /**
   * EXEC. It runs if none of the session's `watchedCount` keys has changed. `watched` lists them
   * for a leader that hasn't watched them itself; it is empty if there are too many.
   */
  | {
      readonly kind: 'transaction';
      readonly caller: Caller;
      readonly watchId: number;
      readonly watchedCount: number;
      readonly watched: readonly WatchStart[];
      readonly queue: readonly ForwardedCommand[];
      /** Set on the node of the client. */
      readonly own?: OwnCommands;
    }
  /** Returns `WatchedKey.sinceIndex`. */
  | {
      readonly kind: 'watch';
      readonly watchId: number;
      readonly db: number;
      readonly keys: readonly ByteString[];
    }
  | { readonly kind: 'unwatch'; readonly watchId: number }
  /** Returns the index that a replica must apply to catch up; see `Router.catchUp`. */
  | { readonly kind: 'read-index' };

export type CommandWork = Extract<Work, { readonly kind: 'command' }>;

export type TransactionWork = Extract<Work, { readonly kind: 'transaction' }>;

/** The commands of a transaction that affect only the session. They never leave its node. */
export interface OwnCommands {
  /** The size of their replies so far. */
  readonly replyBytes: number;
  /** Whether one of them has thrown. No rollback undoes its changes of the node. */
  readonly isInterrupted: boolean;
  /**
   * Runs those that precede the command at this index of `queue`, unless they have run before.
   *
   * @returns the caller of the next command, if they may have changed it
   */
  runBefore(index: number): Caller | undefined;
}

/** Returns the commands that the work runs. */
export function commandsOf(work: Work): readonly ForwardedCommand[] {
  if (work.kind === 'command') return [work];
  return work.kind === 'transaction' ? work.queue : [];
}

/** Estimated memory used by a request, excluding its arguments. */
const overheadBytes = 128;

export function bytesOfWork(work: Work): number {
  switch (work.kind) {
    case 'command':
      return overheadBytes + lengthOf(work.args);
    case 'transaction':
      return work.queue.reduce(
        (sum, { args }) => sum + lengthOf(args),
        overheadBytes + lengthOf(work.watched.map(({ key }) => key)),
      );
    case 'watch':
    case 'end-wait':
      return overheadBytes + lengthOf(work.keys);
    case 'unwatch':
    case 'read-index':
      return overheadBytes;
    default:
      return assertNever(work);
  }
}

function lengthOf(strings: readonly string[]): number {
  let bytes = 0;
  for (const each of strings) bytes += each.length;
  return bytes;
}
