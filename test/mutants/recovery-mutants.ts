import type { Edit, Mutant } from './mutant.ts';

function mutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], catcher: 'recovery' };
}

/** Mutants for the rule that a server with old data waits for the old holders. */
export const recoveryMutants: readonly Mutant[] = [
  mutant('recovery-halved', 'a lock is granted after half of its time to live', {
    file: 'src/policies/recovery/period.ts',
    from: 'ttlMs <= elapsedMs',
    to: 'ttlMs <= 2 * elapsedMs',
  }),
  mutant('recovery-flushed', 'FLUSHALL ends the recovery period', {
    file: 'src/keyspace/keyspace.ts',
    from: 'kept !== undefined',
    to: 'false',
  }),
  mutant('start-over-not-passed', 'only the node that was told knows of a start-over', {
    file: 'src/cluster/bootstrap.ts',
    from: 'startsOver === true ? {',
    to: 'this.#startsOver ? {',
  }),
  mutant('recovery-ends-with-nil', 'a deferred wait ends as if the lock were taken', {
    file: 'src/execution/waiting.ts',
    from: 'this.#findDeferral(context, request) ?? ',
    to: '',
  }),
  mutant('recovery-forgets-waiters', 'a deferred wait is never served', {
    file: 'src/execution/waiting.ts',
    from: 'isRecovering ? keyspace.nowMs',
    to: 'isRecovering ? 0',
  }),
];
