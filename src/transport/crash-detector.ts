import { limits } from '../base/limits.ts';

interface CrashDetectorOptions {
  readonly monotonicMs: () => number;
  /** Called once per outage, when the process of a peer seems to have ended. */
  readonly onCrashed: (nodeId: number) => void;
}

interface Watched {
  /** Identifies the peer's process. */
  readonly instance: string;
  hasIncoming: boolean;
  /** Whether the process has seemed to have ended since its last handshake. */
  isSuspected: boolean;
  /** Suspicions aren't reported before this time, because the last one was wrong. */
  quietUntilMs: number;
}

/**
 * Recognizes that the process of a peer has ended: its connection to this node is closed, and its
 * port refuses a new one. A closed connection alone proves little, because a live peer also closes
 * it after invalid data, and a firewall may reset it.
 *
 * A proxy that restarts looks like a crash until the same process answers again. That peer is then
 * not reported until its links have been stable for a while, so a flapping link causes at most one
 * needless election.
 */
export class CrashDetector {
  readonly #options: CrashDetectorOptions;
  readonly #peers = new Map<number, Watched>();
  /** The peers that have refused the last attempt to dial them, also before any handshake. */
  readonly #refusingIds = new Set<number>();

  constructor(options: CrashDetectorOptions) {
    this.#options = options;
  }

  /** Records a completed handshake. */
  linkUp(nodeId: number, instance: string, direction: 'dialled' | 'incoming'): void {
    const known = this.#peers.get(nodeId);
    const peer = known?.instance === instance ? known : this.#watch(nodeId, instance);
    if (peer.isSuspected) peer.quietUntilMs = this.#options.monotonicMs() + limits.falseAlarmMs;
    peer.isSuspected = false;
    this.#refusingIds.delete(nodeId);
    peer.hasIncoming ||= direction === 'incoming';
  }

  incomingDown(nodeId: number): void {
    const peer = this.#peers.get(nodeId);
    if (peer === undefined) return;
    peer.hasIncoming = false;
    this.#maybeReport(nodeId, peer);
  }

  /** Records that an attempt to dial the peer failed, and whether it was refused. */
  dialFailed(nodeId: number, isRefused: boolean): void {
    if (isRefused) this.#refusingIds.add(nodeId);
    else this.#refusingIds.delete(nodeId);
    const peer = this.#peers.get(nodeId);
    if (peer !== undefined) this.#maybeReport(nodeId, peer);
  }

  /** Returns whether the process of a peer seems to have ended, or has never started. */
  isStopped(nodeId: number): boolean {
    return this.#refusingIds.has(nodeId) && this.#peers.get(nodeId)?.hasIncoming !== true;
  }

  #watch(nodeId: number, instance: string): Watched {
    this.#peers.delete(nodeId);
    // Former peers stay in the map, so drop the oldest one.
    const [oldestId = 0] = this.#peers.keys();
    if (this.#peers.size >= 4 * limits.peerCountMax) this.#peers.delete(oldestId);
    const peer = {
      instance,
      hasIncoming: false,
      isSuspected: false,
      quietUntilMs: Number.NEGATIVE_INFINITY,
    };
    this.#peers.set(nodeId, peer);
    return peer;
  }

  #maybeReport(nodeId: number, peer: Watched): void {
    if (!this.isStopped(nodeId) || peer.isSuspected) return;
    peer.isSuspected = true;
    if (this.#options.monotonicMs() >= peer.quietUntilMs) this.#options.onCrashed(nodeId);
  }
}
