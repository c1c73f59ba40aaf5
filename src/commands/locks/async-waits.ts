import type { ByteString } from '../../base/byte-string.ts';
import { error } from '../../resp/reply.ts';
import { type Command, NO_KEYS } from '../command.ts';

/*
 * The commands of waits that don't block their connection. Only the node of the client knows them;
 * `routing/async-waits.ts` has the mechanism.
 */

/** The locks that a command names for one owner. */
export interface OwnedLocks {
  readonly keys: readonly ByteString[];
  readonly owner: ByteString;
}

/** A valid `KLOCK` or `KMLOCK` with `WAIT ms ASYNC id`. */
export interface AsyncCall extends OwnedLocks {
  readonly id: number | bigint;
  readonly waitMs: number;
  /** Whether it is a `KLOCK` without `SHARED` or `LIMIT`. */
  readonly isPlain: boolean;
  /** The same command without `ASYNC id`, which a leader of any release can run. */
  readonly args: readonly ByteString[];
}

/**
 * `KPOLL`. It has the flag `no_auth` because every user who may wait needs it, whatever the user's
 * rules are. It reveals only the results of the connection's own commands.
 */
export const kpoll: Command = {
  name: 'kpoll',
  arity: 1,
  flags: ['noscript', 'fast', 'no_auth', 'no_multi'],
  keys: NO_KEYS,
  group: 'lease',
  since: 'fencepost 0.9.0',
  summary: "Returns the id and the result of each of the connection's ASYNC waits that has ended.",
  complexity: 'O(N), where N is the number of results',
  arguments: [],
  runs: 'session',
  execute: ({ session }) => (session.authenticated ? session.connection.pollWaits() : NOAUTH),
};

const NOAUTH = error('NOAUTH Authentication required.');
