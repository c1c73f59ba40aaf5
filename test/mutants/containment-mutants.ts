import type { Edit, Mutant } from './mutant.ts';

const containment = 'src/execution/containment.ts';

function failing(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], catcher: 'failing-writes' };
}

/** Mutants for the rule that a command which throws leaves no trace. */
export const containmentMutants: readonly Mutant[] = [
  failing('bug-keeps-writes', 'a request that throws keeps its earlier writes', {
    file: containment,
    from: 'attempt.discard();',
    to: ';',
  }),
  failing('bug-keeps-scripts', 'a transaction that throws keeps its writes in partition 0', {
    file: 'src/execution/execution.ts',
    from: 'context.attempt,\n          meta.attempt',
    to: 'context.attempt',
  }),
  failing('bug-keeps-half-a-write', 'a leader continues after an interrupted write', {
    file: 'src/commands/attempt.ts',
    from: 'keyspace.rebuild(this.#savepoint?.effectCount);',
    to: ';',
  }),
  failing('bug-hides-proposed', 'after an interrupted write, commands miss proposed entries', {
    file: 'src/keyspace/effect-recorder.ts',
    from: 'this.overlay.replay(each);',
    to: ';',
  }),
];
