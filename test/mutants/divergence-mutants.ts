import type { Mutant } from './mutant.ts';

function mutant(
  name: string,
  breaks: string,
  [file, from, to]: readonly [string, string, string],
): Mutant {
  return { name, breaks, edits: [{ file: `src/${file}.ts`, from, to }], catcher: 'divergence' };
}

const state = 'keyspace/committed-state';
const comparison = 'cluster/state-comparison';
const partition = 'partition/partition';

/** Mutants for the comparison of replicas, and for the rules that keep a wrong one from leading. */
export const divergenceMutants: readonly Mutant[] = [
  mutant('grant-not-compared', 'the fingerprint lacks the grants', [
    'keyspace/digest',
    'hashBytes(lease.grant, 1)',
    '0',
  ]),
  mutant('counter-not-compared', 'the fingerprint lacks the last token', [
    state,
    'this.#scriptsHash, this.#lastToken,',
    'this.#scriptsHash, 0,',
  ]),
  mutant('scripts-not-compared', 'the fingerprint lacks the scripts', [
    state,
    'mix(this.#scriptsHash,',
    'mix(0,',
  ]),
  mutant('idle-not-compared', 'an idle partition takes no sample', [
    partition,
    'beginsPeriod(this.raft.lastTimeMs, nowMs)',
    'false',
  ]),
  mutant('any-index-compared', 'samples of different entries are compared', [
    comparison,
    'index === entry.index &&',
    '',
  ]),
  mutant('minority-outvotes', 'one differing node is enough to bar another', [
    comparison,
    '2 * countAllies(one) > voters.length',
    'true',
  ]),
  mutant('divergence-forgotten', 'a diverged node is sound after a restart', [
    comparison,
    "options.marks?.has('diverged')",
    'false',
  ]),
  mutant('diverged-serves', 'a diverged node runs commands as a leader', [
    partition,
    'if (this.#hasDiverged)',
    'if (false)',
  ]),
  mutant('diverged-stays', 'a diverged leader keeps its partitions', [
    'cluster/cluster',
    'partition.hasDiverged &&',
    'false &&',
  ]),
  mutant('diverged-campaigns', 'a diverged node competes in elections', [
    partition,
    'this.raft.becomeReluctant()',
    '',
  ]),
  mutant('diverged-blocks', 'a diverged node never passes on its longer log', [
    partition,
    'this.raft.becomeReluctant()',
    'this.raft.holdElections("only voter", true)',
  ]),
  mutant('needed-voter-replaced', 'a node gives up a log that the majority needs', [
    'cluster/administration',
    'if (isSpare)',
    'if (true)',
  ]),
];
