import type { Catcher, Edit, Mutant } from './mutant.ts';

function mutantsOf(catcher: Catcher) {
  return (name: string, breaks: string, edit: Edit): Mutant => {
    return { name, breaks, edits: [edit], catcher };
  };
}

const suspension = mutantsOf('suspension');
const fence = mutantsOf('flushed-fence');

/** Mutants for a node whose clocks have stood still, and for the floor that a flush sets. */
export const clockMutants: readonly Mutant[] = [
  suspension('node-misses-suspension', 'a node never notices that it was suspended', {
    file: 'src/cluster/peer-clocks.ts',
    from: 'earlyMs < timing.suspensionMs',
    to: 'true',
  }),
  suspension('suspension-from-drift', 'a clock that drifts looks like a suspension', {
    file: 'src/cluster/peer-clocks.ts',
    from: ' * speedRatioMax',
    to: '',
  }),
  suspension('suspension-twice', 'an old answer makes a node report its suspension again', {
    file: 'src/cluster/peer-clocks.ts',
    from: 'this.#bounds.clear();',
    to: '',
  }),
  suspension('suspension-after-roll-call', 'old commands run before the next clock probe', {
    file: 'src/node/peers.ts',
    from: 'this.#parts?.cluster.clocks.probe(nodeId);',
    to: '',
  }),
  suspension('suspension-keeps-dates', "a suspended node's old commands look new", {
    file: 'src/routing/router.ts',
    from: 'this.#pauses.noteSuspension(turn.nowMs);',
    to: '',
  }),
  suspension('suspension-releases', 'a suspended node releases the locks with SESSION', {
    file: 'src/routing/router.ts',
    from: 'this.#connectionLocks.leaveToExpire();',
    to: '',
  }),
  fence('flush-sets-no-floor', 'KFENCE accepts a stale token after a flush', {
    file: 'src/commands/keys/keys.ts',
    from: 'fenceEarlierTokens(context, databases);',
    to: '',
  }),
  fence('floor-ignores-clock', "the floor of a flush is below another partition's tokens", {
    file: 'src/commands/locks/fence.ts',
    from: 'keyspace.nextToken',
    to: 'keyspace.lastToken + 1',
  }),
];
