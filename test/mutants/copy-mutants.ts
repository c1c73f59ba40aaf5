import type { Edit, Mutant } from './mutant.ts';

const file = 'src/cluster/copies.ts';

function mutant(name: string, breaks: string, ...edits: readonly Edit[]): Mutant {
  return { name, breaks, edits, catcher: 'copies' };
}

/** Mutants for the rules by which copies vote and campaign. */
export const copyMutants: readonly Mutant[] = [
  mutant('copy-vote-unmarked', "a lagging node that needed a copy's vote begins no period", {
    file: 'src/raft/election.ts',
    from: ' || replica.copyVoteTerm === replica.term',
    to: '',
  }),
  mutant('copy-leads-unmarked', 'a copy that is elected begins no period', {
    file: 'src/raft/election.ts',
    from: 'payload: replica.isCopy || ',
    to: 'payload: ',
  }),
  mutant('mark-only-for-its-leader', 'the call for a period dies with its leader', {
    file: 'src/partition/partition.ts',
    from: 'if (this.id > 0)',
    to: 'if (this.id > 0 && (entry.kind !== "noop" || entry.term === this.#ledTerm))',
  }),
  mutant(
    'copy-ends-at-restart',
    'a copy that restarts before it has caught up is an original',
    {
      file,
      from: 'copyCount > 0 || !this.#hasCommitted(leap.lostToken))',
      to: '(leap.markOriginal(), copyCount > 0))',
    },
    {
      file: 'src/recovery/fork.ts',
      from: 'isCopy || !isLeapInLog(store)',
      to: 'isCopy',
    },
  ),
  mutant(
    'copy-for-ever',
    'a copy that has caught up still counts as one',
    {
      file: 'src/cluster/cluster.ts',
      from: 'if (this.copies.tick())',
      to: 'if (this.copies.tick() && false)',
    },
    {
      file,
      from: 'raft.isCopy && !mayCampaign',
      to: 'this.#options.leap !== undefined && !mayCampaign',
    },
  ),
  mutant('copy-counts-at-once', 'a copy elects a leader although an original is about to start', {
    file,
    from: '>= patienceTicks',
    to: '>= 0',
  }),
  mutant('copy-never-counts', 'a copy and a lagging node never elect a leader', {
    file,
    from: '>= patienceTicks',
    to: '>= Infinity',
  }),
  mutant('copies-vouch', 'a majority of copies overwrites an original that is slow to start', {
    file,
    from: 'return hasOriginal || ',
    to: 'return true || ',
  }),
  mutant('copy-elects-last-release', 'a node of 0.11.0 is elected by a copy, or as one', {
    file,
    from: 'return !isLastRelease(from) || this.#mayElect',
    to: 'return true || this.#mayElect',
  }),
];
