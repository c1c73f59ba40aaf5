import { error, OK } from '../../resp/reply.ts';
import { ALL_KEYS, type Command, KEYS, NO_KEYS } from '../command.ts';

/** redis.io/commands/multi. While `session.transaction` is set, the dispatcher queues commands. */
export const multi: Command = {
  name: 'multi',
  arity: 1,
  flags: ['noscript', 'loading', 'stale', 'fast', 'allow_busy'],
  inOutage: 'public',
  keys: NO_KEYS,
  group: 'transactions',
  since: '1.2.0',
  summary: 'Starts a transaction. The commands that follow are queued until EXEC.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute({ session }) {
    if (session.transaction !== undefined) return error('ERR MULTI calls can not be nested');
    session.transaction = { queue: [], bytes: 0, failed: false };
    return OK;
  },
};

/** redis.io/commands/exec */
export const exec: Command = {
  name: 'exec',
  arity: 1,
  flags: ['noscript', 'loading', 'stale', 'skip_slowlog'],
  inOutage: 'public',
  keys: NO_KEYS,
  group: 'transactions',
  since: '1.2.0',
  summary: 'Runs all queued commands of the transaction atomically.',
  complexity: 'Depends on the queued commands.',
  arguments: [],
  runs: 'session',
  execute({ session }) {
    const { transaction } = session;
    if (transaction === undefined) return error('ERR EXEC without MULTI');
    session.transaction = undefined;
    if (transaction.failed) {
      session.connection.unwatch();
      return error('EXECABORT Transaction discarded because of previous errors.');
    }
    return session.connection.executeTransaction(transaction.queue);
  },
};

/** redis.io/commands/discard */
export const discard: Command = {
  ...multi,
  name: 'discard',
  since: '2.0.0',
  summary: 'Discards the transaction and unwatches all keys.',
  complexity: 'O(N), where N is the number of queued commands',
  runs: 'session',
  execute({ session }) {
    if (session.transaction === undefined) return error('ERR DISCARD without MULTI');
    session.transaction = undefined;
    session.connection.unwatch();
    return OK;
  },
};

/** redis.io/commands/watch */
export const watch: Command = {
  name: 'watch',
  arity: -2,
  flags: ['noscript', 'loading', 'stale', 'fast', 'allow_busy'],
  inOutage: 'public',
  keys: ALL_KEYS,
  keyUse: 'RO',
  group: 'transactions',
  since: '2.2.0',
  summary: 'Makes the next EXEC fail if any of the keys changes before it runs.',
  complexity: 'O(1) for each key',
  arguments: [KEYS],
  runs: 'session',
  execute({ session }, [, ...keys]) {
    if (session.transaction !== undefined) return error('ERR WATCH inside MULTI is not allowed');
    return session.connection.watch(keys);
  },
};

/** redis.io/commands/unwatch */
export const unwatch: Command = {
  name: 'unwatch',
  arity: 1,
  flags: ['noscript', 'loading', 'stale', 'fast', 'allow_busy'],
  inOutage: 'public',
  keys: NO_KEYS,
  group: 'transactions',
  since: '2.2.0',
  summary: 'Unwatches all keys.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'session',
  execute({ session }) {
    session.connection.unwatch();
    return OK;
  },
};

export const transactionCommands: readonly Command[] = [multi, exec, discard, watch, unwatch];
