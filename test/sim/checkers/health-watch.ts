import type { RaftPacket } from '../../../src/transport/packet.ts';
import type { Network } from '../world/network.ts';
import type { Roster } from '../world/roster.ts';
import type { Scheduler } from '../world/scheduler.ts';
import type { SimNode } from '../world/sim-node.ts';

export interface HealthWatchOptions {
  readonly scheduler: Scheduler;
  readonly network: Network<readonly RaftPacket[]>;
  readonly roster: Roster;
}

/** The interval at which `look` must be called. */
export const watchMicros = 1_000_000;

/** A fault may still affect requests for so long after its end. */
export const aftermathMicros = 2_000_000;

/**
 * Knows when the cluster was free of faults. Some invariants hold only then, so every answer of
 * `false` excuses the server.
 */
export class HealthWatch {
  /** When a leader was last handing over. If it gives up, it keeps its term, but not its queue. */
  handoverAtMicros = 0;
  readonly #options: HealthWatchOptions;
  readonly #stoppedAtMicros = new Map<number, number>();
  #linkChangedAtMicros = 0;
  /** The last time at which `look` found a fault, and the leaders that it last saw. */
  #flawedAtMicros = 0;
  #lastLeaders: string | undefined;
  #calmSinceMicros = 0;
  #overloadedUntilMicros = 0;

  constructor(options: HealthWatchOptions) {
    this.#options = options;
  }

  /** Since when `look` has found the same leaders, no overload, and no fault but lost frames. */
  get calmSinceMicros(): number {
    return Math.max(this.#calmSinceMicros, this.#overloadedUntilMicros);
  }

  get linkChangedAtMicros(): number {
    return this.#linkChangedAtMicros;
  }

  /** An overload is no fault, and excuses no error. It only delays the ends of waits. */
  get overloadedUntilMicros(): number {
    return this.#overloadedUntilMicros;
  }

  /** Identifies the leaders of all partitions; undefined if one has none, or two. */
  get leaders(): string | undefined {
    const partitions = this.#nodes.flatMap(({ process }) => process?.partitions ?? []);
    const leading = partitions.filter(({ raft }) => raft.isLeader);
    const groupCount = new Set(partitions.map(({ id }) => id)).size;
    if (leading.length !== groupCount) return undefined;
    return leading.map(({ id, raft }) => `${id}/${raft.term}`).join();
  }

  /** Whether the leaders have committed their whole logs. A slow network can delay that. */
  get isCommitted(): boolean {
    const partitions = this.#nodes.flatMap(({ process }) => process?.partitions ?? []);
    return partitions.every(({ raft }) => !raft.isLeader || raft.commitIndex === raft.lastIndex);
  }

  /** Notes faults that may be over by the time that `wasFlawlessSince` is asked. */
  look(): void {
    const { nowMicros } = this.#options.scheduler;
    if (!this.#isFlawless) this.#flawedAtMicros = nowMicros;
    if (!this.#hasSameLeaders || !this.wasCalmSince(nowMicros)) this.#calmSinceMicros = nowMicros;
    this.#lastLeaders = this.leaders;
  }

  overloaded(ms: number): void {
    this.#overloadedUntilMicros = this.#options.scheduler.nowMicros + ms * 1_000;
  }

  linkChanged(): void {
    this.#linkChangedAtMicros = this.#options.scheduler.nowMicros;
  }

  nodeDied(nodeId: number): void {
    this.#stoppedAtMicros.set(nodeId, this.#options.scheduler.nowMicros);
  }

  /** Returns whether the nodes, their leaders and the network have had no fault since then. */
  wasFlawlessSince(sinceMicros: number): boolean {
    return this.#flawedAtMicros < sinceMicros - aftermathMicros && this.#isFlawless;
  }

  /** Returns whether no fault has disturbed a node or a link since then, or shortly before. */
  wasCalmSince(sinceMicros: number): boolean {
    const { network, roster } = this.#options;
    const calmSinceMicros = sinceMicros - aftermathMicros;
    if (this.#linkChangedAtMicros > calmSinceMicros) return false;
    const running = this.#nodes.filter(({ status }) => status !== 'down');
    return running.every((node) => {
      const from = node.nodeId;
      const isLinked = running.every(({ nodeId: to }) => {
        return to === from || (network.isUp(from, to) && network.isOpen(from, to));
      });
      // A node that is being removed may no longer know the leaders.
      const isMember = roster.standingOf(from) === 'member';
      return isLinked && isMember && this.wasHealthySince(node, calmSinceMicros);
    });
  }

  /** Returns whether one node has run without faults since then. */
  wasHealthySince({ nodeId, disk, process }: SimNode, sinceMicros: number): boolean {
    const stoppedAtMicros = this.#stoppedAtMicros.get(nodeId) ?? 0;
    const isSlow = disk.stuck || disk.slowMicros + disk.delayMicros > 0;
    if (isSlow || process?.paused !== false || !process.alive) return false;
    return Math.max(stoppedAtMicros, process.resumedAtMicros) < sinceMicros;
  }

  /** See `ClientPort.findPausedMicros`. */
  findPausedMicros({ disk, process }: SimNode, sinceMicros: number): number | undefined {
    if (disk.stuck || process?.paused !== false) return undefined;
    return process.pauses.reduce((sum, { fromMicros, untilMicros }) => {
      return sum + Math.max(0, untilMicros - Math.max(fromMicros, sinceMicros));
    }, 0);
  }

  get #nodes(): readonly SimNode[] {
    return this.#options.roster.machines;
  }

  get #hasSameLeaders(): boolean {
    const { leaders } = this;
    return leaders !== undefined && leaders === this.#lastLeaders;
  }

  /** Whether there is no fault now, and the leaders are those of the last `look`. */
  get #isFlawless(): boolean {
    const { network, roster, scheduler } = this.#options;
    if (!network.wasFlawlessSince(scheduler.nowMicros - watchMicros)) return false;
    // A node that has lost its data answers CLUSTERDOWN until each partition has admitted it again.
    const areAllUp = roster.active.every(({ status, process }) => {
      const partitions = process?.partitions ?? [];
      const hasData = partitions.every(({ raft }) => raft.configuration.voters.length > 0);
      return status === 'up' && hasData;
    });
    return areAllUp && this.#hasSameLeaders && this.wasCalmSince(scheduler.nowMicros);
  }
}
