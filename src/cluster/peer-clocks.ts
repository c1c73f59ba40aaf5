import { timing } from '../base/timing.ts';
import { clockCorrectionMs } from '../commands/server/clock-comparison.ts';
import { type ControlMessage, encodeControl } from './control-message.ts';
import type { Health } from './health.ts';

export interface ClockProbe {
  readonly nodeId: number;
  /** The wall clock of the node that sent the probe. */
  readonly probedAtMs: number;
}

/** The answer to a probe. It repeats the probe's time, so no node stores its probes in flight. */
export interface ClockReading extends ClockProbe {
  readonly wallMs: number;
}

export interface PeerClocksOptions {
  readonly nodeId: number;
  readonly monotonicMs: () => number;
  /**
   * Reads the wall clock. The time of the turn won't do, because the process may have been paused
   * since the turn began. Without this function, the node compares no clocks.
   */
  readonly readWallMs?: (() => number) | undefined;
  readonly sendControl: (nodeId: number, body: Buffer) => boolean;
  /** Called after a message. */
  readonly onProgress: () => void;
}

interface Peers {
  readonly peers: ReadonlyMap<number, string>;
  readonly health: Pick<Health, 'stateOf' | 'helloOf'>;
}

/**
 * Measures the peers' wall clocks against this node's, for warnings and for the majority's time
 * (design/time.md).
 *
 * A time in the health report wouldn't be enough, because a delayed report looks like a slow clock.
 * A peer reads its clock during a probe's round trip, so a short round trip bounds the error.
 */
export class PeerClocks {
  readonly #options: PeerClocksOptions;
  readonly #cluster: Peers;
  readonly #samples = new Map<number, { readonly offsetMs: number; readonly untilMs: number }>();
  #correctionMs = 0;
  #wallOffsetMs: number | undefined;

  constructor(options: PeerClocksOptions, cluster: Peers) {
    this.#options = options;
    this.#cluster = cluster;
  }

  /** Returns how far a node's clock is ahead of this node's, if that was measured recently. */
  findOffsetMs(nodeId: number): number | undefined {
    if (nodeId === this.#options.nodeId) return 0;
    const sample = this.#samples.get(nodeId);
    if (sample === undefined || !this.#canAnswer(nodeId)) return undefined;
    return this.#options.monotonicMs() < sample.untilMs ? sample.offsetMs : undefined;
  }

  /** What to add to this node's wall clock for Unix times that clients send or get. */
  get correctionMs(): number {
    return this.#correctionMs;
  }

  /**
   * Updates `correctionMs`. Called at each tick.
   *
   * @param wallOffsetMs how far this node's wall clock is ahead of its monotonic clock
   */
  followMajority(wallOffsetMs: number): void {
    const stepMs = wallOffsetMs - (this.#wallOffsetMs ?? wallOffsetMs);
    this.#wallOffsetMs = wallOffsetMs;
    // Once NTP has set the clock, the old measurements would correct it a second time.
    if (Math.abs(stepMs) > timing.clockOffsetMsMax) {
      this.#samples.clear();
      this.#correctionMs = 0;
    }
    const self = this.#options.nodeId;
    const ids = [self, ...this.#samples.keys()];
    const nodes = ids.map((nodeId) => ({ nodeId, clockOffsetMs: this.findOffsetMs(nodeId) }));
    this.#correctionMs = clockCorrectionMs(nodes, { self, previousMs: this.#correctionMs });
  }

  /** Called about once a second. */
  probe(): void {
    const { nodeId, readWallMs } = this.#options;
    if (readWallMs === undefined) return;
    for (const peer of this.#cluster.peers.keys()) {
      if (peer === nodeId || !this.#canAnswer(peer)) continue;
      this.#send(peer, { kind: 'clock-probe', nodeId, probedAtMs: readWallMs() });
    }
  }

  answer({ nodeId: peer, probedAtMs }: ClockProbe): void {
    const { nodeId, readWallMs } = this.#options;
    if (readWallMs === undefined) return;
    this.#send(peer, { kind: 'clock-reading', nodeId, probedAtMs, wallMs: readWallMs() });
  }

  receive({ nodeId, probedAtMs, wallMs }: ClockReading): void {
    const { readWallMs, monotonicMs } = this.#options;
    if (readWallMs === undefined || !this.#cluster.peers.has(nodeId)) return;
    // Unlike the monotonic clock, this also reveals a suspended machine and a clock that was set.
    const roundTripMs = readWallMs() - probedAtMs;
    if (roundTripMs < 0 || roundTripMs > timing.clockRoundTripMsMax) return;
    const offsetMs = wallMs - (probedAtMs + roundTripMs / 2);
    this.#samples.set(nodeId, { offsetMs, untilMs: monotonicMs() + timing.clockSampleMs });
  }

  #canAnswer(nodeId: number): boolean {
    return this.#cluster.health.stateOf(nodeId) !== 'down';
  }

  #send(nodeId: number, message: ControlMessage): void {
    this.#options.sendControl(nodeId, encodeControl(message));
    this.#options.onProgress();
  }
}
