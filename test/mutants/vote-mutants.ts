import type { Edit, Mutant } from './mutant.ts';

const votes = 'src/keyspace/votes.ts';
const ballot = 'src/commands/locks/ballot.ts';
const keyspace = 'src/keyspace/keyspace.ts';

function mutant(name: string, breaks: string, edit: Edit, nodes = 3): Mutant {
  return { name, breaks, edits: [edit], nodes, catcher: 'redlock' };
}

/** Mutants for the rules of docs/design/votes.md. */
export const voteMutants: readonly Mutant[] = [
  mutant('no-further-vote', 'a lock refuses its own owner through another node', {
    file: ballot,
    from: 'return held.length > 0 && !held.includes(this.#options.nodeId);',
    to: 'return false;',
  }),
  mutant('two-votes-per-node', 'a second acquisition through the same node succeeds', {
    file: ballot,
    from: 'return held.length > 0 && !held.includes(this.#options.nodeId);',
    to: 'return held.length > 0;',
  }),
  mutant('any-release-ends', 'any release ends the lease', {
    file: votes,
    from: 'return held.length > withdrawn.length;',
    to: 'return false;',
  }),
  mutant('last-release-ends', 'the lease stays until its last vote is released', {
    file: votes,
    from: 'return held.length > withdrawn.length;',
    to: 'return held.length > 0;',
  }),
  mutant(
    'two-of-five-hold',
    'two votes keep the lease of a list of five',
    { file: votes, from: 'return held.length > withdrawn.length;', to: 'return held.length > 1;' },
    5,
  ),
  mutant('votes-end-with-lease', 'the remaining votes end with the lease', {
    file: votes,
    from: 'nowMs <= votes.keptUntilMs ? votes.kept : []',
    to: '[]',
  }),
  mutant('expired-votes-kept', 'the votes of an expired lease count for the next one', {
    file: votes,
    from: 'nowMs <= votes.keptUntilMs ? votes.kept : []',
    to: 'votes.held',
  }),
  mutant('votes-kept-briefly', 'the remaining votes end before the lease would have expired', {
    file: votes,
    from: 'votes.kept.length > 0 ? votes.keptUntilMs : NEVER',
    to: 'NEVER',
  }),
  mutant('votes-not-renewed', 'the votes end although their lease has been extended', {
    file: keyspace,
    from: 'isHeldBy(lock, claim.owner)',
    to: 'false',
  }),
  mutant('vote-keeps-expiry', 'a further vote does not extend the lease', {
    file: ballot,
    from: 'const usedNodes = usedNodesOf(votes);',
    to: `const usedNodes = usedNodesOf(votes);
      const earlierMs = Math.max(before.expiresAtMs, keyspace.nowMs);
      if (appearance === 'free') keyspace.setExpiry(lease, earlierMs);`,
  }),
  mutant('late-request-shortens', 'a late acquisition or extension shortens the lease', {
    file: ballot,
    from: 'keyspace.restoreExpiry(lease, before);',
    to: ';',
  }),
  mutant('extension-never-votes', 'an extension by a list of nodes adds no vote', {
    file: ballot,
    from: 'usedNodes.length > 1;',
    to: 'false;',
  }),
  mutant('extension-always-votes', 'an extension by a client with one address adds a vote', {
    file: ballot,
    from: 'usedNodes.length > 1;',
    to: 'true;',
  }),
  mutant('any-member-release-ends', 'any release removes an owner from a sorted set', {
    file: ballot,
    from: 'const isEarly = hasMajority(left) &&',
    to: 'const isEarly = false &&',
  }),
  mutant('lost-lock-extended', 'an extension succeeds on the lease of a late acquisition', {
    file: votes,
    from: 'return withdrawn.includes(nodeId) &&',
    to: 'return false &&',
  }),
  mutant('later-release-fails', 'a release fails once another one has ended the lease', {
    file: votes,
    from: 'keptUntilMs, isReleased: true',
    to: 'keptUntilMs, isReleased: false',
  }),
];
