import { connect, createServer, type Server, type Socket } from 'node:net';
import type { LinkDelay } from './network.ts';
import type { Prng } from './prng.ts';

export interface LinkProxyOptions {
  readonly nodeId: number;
  readonly listen: { readonly host: string; readonly port: number };
  readonly target: { readonly host: string; readonly port: number };
  readonly prng: Prng;
  /** Returns the ID of the connecting node, or undefined if it can't be identified any more. */
  readonly identify: (socket: Socket) => Promise<number | undefined>;
}

/** The directions that are open between the proxy's node and a connecting node. */
export interface OpenDirections {
  /** Whether the connecting node can send to the proxy's node. */
  readonly inward: boolean;
  readonly outward: boolean;
}

/**
 * Maximum number of bytes to hold back. Beyond it, the sender's buffers fill up, as on a real link.
 */
const heldBytesMax = 1 << 20;

/**
 * A proxy in front of one node's peer port. It delays each chunk of data by a random time. As with
 * TCP, each stream stays in order, but streams can overtake each other. A cut direction holds back
 * its bytes until it is restored, as if TCP retransmitted them.
 */
export class LinkProxy {
  readonly #options: LinkProxyOptions;
  readonly #server: Server;
  readonly #pipes = new Set<Pipe>();
  readonly #passages = new Map<number, OpenDirections>();
  #slowness: LinkDelay = { delayMs: 0, jitterMs: 0 };
  readonly #slownessByNode = new Map<number, LinkDelay>();

  private constructor(options: LinkProxyOptions) {
    this.#options = options;
    this.#server = createServer((socket) => void this.#accept(socket));
  }

  static async open(options: LinkProxyOptions): Promise<LinkProxy> {
    const proxy = new LinkProxy(options);
    await new Promise<void>((resolve, reject) => {
      proxy.#server.once('error', reject);
      proxy.#server.listen(options.listen, resolve);
    });
    return proxy;
  }

  get port(): number {
    const address = this.#server.address();
    return address === null || typeof address === 'string' ? 0 : address.port;
  }

  /** Sets which links are cut. Links that are not listed are open in both directions. */
  setPassages(passages: ReadonlyMap<number, OpenDirections>): void {
    this.#passages.clear();
    for (const [nodeId, passage] of passages) this.#passages.set(nodeId, passage);
    for (const pipe of this.#pipes) pipe.forwardDue();
  }

  setSlowness(slowness: LinkDelay | undefined): void {
    this.#slowness = slowness ?? { delayMs: 0, jitterMs: 0 };
  }

  /** Overrides `setSlowness` for the connections from one node. */
  setSlownessOf(nodeId: number, slowness: LinkDelay): void {
    this.#slownessByNode.set(nodeId, slowness);
  }

  async close(): Promise<void> {
    for (const pipe of this.#pipes) pipe.destroy();
    await new Promise<void>((resolve) => {
      this.#server.close(() => resolve());
    });
  }

  async #accept(accepted: Socket): Promise<void> {
    const { target, identify } = this.#options;
    accepted.on('error', () => accepted.destroy());
    const nodeId = await identify(accepted).catch((error: unknown) => {
      accepted.destroy();
      throw error;
    });
    if (accepted.destroyed || !this.#server.listening) return void accepted.destroy();
    // No cut would apply to such a connection. A node that is still running connects again.
    if (nodeId === undefined) return void accepted.destroy();
    const passageOf = (): OpenDirections => this.#passages.get(nodeId) ?? open;
    const behind = connect({ ...target, noDelay: true });
    accepted.setNoDelay(true);
    const delayMs = (): number => {
      const { delayMs: least, jitterMs } = this.#slownessByNode.get(nodeId) ?? this.#slowness;
      return least + (jitterMs === 0 ? 0 : this.#options.prng.between(0, jitterMs));
    };
    const inward = new Pipe({
      delayMs,
      from: accepted,
      to: behind,
      isOpen: () => passageOf().inward,
    });
    const outward = new Pipe({
      delayMs,
      from: behind,
      to: accepted,
      isOpen: () => passageOf().outward,
    });
    for (const pipe of [inward, outward]) this.#pipes.add(pipe);
    const end = (): void => {
      for (const pipe of [inward, outward]) {
        pipe.destroy();
        this.#pipes.delete(pipe);
      }
    };
    for (const socket of [accepted, behind]) {
      socket.on('error', end);
      socket.on('close', end);
    }
  }
}

const open: OpenDirections = { inward: true, outward: true };

interface PipeOptions {
  readonly from: Socket;
  readonly to: Socket;
  readonly delayMs: () => number;
  readonly isOpen: () => boolean;
}

/** One direction of one connection. */
class Pipe {
  readonly #options: PipeOptions;
  readonly #held: { readonly bytes: Buffer; readonly dueAtMs: number }[] = [];
  #heldBytes = 0;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: PipeOptions) {
    this.#options = options;
    options.from.on('data', (bytes: Buffer) => this.#take(bytes));
    options.to.on('drain', () => this.forwardDue());
  }

  /** Forwards everything that is due, unless the direction is cut. */
  forwardDue(): void {
    const { to, from, isOpen } = this.#options;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    while (isOpen() && !to.writableNeedDrain) {
      const [first] = this.#held;
      if (first === undefined) break;
      const waitMs = first.dueAtMs - performance.now();
      if (waitMs > 0) {
        this.#timer = setTimeout(() => this.forwardDue(), waitMs);
        break;
      }
      this.#held.shift();
      this.#heldBytes -= first.bytes.length;
      to.write(first.bytes);
    }
    if (this.#heldBytes < heldBytesMax && from.isPaused()) from.resume();
  }

  destroy(): void {
    clearTimeout(this.#timer);
    this.#options.from.destroy();
    this.#options.to.destroy();
  }

  #take(bytes: Buffer): void {
    const last = this.#held.at(-1)?.dueAtMs ?? 0;
    const dueAtMs = Math.max(last, performance.now() + this.#options.delayMs());
    this.#held.push({ bytes, dueAtMs });
    this.#heldBytes += bytes.length;
    if (this.#heldBytes >= heldBytesMax) this.#options.from.pause();
    this.forwardDue();
  }
}
