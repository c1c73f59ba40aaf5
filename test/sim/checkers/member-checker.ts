import { decodeConfiguration } from '../../../src/raft/configuration.ts';
import {
  type Configuration,
  type Entry,
  type HardState,
  NO_REPLICA,
  nodeOf,
  type ReplicaId,
} from '../../../src/raft/types.ts';
import type { ReplicaLog } from '../world/replica-log.ts';
import { check, couldFail, Violation } from './violation.ts';

interface Change {
  readonly index: number;
  readonly term: number;
  readonly configuration: Configuration;
}

/** The state of a leader. */
export interface Leading {
  readonly self: ReplicaId;
  readonly term: number;
  readonly configuration: Configuration;
}

/**
 * Checks the membership changes of one group in all its logs: one change at a time (thesis 4.1),
 * each through a joint configuration (4.3). Every leader must have the votes of a majority in its
 * own configuration, and removed replicas must not count towards any quorum.
 */
export class MemberChecker {
  /** The number of committed configuration entries. */
  changeCount = 0;
  readonly #name: string;
  readonly #founders: Configuration;
  /** All configuration entries that any log ever contained, ordered by index. */
  readonly #changes: Change[] = [];
  readonly #committed = new Map<number, Change>();
  /** By index: the term of the leader that has committed the change. */
  readonly #commitTerms = new Map<number, number>();
  /** For each term, the votes that reached a disk. */
  readonly #votes = new Map<number, Map<ReplicaId, ReplicaId>>();
  readonly #removed = new Set<number>();

  constructor(name: string, founders: readonly ReplicaId[]) {
    this.#name = name;
    this.#founders = { voters: founders, outgoing: [], learners: [] };
  }

  /** Records that the removal of a node was reported to the operators. */
  removed(nodeId: number): void {
    this.#removed.add(nodeId);
  }

  /** Records that a node is being added. */
  invited(nodeId: number): void {
    this.#removed.delete(nodeId);
  }

  voted(voter: ReplicaId, { term, votedFor }: HardState): void {
    const votes = this.#votes.get(term) ?? new Map<ReplicaId, ReplicaId>();
    this.#votes.set(term, votes);
    const before = votes.get(voter) ?? NO_REPLICA;
    if (before !== NO_REPLICA && before !== votedFor) {
      const twice = `votes for ${before} and ${votedFor} in ${term}`;
      throw new Violation('one vote per term', `replica ${voter} of ${this.#name} ${twice}`);
    }
    if (votedFor !== NO_REPLICA && votedFor !== voter) couldFail('one vote per term');
    votes.set(voter, votedFor);
  }

  /** Records that a configuration entry was appended to a log. */
  appended(log: ReplicaLog, { index, term, payload }: Entry): void {
    const configuration = decodeConfiguration(payload);
    const before = this.configurationOf(log, index - 1);
    const isLegal =
      followsFrom(before, configuration) || this.#isWithdrawal(log, { index, term, configuration });
    check(isLegal, 'voters change through a joint configuration', () => {
      return `${this.#name} at ${index}: ${describe(before)}, then ${describe(configuration)}`;
    });
    let at = this.#changes.length;
    while (at > 0 && (this.#changes[at - 1]?.index ?? 0) > index) at -= 1;
    this.#changes.splice(at, 0, { index, term, configuration });
  }

  /**
   * Returns whether a configuration entry withdraws the leader's own joint configuration. A deposed
   * leader may do so after its successor has committed that, because it can commit nothing more.
   */
  #isWithdrawal(log: ReplicaLog, { index, term, configuration }: Change): boolean {
    const joint = this.#changeIn(log, index - 1);
    if (joint === undefined || joint.configuration.outgoing.length === 0) return false;
    const isOwn = joint.term === term && this.#commitTerms.get(joint.index) !== term;
    return isOwn && isEqual(configuration, this.configurationOf(log, joint.index - 1));
  }

  /** Checks that a log contains at most one uncommitted membership change. */
  checkOneChange(log: ReplicaLog, committedIndex: number): void {
    const open = this.#changes.filter(
      (change) =>
        change.index > committedIndex &&
        log.findTerm(change.index) === change.term &&
        !this.#isWithdrawal(log, change),
    );
    check(open.length <= 1, 'one membership change at a time', () => {
      const places = open.map(({ index, term }) => `${index}/${term}`).join(', ');
      return `${this.#name} has uncommitted membership changes at ${places}`;
    });
  }

  /**
   * Checks that a leader has a majority of the votes in the configuration that it had as a
   * candidate. A stuck disk can delay this check until the leader has appended another one.
   */
  checkElected(leading: Leading, log: ReplicaLog): void {
    const { self, term } = leading;
    let electedAtIndex = log.lastIndex;
    while (log.findTerm(electedAtIndex) === term) electedAtIndex -= 1;
    const { voters, outgoing } = this.configurationOf(log, electedAtIndex);
    for (const group of [voters, outgoing]) {
      if (group.length === 0) continue;
      const count = group.filter((id) => this.#votes.get(term)?.get(id) === self).length;
      check(count > group.length / 2, 'a leader has the votes of a majority', () => {
        return `replica ${self} of ${this.#name} has ${count} of ${group.length} in term ${term}`;
      });
    }
    this.checkMembers(leading, log);
  }

  /** Checks that the leader's configuration matches its log and contains no removed replica. */
  checkMembers({ self, configuration }: Leading, log: ReplicaLog): void {
    const known = this.configurationOf(log, log.lastIndex);
    check(isEqual(known, configuration), 'the configuration matches the log', () => {
      return `replica ${self} of ${this.#name}: ${describe(configuration)}, not ${describe(known)}`;
    });
    if (this.#removed.size === 0) return;
    const { voters, outgoing, learners } = configuration;
    for (const id of [...voters, ...outgoing, ...learners]) {
      check(!this.#removed.has(nodeOf(id)), 'a removed node counts in no quorum', () => {
        return `replica ${id} in ${this.#name}, led by ${self}: ${describe(configuration)}`;
      });
    }
  }

  /** Returns the latest configuration in the log up to the index `until`. */
  configurationOf(log: ReplicaLog, until: number): Configuration {
    return this.#changeIn(log, until)?.configuration ?? this.#founders;
  }

  #changeIn(log: ReplicaLog, until: number): Change | undefined {
    for (let at = this.#changes.length - 1; at >= 0; at -= 1) {
      const change = this.#changes[at];
      if (change === undefined || change.index > until) continue;
      const covered = change.index <= log.baseIndex && change === this.#committed.get(change.index);
      if (covered || log.findTerm(change.index) === change.term) return change;
    }
    return undefined;
  }

  /** Records a committed entry. */
  committed({ index, term }: Entry, inTerm: number): void {
    const change = this.#changes.find((one) => one.index === index && one.term === term);
    if (change === undefined) return;
    this.#committed.set(index, change);
    this.#commitTerms.set(index, inTerm);
    this.changeCount += 1;
  }
}

function followsFrom(before: Configuration, next: Configuration): boolean {
  if (before.outgoing.length > 0) return isEqual(next, { ...before, outgoing: [] });
  return same(next.outgoing, same(next.voters, before.voters) ? [] : before.voters);
}

function isEqual(left: Configuration, right: Configuration): boolean {
  return (
    same(left.voters, right.voters) &&
    same(left.outgoing, right.outgoing) &&
    same(left.learners, right.learners)
  );
}

function same(left: readonly ReplicaId[], right: readonly ReplicaId[]): boolean {
  return left.length === right.length && left.every((id) => right.includes(id));
}

function describe({ voters, outgoing, learners }: Configuration): string {
  return `voters ${voters.join()} outgoing ${outgoing.join()} learners ${learners.join()}`;
}
