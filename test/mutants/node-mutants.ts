import type { Mutant } from './mutant.ts';

/** Mutants that break disk writes, restarts or requests between nodes. */
export const nodeMutants: readonly Mutant[] = [
  {
    name: 'B11',
    classId: 'B11',
    breaks: 'a leader counts and applies its own entries before the fsync',
    nodes: 1,
    edits: [
      {
        file: 'src/raft/progress.ts',
        from: 'durability.durableIndex',
        to: 'replica.log.lastIndex',
      },
      {
        file: 'src/raft/replica.ts',
        from: 'return this.commitIndex < durableIndex ? this.commitIndex : durableIndex;',
        to: 'return durableIndex < 0 ? durableIndex : this.commitIndex;',
      },
    ],
  },
  {
    name: 'B21a',
    classId: 'B21',
    breaks: 'the rows of a checkpoint are written before its index',
    nodes: 1,
    edits: [
      {
        file: 'src/store/state.ts',
        from:
          'meta, generation, digest };\n' +
          '    batch.put(metaKey(partition), encodeMeta(partition, stored));',
        to:
          'meta, generation, digest };\n' +
          '        await batch.write();\n' +
          '        const last = this.#backend.batch();\n' +
          '        last.put(metaKey(partition), encodeMeta(partition, stored));\n' +
          '        await last.write();\n' +
          '        return stored;',
      },
    ],
  },
  {
    name: 'B21b',
    classId: 'B21',
    breaks: 'the index of a checkpoint is one too low',
    edits: [
      {
        file: 'src/recovery/checkpointer.ts',
        from: '{ partition: id, index, term, timeMs }',
        to:
          '{ partition: id, index: Math.max(this.#lastIndexes.get(id) ?? 0, index - 1), ' +
          'term, timeMs }',
      },
    ],
  },
  {
    name: 'B27',
    classId: 'B27',
    breaks: 'a write counts as durable before the fsync',
    edits: [
      {
        file: 'src/store/log-writer.ts',
        from: 'disk.fdatasync(segment.file, synced);',
        to: 'synced(null);',
      },
      {
        file: 'src/store/log-writer.ts',
        from: 'this.#writeThrough(file, next);',
        to: 'this.#writeThrough(segment.file, next);',
      },
    ],
  },
  {
    name: 'B30',
    classId: 'B30',
    breaks: 'a node serves requests without the rows of its checkpoint',
    edits: [
      {
        file: 'src/recovery/open-data.ts',
        from: 'restoreRow(committed, row);',
        to: '',
      },
    ],
  },
  {
    name: 'B31',
    classId: 'B31',
    breaks: 'after a reconnect, a reply goes to the oldest waiting request',
    nodes: 3,
    profile: { faults: ['link-reset'] },
    edits: [
      {
        file: 'src/routing/in-flight.ts',
        from: 'reply: Reply): void {\n    const attempt = this.#find(id);',
        to: 'reply: Reply): void {\n    const [attempt] = this.#sent.values();',
      },
    ],
  },
];
