import { assert } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import type { DiskTimes } from '../cluster/health-report.ts';
import type { Partition } from '../partition/partition.ts';
import type { HeartbeatReply, Message } from '../raft/message.ts';
import type { Output } from '../raft/replica.ts';
import type { Term } from '../raft/types.ts';
import type { Append } from '../store/log-format.ts';
import type { WriteOptions } from '../store/log-writer.ts';
import type { RaftPacket } from '../transport/packet.ts';
import { DiskWatch } from './disk-watch.ts';

export interface EngineOptions {
  /** Ordered by id, starting with partition 0. */
  readonly partitions: readonly Partition[];
  readonly store: {
    append(appends: readonly Append[], onDurable: () => void, options?: WriteOptions): void;
  };
  /** Sends a message to another node. It may be lost, because Raft retries. */
  readonly send: (packet: RaftPacket) => void;
  /** Sends buffered messages and replies, one frame per peer. */
  readonly flush: () => void;
  /** Handles snapshot requests. Called before the partition continues. */
  readonly onOutput: (partition: Partition, output: Output) => void;
  /** Called when a write completes outside `endTurn`, because replies may now be ready. */
  readonly onProgress: () => void;
  /** Starts a timer, for the batches of followers. Without it, they all get each entry at once. */
  readonly after?: (ms: number, callback: () => void) => void;
  /** Ticks between checks of whether log time must advance. */
  readonly timeEntryTicks: number;
  readonly tickMs: number;
  /** Ticks between a leader's heartbeats. */
  readonly heartbeatTicks: number;
}

/**
 * Drives the partitions of one node in turns. It has no clock, timer or socket of its own, so the
 * simulator runs the same code as the server.
 *
 * A turn starts with `setTime`. Then commands run and messages arrive. `endTurn` makes each
 * partition propose one entry, sends messages, writes to disk and applies committed entries.
 *
 * Only one write is in flight at a time (group commit). Meanwhile the turn stays open and collects
 * commands and entries for the next write: they would have to wait for the disk anyway, and fewer
 * records mean less work on every node. Messages that don't depend on a write are sent immediately,
 * especially heartbeats, which keep a leader in office. Votes and acknowledgements wait for their
 * write (thesis 3.8). If the disk is behind, leaders continue with their followers' disks.
 *
 * If a client waits for an early reply (design/consensus.md), the next write starts as soon as the
 * previous one is in the page cache, while the disk still syncs it.
 */
export class Engine {
  readonly #options: EngineOptions;
  /** Heartbeat replies that aren't urgent. They are sent with this node's next heartbeats. */
  #deferredReplies: RaftPacket[] = [];
  /** The last read round that each partition replied to. */
  readonly #lastReadRounds = new Map<number, { readonly term: Term; readonly readId: number }>();
  #tickCount = 0;
  /** Whether a message in this frame may have completed a quorum. */
  #confirmed = false;
  #driving = false;
  #driveAgain = false;
  /** The number of writes that aren't durable yet. */
  #writeCount = 0;
  /** Whether the last of them is in the page cache. */
  #isWritten = false;
  #isBatchEndDue = false;
  readonly #disk: DiskWatch;
  #stopped = false;

  constructor(options: EngineOptions) {
    this.#options = options;
    this.#disk = new DiskWatch(options.tickMs);
  }

  /** Whether no request is waiting for the disk or for other nodes. */
  get idle(): boolean {
    return !this.writing && this.#partitions.every(({ settled }) => settled);
  }

  get writing(): boolean {
    return this.#writeCount > 0;
  }

  get diskTimes(): DiskTimes {
    return this.#disk.times;
  }

  /** Stops all processing, after a disk failure or at shutdown. */
  stop(): void {
    this.#stopped = true;
  }

  /** See `Partition.setTime`. */
  setTime(monotonicMs: number, horizonMs: number): void {
    for (const partition of this.#partitions) partition.setTime(monotonicMs, horizonMs);
  }

  /** Advances the partitions by one tick, and log time where leases need it. */
  tick(): void {
    if (this.#stopped) return;
    const { timeEntryTicks, tickMs, heartbeatTicks } = this.#options;
    this.#tickCount += 1;
    this.#disk.tick(this.writing);
    if (this.#tickCount % heartbeatTicks === 0) this.#sendDeferredReplies();
    const writeTicks = Math.ceil(Math.min(this.diskTimes.peakMs, timing.diskStallMs) / tickMs);
    // Check all partitions on the same tick, so that they share one disk write.
    const check = this.#tickCount / timeEntryTicks;
    for (const partition of this.#partitions) {
      partition.tick(writeTicks);
      if (Number.isInteger(check)) partition.maybeProposeTime(check, timeEntryTicks * tickMs);
    }
  }

  /** Expires a limited number of leases per turn. Returns true if more are due. */
  expire(): boolean {
    if (this.#stopped) return false;
    let more = false;
    for (const partition of this.#partitions) more = partition.expireDue() || more;
    return more;
  }

  /** Handles a Raft message. Drops messages for another incarnation of this node. */
  receive({ partition: id, from, to, message }: RaftPacket): void {
    const raft = this.#partitions[id]?.raft;
    if (this.#stopped || raft === undefined || raft.self !== to) return;
    raft.step(from, message);
    this.#confirmed ||= confirmingKinds.has(message.kind);
  }

  /**
   * Called after the last message of a frame. Sends replies that a quorum has confirmed without
   * waiting for the turn to end. The turn may stay open for a few more polls, so that more commands
   * share one sync.
   */
  endFrame(): void {
    if (!this.#confirmed) return;
    this.#confirmed = false;
    this.drive();
  }

  /**
   * Ends the turn in every partition. A partition that needs a write keeps its turn open while
   * another write is in flight.
   */
  endTurn(): void {
    if (this.#stopped) return;
    const disk = this.#mayWrite() ? 'free' : this.#disk.isBehind ? 'behind' : 'busy';
    for (const partition of this.#partitions) partition.endTurn(disk);
    this.#drive(true);
  }

  /**
   * Processes everything that needs no write. The end of the turn writes the rest in one record.
   */
  drive(): void {
    this.#drive(false);
  }

  #drive(mayWrite: boolean): void {
    this.#driveAgain = true;
    if (this.#driving) return;
    this.#driving = true;
    while (this.#driveAgain && !this.#stopped) {
      this.#driveAgain = false;
      this.#driveOnce(mayWrite && this.#mayWrite());
      // The replies of a commit leave before its announcement, which wakes every follower.
      if (this.#driveAgain && !this.#stopped) this.#options.flush();
    }
    this.#driving = false;
    if (!this.#stopped) this.#options.flush();
  }

  get #partitions(): readonly Partition[] {
    return this.#options.partitions;
  }

  /** Whether the next write may start. */
  #mayWrite(): boolean {
    if (!this.writing) return true;
    const hasRoom = this.#isWritten && this.#writeCount < limits.earlyWriteCountMax;
    return hasRoom && this.#partitions.some(({ needsEarlyWrite }) => needsEarlyWrite);
  }

  #driveOnce(mayWrite: boolean): void {
    const appends: Append[] = [];
    const isEarly = mayWrite && this.#partitions.some(({ raft }) => raft.hasEarlyEntries);
    const hasOutput = ({ raft }: Partition): boolean =>
      mayWrite ? raft.hasOutput : raft.hasOutputToSend;
    for (const partition of this.#partitions) {
      if (!hasOutput(partition)) continue;
      const output = partition.raft.takeOutput(mayWrite);
      const { hardState, entries } = output;
      partition.noteAppended(entries);
      if (hardState !== undefined) appends.push({ partition: partition.id, hardState, entries });
      else if (entries.length > 0) appends.push({ partition: partition.id, entries });
      if (entries.length > 0) this.#beginBatch(partition);
      this.#send(partition, output);
      partition.advance(output);
      this.#options.onOutput(partition, output);
      this.#driveAgain ||= hasOutput(partition);
    }
    if (appends.length === 0) return;
    // Send the entries before writing them, so that followers write in parallel (thesis 10.2.1).
    this.#options.flush();
    this.#writeCount += 1;
    this.#isWritten = false;
    const onWritten = (): void => this.#written(appends, isEarly);
    this.#options.store.append(appends, () => this.#durable(appends), { isEarly, onWritten });
  }

  /** An entry after a pause has gone to all followers. Those that follow it closely are batched. */
  #beginBatch({ raft }: Partition): void {
    const { after } = this.#options;
    if (after === undefined || !raft.beginBatch() || this.#isBatchEndDue) return;
    this.#isBatchEndDue = true;
    after(timing.batchMs, () => this.#endBatches());
  }

  #endBatches(): void {
    this.#isBatchEndDue = false;
    const busy = this.#partitions.filter(({ raft }) => raft.endBatch());
    if (busy.length === 0 || this.#stopped) return;
    this.drive();
    for (const partition of busy) this.#beginBatch(partition);
  }

  #send({ id, raft }: Partition, { messages }: Output): void {
    for (const { to, message } of messages) {
      const packet: RaftPacket = { kind: 'raft', partition: id, from: raft.self, to, message };
      if (message.kind !== 'heartbeat-reply' || this.#mayCompleteRead(id, message)) {
        this.#options.send(packet);
      } else {
        this.#deferredReplies.push(packet);
      }
    }
    if (this.#deferredReplies.length > deferredPerPartitionMax * this.#partitions.length)
      this.#sendDeferredReplies();
  }

  /**
   * Whether a read may be waiting for this heartbeat reply. Otherwise the reply only shows that
   * this replica is alive, which isn't worth waking both nodes for a separate frame.
   */
  #mayCompleteRead(partition: number, { term, readId }: HeartbeatReply): boolean {
    const last = this.#lastReadRounds.get(partition);
    if (last?.term === term && last.readId === readId) return false;
    this.#lastReadRounds.set(partition, { term, readId });
    return true;
  }

  #sendDeferredReplies(): void {
    const packets = this.#deferredReplies;
    this.#deferredReplies = [];
    for (const packet of packets) this.#options.send(packet);
  }

  /**
   * Called when a write is in the page cache. Does nothing else unless a client waits for an early
   * reply.
   */
  #written(appends: readonly Append[], isEarly: boolean): void {
    this.#isWritten = true;
    if (this.#stopped || !(isEarly || this.#mayWrite())) return;
    for (const { partition: id, entries } of appends) {
      const last = entries.at(-1);
      if (last !== undefined) this.#partitions[id]?.raft.written(last.index, last.term);
    }
    this.#progress();
  }

  /** Notifies the partitions that their entries are durable. */
  #durable(appends: readonly Append[]): void {
    assert(this.writing, 'a write becomes durable once');
    this.#writeCount -= 1;
    this.#disk.noteCompleted();
    if (this.#stopped) return;
    for (const { partition: id, hardState, entries } of appends) {
      const raft = this.#partitions[id]?.raft;
      const last = entries.at(-1);
      if (hardState !== undefined) raft?.saved(hardState);
      if (last !== undefined) raft?.appended(last.index, last.term);
    }
    this.#progress();
  }

  #progress(): void {
    if (this.#driving) {
      this.#driveAgain = true;
      return;
    }
    this.drive();
    this.#options.onProgress();
  }
}

/** The messages that can complete a quorum for a reply. */
const confirmingKinds: ReadonlySet<Message['kind']> = new Set([
  'append-accepted',
  'append-written',
  'heartbeat-reply',
]);

/** Limits the number of deferred heartbeat replies per partition. */
const deferredPerPartitionMax = 16;
