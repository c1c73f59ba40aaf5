import { encodeRollAnswer, type PeerPort } from '../execution/forwarding-protocol.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { ForwardQueue } from './forward-queue.ts';
import type { Pauses } from './pauses.ts';

export interface RollAnswersOptions {
  readonly cluster: PeerPort;
  /** By partition. */
  readonly queues: readonly ForwardQueue[];
  readonly pauses: Pauses;
  readonly turn: Turn;
  /** The id of the last request that this node has sent. */
  readonly ids: { readonly last: number };
}

/** Reports to each leader which of its requests from this node are late by now; see `RollCall`. */
export class RollAnswers {
  readonly #options: RollAnswersOptions;
  /** The unanswered calls, by the node that has sent them. */
  readonly #calls = new Map<number, { readonly id: number; readonly arrivalMicros: number }>();

  constructor(options: RollAnswersOptions) {
    this.#options = options;
  }

  noteCall(nodeId: number, id: number): void {
    if (this.#calls.get(nodeId)?.id === id) return;
    this.#calls.set(nodeId, { id, arrivalMicros: this.#options.turn.nowMicros });
  }

  /** Called at the end of each turn, after the barriers for requests that have timed out. */
  pump(): void {
    if (this.#calls.size === 0) return;
    const { cluster, queues, pauses, turn, ids } = this.#options;
    for (const [nodeId, { id, arrivalMicros }] of this.#calls) {
      const sent = queues.map(({ inFlight }) => inFlight.sentTo(nodeId));
      // After a pause, this node doesn't know yet which of its clients have hung up.
      const mustSettle = pauses.holdsBack(arrivalMicros, turn.nowMicros);
      if (mustSettle && sent.some(({ length }) => length > 0)) continue;
      const partitions = queues.map((queue, at) => ({
        oldestId: sent[at]?.[0]?.id ?? ids.last + 1,
        late: queue.judgeAgain(sent[at] ?? []),
      }));
      // If the link is down, the leader calls again.
      cluster.sendRequest(nodeId, encodeRollAnswer({ startId: cluster.startId, id, partitions }));
      this.#calls.delete(nodeId);
    }
  }
}
