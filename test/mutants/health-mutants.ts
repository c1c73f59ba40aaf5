import type { Edit, Mutant } from './mutant.ts';

function mutant(name: string, breaks: string, edit: Edit, nodes = 3): Mutant {
  return { name, breaks, edits: [edit], nodes, catcher: 'partial' };
}

/** Mutants for the rules that keep one sick disk or link from costing locks. */
export const healthMutants: readonly Mutant[] = [
  mutant('turn-waits-for-disk', "a leader's turn stays open while its disk is behind", {
    file: 'src/partition/partition.ts',
    from: "disk === 'behind' && this.#mayOvertakeDisk()",
    to: 'false',
  }),
  mutant('checkpoint-before-log', "a checkpoint gets ahead of the leader's own log", {
    file: 'src/recovery/checkpointer.ts',
    from: 'raft.durableIndex < index',
    to: 'false',
  }),
  mutant('slow-leader-stays', 'a leader with a slow disk keeps its partitions', {
    file: 'src/cluster/leadership.ts',
    from: 'if (health.isDiskSlow)',
    to: 'if (false)',
  }),
  mutant('any-slow-disk-hands-over', 'a disk counts as slow without a comparison', {
    file: 'src/cluster/health.ts',
    from: 'ownMs > timing.diskSlowFactor * otherMs',
    to: 'true',
  }),
  mutant('broken-link-stays', 'a leader stays although another node reaches more voters', {
    file: 'src/cluster/health.ts',
    from: 'missedMs >= timing.silentMs',
    to: 'false',
  }),
  mutant('one-way-is-reachable', 'a node that cannot dial its peers counts as reachable', {
    file: 'src/commands/server/node-state.ts',
    from: "state !== 'down' && state !== 'one-way'",
    to: "state !== 'down'",
  }),
];
