import type { Mutant } from './mutant.ts';

/** Mutants that break replication, commitment, compaction or snapshots. */
export const logMutants: readonly Mutant[] = [
  {
    name: 'B4',
    classId: 'B4',
    breaks: 'an entry of an earlier term is committed by counting replicas',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/progress.ts',
        from: 'replica.log.findTerm(index) === replica.term',
        to: 'index > 0',
      },
    ],
  },
  {
    name: 'B12',
    classId: 'B12',
    breaks: 'a write vouches for entries that overwrote it',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/log.ts',
        from: 'write.validThrough > kept',
        to: 'kept < 0',
      },
    ],
  },
  {
    name: 'B13a',
    classId: 'B13',
    breaks: 'old entries are applied again after a snapshot is installed',
    nodes: 3,
    edits: [{ file: 'src/raft/snapshot.ts', from: 'replica.applyingIndex = index;', to: '' }],
  },
  {
    name: 'B13b',
    classId: 'B13',
    breaks: 'the log begins one entry too late after a snapshot',
    nodes: 3,
    edits: [
      {
        file: 'src/raft/snapshot.ts',
        from: 'replica.log.restart(snapshot);',
        to: 'replica.log.restart({ ...snapshot, index: snapshot.index + 1 });',
      },
    ],
  },
  {
    name: 'B13c',
    classId: 'B13',
    breaks: 'a leader never resumes replication after a snapshot',
    nodes: 3,
    profile: { faults: ['isolate'] },
    edits: [
      {
        file: 'src/raft/progress.ts',
        from: "this.#state === 'snapshot' && this.#matchIndex < baseIndex",
        to: "this.#state === 'snapshot' && baseIndex >= 0",
      },
    ],
  },
  {
    name: 'B16',
    classId: 'B16',
    breaks: 'matching entries after previousIndex are truncated',
    nodes: 3,
    edits: [
      {
        file: 'src/raft/replication.ts',
        from: 'knownTerm === entry.term || entry.index <= log.baseIndex',
        to: 'entry.index <= log.baseIndex',
      },
      {
        file: 'src/raft/replica.ts',
        from: "assert(index > this.commitIndex, 'a committed entry is never truncated');",
        to: '',
      },
      {
        file: 'src/raft/replication.ts',
        from: "assert(entry.index > following.matchIndex, 'a leader only appends to its log');",
        to: 'following.matchIndex = entry.index;',
      },
    ],
  },
  {
    name: 'B22',
    classId: 'B22',
    breaks: 'committed entries are handed out twice',
    edits: [
      {
        file: 'src/raft/raft.ts',
        from: 'replica.applyingIndex = last;',
        to: 'replica.applyingIndex = Math.max(first, last - 1);',
      },
    ],
  },
  {
    name: 'B23',
    classId: 'B23',
    breaks: 'a compacted entry is assumed to have the term of the last compacted one',
    nodes: 3,
    edits: [
      {
        file: 'src/raft/replication.ts',
        from: 'const previousTerm = log.findTerm(previousIndex);',
        to: 'const previousTerm = log.findTerm(previousIndex) ?? log.findTerm(log.baseIndex);',
      },
    ],
  },
  {
    name: 'early-acceptance',
    breaks: 'a follower accepts entries that are not on its disk yet',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/replication.ts',
        from: 'Math.min(durability.durableIndex, following.matchIndex)',
        to: 'Math.max(0 * durability.durableIndex, following.matchIndex)',
      },
      {
        file: 'src/raft/replication.ts',
        from: 'if (replica.durability.durableIndex >= matchIndex)',
        to: '',
      },
    ],
  },
  {
    name: 'no-resend',
    breaks: 'lost entries are not sent again',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/heartbeat.ts',
        from: 'if (peer.takeResend())',
        to: 'if (peer.takeResend() && peer.nextIndex === 0)',
      },
    ],
  },
  {
    name: 'old-state',
    breaks: 'B13: an old snapshot replaces newer committed entries',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/snapshot.ts',
        from: 'index <= replica.commitIndex || replica.log.findTerm(index) === snapshot.term',
        to: 'replica.log.findTerm(index) === snapshot.term',
      },
    ],
  },
  {
    name: 'kept-log',
    breaks: 'B13: a snapshot does not replace the log',
    catcher: 'core',
    edits: [{ file: 'src/raft/snapshot.ts', from: 'replica.log.restart(snapshot);', to: '' }],
  },
  {
    name: 'busy-log',
    breaks: 'B13: entries are appended while a snapshot is being installed',
    catcher: 'core',
    seed: 2_481,
    edits: [
      {
        file: 'src/raft/replication.ts',
        from: 'if (replica.installation !== undefined) return;',
        to: '',
      },
    ],
  },
  {
    name: 'lost-state',
    breaks: 'B13: a failed snapshot is not requested again',
    catcher: 'core',
    edits: [
      {
        file: 'src/raft/progress.ts',
        from: 'this.pauseUntilHeartbeatReply(baseIndex);',
        to: 'return;',
      },
    ],
  },
];
