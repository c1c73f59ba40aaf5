import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import { encodeControl } from './control-message.ts';
import type { Health } from './health.ts';

/*
 * Some replies speak for the subscribers of all nodes, and don't wait for a node that seems to be
 * down. That node is told when it is back, and closes the subscribers that it had meanwhile:
 *
 * - PUBSUB NUMSUB hasn't counted them, so portalocker may have given their lock to another worker.
 * - CONFIG SET has turned on key events, and the node may apply the missed changes before it learns
 *   of the setting.
 */

export interface LeftOutNotice {
  readonly nodeId: number;
  /** How long ago the sender last missed the receiver. Newer connections aren't affected. */
  readonly ageMs: number;
  /** Only the subscribers of these channels are affected; if there are none, all are. */
  readonly channels: readonly ByteString[];
}

interface LeftOutOptions {
  readonly nodeId: number;
  readonly monotonicMs: () => number;
  readonly sendControl: (nodeId: number, body: Buffer) => boolean;
}

interface Peers {
  readonly health: Pick<Health, 'stateOf' | 'isSteady'>;
}

/** What a node has to be told. */
interface Omission {
  missedAtMs: number;
  /** Undefined for all subscribers. */
  channels: Set<ByteString> | undefined;
  channelBytes: number;
  isSent: boolean;
}

export class LeftOutNodes {
  readonly #options: LeftOutOptions;
  readonly #cluster: Peers;
  readonly #omissions = new Map<number, Omission>();

  constructor(options: LeftOutOptions, cluster: Peers) {
    this.#options = options;
    this.#cluster = cluster;
  }

  /** @param channels by default, the reply concerns all subscribers */
  add(nodeId: number, channels?: readonly ByteString[]): void {
    const known = this.#omissions.get(nodeId) ?? { channels: new Set(), channelBytes: 0 };
    const omission = { ...known, missedAtMs: this.#options.monotonicMs(), isSent: false };
    this.#omissions.set(nodeId, omission);
    for (const channel of channels ?? []) {
      if (omission.channels?.has(channel) === false) omission.channelBytes += channel.length + 16;
      omission.channels?.add(channel);
    }
    const isTooLong = omission.channelBytes > limits.peerQuestionBytesMax;
    if (channels === undefined || isTooLong) omission.channels = undefined;
  }

  /** The old link may have lost the notice. */
  linkUp(nodeId: number): void {
    const omission = this.#omissions.get(nodeId);
    if (omission !== undefined) omission.isSent = false;
  }

  /** Tells the nodes that are back, and forgets those whose links have lasted since. */
  tick(): void {
    const { nodeId, monotonicMs, sendControl } = this.#options;
    const { health } = this.#cluster;
    for (const [peer, omission] of this.#omissions) {
      const ageMs = monotonicMs() - omission.missedAtMs;
      if (omission.isSent) {
        const hasArrived = ageMs >= timing.steadyMs && health.isSteady(peer, timing.steadyMs);
        if (hasArrived) this.#omissions.delete(peer);
      } else if (health.stateOf(peer) === 'down') {
        omission.missedAtMs = monotonicMs();
      } else {
        const channels = [...(omission.channels ?? [])];
        const body = encodeControl({ kind: 'left-out', nodeId, ageMs, channels });
        omission.isSent = sendControl(peer, body);
      }
    }
  }
}
