/** The parts of a `Partition` that `LateReplicas` inspects between two events. */
export interface LateReplica {
  readonly servingTerm: number;
  readonly appliedIndex: number;
  readonly counts: { readonly installedSnapshots: number };
  readonly raft: { readonly lastIndex: number };
  readonly keyspace: { readonly effects: readonly unknown[] };
}

/** The time in which one replica ran commands in one term. */
export interface Tenure {
  readonly term: number;
  /** The leader knows no writes up to this index, because its checkpoint or snapshot has them. */
  readonly unknownIndex: number;
  /** The highest index of the uncommitted writes that it had run when it stopped leading before. */
  abandonedIndex: number;
  untilMicros: number;
}

/** Returns the index that one process had applied at a time. */
export type FindApplied = (atMicros: number) => number;

interface Seen {
  /** Oldest first. */
  readonly applied: { readonly index: number; readonly atMicros: number }[];
  snapshotCount: number;
  unknownIndex: number;
  /** The index of the last write that it has run as a leader, while that is uncommitted; else 0. */
  pendingIndex: number;
  abandonedIndex: number;
}

/**
 * Follows the replicas of the partition with the late writes: how much of the log each has applied,
 * which of them lead, and when a leader runs a command.
 */
export class LateReplicas {
  readonly #seen = new WeakMap<LateReplica, Seen>();
  readonly #byNode = new Map<number, Seen>();
  /** By term. */
  readonly #tenures = new Map<number, Tenure>();
  /** When each effect of an open turn appeared, by the turn's effects, and by its future entry. */
  readonly #turns = new WeakMap<object, number[]>();
  readonly #entries = new Map<string, readonly number[]>();

  /** Called after every event. */
  observe(nodeId: number, replica: LateReplica, nowMicros: number): void {
    const { appliedIndex: index, counts } = replica;
    let seen = this.#seen.get(replica);
    if (seen === undefined) {
      const indexes = { unknownIndex: index, pendingIndex: 0, abandonedIndex: 0 };
      seen = { applied: [], snapshotCount: counts.installedSnapshots, ...indexes };
      this.#seen.set(replica, seen);
      this.#byNode.set(nodeId, seen);
    }
    if (seen.snapshotCount !== counts.installedSnapshots) seen.unknownIndex = index;
    seen.snapshotCount = counts.installedSnapshots;
    if (seen.applied.at(-1)?.index !== index) seen.applied.push({ index, atMicros: nowMicros });
    if (replica.servingTerm > 0) this.#observeLeader(replica, seen, nowMicros);
    else seen.abandonedIndex = Math.max(seen.abandonedIndex, seen.pendingIndex);
  }

  /** Returns the progress of the node's current process. */
  progressOf(nodeId: number): FindApplied {
    const { applied = [] } = this.#byNode.get(nodeId) ?? {};
    return (micros) => applied.findLast(({ atMicros }) => atMicros <= micros)?.index ?? 0;
  }

  leadersSince(sinceMicros: number): readonly Tenure[] {
    return [...this.#tenures.values()].filter(({ untilMicros }) => untilMicros >= sinceMicros);
  }

  /**
   * Returns when the leader made the effects of an entry, without those of the event that proposed
   * it. While the disk hangs, the turn stays open, and an entry follows its commands by seconds.
   */
  findRunMicros(entry: { readonly term: number; readonly index: number }): readonly number[] {
    return this.#entries.get(`${entry.term} ${entry.index}`) ?? [];
  }

  #observeLeader(replica: LateReplica, seen: Seen, nowMicros: number): void {
    const { unknownIndex, abandonedIndex } = seen;
    const { servingTerm: term, raft } = replica;
    const tenure = this.#tenures.get(term) ?? {
      term,
      unknownIndex,
      abandonedIndex,
      untilMicros: 0,
    };
    tenure.abandonedIndex = abandonedIndex;
    tenure.untilMicros = nowMicros;
    this.#tenures.set(term, tenure);
    const { effects } = replica.keyspace;
    const openIndex = raft.lastIndex + Math.sign(effects.length);
    seen.pendingIndex = openIndex > replica.appliedIndex ? openIndex : 0;
    const name = `${term} ${raft.lastIndex + 1}`;
    // A turn that was discarded never becomes this entry.
    if (effects.length === 0) return void this.#entries.delete(name);
    const times = this.#turns.get(effects) ?? [];
    while (times.length < effects.length) times.push(nowMicros);
    this.#turns.set(effects, times);
    this.#entries.set(name, times);
  }
}
