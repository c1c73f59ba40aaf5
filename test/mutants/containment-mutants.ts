import type { Edit, Mutant } from './mutant.ts';

const containment = 'src/execution/containment.ts';

function failing(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], catcher: 'failing-writes' };
}

/** Mutants for the rule that a command which throws leaves no trace. */
export const containmentMutants: readonly Mutant[] = [
  failing('bug-keeps-writes', 'a request that throws keeps its earlier writes', {
    file: containment,
    from: 'context.keyspace.rollback(savepoint);',
    to: '',
  }),
  failing('bug-keeps-scripts', 'a transaction that throws keeps its writes in partition 0', {
    file: containment,
    from: 'meta.keyspace.rollback(metaSavepoint);',
    to: ';',
  }),
  failing('bug-keeps-half-a-write', 'a leader continues after an interrupted write', {
    file: containment,
    from: 'partition.dropUncommitted();',
    to: '',
  }),
  failing('bug-is-repeated', 'a request runs again after it has cost the uncommitted state', {
    file: containment,
    from: 'request.finish(this.#reply);',
    to: '',
  }),
];
