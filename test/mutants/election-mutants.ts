import type { Mutant } from './mutant.ts';

/** Mutants that break terms, votes, elections or linearizable reads. */
export const electionMutants: readonly Mutant[] = [
  {
    name: 'B1a',
    classId: 'B1',
    breaks: 'a new log segment does not repeat term and vote',
    edits: [
      {
        file: 'src/store/recover.ts',
        from: 'return { partition, hardState, lastIndex, lastTerm, generation };',
        to: 'return { partition, hardState: undefined, lastIndex, lastTerm, generation };',
      },
    ],
  },
  {
    name: 'B1b',
    classId: 'B1',
    breaks: 'a vote is sent before it is on disk',
    nodes: 3,
    edits: [
      {
        file: 'src/raft/replica.ts',
        from: 'this.hardState.isDurable ? this.messages : this.heldMessages',
        to:
          "this.hardState.isDurable || message.kind === 'request-vote-reply'\n" +
          '            ? this.messages\n            : this.heldMessages',
      },
    ],
  },
  {
    name: 'B2',
    classId: 'B2',
    breaks: 'a replica that voted in a newer term still accepts the old leader',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/raft.ts',
        from: 'if (message.term < replica.term) {',
        to:
          "const isFree = replica.role === 'follower' && replica.leader === NO_REPLICA;\n" +
          "    const accepts = isFree && message.kind === 'append-entries';\n" +
          '    if (message.term < replica.term && !accepts) {',
      },
      {
        file: 'src/raft/replication.ts',
        from: 'acceptLeader(replica, from);\n  // The snapshot',
        to: 'if (message.term === replica.term) acceptLeader(replica, from);\n    // The snapshot',
      },
      {
        file: 'src/raft/replication.ts',
        from: 'followSession(replica, from, session)',
        to: 'followSession(replica, from, session, message.term)',
      },
      {
        file: 'src/raft/replication.ts',
        from: 'leader: ReplicaId, session: number): Following {',
        to: 'leader: ReplicaId, session: number, term = replica.term): Following {',
      },
      {
        file: 'src/raft/replication.ts',
        from: 'following.session === session',
        to: 'following.session === session && following.leader === leader',
      },
      {
        file: 'src/raft/replication.ts',
        from: 'const next = { leader, session,',
        to: 'const next = { term, leader, session,',
      },
      {
        file: 'src/raft/replication.ts',
        from: 'const { following, durability, term } = replica;',
        to: 'const { following, durability } = replica;',
      },
      {
        file: 'src/raft/replication.ts',
        from: 'const { leader, session } = following;',
        to: 'const { leader, session, term } = following;',
      },
    ],
  },
  {
    name: 'B5',
    classId: 'B5',
    breaks: 'a leader answers reads before an entry of its own term is committed',
    nodes: 3,
    edits: [
      {
        file: 'src/raft/raft.ts',
        from: 'leadership === undefined || !hasCommittedInTerm(this.#replica)',
        to: 'leadership === undefined',
      },
      {
        file: 'src/raft/raft.ts',
        from: 'return hasCommittedInTerm(this.#replica);',
        to: 'return this.#replica.leadership !== undefined;',
      },
      {
        file: 'src/partition/partition.ts',
        from: 'this.#appliedIndex < raft.lastIndex',
        to: 'this.#appliedIndex < raft.commitIndex',
      },
    ],
  },
  {
    name: 'B7',
    classId: 'B7',
    breaks: 'a reply to an earlier heartbeat confirms a later read',
    catcher: 'core',
    seed: 2200,
    edits: [
      {
        file: 'src/raft/heartbeat.ts',
        from: 'peer.confirmedReadId = message.readId;',
        to: 'peer.confirmedReadId = leadership.reads.latestStartedId;',
      },
      {
        file: 'src/raft/heartbeat.ts',
        from: 'message.readId <= peer.confirmedReadId',
        to: 'message.readId < 0',
      },
    ],
  },
  {
    name: 'B8',
    classId: 'B8',
    breaks: 'election timeouts are not randomized, and voters reject candidates for as long',
    nodes: 3,
    edits: [
      {
        file: 'src/raft/election.ts',
        from: 'base + 1 + prng.below(base - 1)',
        to: 'base + 0 * prng.below(base - 1)',
      },
      {
        file: 'src/raft/election.ts',
        from: 'return replica.leader !== NO_REPLICA && replica.electionTicks',
        to: 'return replica.electionTicks',
      },
    ],
  },
  {
    name: 'B9',
    classId: 'B9',
    breaks: 'a leader of an older term gets no reply',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/raft.ts',
        from: "replica.send(from, { kind: 'stale-term', term });",
        to: '',
      },
    ],
  },
  {
    name: 'B10a',
    classId: 'B10',
    breaks: 'reads are confirmed by replies from before the read',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/reads.ts',
        from: '(peers.get(voter)?.confirmedReadId ?? 0)',
        to: '(peers.get(voter)?.isActive ? reads.latestStartedId : 0)',
      },
    ],
  },
  {
    name: 'B17a',
    classId: 'B17',
    breaks: 'the longer log wins an election, regardless of its last term',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/log.ts',
        from: 'lastTerm !== this.#last.term',
        to: 'lastTerm < 0',
      },
    ],
  },
  {
    name: 'B17b',
    classId: 'B17',
    breaks: 'the later last term wins an election, regardless of the length',
    nodes: 3,
    edits: [
      {
        file: 'src/raft/log.ts',
        from: 'return lastIndex >= this.#last.index;',
        to: 'return lastIndex >= 0;',
      },
    ],
  },
  {
    name: 'B18a',
    classId: 'B18',
    breaks: 'a majority is one voter too small',
    nodes: 3,
    edits: [
      {
        file: 'src/raft/progress.ts',
        from: 'Math.floor(voterCount / 2) + 1',
        to: 'Math.max(1, Math.floor(voterCount / 2))',
      },
    ],
  },
  {
    name: 'B18b',
    classId: 'B18',
    breaks: 'learners count towards the quorum of a commit',
    nodes: 3,
    profile: { faults: ['demote'] },
    edits: [
      {
        file: 'src/raft/progress.ts',
        from: 'const value = majorityValue(configuration.voters, valueFor);',
        to:
          'const all = [...configuration.voters, ...configuration.learners];\n' +
          '    const values = all.map(valueFor).sort((left, right) => right - left);\n' +
          '    const value = values[majorityOf(configuration.voters.length) - 1] ?? 0;',
      },
    ],
  },
  {
    name: 'vote-forgotten',
    breaks: 'B1: a restart loses the vote',
    catcher: 'core',
    seed: 29_328,
    edits: [
      {
        file: 'src/raft/log.ts',
        from: 'votedFor: recovered.votedFor }',
        to: 'votedFor: NO_REPLICA }',
      },
    ],
  },
  {
    name: 'early-messages',
    breaks: 'B1: messages are sent before the hard state is on disk',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/replica.ts',
        from: 'this.hardState.isDurable ? this.messages : this.heldMessages',
        to: 'this.messages',
      },
    ],
  },
  {
    name: 'early-own-vote',
    breaks: 'B1: a candidate counts its own vote before it is on disk',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/replica.ts',
        from: 'this.hardState.isDurable ? this.messages : this.heldMessages',
        to: 'this.messages',
      },
      {
        file: 'src/raft/election.ts',
        from: 'becomeCandidate(replica);',
        to: '    becomeCandidate(replica);\n    recordVote(replica, replica.self, true);',
      },
      {
        file: 'src/raft/election.ts',
        from: "assert(replica.hardState.isDurable, 'a new leader has its own vote on disk');",
        to: '',
      },
    ],
  },
  {
    name: 'early-reads',
    breaks: 'B5: reads are confirmed before the leader has committed in its term',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/raft.ts',
        from: 'leadership === undefined || !hasCommittedInTerm(this.#replica)',
        to: 'leadership === undefined',
      },
    ],
  },
  {
    name: 'unasked-reads',
    breaks: 'thesis 6.4: reads are confirmed without a quorum',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/reads.ts',
        from: 'peers.get(voter)?.confirmedReadId ?? 0',
        to: 'reads.latestStartedId',
      },
    ],
  },
  {
    name: 'kept-term',
    breaks: 'thesis 3.3: some messages with a newer term do not advance the term',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/raft.ts',
        from: 'becomeFollower(replica, message.term, NO_REPLICA);',
        to:
          "if (message.kind !== 'heartbeat-reply' && message.kind !== 'stale-term')\n" +
          '            becomeFollower(replica, message.term, NO_REPLICA);',
      },
    ],
  },
  {
    name: 'endless-transfer',
    breaks: 'thesis 3.10: a failed transfer never ends',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/transfer.ts',
        from: 'transfer.ticks >= replica.electionTimeoutTicks || !isMember',
        to: 'transfer.ticks < 0 && !isMember',
      },
      { file: 'src/raft/heartbeat.ts', from: 'maybeSendTimeoutNow(replica);', to: '' },
    ],
  },
];
