import type { Edit, Mutant } from './mutant.ts';

function mutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], catcher: 'recovery' };
}

/** Mutants for the rule that a server with old data waits for the old holders. */
export const recoveryMutants: readonly Mutant[] = [
  mutant('recovery-halved', 'a lock is granted after half of its time to live', {
    file: 'src/policies/recovery/period.ts',
    from: 'safeMs <= elapsedMs',
    to: 'ttlMs <= 2 * elapsedMs && !isTooSoon',
  }),
  mutant('recovery-no-minute', 'the first minute refuses only what looks like a lock', {
    file: 'src/policies/recovery/period.ts',
    from: '!passesFirstMinute(context, run)',
    to: 'false',
  }),
  mutant('recovery-minute-lasts', 'the first minute never ends', {
    file: 'src/policies/recovery/period.ts',
    from: 'safeMs <= elapsedMs',
    to: 'safeMs <= elapsedMs && passesFirstMinute(context, run)',
  }),
  mutant('recovery-passes-short-locks', 'KLOCK gets a short lock in the first minute', {
    file: 'src/policies/recovery/first-minute.ts',
    from: 'const { work, changes } = run;',
    to: 'const { work, changes } = run; if (run.lockedMs > 0) return true;',
  }),
  mutant('recovery-passes-lists', 'a list takes a lock in the first minute', {
    file: 'src/policies/verdict/verdict.ts',
    from: "if (after?.type !== 'string')",
    to: "if (after?.type === 'list') return true; if (after?.type !== 'string')",
  }),
  mutant('recovery-passes-counts', 'HINCRBY takes a lock in the first minute', {
    file: 'src/policies/verdict/verdict.ts',
    from: "after?.type !== 'string'",
    to: '!after',
  }),
  mutant('recovery-refuses-counters', 'the first minute refuses INCR', {
    file: 'src/policies/verdict/verdict.ts',
    from: 'isGrantOf(after, counterId)',
    to: 'false',
  }),
  mutant('recovery-refuses-extensions', 'the first minute refuses a new expiry', {
    file: 'src/policies/recovery/request-run.ts',
    from: "verdictOf(change) !== 'extended'",
    to: 'true',
  }),
  mutant('recovery-refuses-unlocks', 'the first minute refuses an inner unlock and a renewal', {
    file: 'src/policies/recovery/first-minute.ts',
    from: 'writes.every(isAllowed)',
    to: 'false',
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
