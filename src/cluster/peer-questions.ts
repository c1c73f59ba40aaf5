import { randomInt } from 'node:crypto';
import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { timing } from '../base/timing.ts';
import { type ControlMessage, encodeControl } from './control-message.ts';
import type { Health } from './health.ts';

/*
 * Asks all nodes about their own connections, which no log knows. A question is repeated until
 * every node has answered or is down.
 */

export type Topic = 'subscribers' | 'connections';

export interface PeerQuestion {
  readonly nodeId: number;
  readonly questionId: number;
  readonly topic: Topic;
  readonly args: readonly ByteString[];
}

export interface PeerAnswer {
  readonly nodeId: number;
  readonly questionId: number;
  readonly numbers: readonly number[];
}

/** The answers to one question, by node ID, and the members that haven't answered. */
export interface Answers {
  readonly byNode: ReadonlyMap<number, readonly number[]>;
  readonly silentIds: readonly number[];
}

export interface Inquiry extends Pick<PeerQuestion, 'topic' | 'args'> {
  readonly waitMsMax: number;
  /** Returns whether to stop waiting, although only nodes that can't answer are missing. */
  readonly isEnough: (answers: Answers) => boolean;
  /** @param isComplete false if the time has run out, or only overdue nodes are missing */
  readonly done: (answers: Answers, isComplete: boolean) => void;
}

export interface PeerQuestionsOptions {
  readonly nodeId: number;
  /** Returns this node's answer. */
  readonly answerOf?:
    | ((topic: Topic, args: readonly ByteString[]) => readonly number[])
    | undefined;
  readonly monotonicMs: () => number;
  readonly sendControl: (nodeId: number, body: Buffer) => boolean;
  /** Called after a message. */
  readonly onProgress: () => void;
}

interface Peers {
  readonly peers: ReadonlyMap<number, string>;
  readonly health: Pick<Health, 'stateOf'>;
}

interface OpenQuestion {
  readonly inquiry: Inquiry;
  readonly questionId: number;
  readonly bytes: number;
  readonly deadlineMs: number;
  askAtMs: number;
  readonly byNode: Map<number, readonly number[]>;
}

/** Memory that an argument takes in addition to its bytes. */
const argumentOverheadBytes = 16;

export class PeerQuestions {
  readonly #options: PeerQuestionsOptions;
  readonly #cluster: Peers;
  readonly #open = new Map<number, OpenQuestion>();
  #openBytes = 0;
  /**
   * The nodes that have missed a deadline, and have been down since. A machine may stay off for
   * days, and each wait for it would also delay the later commands of the client's connection.
   */
  readonly #overdueIds = new Set<number>();
  /** Starts at a random number, because an answer may be meant for an earlier process. */
  #lastQuestionId = randomInt(2 ** 40);

  constructor(options: PeerQuestionsOptions, cluster: Peers) {
    this.#options = options;
    this.#cluster = cluster;
  }

  /** Returns false, and never calls `done`, if the open questions are too large. */
  ask(inquiry: Inquiry): boolean {
    const { nodeId, monotonicMs } = this.#options;
    const bytes = inquiry.args.reduce((sum, { length }) => sum + length + argumentOverheadBytes, 0);
    if (this.#openBytes + bytes > limits.peerQuestionBytesMax) return false;
    this.#lastQuestionId += 1;
    const questionId = this.#lastQuestionId;
    const byNode = new Map([[nodeId, this.#answerOf(inquiry)]]);
    const deadlineMs = monotonicMs() + inquiry.waitMsMax;
    const open = { inquiry, questionId, bytes, deadlineMs, askAtMs: 0, byNode };
    this.#open.set(questionId, open);
    this.#openBytes += bytes;
    this.#advance(open);
    return true;
  }

  answer(question: PeerQuestion): void {
    const { nodeId } = this.#options;
    const { questionId } = question;
    const numbers = this.#answerOf(question);
    this.#send(question.nodeId, { kind: 'answer', nodeId, questionId, numbers });
  }

  receive({ nodeId, questionId, numbers }: PeerAnswer): void {
    const open = this.#open.get(questionId);
    if (open === undefined) return;
    open.byNode.set(nodeId, numbers);
    this.#advance(open);
  }

  /** Repeats questions, which a broken link may lose, and gives up on nodes that are down. */
  tick(): void {
    const { health } = this.#cluster;
    for (const id of this.#overdueIds) {
      if (health.stateOf(id) !== 'down') this.#overdueIds.delete(id);
    }
    for (const open of this.#open.values()) this.#advance(open);
  }

  #advance(open: OpenQuestion): void {
    const { peers, health } = this.#cluster;
    const { nodeId, monotonicMs } = this.#options;
    const { inquiry, questionId, byNode } = open;
    const silentIds = [...peers.keys()].filter((id) => !byNode.has(id));
    const answers = { byNode, silentIds };
    const areAllDown = silentIds.every((id) => health.stateOf(id) === 'down');
    const isComplete = areAllDown && inquiry.isEnough(answers);
    const isOver = monotonicMs() >= open.deadlineMs;
    if (isOver) for (const id of silentIds) this.#overdueIds.add(id);
    const isHopeless = areAllDown && silentIds.every((id) => this.#overdueIds.has(id));
    if (isComplete || isOver || isHopeless) {
      this.#open.delete(questionId);
      this.#openBytes -= open.bytes;
      return inquiry.done(answers, isComplete);
    }
    if (monotonicMs() < open.askAtMs) return;
    open.askAtMs = monotonicMs() + timing.controlRetryMs;
    const { topic, args } = inquiry;
    for (const id of silentIds)
      this.#send(id, { kind: 'question', nodeId, questionId, topic, args });
  }

  #answerOf({ topic, args }: Pick<PeerQuestion, 'topic' | 'args'>): readonly number[] {
    return this.#options.answerOf?.(topic, args) ?? [];
  }

  #send(nodeId: number, message: ControlMessage): void {
    this.#options.sendControl(nodeId, encodeControl(message));
    this.#options.onProgress();
  }
}
