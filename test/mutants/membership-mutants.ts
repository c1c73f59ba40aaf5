import type { Mutant } from './mutant.ts';

/** Mutants that break membership changes or the return of a replica. */
export const membershipMutants: readonly Mutant[] = [
  {
    name: 'B3',
    classId: 'B3',
    breaks: 'voters change in one step, and before the leader has committed in its term',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/membership.ts',
        from: 'sorted(configuration.voters)) ? [] : configuration.voters;',
        to: 'sorted(configuration.voters)) ? [] : [];',
      },
      {
        file: 'src/raft/membership.ts',
        from: '!hasCommittedInTerm(replica) || isChanging(replica)',
        to: 'isJoint(configuration)',
      },
    ],
  },
  {
    name: 'B14a',
    classId: 'B14',
    breaks: 'a snapshot contains no configuration',
    catcher: 'core',
    edits: [
      { file: 'src/raft/snapshot.ts', from: 'replica.configurations.restart(snapshot);', to: '' },
    ],
  },
  {
    name: 'B14b',
    classId: 'B14',
    breaks: 'a restart ignores configurations in the log after the checkpoint',
    edits: [
      {
        file: 'src/raft/configuration.ts',
        from: 'for (const entry of entries)',
        to: 'for (const entry of entries.slice(0, 0))',
      },
    ],
  },
  {
    name: 'B14c',
    classId: 'B14',
    breaks: 'a snapshot turns a joint configuration into a simple one',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/snapshot.ts',
        from: 'replica.configurations.restart(snapshot);',
        to:
          'const configuration = { ...snapshot.configuration, outgoing: [] };\n' +
          '    replica.configurations.restart({ ...snapshot, configuration });',
      },
    ],
  },
  {
    name: 'B18c',
    classId: 'B18',
    breaks: 'a leader that is not a voter counts itself',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/progress.ts',
        from: 'const index = indexOf(quorumValue(replica.configuration, indexFor));',
        to:
          'const { configuration, self } = replica;\n' +
          '    const voters = [...new Set([self, ...configuration.voters])];\n' +
          '    const index = indexOf(quorumValue({ ...configuration, voters }, indexFor));',
      },
    ],
  },
  {
    name: 'B26',
    classId: 'B26',
    breaks: 'a promoted learner does not vote before it knows about its promotion',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/election.ts',
        from: 'const granted = isFree && ',
        to: 'const granted = replica.isVoter && isFree && ',
      },
    ],
  },
  {
    name: 'B29',
    classId: 'B29',
    breaks: 'a removed leader does not step down',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/membership.ts',
        from: 'abandonLeadership(replica, findSuccessor(replica, leadership));',
        to: '',
      },
    ],
  },
  {
    name: 'B32',
    classId: 'B32',
    breaks: 'a node that lost its disk returns with its old id',
    nodes: 3,
    profile: { faults: ['bit-flip'] },
    edits: [
      {
        file: 'src/raft/types.ts',
        from: 'nodeId * incarnationsMax + incarnation',
        to: 'nodeId * incarnationsMax + Math.min(1, incarnation)',
      },
    ],
  },
  {
    name: 'one-step',
    breaks: 'B3: voters change in one step',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/membership.ts',
        from: 'sorted(configuration.voters)) ? [] : configuration.voters;',
        to: 'sorted(configuration.voters)) ? [] : [];',
      },
    ],
  },
  {
    name: 'second-change',
    breaks: 'B3: a change begins while another one is incomplete',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/membership.ts',
        from: '!hasCommittedInTerm(replica) || isChanging(replica)',
        to: '!hasCommittedInTerm(replica)',
      },
    ],
  },
  {
    name: 'new-majority-commits',
    breaks: 'thesis 4.3: the new majority alone commits',
    catcher: 'core',
    seed: 200,
    edits: [
      {
        file: 'src/raft/progress.ts',
        from: 'return Math.min(value, majorityValue(configuration.outgoing, valueFor));',
        to: 'return value;',
      },
    ],
  },
  {
    name: 'old-majority-commits',
    breaks: 'thesis 4.3: the old majority alone commits',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/progress.ts',
        from: 'return Math.min(value, majorityValue(configuration.outgoing, valueFor));',
        to: 'return majorityValue(configuration.outgoing, valueFor);',
      },
    ],
  },
  {
    name: 'new-majority-elects',
    breaks: 'thesis 4.3: the new majority alone elects',
    catcher: 'core',
    seed: 250,
    edits: [
      {
        file: 'src/raft/election.ts',
        from: 'if (outgoing.length === 0)',
        to: 'if (outgoing.length >= 0)',
      },
    ],
  },
  {
    name: 'early-completion',
    breaks: 'thesis 4.3: the new configuration begins before the joint one is committed',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/membership.ts',
        from: 'if (replica.configurations.latestIndex > replica.commitIndex) return;',
        to: '',
      },
    ],
  },
  {
    name: 'late-members',
    breaks: 'thesis 4.1: a configuration takes effect when it is committed, not appended',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/replica.ts',
        from: 'return this.configurations.latest;',
        to: 'return this.configurations.at(this.commitIndex);',
      },
    ],
  },
  {
    name: 'no-completion',
    breaks: 'thesis 4.3: no leader completes a change',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/membership.ts',
        from: 'appendConfiguration(replica, leadership, next, replica.timeMs);',
        to: '',
      },
    ],
  },
  {
    name: 'no-candidate',
    breaks: 'thesis 4.2.2: a removed replica starts no election, although only it can win',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/replica.ts',
        from: 'return configurations.some((configuration) => isVoterIn(configuration, this.self));',
        to: 'return this.isVoter && configurations.length > 0;',
      },
    ],
  },
  {
    name: 'cut-members',
    breaks: 'B14: a truncated configuration stays in effect',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/configuration.ts',
        from: 'this.#changes.filter((one, at) => at === 0 || one.index < index);',
        to: 'this.#changes.filter((_, at) => at === 0 || index > 0);',
      },
    ],
  },
  {
    name: 'early-members',
    breaks: 'B14: a checkpoint contains a configuration from after its index',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/raft.ts',
        from: 'return this.#replica.configurations.at(index);',
        to: 'return index < 0 ? this.configuration : this.#replica.configuration;',
      },
    ],
  },
  {
    name: 'late-withdrawal',
    breaks: 'a later leader withdraws a change that may have been committed',
    catcher: 'core',
    seed: 24_573,
    edits: [
      {
        file: 'src/raft/membership.ts',
        from: 'latestIndex <= leadership.noopIndex',
        to: 'latestIndex < 0',
      },
    ],
  },
];
