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
  /** Makes the node read its sockets again, and then end another turn. */
  readonly beginTurn: () => void;
  /** The id of the last request that this node has sent. */
  readonly ids: { readonly last: number };
}

/** Reports to each leader which of its requests from this node are late by now; see `RollCall`. */
export class RollAnswers {
  readonly #options: RollAnswersOptions;
  /** The unanswered calls, by the node that has sent them. */
  readonly #calls = new Map<number, { readonly id: number; pollCount: number }>();

  constructor(options: RollAnswersOptions) {
    this.#options = options;
  }

  noteCall(nodeId: number, id: number): void {
    if (this.#calls.get(nodeId)?.id === id) return;
    this.#calls.set(nodeId, { id, pollCount: 0 });
  }

  /** Called at the end of each turn, after the barriers for requests that have timed out. */
  pump(): void {
    if (this.#calls.size === 0) return;
    const { cluster, queues, pauses, turn, ids, beginTurn } = this.#options;
    for (const [nodeId, call] of this.#calls) {
      const { id } = call;
      if (pauses.isSettling(turn.nowMicros) && call.pollCount < pollCountAfterPause) {
        call.pollCount += 1;
        beginTurn();
        continue;
      }
      const sent = queues.map(({ inFlight }) => inFlight.sentTo(nodeId));
      const partitions = queues.map((queue, at) => ({
        oldestId: sent[at]?.[0]?.id ?? ids.last + 1,
        late: queue.judgeAgain(sent[at] ?? []),
      }));
      const answer = { startId: cluster.startId, id, sentMicros: Math.floor(turn.nowMicros) };
      // If the link is down, the leader calls again.
      cluster.sendRequest(nodeId, encodeRollAnswer({ ...answer, partitions }));
      this.#calls.delete(nodeId);
    }
  }
}

/**
 * After a pause, the node first reads the rest of each connection, and then its end. It needn't
 * settle, because it has accepted these connections before. A throttled node would otherwise keep
 * its requests waiting at the leader for several pauses.
 */
const pollCountAfterPause = 2;
