import { limits } from '../../../src/base/limits.ts';
import type { OpaquePacket } from '../../../src/transport/packet.ts';
import type { Prng } from '../../harness/prng.ts';
import type { NetworkProfile } from '../profile.ts';
import type { Scheduler } from './scheduler.ts';

/** Handles the packets and events of connections between nodes. */
export interface NetworkPort<Frame> {
  /** Receives a frame that may be lost or repeated. */
  receiveFrame(to: number, from: number, frame: Frame): void;
  /** Called when a link accepts a stream packet. */
  sentStream(packet: OpaquePacket): void;
  /** Receives a stream packet. Packets arrive once and in order until the connection breaks. */
  receiveStream(to: number, from: number, packet: OpaquePacket): void;
  /** Returns whether both nodes accept a connection from `from` to `to`. */
  shakeHands(from: number, to: number): boolean;
  /** Called at both ends when the connection from `from` to `to` is established or lost. */
  linkChanged(from: number, to: number, up: boolean): void;
  /** Called when the port of `to` refuses a connection from `from`. */
  dialRefused(from: number, to: number): void;
  /** Returns whether the node has a process that can receive packets. */
  isUp(nodeId: number): boolean;
  /** Returns whether the process is running and sends pings. */
  isActive(nodeId: number): boolean;
}

/** The connection from one node to another. */
interface Link {
  readonly from: number;
  readonly to: number;
  /** Whether the process on `from` wants this connection. */
  dialled: boolean;
  blocked: boolean;
  /** Whether only this connection is blocked, and the one in the other direction works. */
  sparesReverse: boolean;
  up: boolean;
  /** The number of the current connection. Packets from earlier connections are lost. */
  epoch: number;
  /** The arrival time of the last stream packet. Later packets must not overtake it. */
  streamAtMicros: number;
  /** The stream packets that haven't arrived. Each arrival takes the first, so none overtakes. */
  packets: OpaquePacket[];
  /** How many arrivals wait for the end of the block. */
  heldCount: number;
  /** When the link will have sent the replies that it has accepted. */
  repliesSentAtMicros: number;
  /** When the last packet arrived; undefined if none has. */
  heardAtMicros: number | undefined;
}

/** A connection without packets is closed after this time, as in `Transport`. */
const silenceMicros = 2_000_000;
const reconnectMicros = { least: 50_000, most: 1_000_000 };
/** A packet that takes longer than this, in addition to the distance, is a fault. */
const quickMicrosMax = 30_000;
const holdBackMicrosMax = 2_000_000;
/** The bandwidth for replies, scaled down like the values of `BatchClient`. */
const replyBytesPerMicro = 4;

/**
 * The network between the nodes. Raft frames can be lost, repeated, delayed and reordered, because
 * the core must not depend on the guarantees of TCP. Streams behave like TCP: packets arrive once
 * and in order, or the connection breaks and both ends notice.
 */
export class Network<Frame> {
  readonly #scheduler: Scheduler;
  readonly #prng: Prng;
  readonly #port: NetworkPort<Frame>;
  readonly #links = new Map<number, Link>();
  /** By node, the additional time that each of its dials takes. */
  readonly #dialMicros = new Map<number, number>();
  #profile: NetworkProfile;
  /** When the last frame was lost, or the last slow packet arrives. */
  #flawedUntilMicros = -Infinity;
  lostCount = 0;
  duplicateCount = 0;

  constructor(options: {
    readonly scheduler: Scheduler;
    readonly prng: Prng;
    readonly profile: NetworkProfile;
    readonly port: NetworkPort<Frame>;
  }) {
    this.#scheduler = options.scheduler;
    this.#prng = options.prng;
    this.#profile = options.profile;
    this.#port = options.port;
  }

  /** Records that a process starts. Packets to its predecessor are lost, and its peers notice. */
  join(nodeId: number): void {
    for (const link of this.#links.values()) {
      if (link.to === nodeId && link.up) this.#break(link);
      if (link.to === nodeId) link.heardAtMicros = undefined;
    }
  }

  /** Sets the peers to which a process keeps connections. */
  dial(from: number, peers: readonly number[]): void {
    for (const link of this.#links.values()) {
      if (link.from !== from || !link.dialled || peers.includes(link.to)) continue;
      link.dialled = false;
      if (link.up) this.#break(link);
      const back = this.#link(link.to, from);
      if (back.up) this.#break(back);
    }
    for (const to of peers) {
      const link = this.#link(from, to);
      link.dialled = true;
      this.#connectLater(link);
    }
  }

  /** Closes all links of a process. Both ends notice immediately. */
  hangUp(nodeId: number): void {
    for (const link of this.#links.values()) {
      if (link.from === nodeId) link.dialled = false;
      if ((link.from === nodeId || link.to === nodeId) && link.up) this.#break(link);
    }
  }

  /** Records that a process ended. Its peers notice immediately, or after the idle timeout. */
  leave(nodeId: number, silently: boolean): void {
    for (const link of this.#links.values()) {
      if (link.from === nodeId) link.dialled = false;
      if ((link.from !== nodeId && link.to !== nodeId) || !link.up) continue;
      this.#forget(link);
      const { epoch } = link;
      const least = this.#profile.delayMicrosMin ?? 0;
      this.#scheduler.after(silently ? silenceMicros : least + this.#prng.below(1_000), () => {
        if (link.epoch !== epoch || !link.up) return;
        this.#break(link);
        if (!silently) this.#refuseRedial(link);
      });
    }
  }

  /** Returns when `to` last received a packet from `from`. Idle connections carry pings. */
  heardAtMicros(from: number, to: number): number | undefined {
    const link = this.#link(from, to);
    const back = this.#link(to, from);
    const answersPings = back.up && !(back.blocked && back.sparesReverse) && !blocksAll(link);
    if (((link.up && !link.blocked) || answersPings) && this.#port.isActive(from)) {
      link.heardAtMicros = this.#scheduler.nowMicros;
    }
    return link.heardAtMicros;
  }

  /** Returns whether packets currently get through in both directions. */
  isOpen(from: number, to: number): boolean {
    return !this.#link(from, to).blocked && !this.#link(to, from).blocked;
  }

  sendFrame(from: number, to: number, frame: Frame): void {
    const link = this.#link(from, to);
    // Frames to a node that is no longer a peer have no connection, and are dropped.
    if (!link.dialled || (!link.up && this.#dialMicros.get(from))) return;
    const { lossOneIn, duplicateOneIn, holdBackOneIn } = this.#profile;
    if (link.blocked || this.#happens(lossOneIn)) {
      this.lostCount += 1;
      if (!link.blocked) this.#noteFlaw(0);
      return;
    }
    const copies = this.#happens(duplicateOneIn) ? 2 : 1;
    if (copies === 2) this.duplicateCount += 1;
    for (let copy = 0; copy < copies; copy += 1) {
      const late = this.#happens(holdBackOneIn) ? this.#prng.below(holdBackMicrosMax) : 0;
      this.#scheduler.after(this.#delay(late), () => {
        if (!link.blocked && this.#port.isUp(to)) this.#port.receiveFrame(to, from, frame);
      });
    }
  }

  /** Returns whether the nodes are connected. */
  isUp(from: number, to: number): boolean {
    return this.#link(from, to).up;
  }

  /** Returns whether the open links have delivered every packet quickly since then. */
  wasFlawlessSince(sinceMicros: number): boolean {
    return this.#flawedUntilMicros < sinceMicros;
  }

  /** Returns false if the nodes aren't connected, or the queue for replies is full. */
  sendStream(from: number, to: number, packet: OpaquePacket): boolean {
    const link = this.#link(from, to);
    if (!link.up) return false;
    if (packet.kind === 'reply') {
      const { nowMicros } = this.#scheduler;
      const { length } = packet.body;
      const queuedMicros = Math.max(0, link.repliesSentAtMicros - nowMicros);
      // As in `SendQueue`.
      const isLarge = length > limits.smallReplyBytes;
      const bytesMax = isLarge ? limits.peerLargeReplyQueueBytesMax : limits.peerReplyQueueBytesMax;
      if (queuedMicros > 0 && queuedMicros * replyBytesPerMicro + length > bytesMax) return false;
      link.repliesSentAtMicros = nowMicros + queuedMicros + Math.floor(length / replyBytesPerMicro);
      link.streamAtMicros = Math.max(link.streamAtMicros, link.repliesSentAtMicros);
    }
    this.#port.sentStream(packet);
    link.packets.push(packet);
    this.#scheduleArrival(link);
    return true;
  }

  /** Makes the dials of a node take longer, as a slow name server does. */
  delayDials(nodeId: number, micros: number): void {
    this.#dialMicros.set(nodeId, micros);
  }

  /**
   * Blocks one direction until `unblock`: all packets, or only the connection that `from` dials, as
   * a firewall rule for a port does.
   */
  block(from: number, to: number, scope: 'packets' | 'connection' = 'packets'): void {
    const link = this.#link(from, to);
    if (link.blocked) return;
    link.blocked = true;
    link.sparesReverse = scope === 'connection';
    const { epoch } = link;
    this.#scheduler.after(silenceMicros, () => {
      if (!link.blocked || link.epoch !== epoch) return;
      this.#break(link);
      // The connection in the other direction breaks too, because its TCP ACKs are blocked.
      if (blocksAll(link)) this.reset(to, from);
    });
  }

  unblock(from: number, to: number): void {
    const link = this.#link(from, to);
    if (!link.blocked) return;
    link.blocked = false;
    for (; link.heldCount > 0; link.heldCount -= 1) this.#scheduleArrival(link);
    if (!link.up) this.#connectLater(link);
  }

  /** Resets the connection from one node to another. It is then re-established. */
  reset(from: number, to: number): void {
    const link = this.#link(from, to);
    if (link.up) this.#break(link);
  }

  /**
   * Closes all connections of a live node and refuses new ones for a moment, as a proxy does while
   * it restarts. To the peers, this looks like a crash.
   */
  restartProxy(nodeId: number): void {
    for (const link of this.#links.values()) {
      if ((link.from !== nodeId && link.to !== nodeId) || !link.up) continue;
      this.#break(link);
      this.#refuseRedial(link);
    }
  }

  /** Ends all faults. From now on, packets arrive once, in order and quickly. */
  heal(): void {
    this.#profile = { delayMicrosMax: 300, lossOneIn: 0, duplicateOneIn: 0, holdBackOneIn: 0 };
    this.#dialMicros.clear();
    for (const link of this.#links.values()) this.unblock(link.from, link.to);
  }

  #scheduleArrival(link: Link): void {
    if (link.blocked) {
      link.heldCount += 1;
      return;
    }
    const { epoch } = link;
    const earliest = Math.max(link.streamAtMicros + 1, this.#scheduler.nowMicros + this.#delay());
    link.streamAtMicros = earliest;
    this.#scheduler.after(earliest - this.#scheduler.nowMicros, () => {
      if (link.epoch !== epoch) return;
      if (link.blocked) return this.#scheduleArrival(link);
      const packet = link.packets.shift();
      if (packet && this.#port.isUp(link.to)) this.#port.receiveStream(link.to, link.from, packet);
    });
  }

  #break(link: Link): void {
    const was = link.up;
    link.up = false;
    this.#forget(link);
    if (was) this.#port.linkChanged(link.from, link.to, false);
    this.#connectLater(link);
  }

  #refuseRedial(link: Link): void {
    this.#scheduler.after(this.#delay() + this.#delay(), () => {
      const { from, to, dialled, up } = link;
      if (dialled && !up && this.isOpen(from, to)) this.#port.dialRefused(from, to);
    });
  }

  #forget(link: Link): void {
    link.epoch += 1;
    link.repliesSentAtMicros = 0;
    link.packets = [];
    link.heldCount = 0;
  }

  #connectLater(link: Link): void {
    if (link.up || !link.dialled) return;
    const { least, most } = reconnectMicros;
    const { epoch } = link;
    const micros = this.#prng.between(least, most) + (this.#dialMicros.get(link.from) ?? 0);
    this.#scheduler.after(micros, () => {
      if (link.up || link.epoch !== epoch || !link.dialled) return;
      const { from, to } = link;
      const back = this.#link(to, from);
      const reachable = !link.blocked && !blocksAll(back);
      const active = this.#port.isActive(from) && this.#port.isActive(to);
      if (!reachable || !active || !this.#port.shakeHands(from, to)) {
        return this.#connectLater(link);
      }
      link.up = true;
      link.streamAtMicros = this.#scheduler.nowMicros;
      this.#port.linkChanged(from, to, true);
    });
  }

  #happens(oneIn: number): boolean {
    return oneIn > 0 && this.#prng.oneIn(oneIn);
  }

  #delay(heldMicros = 0): number {
    const { delayMicrosMin: least = 50, delayMicrosMax: most } = this.#profile;
    // Most packets are fast and a few are slow, as on a real network.
    const micros = heldMicros + this.#prng.below(this.#prng.oneIn(4) ? most : most >> 3);
    if (micros > quickMicrosMax) this.#noteFlaw(least + micros);
    return least + micros;
  }

  #noteFlaw(micros: number): void {
    this.#flawedUntilMicros = Math.max(this.#flawedUntilMicros, this.#scheduler.nowMicros + micros);
  }

  #link(from: number, to: number): Link {
    const key = from * 1_000 + to;
    const known = this.#links.get(key);
    if (known !== undefined) return known;
    const link: Link = {
      from,
      to,
      dialled: false,
      blocked: false,
      sparesReverse: false,
      up: false,
      epoch: 0,
      streamAtMicros: 0,
      packets: [],
      heldCount: 0,
      repliesSentAtMicros: 0,
      heardAtMicros: undefined,
    };
    this.#links.set(key, link);
    return link;
  }
}

function blocksAll({ blocked, sparesReverse }: Link): boolean {
  return blocked && !sparesReverse;
}
