import type { ByteString } from '../base/byte-string.ts';
import type { Caller, WatchedKey } from '../commands/context.ts';
import { UNLIMITED } from '../commands/users/users.ts';
import type { Ticket } from '../partition/outcome.ts';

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

export type { Ticket };

/** The ticket of a request that no leader has queued yet. */
export const NEW_TICKET: Ticket = { term: 0, sequence: 0, sinceMs: 0 };

export type WatchStart = Omit<WatchedKey, 'watchId'>;

/** Work that a partition's leader runs for a session on any node. */
export type Work =
  /**
   * `requestId` is stored in the lease that the command acquires, so that later requests can refer
   * to it; '' if none will. `ticket` is set if the command may wait for its keys to change.
   */
  | ({
      readonly kind: 'command';
      readonly caller: Caller;
      readonly requestId: ByteString;
      readonly ticket?: Ticket;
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
    }
  /** Returns `WatchedKey.sinceIndex`. A leader that speaks protocol 10 returns OK. */
  | {
      readonly kind: 'watch';
      readonly watchId: number;
      readonly db: number;
      readonly keys: readonly ByteString[];
    }
  | { readonly kind: 'unwatch'; readonly watchId: number }
  /** Returns the index that a replica must apply to catch up; see `Forwarder.catchUp`. */
  | { readonly kind: 'read-index' };

export type CommandWork = Extract<Work, { readonly kind: 'command' }>;

/** Whether the work is a command that may wait for its keys to change. */
export function mayWait(work: Work): boolean {
  return work.kind === 'command' && work.ticket !== undefined;
}

/**
 * Whether the work fails if no leader runs it in time. A wait has its own time limit, and its end
 * must reach the leader, however long that takes.
 */
export function hasDeadline(work: Work): boolean {
  return !mayWait(work) && work.kind !== 'end-wait';
}

/** Returns the commands that the work runs. */
export function commandsOf(work: Work): readonly ForwardedCommand[] {
  if (work.kind === 'command') return [work];
  return work.kind === 'transaction' ? work.queue : [];
}
