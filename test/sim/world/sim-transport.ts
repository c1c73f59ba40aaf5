import { CrashDetector } from '../../../src/transport/crash-detector.ts';
import type { PeerAddress, PeerHello, Refusal } from '../../../src/transport/handshake.ts';
import type { OpaquePacket, Packet, RaftPacket } from '../../../src/transport/packet.ts';
import { Transport } from '../../../src/transport/transport.ts';
import type { TransportOptions, TransportPort } from '../../../src/transport/types.ts';
import { decodeMessage, encodeMessage } from '../../transport/single-message.ts';
import type { Network } from './network.ts';
import type { Scheduler } from './scheduler.ts';
import type { SimClock } from './sim-clock.ts';

export interface SimTransportOptions {
  readonly nodeId: number;
  readonly network: Network<readonly RaftPacket[]>;
  readonly clock: SimClock;
  readonly scheduler: Scheduler;
  readonly encodesMessages: boolean;
  readonly onClosed: () => void;
  readonly onCrashReported: () => void;
}

/** The connections of one simulated process. It replaces `Transport`. */
export class SimTransport implements TransportPort {
  readonly events: TransportOptions;
  readonly #options: SimTransportOptions;
  /** Identifies this process to its peers. */
  readonly #instance: string;
  readonly #crashes: CrashDetector;
  readonly #queued = new Map<number, RaftPacket[]>();
  /** The peers that know this process. As with TCP, no message overtakes its first handshake. */
  readonly #greetedIds = new Set<number>();
  /** The latest handshake data of each peer. */
  readonly #hellos = new Map<number, PeerHello>();

  constructor(events: TransportOptions, options: SimTransportOptions) {
    this.events = events;
    this.#options = options;
    this.#instance = `${options.scheduler.nowMicros}`;
    this.#crashes = new CrashDetector({
      monotonicMs: () => options.clock.monotonicMs,
      onCrashed: (nodeId) => {
        options.onCrashReported();
        events.onCrashed?.(nodeId);
      },
    });
  }

  setPeers(peers: readonly PeerAddress[]): void {
    const { network, nodeId } = this.#options;
    network.dial(
      nodeId,
      peers.map((peer) => peer.nodeId),
    );
  }

  send(nodeId: number, packet: Packet): boolean {
    const { network, nodeId: self } = this.#options;
    if (packet.kind !== 'raft') return network.sendStream(self, nodeId, packet);
    if (!this.#greetedIds.has(nodeId)) return false;
    const queued = this.#queued.get(nodeId);
    const sent = this.#options.encodesMessages ? throughBytes(packet) : packet;
    if (queued === undefined) this.#queued.set(nodeId, [sent]);
    else queued.push(sent);
    return true;
  }

  flush(): void {
    if (this.#queued.size === 0) return;
    const { network, nodeId: self } = this.#options;
    for (const [nodeId, packets] of this.#queued) network.sendFrame(self, nodeId, packets);
    this.#queued.clear();
  }

  findLastError(nodeId: number): string | undefined {
    return this.isUp(nodeId) ? undefined : 'the link is down';
  }

  isUp(nodeId: number): boolean {
    return this.#options.network.isUp(this.#options.nodeId, nodeId);
  }

  lastHeardMs(nodeId: number): number | undefined {
    const { network, nodeId: self, clock, scheduler } = this.#options;
    const heardAtMicros = network.heardAtMicros(nodeId, self);
    if (heardAtMicros === undefined) return undefined;
    return clock.monotonicMs - ((scheduler.nowMicros - heardAtMicros) * clock.rate) / 1000;
  }

  receiveFrame(from: number, packets: readonly RaftPacket[]): void {
    const hello = this.#hellos.get(from);
    // Ignore packets that arrive before the handshake.
    if (hello === undefined) return;
    for (const packet of packets) this.events.onPacket(hello, packet);
    this.events.onFrameEnd(hello);
  }

  receiveStream(from: number, packet: OpaquePacket): void {
    const hello = this.#hellos.get(from);
    if (hello === undefined) return;
    this.events.onPacket(hello, packet);
    this.events.onFrameEnd(hello);
  }

  /** Returns why this node rejects a connection with `peer`, or undefined if it accepts it. */
  refusalOf(peer: SimTransport, direction: 'dialled' | 'incoming'): Refusal | undefined {
    return this.events.accept(peer.events.hello(), direction);
  }

  refused(nodeId: number, refusal: Refusal): void {
    this.events.onRefused(nodeId, { ...refusal, proven: true });
  }

  linkUp(peer: SimTransport, direction: 'dialled' | 'incoming'): void {
    const hello = peer.events.hello();
    this.#hellos.set(hello.nodeId, hello);
    this.#crashes.linkUp(hello.nodeId, peer.#instance, direction);
    if (direction === 'dialled') this.#greetedIds.add(hello.nodeId);
    if (direction === 'dialled') this.events.onLink(hello.nodeId, 'up', hello);
    else this.events.onIncoming?.(hello, 'up');
  }

  linkDown(nodeId: number, direction: 'dialled' | 'incoming'): void {
    const hello = this.#hellos.get(nodeId);
    if (direction === 'dialled') this.events.onLink(nodeId, 'down', hello);
    else if (hello !== undefined) this.events.onIncoming?.(hello, 'down');
    if (direction === 'incoming') this.#crashes.incomingDown(nodeId);
  }

  dialRefused(nodeId: number): void {
    this.#crashes.dialFailed(nodeId, true);
  }

  /** There is no socket to keep, and the caller closes this transport afterwards. */
  leave(): void {}

  close(): Promise<void> {
    this.#options.network.hangUp(this.#options.nodeId);
    this.#options.onClosed();
    return Promise.resolve();
  }
}

function throughBytes(packet: RaftPacket): RaftPacket {
  return { ...packet, message: decodeMessage(encodeMessage(packet.message)) };
}

type Opener = (events: TransportOptions) => SimTransport;

const openers = new Map<string, Opener>();

/** Returns the host name of a simulated node. It also identifies the node's transport. */
export function hostOf(nodeId: number): string {
  return `node-${nodeId}.simulated`;
}

/** Returns the address to which the node's peers connect. */
export function addressOf(nodeId: number): string {
  return `${hostOf(nodeId)}:1`;
}

/** Sets the function that creates the node's next transport. */
export function provideTransport(nodeId: number, open: Opener): void {
  openers.set(hostOf(nodeId), open);
}

/** Forgets the functions of `provideTransport`, each of which keeps its whole world in memory. */
export function forgetTransports(): void {
  openers.clear();
}

/** Replaces the production transport in this Node.js process with the simulated network. */
export function replaceTransport(): void {
  Transport.open = (events) => {
    const open = openers.get(events.listen.host);
    if (open === undefined)
      throw new RangeError(`no simulated node listens at ${events.listen.host}`);
    // The cast is safe: a node uses only functions that the simulated transport implements.
    return Promise.resolve(open(events) as unknown as Transport);
  };
}
