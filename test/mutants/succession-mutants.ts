import type { Edit, Mutant } from './mutant.ts';

function mutant(name: string, breaks: string, edit: Edit): Mutant {
  return { name, breaks, edits: [edit], catcher: 'succession' };
}

/** Mutants for the rule that a replaced cluster stays dead. */
export const successionMutants: readonly Mutant[] = [
  mutant('successor-ignored', 'an old node takes its successor for a duplicate', {
    file: 'src/node/peers.ts',
    from: 'refusal.isFromSuccessor',
    to: 'false',
  }),
  mutant('successor-forgotten', 'an old node serves again after a restart', {
    file: 'src/recovery/incarnation-marks.ts',
    from: "marks.has('superseded')",
    to: 'false',
  }),
  mutant('drill-supersedes', 'a restored cluster stops its predecessor from any address', {
    file: 'src/cluster/predecessors.ts',
    from: 'findAddress(dialledId)',
    to: 'findAddress(nodeId)',
  }),
];
