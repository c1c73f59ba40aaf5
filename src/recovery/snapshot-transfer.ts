import { randomInt } from 'node:crypto';
import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { assert, FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Log } from '../base/log.ts';
import { formatReplica } from '../cluster/leadership.ts';
import { beginRestore, endRestore, restoreRow } from '../keyspace/checkpoint.ts';
import { ELEMENT_ROW } from '../keyspace/collections/element-rows.ts';
import { CommittedState, databaseCountWithHidden } from '../keyspace/committed-state.ts';
import { hashSeedMax } from '../keyspace/key-index.ts';
import type { Partition } from '../partition/partition.ts';
import type { SnapshotRequest } from '../raft/replica.ts';
import {
  type Index,
  indexOf,
  nodeOf,
  type ReplicaId,
  replicaIdOf,
  type Term,
  termOf,
} from '../raft/types.ts';
import type { KeyAndValue } from '../store/platform.ts';
import type { RecoveredCheckpoint, SnapshotReader, SnapshotStage } from '../store/types.ts';
import { decodeCheckpointMeta } from './checkpointer.ts';

/**
 * The messages of a snapshot transfer. The sender numbers its transfers. Parts arrive in order,
 * because a connection preserves order and a transfer never outlives its connection.
 */
export type SnapshotPart =
  | {
      readonly kind: 'begin';
      readonly transfer: number;
      readonly partition: number;
      readonly from: ReplicaId;
      readonly to: ReplicaId;
      /** The leader's term, and the session of its follower state (see `SnapshotOffer`). */
      readonly term: Term;
      readonly session: number;
      readonly checkpoint: RecoveredCheckpoint;
    }
  | { readonly kind: 'rows'; readonly transfer: number; readonly rows: readonly KeyAndValue[] }
  | { readonly kind: 'end'; readonly transfer: number }
  /** The receiver's replies: it has processed a part, or has aborted the transfer. */
  | { readonly kind: 'taken'; readonly transfer: number }
  | { readonly kind: 'given-up'; readonly transfer: number };

const kindCodes = { begin: 1, rows: 2, end: 3, taken: 4, 'given-up': 5 } as const;

export function encodeSnapshotPart(part: SnapshotPart): Buffer {
  const writer = new ByteWriter(part.kind === 'rows' ? 64 * 1024 : 256);
  writer.u8(kindCodes[part.kind]);
  writer.varint(part.transfer);
  if (part.kind === 'begin') {
    const { checkpoint } = part;
    for (const number of [part.partition, part.from, part.to, part.term, part.session]) {
      writer.varint(number);
    }
    writeCheckpoint(writer, checkpoint);
  } else if (part.kind === 'rows') {
    writeRows(writer, part.rows);
  }
  return writer.take();
}

/** @throws FencepostError `DATA_DAMAGED` or `DATA_FORMAT` */
export function decodeSnapshotPart(body: Buffer): SnapshotPart {
  const reader = new ByteReader(body);
  const code = reader.u8();
  const transfer = reader.varint();
  switch (code) {
    case kindCodes.begin:
      return { kind: 'begin', transfer, ...readBegin(reader) };
    case kindCodes.rows:
      return { kind: 'rows', transfer, rows: readRows(reader) };
    case kindCodes.end:
      return { kind: 'end', transfer };
    case kindCodes.taken:
      return { kind: 'taken', transfer };
    case kindCodes['given-up']:
      return { kind: 'given-up', transfer };
    default:
      throw new FencepostError('DATA_FORMAT', `unknown snapshot message type ${code}`);
  }
}

function readBegin(reader: ByteReader) {
  const partition = reader.varint();
  const from = replicaIdOf(reader.varint());
  const to = replicaIdOf(reader.varint());
  const term = termOf(reader.varint());
  const session = reader.varint();
  return { partition, from, to, term, session, checkpoint: readCheckpoint(reader) };
}

export function writeCheckpoint(writer: ByteWriter, checkpoint: RecoveredCheckpoint): void {
  writer.varint(checkpoint.index);
  writer.varint(checkpoint.term);
  writer.varint(checkpoint.timeMs);
  writeBytes(writer, checkpoint.meta);
}

export function readCheckpoint(reader: ByteReader): RecoveredCheckpoint {
  const index = indexOf(reader.varint());
  const term = termOf(reader.varint());
  const timeMs = reader.varint();
  return { index, term, timeMs, meta: readBytes(reader) };
}

export function writeRows(writer: ByteWriter, rows: readonly KeyAndValue[]): void {
  writer.varint(rows.length);
  for (const [key, value] of rows) {
    writeBytes(writer, key);
    writeBytes(writer, value);
  }
}

export function readRows(reader: ByteReader): readonly KeyAndValue[] {
  const rows: KeyAndValue[] = [];
  const count = reader.varint();
  for (let at = 0; at < count; at += 1) rows.push([readBytes(reader), readBytes(reader)]);
  return rows;
}

function writeBytes(writer: ByteWriter, bytes: Buffer): void {
  writer.varint(bytes.length);
  writer.bytes(bytes);
}

function readBytes(reader: ByteReader): Buffer {
  return reader.bytes(reader.varint());
}

interface SnapshotSenderOptions {
  /** Opens the latest checkpoint of a partition. */
  readonly openSnapshot: (partition: number) => Promise<SnapshotReader | undefined>;
  /**
   * Returns false if the connection is down or its buffer is full. `writable` is called when a full
   * buffer has room again.
   */
  readonly send: (nodeId: number, body: Buffer) => boolean;
  readonly isLinked: (nodeId: number) => boolean;
  /** See `StateComparison.isSuspect`. */
  readonly isSuspect?: () => boolean;
  /** Called when a partition's state has changed outside a turn. */
  readonly onProgress: () => void;
  readonly log: Log;
}

interface OutgoingTransfer {
  readonly number: number;
  readonly partition: Partition;
  readonly request: SnapshotRequest;
  /** The checkpoint's index, once the checkpoint is open. */
  index: Index | undefined;
  /** Parts sent but not yet acknowledged. */
  unansweredCount: number;
  idleTicks: number;
  failed: boolean;
  /** Called when any field above changes. */
  wake: () => void;
}

/**
 * Sends checkpoints to followers that need entries already removed from the log (thesis 5.1).
 * Limits the parts in flight so that a transfer blocks neither the event loop nor the connection.
 * Each transfer reads from a consistent view of the state, which later checkpoints don't change.
 */
export class SnapshotSender {
  readonly #options: SnapshotSenderOptions;
  readonly #transfers = new Map<number, OutgoingTransfer>();
  /** Transfers that still use the store, including aborted ones. */
  readonly #running = new Set<Promise<void>>();
  #lastNumber = 0;
  #closed = false;

  constructor(options: SnapshotSenderOptions) {
    this.#options = options;
  }

  /** Starts sending a snapshot to a follower. */
  start(partition: Partition, request: SnapshotRequest): void {
    if (this.#closed) return;
    this.#lastNumber += 1;
    const transfer: OutgoingTransfer = {
      number: this.#lastNumber,
      partition,
      request,
      index: undefined,
      unansweredCount: 0,
      idleTicks: 0,
      failed: false,
      wake: () => undefined,
    };
    this.#transfers.set(transfer.number, transfer);
    const run = this.#run(transfer);
    this.#running.add(run);
    // `#run` reports the outcome to the partition, so a rejection is always a bug.
    void run.finally(() => this.#running.delete(run));
  }

  /** Handles a reply from the receiver. */
  receive(nodeId: number, part: SnapshotPart): void {
    const transfer = this.#transfers.get(part.transfer);
    if (transfer === undefined || nodeOf(transfer.request.to) !== nodeId) return;
    if (part.kind === 'taken') {
      transfer.unansweredCount -= 1;
      transfer.idleTicks = 0;
      transfer.wake();
    } else if (part.kind === 'given-up') {
      fail(transfer);
    }
  }

  /** Resumes the transfers to a node, oldest first, when its connection has room again. */
  writable(nodeId: number): void {
    for (const transfer of this.#transfers.values()) {
      if (nodeOf(transfer.request.to) === nodeId) transfer.wake();
    }
  }

  /** Returns the lowest index among the partition's snapshots in flight. */
  streamedIndex(partition: number): Index | undefined {
    let oldest: Index | undefined;
    for (const { partition: sent, index } of this.#transfers.values()) {
      if (sent.id !== partition || index === undefined) continue;
      if (oldest === undefined || index < oldest) oldest = index;
    }
    return oldest;
  }

  /** Call this if messages to or from the node may have been lost. */
  abortTransfersTo(nodeId: number): void {
    for (const transfer of this.#transfers.values()) {
      if (nodeOf(transfer.request.to) === nodeId) fail(transfer);
    }
  }

  tick(): void {
    for (const transfer of this.#transfers.values()) {
      // Don't time out a transfer that is only waiting for room on the connection.
      if (transfer.unansweredCount === 0) continue;
      transfer.idleTicks += 1;
      if (transfer.idleTicks > limits.snapshotIdleTicksMax) fail(transfer);
    }
  }

  /** Aborts all transfers. Resolves when none of them uses the store any more. */
  async close(): Promise<void> {
    this.#closed = true;
    for (const transfer of this.#transfers.values()) fail(transfer);
    await Promise.all(this.#running);
  }

  async #run(transfer: OutgoingTransfer): Promise<void> {
    const { partition, request } = transfer;
    const { to, session } = request;
    let reader: SnapshotReader | undefined;
    try {
      reader = await this.#options.openSnapshot(partition.id);
      if (reader === undefined)
        throw new FencepostError('NOT_LEADER', 'the partition has no checkpoint');
      const { index } = reader.checkpoint;
      transfer.index = index;
      await this.#sendAll(transfer, reader);
      partition.raft.snapshotSent(to, session, index);
      const node = formatReplica(to);
      this.#options.log('sent a snapshot', { partition: partition.id, node, index });
    } catch (failure) {
      if (!(failure instanceof FencepostError)) throw failure;
      partition.raft.snapshotFailed(to, session);
      this.#options.log('failed to send a snapshot', {
        partition: partition.id,
        node: formatReplica(to),
        reason: failure.message,
      });
    } finally {
      this.#transfers.delete(transfer.number);
      await reader?.close();
      this.#options.onProgress();
    }
  }

  async #sendAll(transfer: OutgoingTransfer, reader: SnapshotReader): Promise<void> {
    const { number, partition, request } = transfer;
    const { raft } = partition;
    const { to, term, session } = request;
    const { checkpoint } = reader;
    await this.#send(transfer, {
      kind: 'begin',
      transfer: number,
      partition: partition.id,
      from: raft.self,
      to,
      term,
      session,
      checkpoint,
    });
    for (;;) {
      const rows = await reader.read();
      if (rows.length === 0) break;
      if (raft.role !== 'leader' || raft.term !== term) throw stopped('leadership was lost');
      await this.#send(transfer, { kind: 'rows', transfer: number, rows });
    }
    await this.#send(transfer, { kind: 'end', transfer: number });
    while (transfer.unansweredCount > 0) await changed(transfer);
    if (transfer.failed) throw stopped('the follower aborted the transfer or timed out');
  }

  /** Sends a part once the number in flight and the connection's buffer allow it. */
  async #send(transfer: OutgoingTransfer, part: SnapshotPart): Promise<void> {
    if (this.#options.isSuspect?.()) throw stopped("this node's data differs from another's");
    while (transfer.unansweredCount >= limits.snapshotPartsInFlightMax && !transfer.failed) {
      await changed(transfer);
    }
    const nodeId = nodeOf(transfer.request.to);
    const body = encodeSnapshotPart(part);
    while (!transfer.failed && !this.#options.send(nodeId, body)) {
      if (!this.#options.isLinked(nodeId)) throw stopped('the link is down');
      await changed(transfer);
    }
    if (transfer.failed) throw stopped('the follower aborted the transfer or timed out');
    transfer.unansweredCount += 1;
  }
}

function stopped(reason: string): FencepostError {
  return new FencepostError('NOT_LEADER', reason);
}

function fail(transfer: OutgoingTransfer): void {
  transfer.failed = true;
  transfer.unansweredCount = 0;
  transfer.wake();
}

function changed(transfer: OutgoingTransfer): Promise<void> {
  return new Promise((resolve) => {
    transfer.wake = resolve;
  });
}

type Begin = Extract<SnapshotPart, { kind: 'begin' }>;

interface SnapshotReceiverOptions {
  readonly partitions: readonly Partition[];
  readonly stageSnapshot: (partition: number) => Promise<SnapshotStage>;
  readonly send: (nodeId: number, body: Buffer) => boolean;
  /** Starts a turn, which updates the partitions' time. */
  readonly beginTurn: () => void;
  /** Called when a partition has something to process. */
  readonly onProgress: () => void;
  readonly log: Log;
}

interface IncomingTransfer {
  readonly nodeId: number;
  readonly begin: Begin;
  /** The state in memory, restored from the same rows that are staged on disk. */
  readonly committed: CommittedState;
  stage: SnapshotStage | undefined;
  /** Resolves when all parts received so far are processed; parts are processed in order. */
  work: Promise<void>;
  /** An `installing` transfer can't be aborted, because the partition waits for it. */
  state: 'staging' | 'installing' | 'over';
}

/**
 * Receives snapshots from leaders. Stages the rows on disk and restores them into a new
 * `CommittedState`. Once all rows have arrived and the state hash matches, the partition decides
 * whether it still needs the snapshot. Only then are the replica's log, state and keyspace
 * replaced.
 */
export class SnapshotReceiver {
  readonly #options: SnapshotReceiverOptions;
  /** The current transfer of each partition. A newer transfer replaces an older one. */
  readonly #transfers = new Map<number, IncomingTransfer>();
  /** Work that still uses the store, including that of aborted transfers. */
  readonly #running = new Set<Promise<void>>();
  #closed = false;

  constructor(options: SnapshotReceiverOptions) {
    this.#options = options;
  }

  receive(nodeId: number, part: SnapshotPart): void {
    if (this.#closed) return;
    if (part.kind === 'begin') return this.#begin(nodeId, part);
    for (const transfer of this.#transfers.values()) {
      if (transfer.nodeId !== nodeId || transfer.begin.transfer !== part.transfer) continue;
      this.#enqueue(transfer, () => this.#take(transfer, part));
      return;
    }
  }

  /** Aborts the transfers from a node after its connection was lost. */
  linkDown(nodeId: number): void {
    for (const transfer of this.#transfers.values()) {
      if (transfer.nodeId === nodeId) this.#giveUp(transfer);
    }
  }

  /** Aborts all transfers. Resolves when none of them uses the store any more. */
  async close(): Promise<void> {
    this.#closed = true;
    for (const transfer of [...this.#transfers.values()]) this.#giveUp(transfer);
    await Promise.all(this.#running);
  }

  #begin(nodeId: number, begin: Begin): void {
    const partition = this.#options.partitions[begin.partition];
    if (partition === undefined || partition.raft.self !== begin.to) return;
    const before = this.#transfers.get(begin.partition);
    if (before !== undefined) this.#giveUp(before);
    const transfer: IncomingTransfer = {
      nodeId,
      begin,
      committed: new CommittedState(limits.databaseCount, randomInt(hashSeedMax)),
      stage: undefined,
      work: before?.work ?? Promise.resolve(),
      state: 'staging',
    };
    this.#transfers.set(begin.partition, transfer);
    this.#enqueue(transfer, async () => {
      const { keyspace } = decodeCheckpointMeta(begin.checkpoint.meta);
      if (keyspace !== undefined) beginRestore(transfer.committed, keyspace);
      transfer.stage = await this.#options.stageSnapshot(begin.partition);
      this.#answer(transfer, 'taken');
    });
  }

  #enqueue(transfer: IncomingTransfer, work: () => Promise<void>): void {
    this.#chain(transfer, async () => {
      if (transfer.state === 'over') return this.#abort(transfer);
      try {
        await work();
      } catch (failure) {
        if (!(failure instanceof FencepostError)) throw failure;
        const { partition } = transfer.begin;
        this.#options.log('rejected a snapshot', { partition, reason: failure.message });
        this.#giveUp(transfer);
        await this.#abort(transfer);
      }
    });
  }

  #chain(transfer: IncomingTransfer, next: () => Promise<void>): void {
    const work = transfer.work.then(next);
    transfer.work = work;
    this.#running.add(work);
    // A rejection is always a bug, and terminates the process.
    void work.finally(() => this.#running.delete(work));
  }

  async #take(transfer: IncomingTransfer, part: SnapshotPart): Promise<void> {
    const { stage, committed } = transfer;
    if (stage === undefined) return;
    if (part.kind === 'rows') {
      for (const row of part.rows) checkRow(row);
      // The stage rejects duplicate rows, so add them there first.
      await stage.add(part.rows);
      for (const row of part.rows) restoreRow(committed, row);
      this.#answer(transfer, 'taken');
    } else if (part.kind === 'end') {
      await this.#finish(transfer, stage);
    }
  }

  async #finish(transfer: IncomingTransfer, stage: SnapshotStage): Promise<void> {
    const { begin, committed } = transfer;
    const { checkpoint, from, term, session } = begin;
    const partition = this.#options.partitions[begin.partition];
    assert(partition !== undefined, 'the partition of a snapshot transfer exists');
    const { configuration, keyspace } = decodeCheckpointMeta(checkpoint.meta);
    if (keyspace !== undefined) endRestore(committed, keyspace);
    const { index, term: snapshotTerm, timeMs } = checkpoint;
    const snapshot = { index, term: snapshotTerm, timeMs, configuration };
    this.#options.beginTurn();
    const isNeeded = partition.raft.offerSnapshot(from, { term, session, snapshot });
    if (isNeeded) transfer.state = 'installing';
    else this.#end(transfer, 'taken');
    this.#options.onProgress();
    if (!isNeeded) return this.#abort(transfer);
    await stage.install(checkpoint);
    transfer.stage = undefined;
    this.#options.beginTurn();
    partition.replaceCommitted(committed, snapshot);
    partition.raft.snapshotInstalled(index, snapshotTerm);
    this.#options.onProgress();
    this.#options.log('installed a snapshot', { partition: partition.id, index });
    this.#end(transfer, 'taken');
  }

  #giveUp(transfer: IncomingTransfer): void {
    if (transfer.state !== 'staging') return;
    this.#end(transfer, 'given-up');
    this.#chain(transfer, () => this.#abort(transfer));
  }

  /** Ends the transfer and sends the final reply, which the sender reports to its partition. */
  #end(transfer: IncomingTransfer, result: 'taken' | 'given-up'): void {
    const { partition } = transfer.begin;
    transfer.state = 'over';
    if (this.#transfers.get(partition) === transfer) this.#transfers.delete(partition);
    this.#answer(transfer, result);
  }

  async #abort(transfer: IncomingTransfer): Promise<void> {
    const { stage } = transfer;
    transfer.stage = undefined;
    await stage?.abort();
  }

  #answer({ nodeId, begin }: IncomingTransfer, kind: 'taken' | 'given-up'): void {
    this.#options.send(nodeId, encodeSnapshotPart({ kind, transfer: begin.transfer }));
  }
}

const leaseRow = 'l'.charCodeAt(0);

/** Checks that the key of a lease row names an existing database; see `StateCheckpoint`. */
function checkRow([key]: KeyAndValue): void {
  const db = key[1];
  const count = databaseCountWithHidden(limits.databaseCount);
  if ((key[0] !== leaseRow && key[0] !== ELEMENT_ROW) || (db !== undefined && db < count)) return;
  throw new FencepostError('PEER_PROTOCOL', `snapshot row with invalid database ${db}`);
}
