import { decodeConfiguration } from '../../../src/raft/configuration.ts';
import type { Raft } from '../../../src/raft/raft.ts';
import type { Output } from '../../../src/raft/replica.ts';
import type {
  Configuration,
  Entry,
  Index,
  ReplicaId,
  SnapshotMetadata,
  Term,
} from '../../../src/raft/types.ts';
import type { Cluster, ClusterObserver, Node } from './cluster.ts';

/** Counts the events of a run. A run that lacks some kinds of events proves nothing. */
export interface RunCounts {
  leaders: number;
  committed: number;
  reads: number;
  truncations: number;
  crashes: number;
  compactions: number;
  snapshots: number;
  changes: number;
  /** Changes that the leader withdrew. */
  withdrawals: number;
  transfers: number;
  /** TimeoutNow messages from removed leaders. */
  handovers: number;
}

export function noCounts(): RunCounts {
  return {
    leaders: 0,
    committed: 0,
    reads: 0,
    truncations: 0,
    crashes: 0,
    compactions: 0,
    snapshots: 0,
    changes: 0,
    withdrawals: 0,
    transfers: 0,
    handovers: 0,
  };
}

/** A violated property of Figure 3.2. */
export class Violation extends Error {
  override readonly name = 'Violation';
}

function check(condition: boolean, message: string): asserts condition {
  if (!condition) throw new Violation(message);
}

/** An entry. By Log Matching, its index and term identify it. */
interface KnownEntry {
  readonly entry: Entry;
  readonly previousTerm: Term | undefined;
}

interface CommittedEntry {
  readonly entry: Entry;
  /** The term in which a replica first learned of the commit. */
  readonly inTerm: Term;
}

/**
 * Checks all replicas of a cluster together: the five properties of Figure 3.2, that committed
 * entries are on a majority of the disks, and that reads are linearizable. It uses only the roles,
 * indexes and outputs of the core.
 */
export class Checker implements ClusterObserver {
  readonly counts: RunCounts = noCounts();
  cluster: Cluster | undefined;
  readonly #leaderByTerm = new Map<Term, ReplicaId>();
  readonly #entryByPlace = new Map<string, KnownEntry>();
  readonly #committed: CommittedEntry[] = [];
  /** The committed configurations, in log order. */
  readonly #changes: { index: Index; configuration: Configuration }[] = [];
  readonly #lastEntryIndex = new Map<string, Index>();
  readonly #checkedUpTo = new WeakMap<Node, number>();
  /** For each node and read round, the commit index of the whole cluster when the read started. */
  readonly #readFloors = new Map<string, number>();

  /** The number of entries that at least one replica knows to be committed. */
  get committedCount(): number {
    return this.#committed.length;
  }

  /** Returns the configuration as of `index`, according to the committed log. */
  configurationAt(index: number): Configuration | undefined {
    const change = this.#changes.findLast((one) => one.index <= index);
    return change?.configuration ?? this.cluster?.configuration;
  }

  /** Records the start of a read, which must see every entry committed so far. */
  readAsked(node: Node, id: number): void {
    this.#readFloors.set(readKey(node, id), this.#committed.length);
  }

  output(node: Node, output: Output): void {
    const [first] = output.entries;
    const life = `${node.id}/${node.restartCount}`;
    const lastKnown = this.#lastEntryIndex.get(life) ?? 0;
    if (first !== undefined && first.index <= lastKnown) this.counts.truncations += 1;
    const last = output.entries.at(-1);
    if (last !== undefined) this.#lastEntryIndex.set(life, last.index);
    if (first !== undefined) this.#checkLogMatching(node, first.index);
    const asksToTakeOver = output.messages.some(({ message }) => message.kind === 'timeout-now');
    if (asksToTakeOver && node.raft?.transferring === false) this.counts.handovers += 1;
    for (const { id, index } of output.reads) {
      const floor = this.#readFloors.get(readKey(node, id));
      check(floor !== undefined, `node ${node.id} confirms the unknown read ${id}`);
      check(index >= floor, `a read at ${index} misses committed entries up to ${floor}`);
      this.counts.reads += 1;
    }
    this.#learnCommitted(node);
    for (const entry of output.committed) {
      const known = this.#committed[entry.index - 1];
      check(known !== undefined, `node ${node.id} applies the uncommitted entry ${entry.index}`);
      check(isSame(known.entry, entry), 'state machines differ');
    }
  }

  settled(node: Node): void {
    if (node.raft === undefined || this.cluster === undefined) return;
    this.#learnCommitted(node);
    this.#checkDurable(node);
    this.#checkMembers(node.raft);
    if (node.raft.role === 'leader') this.#checkLeader(node, node.raft.term);
  }

  /** Checks that a snapshot contains committed entries and the right configuration. */
  installs(node: Node, { index, term, configuration }: SnapshotMetadata): void {
    this.#learnCommitted(node);
    const known = this.#committed[index - 1];
    check(known?.entry.term === term, `the snapshot at ${index} of term ${term} is not committed`);
    const expected = this.configurationAt(index);
    check(isSameMembers(expected, configuration), `the snapshot at ${index} has the wrong members`);
    this.counts.snapshots += 1;
  }

  /**
   * Checks that the configuration matches the log (thesis 4.1), and that a removed leader steps
   * down (4.2.2).
   */
  #checkMembers(raft: Raft): void {
    const expected = this.configurationAt(raft.commitIndex);
    const own = raft.configurationAt(raft.commitIndex);
    // A spare node has no configuration until a change adds it.
    if (own.voters.length > 0) {
      check(isSameMembers(expected, own), `replica ${raft.self} has the wrong members`);
    }
    if (!raft.leaderReady || raft.changing) return;
    check(own.voters.includes(raft.self), `${raft.self} leads a group without being a member`);
  }

  /** Checks Election Safety and Leader Completeness. */
  #checkLeader(node: Node, term: Term): void {
    const leader = this.#leaderByTerm.get(term);
    check(leader === undefined || leader === node.id, `term ${term} has two leaders`);
    if (leader !== undefined) return;
    this.#leaderByTerm.set(term, node.id);
    this.counts.leaders += 1;
    for (const { entry, inTerm } of this.#committed) {
      if (inTerm >= term || entry.index <= node.disk.base.index) continue;
      const own = findEntry(node.log, entry.index);
      check(
        own?.term === entry.term,
        `leader ${node.id} is missing the committed entry ${entry.index}`,
      );
    }
  }

  /** Checks Log Matching: an entry's index and term identify both it and its predecessor. */
  #checkLogMatching(node: Node, from: Index): void {
    for (const entry of node.log) {
      if (entry.index < from) continue;
      const { base } = node.disk;
      const previous = findEntry(node.log, entry.index - 1);
      const previousTerm =
        previous?.term ?? (entry.index === base.index + 1 ? base.term : undefined);
      const key = `${entry.index}/${entry.term}`;
      const known = this.#entryByPlace.get(key);
      if (known === undefined) {
        this.#entryByPlace.set(key, { entry, previousTerm });
        continue;
      }
      check(isSame(known.entry, entry), `different entries at ${key}`);
      if (known.previousTerm === undefined || previousTerm === undefined) continue;
      check(known.previousTerm === previousTerm, `different entries before ${key}`);
    }
  }

  /** Checks State Machine Safety, and that committed entries are on a majority of the disks. */
  #learnCommitted(node: Node): void {
    const { raft } = node;
    if (raft === undefined || this.cluster === undefined) return;
    const learned = Math.max(node.disk.base.index, this.#checkedUpTo.get(node) ?? 0);
    if (raft.role === 'leader' && raft.commitIndex > this.#committed.length) {
      // A leader commits entries from earlier terms only together with one from its own term
      // (thesis 3.6.2).
      const last = findEntry(node.log, raft.commitIndex);
      check(
        last?.term === raft.term,
        `node ${node.id} commits an entry of term ${last?.term} by counting`,
      );
    }
    for (let index = learned + 1; index <= raft.commitIndex; index += 1) {
      const entry = findEntry(node.log, index);
      check(entry !== undefined, `node ${node.id} commits ${index} without having it`);
      const known = this.#committed[index - 1];
      if (known !== undefined) {
        check(isSame(known.entry, entry), `nodes commit different entries at ${index}`);
        continue;
      }
      check(index === this.#committed.length + 1, 'entries are committed without gaps');
      this.#checkOnMajorities(this.cluster, raft.configuration, entry);
      if (entry.kind === 'configuration') {
        const configuration = decodeConfiguration(entry.payload);
        this.#checkChange(configuration);
        this.#changes.push({ index: entry.index, configuration });
        this.counts.changes += 1;
      }
      this.#committed.push({ entry, inTerm: raft.term });
      this.counts.committed += 1;
    }
    this.#checkedUpTo.set(node, raft.commitIndex);
  }

  /**
   * Checks that voters change only through a joint configuration (thesis 4.3), which is followed by
   * either the new voters or the old ones.
   */
  #checkChange({ voters, outgoing }: Configuration): void {
    const before = this.configurationAt(this.#committed.length);
    if (before === undefined) return;
    const isJoint = before.outgoing.length > 0;
    if (isJoint && isSameIds(voters, before.outgoing)) this.counts.withdrawals += 1;
    const isLegal = isJoint
      ? outgoing.length === 0 &&
        (isSameIds(voters, before.voters) || isSameIds(voters, before.outgoing))
      : isSameIds(outgoing.length > 0 ? outgoing : voters, before.voters);
    check(isLegal, `voters change from ${before.voters} to ${voters} in one step`);
  }

  #checkOnMajorities(cluster: Cluster, configuration: Configuration, entry: Entry): void {
    this.#checkOnMajority(cluster, configuration.voters, entry);
    const { outgoing } = configuration;
    if (outgoing.length > 0) this.#checkOnMajority(cluster, outgoing, entry);
  }

  #checkOnMajority(cluster: Cluster, voters: readonly ReplicaId[], entry: Entry): void {
    let count = 0;
    for (const { id, disk } of cluster.nodes) {
      if (!voters.includes(id)) continue;
      const own = findEntry(disk.entries, entry.index);
      if (disk.base.index >= entry.index || own?.term === entry.term) count += 1;
    }
    check(
      // Don't use the core's own majority function, because mutation tests may change it.
      count * 2 > voters.length,
      `entry ${entry.index} of term ${entry.term} is committed, but only on ${count} disks`,
    );
  }

  /** Checks that a replica's durable entries really are on its disk. */
  #checkDurable(node: Node): void {
    const { raft, disk, log } = node;
    if (raft === undefined) return;
    for (const entry of log) {
      if (entry.index > raft.durableIndex) return;
      const stored = findEntry(disk.entries, entry.index);
      check(
        stored?.term === entry.term,
        `node ${node.id} wrongly considers ${entry.index} of term ${entry.term} durable`,
      );
    }
  }
}

function readKey(node: Node, id: number): string {
  return `${node.id}/${node.restartCount}/${id}`;
}

/** Finds an entry in `log`, which has no gaps. */
function findEntry(log: readonly Entry[], index: number): Entry | undefined {
  const [first] = log;
  return first === undefined ? undefined : log[index - first.index];
}

function isSame(left: Entry, right: Entry): boolean {
  if (left === right) return true;
  return (
    left.index === right.index &&
    left.term === right.term &&
    left.timeMs === right.timeMs &&
    left.kind === right.kind &&
    left.payload.equals(right.payload)
  );
}

function isSameIds(left: readonly ReplicaId[], right: readonly ReplicaId[]): boolean {
  return left.join() === right.join();
}

function isSameMembers(left: Configuration | undefined, right: Configuration): boolean {
  return (
    left !== undefined &&
    isSameIds(left.voters, right.voters) &&
    isSameIds(left.outgoing, right.outgoing) &&
    isSameIds(left.learners, right.learners)
  );
}
