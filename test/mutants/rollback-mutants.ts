import type { Mutant } from './mutant.ts';

/** Mutants that break the detection of a node that was restored from a snapshot. */
export const rollbackMutants: readonly Mutant[] = [
  {
    name: 'rollback-ignored',
    breaks: 'a node with proof of a rollback keeps running',
    nodes: 3,
    profile: { faults: ['rollback'] },
    edits: [{ file: 'src/node/peers.ts', from: 'this.#options.onRolledBack(', to: 'void (' }],
  },
  {
    name: 'rollback-forgotten',
    breaks: 'a power failure removes the mark of a rollback',
    nodes: 3,
    profile: { faults: ['rollback'] },
    edits: [
      { file: 'src/recovery/incarnation-marks.ts', from: 'syncFolder(disk, folder);', to: '' },
    ],
  },
  {
    name: 'rollback-imagined',
    breaks: 'the first heartbeat of a new leader counts as proof of a rollback',
    nodes: 3,
    edits: [{ file: 'src/raft/rollback.ts', from: 'commitIndex === 0 || ', to: '' }],
  },
];
