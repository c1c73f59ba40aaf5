import { type AppliedEffect, decodeEffects } from '../../../src/keyspace/effect.ts';
import {
  type Configuration,
  type Entry,
  type Index,
  NO_REPLICA,
  nodeOf,
  type ReplicaId,
} from '../../../src/raft/types.ts';
import type { Append } from '../../../src/store/log-format.ts';
import { type RecoveredLog, ReplicaLog } from '../world/replica-log.ts';
import { EditResolver } from './edit-resolver.ts';
import type { LeaseBook } from './lease-book.ts';
import { type Leading, MemberChecker } from './member-checker.ts';
import { check, couldFail, Violation } from './violation.ts';

/** An entry. By Log Matching (Figure 3.2), its index and term identify it. */
interface Place {
  readonly entry: Entry;
  readonly previousTerm: number | undefined;
  /** The start of the turn in which the leader appended the entry. */
  readonly appendedAtMicros: number;
}

interface Committed {
  readonly entry: Entry;
  /** The term in which a replica first learned of the commit. */
  readonly inTerm: number;
  /** The state hash after this entry, once a replica has reported it. */
  digest: string;
}

/** What the checker has observed of one replica. Its log outlives the process. */
interface Seen {
  log: ReplicaLog;
  self: ReplicaId;
  commitIndex: number;
  appliedIndex: number;
  leadsTerm: number;
  /** Whether a snapshot is replacing the log. Entries not yet written are then discarded. */
  isInstalling: boolean;
  /** Whether its configuration has changed since the last check. */
  changed: boolean;
}

/** The parts of a `Partition` that the checker inspects between two events. */
export interface ObservedReplica {
  readonly appliedIndex: number;
  readonly raft: Leading & {
    readonly role: string;
    readonly commitIndex: number;
    readonly hasOutput: boolean;
    configurationAt(index: Index): Configuration;
  };
  readonly keyspace: {
    readonly committed: { readonly stateDigest: string; readonly lastToken: number };
  };
}

export type OnCommitted = (entry: Entry, effects: readonly AppliedEffect[]) => void;

/** Counts the events of a group. A run that lacks some kinds of events proves nothing. */
export interface GroupCounts {
  leaders: number;
  committed: number;
  cuts: number;
}

/** Terms leap with lost tokens, up to 2^30. */
const termsPerIndex = 2 ** 31;

/**
 * Checks all replicas of one group together: the properties in Figure 3.2 of the thesis, that
 * committed entries are on a majority of the disks, that log time never decreases, and that
 * replicas with the same applied index have the same state. Committed entries go to the lease book.
 */
export class GroupChecker {
  readonly partition: number;
  readonly counts: GroupCounts = { leaders: 0, committed: 0, cuts: 0 };
  readonly #corruptedIds: ReadonlySet<number> | undefined;
  readonly #book: LeaseBook;
  readonly #edits = new EditResolver();
  readonly #seen = new Map<number, Seen>();
  /** The logs of replicas that lost their disks. Their earlier acknowledgements still count. */
  readonly #formerLogs = new Map<number, ReplicaLog>();
  readonly #places = new Map<number, Place>();
  readonly #leaders = new Map<number, ReplicaId>();
  readonly #committed: Committed[] = [];

  readonly members: MemberChecker;
  readonly #onCommitted: OnCommitted;

  constructor(options: {
    readonly partition: number;
    readonly founders: readonly ReplicaId[];
    /** See `World.corruptedIds`. */
    readonly corruptedIds?: ReadonlySet<number>;
    readonly book: LeaseBook;
    readonly onCommitted: OnCommitted;
  }) {
    const { partition, founders, book, onCommitted } = options;
    this.#corruptedIds = options.corruptedIds;
    this.#onCommitted = onCommitted;
    this.partition = partition;
    this.#book = book;
    this.members = new MemberChecker(this.#name, founders);
  }

  get committedIndex(): number {
    return this.#committed.length;
  }

  started(nodeId: number, recovered: RecoveredLog): void {
    const seen = this.#get(nodeId);
    seen.log.recovered(recovered);
    seen.commitIndex = recovered.baseIndex;
    seen.appliedIndex = recovered.baseIndex;
    seen.leadsTerm = 0;
    seen.isInstalling = false;
    seen.self = recovered.self;
    for (const entry of recovered.entries) this.#checkPlace(seen.log, entry, 0);
  }

  /** @param sinceMicros the start of the turn whose effects the entries contain */
  written(nodeId: number, { entries }: Append, sinceMicros: number): void {
    const [first] = entries;
    if (first === undefined) return;
    const { log } = this.#get(nodeId);
    if (first.index <= log.lastIndex) this.counts.cuts += 1;
    log.written(entries);
    for (const entry of entries) this.#checkPlace(log, entry, sinceMicros);
    if (entries.some(({ kind }) => kind === 'configuration')) this.#get(nodeId).changed = true;
  }

  durable(nodeId: number, append: Append): void {
    const { log, self } = this.#get(nodeId);
    log.durable(append);
    if (append.hardState !== undefined) this.members.voted(self, append.hardState);
  }

  snapshotInstalling(nodeId: number, index: number): void {
    const seen = this.#get(nodeId);
    seen.log.installing(index);
    seen.isInstalling = true;
  }

  /** Records that a snapshot has replaced the state and the log of this replica. */
  snapshotInstalled(nodeId: number, index: number): void {
    const seen = this.#get(nodeId);
    seen.log.restart(index);
    seen.isInstalling = false;
    seen.commitIndex = Math.max(seen.commitIndex, index);
    seen.appliedIndex = index;
  }

  /** Records that a node lost its disk and starts as a new replica. */
  forget(nodeId: number): void {
    const seen = this.#get(nodeId);
    // The node may lose its disk again before it starts as a new replica.
    if (!this.#formerLogs.has(seen.self)) this.#formerLogs.set(seen.self, seen.log);
    seen.log = new ReplicaLog();
  }

  /**
   * Checks a replica between two events. While outputs are pending, its log is ahead of the entries
   * passed to the disk, so only its applied entries can be checked.
   */
  observe(nodeId: number, partition: ObservedReplica): void {
    const { raft, appliedIndex } = partition;
    const seen = this.#get(nodeId);
    const settled = !raft.hasOutput && !seen.isInstalling;
    if (settled && raft.role === 'leader' && seen.leadsTerm !== raft.term) {
      this.#checkLeader(nodeId, seen, raft);
    }
    const until = settled ? raft.commitIndex : appliedIndex;
    if (until > seen.commitIndex) {
      this.#learnCommitted(nodeId, seen, raft, until);
      if (settled && raft.role === 'leader') this.members.checkMembers(raft, seen.log);
    }
    if (settled && seen.changed) {
      seen.changed = false;
      this.members.checkOneChange(seen.log, this.committedIndex);
    }
    if (appliedIndex !== seen.appliedIndex) this.#checkState(nodeId, seen, partition);
  }

  /** Returns when the leader appended `entry`. */
  appendedAtMicros(entry: Entry): number {
    return this.#places.get(placeKey(entry.index, entry.term))?.appendedAtMicros ?? 0;
  }

  #get(nodeId: number): Seen {
    const known = this.#seen.get(nodeId);
    if (known !== undefined) return known;
    const log = new ReplicaLog();
    const seen = {
      log,
      self: NO_REPLICA,
      commitIndex: 0,
      appliedIndex: 0,
      leadsTerm: 0,
      isInstalling: false,
      changed: false,
    };
    this.#seen.set(nodeId, seen);
    return seen;
  }

  /** Checks Log Matching, and that log time never decreases. */
  #checkPlace(log: ReplicaLog, entry: Entry, appendedAtMicros: number): void {
    const key = placeKey(entry.index, entry.term);
    const known = this.#places.get(key);
    const previousTerm = log.findTerm(entry.index - 1);
    if (known === undefined) {
      this.#places.set(key, { entry, previousTerm, appendedAtMicros });
      if (entry.kind === 'configuration') this.members.appended(log, entry);
      const previous =
        previousTerm === undefined
          ? undefined
          : this.#places.get(placeKey(entry.index - 1, previousTerm));
      if (previous === undefined) return;
      const fell = previous.entry.timeMs > entry.timeMs;
      check(!fell, 'log time never decreases', () => `${this.#name} at ${describe(entry)}`);
      return;
    }
    check(isSame(known.entry, entry), 'log matching', () => {
      return `${this.#name} has different entries at ${describe(entry)}`;
    });
    if (known.previousTerm === undefined || previousTerm === undefined) return;
    check(known.previousTerm === previousTerm, 'log matching', () => {
      return `${this.#name} has different entries before ${describe(entry)}`;
    });
  }

  /** Checks Election Safety and Leader Completeness. */
  #checkLeader(nodeId: number, seen: Seen, raft: Leading): void {
    const { term, self } = raft;
    seen.leadsTerm = term;
    const other = this.#leaders.get(term);
    if (other === self) return;
    if (other !== undefined) {
      const details = `${this.#name} has the leaders ${other} and ${self} in term ${term}`;
      throw new Violation('one leader per term', details);
    }
    if (raft.configuration.voters.length > 1) couldFail('one leader per term');
    this.#leaders.set(term, self);
    this.members.checkElected(raft, seen.log);
    this.counts.leaders += 1;
    // Checking the last entry is enough, because by Log Matching all earlier ones are equal.
    let at = this.#committed.length - 1;
    while (at >= 0 && (this.#committed[at]?.inTerm ?? 0) >= term) at -= 1;
    const last = this.#committed[at]?.entry;
    if (last === undefined || last.index <= seen.log.baseIndex) return;
    check(seen.log.findTerm(last.index) === last.term, 'leader completeness', () => {
      return `node ${nodeId} leads ${this.#name} in term ${term} without ${describe(last)}`;
    });
  }

  #learnCommitted(nodeId: number, seen: Seen, raft: ObservedReplica['raft'], until: number): void {
    for (let index = seen.commitIndex + 1; index <= until; index += 1) {
      const term = seen.log.findTerm(index);
      const known = this.#committed[index - 1];
      if (known !== undefined) {
        if (index <= seen.log.baseIndex) continue;
        check(term === known.entry.term, 'state machine safety', () => {
          return `node ${nodeId} commits ${index} of term ${term}, not ${describe(known.entry)}`;
        });
        continue;
      }
      const entry = term === undefined ? undefined : this.#places.get(placeKey(index, term))?.entry;
      check(entry !== undefined, 'state machine safety', () => {
        return `node ${nodeId} commits ${index} of ${this.#name} without having it`;
      });
      if (raft.role === 'leader') this.#checkOnMajority(entry, raft);
      this.#committed.push({ entry, inTerm: raft.term, digest: '' });
      this.counts.committed += 1;
      if (entry.kind === 'configuration') this.members.committed(entry, raft.term);
      if (entry.kind !== 'effects') continue;
      const effects = decodeEffects(entry.payload).map((effect) => this.#edits.resolve(effect));
      const appendedAtMicros = this.appendedAtMicros(entry);
      this.#book.committed(this.partition, entry, { effects, appendedAtMicros });
      this.#onCommitted(entry, effects);
    }
    seen.commitIndex = until;
  }

  /**
   * Accepts a majority of either the current configuration or the one at the entry, because a
   * leader may change it in the same event.
   */
  #checkOnMajority(entry: Entry, raft: ObservedReplica['raft']): void {
    const holds = ({ voters, outgoing }: Configuration): boolean =>
      [voters, outgoing].every((group) => group.length === 0 || this.#isOnMajority(entry, group));
    const isCommitted = holds(raft.configuration) || holds(raft.configurationAt(entry.index));
    check(isCommitted, 'committed entries are on a majority of the disks', () => {
      const { voters } = raft.configuration;
      const count = voters.filter((id) => this.#hasDurable(id, entry)).length;
      return `${describe(entry)} of ${this.#name} is on ${count} of ${voters.length}`;
    });
  }

  #isOnMajority(entry: Entry, group: readonly ReplicaId[]): boolean {
    return 2 * group.filter((id) => this.#hasDurable(id, entry)).length > group.length;
  }

  #hasDurable(id: ReplicaId, { index, term }: Entry): boolean {
    const seen = this.#seen.get(nodeOf(id));
    const log = this.#formerLogs.get(id) ?? (seen?.self === id ? seen.log : undefined);
    return log?.hasDurable(index, term) === true;
  }

  #checkState(nodeId: number, seen: Seen, partition: ObservedReplica): void {
    const index = partition.appliedIndex;
    seen.appliedIndex = index;
    const committed = this.#committed[index - 1];
    check(committed !== undefined, 'state machine safety', () => {
      return `node ${nodeId} has applied ${index} of ${this.#name}, which is uncommitted`;
    });
    if (this.#corruptedIds?.has(nodeId)) return;
    const { committed: state } = partition.keyspace;
    const digest = `${state.stateDigest}/${state.lastToken}`;
    if (committed.digest === '') {
      committed.digest = digest;
      return;
    }
    check(committed.digest === digest, 'equal state at the same applied index', () => {
      return `node ${nodeId} has ${digest} at ${index} of ${this.#name}, not ${committed.digest}`;
    });
  }

  get #name(): string {
    return `partition ${this.partition}`;
  }
}

function placeKey(index: number, term: number): number {
  return index * termsPerIndex + term;
}

function describe({ index, term, kind }: Entry): string {
  return `entry ${index} of term ${term} (${kind})`;
}

function isSame(left: Entry, right: Entry): boolean {
  if (left === right) return true;
  return (
    left.timeMs === right.timeMs && left.kind === right.kind && left.payload.equals(right.payload)
  );
}
