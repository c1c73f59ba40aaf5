import { FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Log } from '../base/log.ts';
import { describeNode } from '../commands/server/node-state.ts';
import type { Partition } from '../partition/partition.ts';
import type { StateSample } from '../partition/state-samples.ts';
import { nodeOf } from '../raft/types.ts';
import type { IncarnationMarks } from './cluster-identity.ts';
import type { Health } from './health.ts';

export interface ComparisonOptions {
  readonly nodeId: number;
  readonly incarnation: number;
  readonly partitions: readonly Partition[];
  readonly marks?: IncarnationMarks | undefined;
  readonly log: Log;
  /** Stops the node. */
  readonly onRejected?: ((reason: FencepostError) => void) | undefined;
}

/**
 * Compares the nodes' samples of their state, which are part of their health reports. Each node
 * judges only itself (docs/design/cluster.md#replicas-compare-their-state):
 *
 *   sound ── a majority agrees on another state ─→ diverged ── FENCEPOST REPLACE ─→ replaced
 *
 * Both steps leave a mark in the data folder. A replaced node restarts as a new incarnation.
 */
export class StateComparison {
  readonly #options: ComparisonOptions;
  readonly #health: Pick<Health, 'findSamples' | 'isConnected'>;
  #stage: 'sound' | 'diverged' | 'replaced' = 'sound';
  #disputedIds: readonly number[] = [];

  constructor(options: ComparisonOptions, health: Pick<Health, 'findSamples' | 'isConnected'>) {
    this.#options = options;
    this.#health = health;
    if (options.marks?.has('diverged')) this.#diverge({});
  }

  /** The nodes that differ from each other, unless a majority has shown which is wrong. */
  get disputedIds(): readonly number[] {
    return this.#disputedIds;
  }

  /** Whether this node's state may be wrong, so that a copy of it could outvote the right one. */
  get isSuspect(): boolean {
    return this.#stage !== 'sound' || this.#disputedIds.includes(this.#options.nodeId);
  }

  get isReplaced(): boolean {
    return this.#stage === 'replaced';
  }

  /** Called every tick. */
  tick(): void {
    const { partitions, onRejected } = this.#options;
    if (this.isReplaced) return onRejected?.(new FencepostError('DATA_REPLACED', replacedText));
    let leftCount: number = limits.digestedLeasesPerTurn;
    for (const { samples } of partitions) leftCount = samples.advance(leftCount);
  }

  check(nodeIds: readonly number[]): void {
    const { nodeId, partitions } = this.#options;
    this.#disputedIds = nodeIds.filter((one) => nodeIds.some((other) => this.#differ(one, other)));
    if (this.#stage !== 'sound' || !this.#disputedIds.includes(nodeId)) return;
    for (const partition of partitions) {
      const wrong = partition.samples.finished.find((own) => this.#isOutvoted(partition, own));
      if (wrong === undefined) continue;
      this.#diverge({ partition: partition.id, ...wrong });
      this.#mark('diverged', describeNode(nodeId, 'diverged'));
      return;
    }
  }

  /**
   * Whether the peer's replica is known to match this one, or can't be compared. A node may have
   * restarted with wrong data, and a leader has no reason to hand over before it knows.
   */
  trusts(nodeId: number, { id, samples }: Partition): boolean {
    const theirs = this.#health.findSamples(nodeId)?.[id];
    if (theirs === undefined) return true;
    if (samples.isHashing) return false;
    // The last sample is from this leader's term, so it covers all that the peer stored as leader.
    const isCompared = samples.finished.slice(-1).every((own) => findAt(theirs, own));
    return isCompared && !this.#differ(this.#options.nodeId, nodeId);
  }

  /** Gives up the data if it has diverged. The node stops at its next tick, after the reply. */
  replace(incarnation: number): void {
    if (this.#stage !== 'diverged' || incarnation !== this.#options.incarnation) return;
    if (this.#mark('replaced', replacedText)) this.#stage = 'replaced';
  }

  /**
   * Whether a majority of the voters has another state. They must agree in all partitions, or else
   * each node could be outvoted in one of them, and none would be left to lead.
   */
  #isOutvoted({ id, raft }: Partition, own: StateSample): boolean {
    const { voters } = raft.configuration;
    const rivals = voters
      .filter((voter) => this.#health.isConnected(voter))
      .map(nodeOf)
      .filter((nodeId) => contradicts(this.#health.findSamples(nodeId)?.[id], own));
    const countAllies = (one: number): number =>
      rivals.filter((other) => !this.#differ(one, other)).length;
    return rivals.some((one) => 2 * countAllies(one) > voters.length);
  }

  #differ(one: number, other: number): boolean {
    const [ones = [], others = []] = [one, other].map((id) => this.#health.findSamples(id));
    return ones.some((samples, id) => samples.some((sample) => contradicts(others[id], sample)));
  }

  #diverge(details: object): void {
    const { nodeId, partitions, log } = this.#options;
    this.#stage = 'diverged';
    for (const partition of partitions) partition.diverge();
    log(describeNode(nodeId, 'diverged'), details, 'warn');
  }

  #mark(mark: 'diverged' | 'replaced', reason: string): boolean {
    const failure = this.#options.marks?.add(mark, reason);
    if (failure !== undefined) this.#options.onRejected?.(failure);
    return failure === undefined;
  }
}

const replacedText = "an operator is replacing this node's data, which differs from the majority's";

function contradicts(samples: readonly StateSample[] | undefined, sample: StateSample): boolean {
  const found = samples && findAt(samples, sample);
  return found !== undefined && found.fingerprint !== sample.fingerprint;
}

function findAt(samples: readonly StateSample[], entry: StateSample): StateSample | undefined {
  return samples.find(({ index, term }) => index === entry.index && term === entry.term);
}
