import type { Answer, Servers, Socket } from './servers.ts';
import type { Timeline } from './timeline.ts';

/** A command, and an observer of each copy of it that reaches a node. */
export interface Message {
  readonly args: readonly string[];
  readonly onSend?: (arrivalMs: number) => void;
  /**
   * Returns a function that receives the reply, or undefined if the node will write none.
   */
  readonly onRead?: (wire: Wire, arrival: Arrival) => (answer: Answer) => void;
}

export interface Arrival {
  readonly arrivalMs: number;
  /** Whether it has waited in a paused node until its client closed the connection. */
  readonly isAbandoned: boolean;
}

/** A connection library's way to a node, or to the load balancer. */
export interface Address {
  /** Resolves to an `Error` if the library gives up. It starts no retry after the deadline. */
  send(message: Message, deadlineMs?: number): Promise<Answer>;
}

export interface NetworkOptions {
  readonly nodeCount: number;
  /** One in so many packets is delayed by up to seconds. */
  readonly stallOdds: number;
  /** A third of the packets to this node are delayed by up to seconds. */
  readonly slowNodeId?: number | undefined;
  /** One in so many requests has its connection reset at about the same time. */
  readonly resetOdds: number;
  /** Like `resetOdds`, for connections through the load balancer. */
  readonly balancedResetOdds: number;
}

const LOST = new Error('the connection is closed');
const HANDSHAKE: Message = { args: ['PING'] };

/** The connections between clients and nodes, and the faults of the nodes. */
export class Network {
  readonly timeline: Timeline;
  readonly servers: Servers;
  readonly options: NetworkOptions;
  readonly ids: readonly number[];
  readonly wires = new Set<Wire>();
  readonly down = new Map<number, 'paused' | 'dead'>();
  /** The latest pause of each node. */
  readonly pauses = new Map<number, { readonly startMs: number; readonly endMs: number }>();
  /** When the latest pause ends. */
  resumeMs = 0;

  constructor(timeline: Timeline, servers: Servers, options: NetworkOptions) {
    this.timeline = timeline;
    this.servers = servers;
    this.options = options;
    this.ids = Array.from({ length: options.nodeCount }, (_, at) => at + 1);
  }

  pause(nodeId: number, ms: number): void {
    const { timeline } = this;
    timeline.note(`node ${nodeId} pauses for ${ms} ms`);
    this.down.set(nodeId, 'paused');
    this.resumeMs = timeline.nowMs + ms;
    this.pauses.set(nodeId, { startMs: timeline.nowMs, endMs: this.resumeMs });
    this.servers.pause?.(nodeId);
    // A load balancer closes the connections of a node that fails its health checks.
    const checkMs = timeline.prng.between(1_000, 8_000);
    if (checkMs < ms) timeline.after(checkMs, () => this.#reset(nodeId, (wire) => wire.isBalanced));
    timeline.after(ms, () => {
      timeline.note(`node ${nodeId} resumes`);
      this.down.delete(nodeId);
      this.wake(nodeId);
    });
  }

  kill(nodeId: number): void {
    this.timeline.note(`node ${nodeId} is killed`);
    this.down.set(nodeId, 'dead');
    this.servers.kill?.(nodeId);
    this.#reset(nodeId, () => true);
  }

  /** Lets a node read its sockets. Node.js accepts one connection in each pass. */
  wake(nodeId: number): void {
    if (this.down.has(nodeId)) return;
    this.servers.run(nodeId, () => {
      const ready = [...this.wires].filter((wire) => wire.nodeId === nodeId && wire.hasInput);
      const accepted = ready.find((wire) => !wire.isAccepted);
      for (const wire of ready) if (wire.isAccepted || wire === accepted) wire.poll();
      return ready.length > 0;
    });
  }

  #reset(nodeId: number, isAffected: (wire: Wire) => boolean): void {
    for (const wire of this.wires) if (wire.nodeId === nodeId && isAffected(wire)) wire.close();
  }
}

/** One TCP connection. A node still reads the bytes that were sent before the client closed it. */
export class Wire {
  readonly nodeId: number;
  readonly isBalanced: boolean;
  /** Whether the client still reads replies. */
  isOpen = true;
  readonly #network: Network;
  #socket: Socket | undefined;
  readonly #unread: (Message & { readonly arrivalMs: number })[] = [];
  #isEndUnread = false;
  #isAbandoned = false;
  readonly #observers: (((answer: Answer) => void) | undefined)[] = [];
  readonly #callers: ((answer: Answer) => void)[] = [];
  readonly #lastArrivalMs = { node: 0, client: 0 };

  /** @param nodeId undefined for the load balancer, which chooses a node */
  constructor(network: Network, nodeId: number | undefined) {
    const { ids, down, timeline } = network;
    const usable = ids.filter((id) => !down.has(id) || timeline.prng.oneIn(8));
    this.nodeId = nodeId ?? timeline.prng.pick(usable.length > 0 ? usable : ids);
    this.isBalanced = nodeId === undefined;
    this.#network = network;
    if (down.get(this.nodeId) === 'dead') timeline.after(1, () => this.close());
    else network.wires.add(this);
  }

  get isAccepted(): boolean {
    return this.#socket !== undefined;
  }

  get hasInput(): boolean {
    return this.#unread.length > 0 || this.#isEndUnread;
  }

  /** Resolves to `LOST` if the connection closes first, as it does after the timeout. */
  send(message: Message, timeoutMs?: number): Promise<Answer> {
    const { timeline, options } = this.#network;
    const { prng } = timeline;
    if (!this.isOpen) return Promise.resolve(LOST);
    const isReset = prng.oneIn(this.isBalanced ? options.balancedResetOdds : options.resetOdds);
    if (isReset && prng.oneIn(3)) {
      this.close();
      return Promise.resolve(LOST);
    }
    if (isReset) timeline.after(prng.pick([0, 0, 3, 30]), () => this.close());
    this.#carry('node', () => this.#unread.push({ ...message, arrivalMs: timeline.nowMs }));
    message.onSend?.(this.#lastArrivalMs.node);
    return new Promise((resolve) => {
      this.#callers.push(resolve);
      if (timeoutMs === undefined) return;
      timeline.after(timeoutMs, () => this.#callers.includes(resolve) && this.close());
    });
  }

  close(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    for (const resolve of this.#callers.splice(0)) resolve(LOST);
    this.#carry('node', () => {
      this.#isEndUnread = true;
      this.#isAbandoned = this.#network.down.has(this.nodeId);
    });
  }

  /** One pass of the node's event loop accepts the connection, reads its bytes, or sees its end. */
  poll(): void {
    if (this.#socket === undefined) {
      const { nodeId, isBalanced } = this;
      const onReply = (answer: Answer): void => {
        this.#observers.shift()?.(answer);
        this.#carry('client', () => this.#callers.shift()?.(answer));
      };
      const onClose = (): void => {
        this.#network.wires.delete(this);
        for (const observe of this.#observers.splice(0)) observe?.(undefined);
        this.#carry('client', () => this.close());
      };
      this.#socket = this.#network.servers.accept({ nodeId, isBalanced, onReply, onClose });
    } else if (this.#unread.length > 0) {
      for (const { args, onRead, arrivalMs } of this.#unread.splice(0)) {
        this.#observers.push(onRead?.(this, { arrivalMs, isAbandoned: this.#isAbandoned }));
        this.#socket.read(args);
      }
    } else {
      this.#isEndUnread = false;
      this.#socket.endInput();
    }
  }

  #carry(to: 'node' | 'client', arrive: () => void): void {
    const { timeline, options } = this.#network;
    const { prng, nowMs } = timeline;
    const isSlow = to === 'node' && this.nodeId === options.slowNodeId && prng.oneIn(3);
    const delayMsMax = isSlow
      ? 4_000
      : prng.oneIn(options.stallOdds)
        ? prng.pick([50, 500, 4_000])
        : 3;
    const arrivalMs = Math.max(this.#lastArrivalMs[to], nowMs + prng.between(1, delayMsMax));
    this.#lastArrivalMs[to] = arrivalMs;
    timeline.after(arrivalMs - nowMs, () => {
      arrive();
      if (to === 'node') timeline.after(0, () => this.hasInput && this.#network.wake(this.nodeId));
    });
  }
}

/**
 * Like ioredis: one connection without a timeout. After a reconnect and its handshake, it sends the
 * unanswered requests again, in order. It rejects them after 20 failed attempts.
 */
export class Pipeline implements Address {
  readonly #network: Network;
  readonly #nodeId: number | undefined;
  readonly #unanswered = new Map<(answer: Answer) => void, Message>();
  #wire: Wire | undefined;
  #isConnecting = false;

  constructor(network: Network, nodeId: number | undefined) {
    this.#network = network;
    this.#nodeId = nodeId;
  }

  send(message: Message): Promise<Answer> {
    return new Promise((resolve) => {
      this.#unanswered.set(resolve, message);
      // Neither call rejects.
      if (this.#wire?.isOpen) void this.#write(this.#wire, resolve, message);
      else void this.#connect();
    });
  }

  async #write(wire: Wire, resolve: (answer: Answer) => void, message: Message): Promise<void> {
    const answer = await wire.send(message);
    if (answer === LOST) return this.#connect();
    this.#unanswered.delete(resolve);
    resolve(answer);
  }

  async #connect(): Promise<void> {
    if (this.#isConnecting) return;
    this.#isConnecting = true;
    for (let attempt = 1; attempt <= 20; attempt += 1) {
      await this.#network.timeline.sleep(attempt * 50);
      const wire = new Wire(this.#network, this.#nodeId);
      if ((await wire.send(HANDSHAKE)) === LOST) continue;
      this.#wire = wire;
      this.#isConnecting = false;
      for (const [resolve, message] of this.#unanswered) void this.#write(wire, resolve, message);
      return;
    }
    this.#isConnecting = false;
    for (const resolve of this.#unanswered.keys()) resolve(LOST);
    this.#unanswered.clear();
  }
}

export interface PoolOptions {
  readonly size: number;
  readonly timeoutMs: number;
  readonly retryCount: number;
  /** Whether a new connection waits for a reply, to `HELLO` or `AUTH`, before its first request. */
  readonly hasHandshake: boolean;
}

/** Like go-redis or Predis: one request on a connection at a time. A timeout closes it. */
export class Pool implements Address {
  readonly #network: Network;
  readonly #nodeId: number | undefined;
  readonly #options: PoolOptions;
  #idle: Wire[] = [];
  #exitCount = 0;

  constructor(network: Network, nodeId: number | undefined, options: PoolOptions) {
    this.#network = network;
    this.#nodeId = nodeId;
    this.#options = options;
  }

  async send(message: Message, deadlineMs = Number.POSITIVE_INFINITY): Promise<Answer> {
    const { timeline } = this.#network;
    const { size, timeoutMs, retryCount, hasHandshake } = this.#options;
    const exitCount = this.#exitCount;
    for (let retry = 0; ; retry += 1) {
      // Other threads of the program use the pool too, so a request may get any connection.
      this.#idle = this.#idle.filter(({ isOpen }) => isOpen);
      const [idle] = this.#idle.splice(timeline.prng.below(size), 1);
      const wire = idle ?? new Wire(this.#network, this.#nodeId);
      if (idle === undefined && hasHandshake) await wire.send(HANDSHAKE, timeoutMs);
      if (exitCount !== this.#exitCount) wire.close();
      const answer = await wire.send(message, timeoutMs);
      this.#idle.push(wire);
      const isDown = answer instanceof Error && answer.message.startsWith('CLUSTERDOWN');
      if ((answer !== LOST && !isDown) || retry === retryCount) return answer;
      await timeline.sleep(timeline.prng.between(8, 16 << retry));
      if (timeline.nowMs > deadlineMs) return answer;
    }
  }

  /** The process ends, so the requests that it hasn't written yet are lost. Another one starts. */
  exit(): void {
    this.#exitCount += 1;
  }
}
