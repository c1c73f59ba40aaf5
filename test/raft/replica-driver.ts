import { assert } from '../../src/base/errors.ts';
import type { Message } from '../../src/raft/message.ts';
import { Raft } from '../../src/raft/raft.ts';
import type { ReadConfirmation, SnapshotRequest } from '../../src/raft/replica.ts';
import type { SnapshotOffer } from '../../src/raft/snapshot.ts';
import {
  type Entry,
  type HardState,
  indexOf,
  replicaIdOf,
  type SnapshotMetadata,
  termOf,
} from '../../src/raft/types.ts';
import { Prng } from '../harness/prng.ts';

/** Options of one replica whose peers and disk are simulated by the test. */
export interface DriverOptions {
  readonly self?: number;
  readonly voters?: readonly number[];
  readonly learners?: readonly number[];
  readonly outgoing?: readonly number[];
  readonly term?: number;
  readonly votedFor?: number;
  /** The terms of the entries in the log, starting at index 1. */
  readonly log?: readonly number[];
  /** The last compacted index. */
  readonly compacted?: number;
  readonly electionTimeoutTicks?: number;
  readonly heartbeatTicks?: number;
  readonly seed?: number;
}

export interface Sent {
  readonly to: number;
  readonly message: Message;
}

export class Driver {
  readonly raft: Raft;
  hardStates: HardState[] = [];
  entries: Entry[] = [];
  messages: Sent[] = [];
  committed: Entry[] = [];
  reads: ReadConfirmation[] = [];
  lostReads: number[] = [];
  snapshotRequests: SnapshotRequest[] = [];
  /** The snapshots that the replica accepted. The last one may not be fully installed yet. */
  snapshots: SnapshotMetadata[] = [];
  #installing: SnapshotMetadata | undefined;

  constructor(options: DriverOptions = {}) {
    const {
      self = 1,
      voters = [1, 2, 3],
      learners = [],
      outgoing = [],
      log = [],
      compacted = 0,
    } = options;
    const last = log.at(-1) ?? 0;
    const entries = log.map((term, at) => entryOf(at + 1, term));
    this.raft = new Raft({
      self: replicaIdOf(self),
      configuration: {
        voters: voters.map(replicaIdOf),
        outgoing: outgoing.map(replicaIdOf),
        learners: learners.map(replicaIdOf),
      },
      hardState: {
        term: termOf(options.term ?? last),
        votedFor: replicaIdOf(options.votedFor ?? 0),
      },
      snapshot: {
        index: indexOf(compacted),
        term: termOf(log[compacted - 1] ?? 0),
        timeMs: compacted,
      },
      entries: entries.slice(compacted),
      electionTimeoutTicks: options.electionTimeoutTicks ?? 10,
      heartbeatTicks: options.heartbeatTicks ?? 2,
      prng: new Prng(options.seed ?? 1),
    });
  }

  /** Takes all outputs without completing any disk write. */
  take(): this {
    while (this.raft.hasOutput) {
      const output = this.raft.takeOutput();
      if (output.hardState !== undefined) this.hardStates.push(output.hardState);
      this.entries.push(...output.entries);
      this.messages.push(...output.messages);
      this.committed.push(...output.committed);
      this.reads.push(...output.reads);
      this.lostReads.push(...output.lostReads);
      this.snapshotRequests.push(...output.snapshotRequests);
    }
    return this;
  }

  /** Takes all outputs and completes their disk writes. */
  sync(): this {
    while (this.raft.hasOutput || this.#installing !== undefined) {
      const hardStateCount = this.hardStates.length;
      const entryCount = this.entries.length;
      this.take();
      const hardState = this.hardStates.slice(hardStateCount).at(-1);
      if (hardState !== undefined) this.raft.saved(hardState);
      const last = this.entries.slice(entryCount).at(-1);
      if (last !== undefined) this.raft.appended(last.index, last.term);
      const snapshot = this.#installing;
      this.#installing = undefined;
      if (snapshot !== undefined) this.raft.snapshotInstalled(snapshot.index, snapshot.term);
    }
    return this;
  }

  step(from: number, message: Message): this {
    this.raft.step(replicaIdOf(from), message);
    return this;
  }

  /** Offers a fully staged snapshot from the leader `from`. */
  offer(from: number, offer: SnapshotOffer): this {
    if (!this.raft.offerSnapshot(replicaIdOf(from), offer)) return this;
    this.snapshots.push(offer.snapshot);
    this.#installing = offer.snapshot;
    return this;
  }

  tick(count = 1): this {
    for (let at = 0; at < count; at += 1) this.raft.tick();
    return this;
  }

  /** Returns the messages of one kind since the last call, and drops the others. */
  sent<Kind extends Message['kind']>(kind: Kind): (Extract<Message, { kind: Kind }> & To)[] {
    const found: (Extract<Message, { kind: Kind }> & To)[] = [];
    for (const { to, message } of this.messages) {
      if (isKind(message, kind)) found.push({ ...message, to });
    }
    this.messages = [];
    return found;
  }

  /** Wins an election in the next term with the votes of `voters`. */
  elect(voters: readonly number[] = [2, 3]): this {
    this.raft.campaign();
    const { term } = this.raft;
    for (const voter of voters) {
      this.step(voter, { kind: 'pre-vote-reply', term, granted: true });
    }
    this.sync();
    for (const voter of voters) {
      this.step(voter, { kind: 'request-vote-reply', term: this.raft.term, granted: true });
    }
    assert(this.raft.role === 'leader', 'the replica won the election');
    return this;
  }

  /** Receives a reply in which `peer` accepts the entries up to `matchIndex`. */
  accept(peer: number, matchIndex: number, session: number): this {
    return this.step(peer, {
      kind: 'append-accepted',
      term: this.raft.term,
      session,
      matchIndex: indexOf(matchIndex),
    });
  }

  /** Receives entries with these terms from a leader, by default replica 2. */
  append(options: AppendOptions): this {
    const { from = 2, session = 1, previous = [0, 0], terms = [], commit = 0 } = options;
    const [previousIndex, previousTerm] = previous;
    return this.step(from, {
      kind: 'append-entries',
      term: termOf(options.term),
      session,
      previousIndex: indexOf(previousIndex),
      previousTerm: termOf(previousTerm),
      entries: terms.map((term, at) => entryOf(previousIndex + 1 + at, term)),
      commitIndex: indexOf(commit),
    });
  }
}

interface To {
  readonly to: number;
}

export interface AppendOptions {
  readonly from?: number;
  readonly term: number;
  readonly session?: number;
  readonly previous?: readonly [index: number, term: number];
  readonly terms?: readonly number[];
  readonly commit?: number;
}

export function entryOf(index: number, term: number): Entry {
  return {
    index: indexOf(index),
    term: termOf(term),
    timeMs: index,
    kind: 'effects',
    payload: Buffer.from(`${index}/${term}`),
  };
}

function isKind<Kind extends Message['kind']>(
  message: Message,
  kind: Kind,
): message is Extract<Message, { kind: Kind }> {
  return message.kind === kind;
}
