import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { type RollAnswer, RollCall } from '../policies/late/roll-call.ts';
import { encodeResponse, type PeerRequest, type ResponseBody } from './forwarding-protocol.ts';
import type { PartitionMap } from './partition-map.ts';
import { type Origin, RequestStream, type RequestStreamOptions } from './request-stream.ts';

export interface RequestReceiverOptions extends RequestStreamOptions {
  readonly partitions: PartitionMap;
}

/** Takes the requests of other nodes for the partitions that this node leads, and answers them. */
export class RequestReceiver {
  readonly #options: RequestReceiverOptions;
  readonly #nodes = new Map<number, SendingNode>();
  readonly #startMicros: number;

  constructor(options: RequestReceiverOptions) {
    this.#options = options;
    this.#startMicros = options.turn.nowMicros;
  }

  /** See `ChainSet.oldestQueuedMicros`. */
  get oldestQueuedMicros(): number {
    let micros = Number.POSITIVE_INFINITY;
    for (const { streams } of this.#nodes.values()) {
      for (const { chainSet } of streams.values())
        micros = Math.min(micros, chainSet.oldestQueuedMicros);
    }
    return micros;
  }

  get streams(): readonly RequestStream[] {
    return [...this.#nodes.values()].flatMap(({ streams }) => [...streams.values()]);
  }

  receive(nodeId: number, request: PeerRequest): void {
    let node = this.#nodes.get(nodeId);
    if (node?.startId !== request.startId) {
      node?.retire();
      const roll = new RollCall(this.#startMicros);
      node = new SendingNode({ nodeId, startId: request.startId, roll }, this.#options);
      this.#nodes.set(nodeId, node);
    }
    node.receive(request);
  }

  receiveRoll(nodeId: number, answer: RollAnswer): void {
    const node = this.#nodes.get(nodeId);
    if (node?.startId === answer.startId) node.receiveRoll(answer);
  }

  /** Sends the answers and runs the requests that had to wait. */
  pump(): void {
    for (const node of this.#nodes.values()) node.pump();
  }

  /**
   * Called when the link to a node breaks. That leaves no gap: the requests that have arrived still
   * run, until a barrier ends them.
   */
  linkDown(nodeId: number): void {
    this.#nodes.get(nodeId)?.forget();
  }

  tick(): void {
    for (const node of this.#nodes.values()) node.tick();
  }
}

interface Sender extends Pick<Origin, 'nodeId' | 'startId'> {
  readonly roll: RollCall;
}

/** One start of another node: its requests, and the answers that wait for room on its link. */
class SendingNode implements Origin {
  readonly nodeId: number;
  readonly startId: ByteString;
  /** By partition. */
  readonly streams = new Map<number, RequestStream>();
  isCurrent = true;
  lastId = 0;
  withheldBytes = 0;
  readonly #options: RequestReceiverOptions;
  readonly #roll: RollCall;
  /** Answers up to this request id may be lost, and the node doesn't know that yet; 0 if none. */
  #forgottenId = 0;
  /** Large answers that the link hasn't accepted yet. Small ones pass them. */
  #outbox: Buffer[] = [];
  #outboxBytes = 0;

  constructor({ nodeId, startId, roll }: Sender, options: RequestReceiverOptions) {
    this.nodeId = nodeId;
    this.startId = startId;
    this.#roll = roll;
    this.#options = options;
  }

  get hasRoom(): boolean {
    return this.withheldBytes + this.#outboxBytes < limits.largeBytesInFlightMax;
  }

  get hasUnsentAnswers(): boolean {
    return this.#outbox.length > 0;
  }

  receive(request: PeerRequest): void {
    const { id, partition } = request;
    if (id <= this.lastId) return;
    this.lastId = id;
    const context = this.#options.partitions.all[partition];
    if (context === undefined) {
      return this.answer(id, partition, { kind: 'refused', term: 0, leader: 0 });
    }
    let stream = this.streams.get(partition);
    if (stream === undefined) {
      stream = new RequestStream(context, this, this.#options);
      this.streams.set(partition, stream);
    }
    stream.receive(request);
  }

  checkRoll(): boolean {
    const { turn } = this.#options;
    if (this.#roll.isRecent(turn.nowMicros)) return true;
    this.#maybeCallRoll();
    return false;
  }

  toOwnMs(otherMicros: number): number {
    const { nowMs, nowMicros } = this.#options.turn;
    return nowMs - (nowMicros - this.#roll.toOwnMicros(otherMicros)) / 1_000;
  }

  receiveRoll(answer: RollAnswer): void {
    for (const [partition, roll] of answer.partitions.entries())
      this.streams.get(partition)?.noteRoll(roll);
    this.#roll.noteAnswer(answer, this.#options.turn.nowMicros);
  }

  answer(id: number, partition: number, answer: ResponseBody): void {
    if (!this.isCurrent) return;
    // Send this first, so that the node knows of the gap before it gets a later answer.
    if (this.#forgottenId > 0) this.#reportForgotten();
    if (this.#forgottenId > 0) return this.forget();
    const body = encodeResponse({ startId: this.startId, id, partition, answer });
    const isLarge = body.length > limits.smallReplyBytes;
    const mustQueue = isLarge && this.#outbox.length > 0;
    if (!mustQueue && this.#options.cluster.sendReply(this.nodeId, body)) return;
    if (!isLarge) return this.forget();
    this.#outbox.push(body);
    this.#outboxBytes += body.length;
  }

  pump(): void {
    for (let body = this.#outbox[0]; body !== undefined; body = this.#outbox[0]) {
      if (!this.#options.cluster.sendReply(this.nodeId, body)) break;
      this.#outbox.shift();
      this.#outboxBytes -= body.length;
    }
    for (const { chainSet } of this.streams.values()) chainSet.retry();
  }

  tick(): void {
    if (this.#forgottenId > 0) this.#reportForgotten();
    for (const stream of this.streams.values()) stream.tick();
    // Calling ahead saves the next request a round trip.
    const { partitions } = this.#options;
    const leads = partitions.all.some(({ partition }) => partition.raft.isLeader);
    if (leads) this.#maybeCallRoll();
  }

  /** Notes that answers may be lost. The node may be gone, so its clients stop waiting for keys. */
  forget(): void {
    this.#forgottenId = this.lastId;
    this.#outbox = [];
    this.#outboxBytes = 0;
    this.#options.execution.forgetNode(this.nodeId);
  }

  /** Called when the node has started again. Its earlier requests no longer run. */
  retire(): void {
    this.isCurrent = false;
    this.forget();
  }

  #maybeCallRoll(): void {
    const { turn, cluster } = this.#options;
    const id = this.#roll.takeDue(turn.nowMicros);
    if (id === undefined) return;
    const call = {
      startId: this.startId,
      id,
      partition: 0,
      answer: { kind: 'roll-call' },
    } as const;
    // A suspended node would answer that its requests are new, unless it learns the time first.
    cluster.probeClock?.(this.nodeId);
    cluster.sendReply(this.nodeId, encodeResponse(call));
  }

  #reportForgotten(): void {
    const { startId, nodeId } = this;
    const answer = { kind: 'forgotten' } as const;
    const body = encodeResponse({ startId, id: this.#forgottenId, partition: 0, answer });
    if (this.#options.cluster.sendReply(nodeId, body)) this.#forgottenId = 0;
  }
}
