import { findRecoveryMs, recoveryPlaceOf, recoveryStates } from '../../keyspace/recovery-record.ts';
import { ONE, type Reply, ZERO } from '../../resp/reply.ts';
import { type Command, NO_KEYS } from '../command.ts';

/** `FENCEPOST END-RECOVERY`; see `policies/recovery/period.ts`. */
export const endRecovery: Command = {
  name: 'fencepost|end-recovery',
  arity: 2,
  flags: ['admin', 'write', 'noscript', 'no_multi'],
  keys: NO_KEYS,
  group: 'server',
  since: 'fencepost 0.11.0',
  summary: 'Stops waiting for the holders from before a recovery. Returns 0 if it was not waiting.',
  complexity: 'O(N), where N is the number of partitions',
  arguments: [],
  runs: 'every',
  execute({ keyspace }): Reply {
    const { db, key } = recoveryPlaceOf(keyspace.committed);
    const record = keyspace.findStored(db, key);
    if (record === undefined || findRecoveryMs(record, keyspace.nowMs) === undefined) return ZERO;
    keyspace.putInternal(db, key, recoveryStates.ended, record.expiresAtMs);
    return ONE;
  },
  merge: (replies) => (replies.some((it) => it.kind === 'integer' && it.value === 1) ? ONE : ZERO),
};
