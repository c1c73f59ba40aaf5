import { randomInt } from 'node:crypto';
import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import type { Partition } from '../partition/partition.ts';
import { nodeOf } from '../raft/types.ts';
import { array, bulk, integer, ownError, type Reply } from '../resp/reply.ts';
import { type ControlMessage, encodeControl } from './control-message.ts';
import type { Health } from './health.ts';
import type { LeftOutNodes } from './left-out.ts';

/*
 * Counts the subscribers of all nodes (PUBSUB NUMSUB), for clients that see a single server.
 *
 * portalocker's lock depends on this count: a worker subscribes to the lock's channel, and holds
 * the lock if it is the only subscriber. Each count asks the peers again, so of two workers that
 * subscribe through different nodes, the later one always sees the other.
 *
 * The subscribers of a node that doesn't answer aren't counted, as after a failover of Redis. That
 * node closes them when it is back (`left-out.ts`). A majority must answer, so that only one side
 * of a split can count.
 */

export interface CountQuestion {
  readonly nodeId: number;
  readonly questionId: number;
  readonly channels: readonly ByteString[];
}

export interface CountAnswer {
  readonly nodeId: number;
  readonly questionId: number;
  /** One for each channel of the question. */
  readonly counts: readonly number[];
}

export interface SubscriberCountsOptions {
  readonly nodeId: number;
  readonly partitions: readonly Partition[];
  /** Returns the number of this node's subscribers. */
  readonly subscriberCount?: ((channel: ByteString) => number) | undefined;
  readonly monotonicMs: () => number;
  readonly sendControl: (nodeId: number, body: Buffer) => boolean;
  /** Called after a message. */
  readonly onProgress: () => void;
}

interface Peers {
  readonly peers: ReadonlyMap<number, string>;
  readonly health: Pick<Health, 'stateOf'>;
  readonly leftOut: Pick<LeftOutNodes, 'add'>;
  runsOldRelease(nodeId: number): boolean;
}

interface OpenCount {
  readonly question: CountQuestion;
  readonly bytes: number;
  readonly deadlineMs: number;
  askAtMs: number;
  /** By node ID. */
  readonly answers: Map<number, readonly number[]>;
  readonly done: (reply: Reply) => void;
}

const TOO_MANY_CHANNELS = ownError(
  'size',
  'ERR too many channels are being counted on this node; name fewer, or try again',
);

const NO_ANSWERS = ownError(
  'unavailable',
  "CLUSTERDOWN can't count the subscribers, because other nodes don't answer",
);

/** Memory that a channel takes in addition to its name. */
const channelOverheadBytes = 16;

export class SubscriberCounts {
  readonly #options: SubscriberCountsOptions;
  readonly #cluster: Peers;
  readonly #open = new Map<number, OpenCount>();
  #openBytes = 0;
  /** Starts at a random number, because an answer may be meant for an earlier process. */
  #lastQuestionId = randomInt(2 ** 40);

  constructor(options: SubscriberCountsOptions, cluster: Peers) {
    this.#options = options;
    this.#cluster = cluster;
  }

  /** Replies as PUBSUB NUMSUB does. */
  count(channels: readonly ByteString[], done: (reply: Reply) => void): void {
    const { nodeId, monotonicMs } = this.#options;
    const bytes = channels.reduce((sum, { length }) => sum + length + channelOverheadBytes, 0);
    if (this.#openBytes + bytes > limits.countedChannelBytesMax) return done(TOO_MANY_CHANNELS);
    this.#lastQuestionId += 1;
    const question = { nodeId, questionId: this.#lastQuestionId, channels };
    const answers = new Map([[nodeId, this.#countHere(channels)]]);
    const deadlineMs = monotonicMs() + limits.leaderWaitMs;
    const open = { question, bytes, deadlineMs, askAtMs: 0, answers, done };
    this.#open.set(question.questionId, open);
    this.#openBytes += bytes;
    this.#advance(open);
  }

  answer({ nodeId: peer, questionId, channels }: CountQuestion): void {
    const { nodeId } = this.#options;
    const counts = this.#countHere(channels);
    this.#send(peer, { kind: 'count-answer', nodeId, questionId, counts });
  }

  receive({ nodeId, questionId, counts }: CountAnswer): void {
    const open = this.#open.get(questionId);
    if (open === undefined) return;
    open.answers.set(nodeId, counts);
    this.#advance(open);
  }

  /** Repeats questions, which a broken link may lose, and gives up on nodes that are down. */
  tick(): void {
    for (const open of this.#open.values()) this.#advance(open);
  }

  #advance(open: OpenCount): void {
    const { peers, health, leftOut } = this.#cluster;
    // A node of 0.4.0 can't be asked, so its subscribers are missing until it is upgraded.
    for (const id of peers.keys()) {
      const isRunning = health.stateOf(id) !== 'down';
      if (isRunning && this.#cluster.runsOldRelease(id)) open.answers.set(id, []);
    }
    const nowMs = this.#options.monotonicMs();
    const silent = [...peers.keys()].filter((nodeId) => !open.answers.has(nodeId));
    const areSilentDown = silent.every((nodeId) => health.stateOf(nodeId) === 'down');
    if (areSilentDown && this.#hasMajority(open)) {
      for (const nodeId of silent) leftOut.add(nodeId, open.question.channels);
      return this.#finish(open, totalsOf(open));
    }
    if (nowMs >= open.deadlineMs) return this.#finish(open, NO_ANSWERS);
    if (nowMs < open.askAtMs) return;
    open.askAtMs = nowMs + timing.controlRetryMs;
    for (const nodeId of silent.filter((id) => !this.#cluster.runsOldRelease(id))) {
      this.#send(nodeId, { kind: 'count-question', ...open.question });
    }
  }

  #hasMajority({ answers }: OpenCount): boolean {
    const voters = this.#options.partitions[0]?.raft.configuration.voters ?? [];
    return 2 * voters.filter((id) => answers.has(nodeOf(id))).length > voters.length;
  }

  #finish({ question, bytes, done }: OpenCount, reply: Reply): void {
    this.#open.delete(question.questionId);
    this.#openBytes -= bytes;
    done(reply);
  }

  #countHere(channels: readonly ByteString[]): readonly number[] {
    return channels.map((channel) => this.#options.subscriberCount?.(channel) ?? 0);
  }

  #send(nodeId: number, message: ControlMessage): void {
    this.#options.sendControl(nodeId, encodeControl(message));
    this.#options.onProgress();
  }
}

function totalsOf({ question, answers }: OpenCount): Reply {
  const all = [...answers.values()];
  return array(
    question.channels.flatMap((channel, at) => [
      bulk(channel),
      integer(all.reduce((sum, counts) => sum + (counts[at] ?? 0), 0)),
    ]),
  );
}
