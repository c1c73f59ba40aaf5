import { randomBytes } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import type { Duplex } from 'node:stream';
import { ByteWriter } from '../base/byte-codec.ts';
import { assertNever, FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { LineLimiter } from '../base/line-limiter.ts';
import type { LogLevel } from '../base/log.ts';
import { type HostNames, hostNames } from '../dial/host-name.ts';
import { CrashDetector } from './crash-detector.ts';
import { Dialler } from './dialler.ts';
import { GrowingDeadline } from './growing-deadline.ts';
import {
  AcceptorHandshake,
  type AcceptorOptions,
  type HandshakeStep,
  nonceBytes,
  type Peer,
  type PeerAddress,
  type Refusal,
  refusalCodes,
} from './handshake.ts';
import {
  decodeItems,
  type Item,
  type Lane,
  laneOf,
  lanes,
  type Packet,
  writeReceived,
} from './packet.ts';
import { keyingMaterialOf, PacketPieces, PeerConnection, PeerCounts } from './peer-connection.ts';
import { SendQueue } from './send-queue.ts';
import type { LinkTimings, TransportEvents, TransportOptions } from './types.ts';

/** An established connection, with the packets that wait to be sent on it. */
interface Established {
  readonly connection: PeerConnection;
  readonly queue: SendQueue;
  /**
   * The latest probe. The peer replies to it with an acknowledgement of all bytes that were sent
   * before it.
   */
  probe: { readonly atMs: number; readonly sentBytes: number; isAnswered: boolean };
}

/** How often the round trip to a peer is measured. */
const probeMs = 4_000;

/**
 * The link on which this node sends packets to one peer. It reconnects until it is closed. The peer
 * sends only acknowledgements and pings on it.
 */
export class DialledLink {
  readonly peer: PeerAddress;
  readonly dialler: Dialler;
  readonly #context: LinkContext;
  /**
   * How long the peer may be silent while much data is in flight. On a thin link, that data fills
   * the routers' queues and holds up the peer's pings. A large packet starts again on each
   * connection, so with a fixed limit it would never arrive.
   */
  readonly #busySilence: GrowingDeadline;
  #established: Established | undefined;

  constructor(peer: PeerAddress, context: LinkContext) {
    this.peer = peer;
    this.#context = context;
    const { silenceMs, deadlineMsMax } = context.timings;
    this.#busySilence = new GrowingDeadline({ msMin: silenceMs, msMax: deadlineMsMax });
    this.dialler = new Dialler(peer, context, {
      onConnected: (connection, answered) => this.#establish(connection, answered),
      onHeard: (nowMs) => this.#heard(nowMs),
      onFrame: (body) => this.#receiveItems(body),
      onEnd: () => this.#down(),
    });
  }

  get up(): boolean {
    return this.#established !== undefined;
  }

  send(packet: Packet): boolean {
    return this.#established?.queue.offer(packet) ?? false;
  }

  flush(): void {
    this.#established?.queue.flush();
  }

  /** See `Dialler.redialNow`. */
  redialNow(seenAddress?: string): void {
    this.dialler.redialNow(seenAddress);
  }

  /** Called several times per second to dial, to send pings and to detect timeouts. */
  sweep(nowMs: number, mayTimeOut: boolean): void {
    this.dialler.sweep(nowMs, mayTimeOut);
    if (this.#established === undefined) return;
    const { connection, queue } = this.#established;
    const { silenceMs, pingMs } = this.#context.timings;
    maybeProbe(this.#established, nowMs);
    connection.maybePing(nowMs, pingMs);
    const isBusy = queue.unconfirmedBytes >= confirmedBytesMin;
    if (!isBusy) this.#busySilence.maybeReset(nowMs);
    if (mayTimeOut) connection.endIfSilent(nowMs, isBusy ? this.#busySilence.ms : silenceMs);
    if (isBusy && connection.ended) this.#busySilence.grow(nowMs);
  }

  /** Stops dialling. Packets in the queue are still sent, and `onLink` reports the link as down. */
  close(): void {
    this.#established?.queue.flush();
    this.dialler.close();
    if (this.#established === undefined) return;
    this.#established.connection.finish();
    this.#down();
  }

  #heard(nowMs: number): void {
    if (this.up) this.#context.heard(this.peer.nodeId, nowMs);
  }

  #establish(connection: PeerConnection, { hello, instance }: Peer): void {
    connection.handshakeDone();
    const probe = { atMs: Number.NEGATIVE_INFINITY, sentBytes: 0, isAnswered: true };
    this.#established = { connection, queue: new SendQueue(connection), probe };
    this.#heard(this.#context.monotonicMs());
    this.#context.crashes.linkUp(this.peer.nodeId, instance, 'dialled');
    this.#context.events.onLink(this.peer.nodeId, 'up', hello);
  }

  #receiveItems(body: Buffer): void {
    if (this.#established === undefined) return;
    const { connection, queue, probe } = this.#established;
    const items = connection.decode(() => decodeItems(body));
    for (const item of items ?? []) {
      const valid = item.kind === 'received' && queue.acknowledge(item.byteCounts);
      if (!valid) return connection.end('packet not allowed in this direction');
      const { ordered, bulk } = item.byteCounts;
      if (probe.isAnswered || ordered + bulk < probe.sentBytes) continue;
      probe.isAnswered = true;
      const { counts } = this.#context;
      counts.addRoundTrip(this.peer.nodeId, connection.lastReceivedAtMs - probe.atMs);
    }
    if (items === undefined || items.length === 0) return;
    queue.flush();
    if (queue.takeWritable()) this.#context.events.onWritable?.(this.peer.nodeId);
  }

  #down(): void {
    this.#established = undefined;
    this.#context.events.onLink(this.peer.nodeId, 'down');
  }
}

function maybeProbe(established: Established, nowMs: number): void {
  const { connection, queue, probe } = established;
  if (nowMs - probe.atMs < probeMs) return;
  established.probe = { atMs: nowMs, sentBytes: queue.sentBytes, isAnswered: false };
  connection.ping();
}

const defaultTimings: LinkTimings = {
  redialMs: limits.peerHandshakeMs,
  handshakeMs: limits.peerDeadlineMsMin,
  deadlineMsMax: limits.peerDeadlineMsMax,
  silenceMs: limits.peerTimeoutMs,
  pingMs: limits.peerPingMs,
  backoffMsMin: limits.peerBackoffMsMin,
  backoffMsMax: limits.peerBackoffMsMax,
};

/** Settings and state that all links of a node share. */
export class LinkContext {
  readonly counts = new PeerCounts();
  readonly crashes: CrashDetector;
  readonly events: TransportEvents;
  readonly timings: LinkTimings;
  readonly monotonicMs: () => number;
  readonly hasSecret: boolean;
  readonly hostNames: HostNames;
  readonly tls: TransportOptions['tls'];
  readonly #options: TransportOptions;
  readonly #secrets: readonly Buffer[];
  readonly #instance = randomBytes(16).toString('hex');
  readonly #limiter: LineLimiter;
  readonly #heardAtMs = new Map<number, number>();

  constructor(options: TransportOptions) {
    this.events = options;
    this.timings = { ...defaultTimings, ...options.timings };
    this.monotonicMs = options.monotonicMs ?? (() => performance.now());
    this.crashes = new CrashDetector({
      monotonicMs: this.monotonicMs,
      onCrashed: (nodeId) => options.onCrashed?.(nodeId),
    });
    this.hasSecret = options.secret !== undefined;
    this.hostNames = options.hostNames ?? hostNames;
    this.#options = options;
    this.tls = options.tls;
    this.#secrets = (options.secret ?? Buffer.alloc(0))
      .toString('latin1')
      .split('\n')
      .map((line) => Buffer.from(line, 'latin1'));
    this.#limiter = new LineLimiter(this.monotonicMs);
  }

  get secretCount(): number {
    return this.#secrets.length;
  }

  /**
   * Returns the options for a new handshake.
   *
   * @param attempt selects the secret for dialling; an acceptor accepts all of them
   */
  newHandshake(attempt = 0): Omit<AcceptorOptions, 'check'> {
    const at = attempt % this.#secrets.length;
    const rotated = [...this.#secrets.slice(at), ...this.#secrets.slice(0, at)];
    const [secret = Buffer.alloc(0), ...otherSecrets] = rotated;
    return {
      secret,
      otherSecrets,
      checkCluster: this.#options.checkCluster,
      hello: () => this.#options.hello(),
      instance: this.#instance,
      nonce: randomBytes(nonceBytes),
    };
  }

  /** Returns the reason to refuse a link to the node that answered, or undefined to accept it. */
  checkDialled({ hello }: Peer, nodeId: number, address: string): Refusal | undefined {
    if (hello.nodeId !== nodeId) {
      const text = `expected node ${nodeId} at ${address}, found node ${hello.nodeId}`;
      return { code: refusalCodes.otherNode, text };
    }
    return this.#options.accept(hello, 'dialled');
  }

  /** Like `checkDialled`, but for a node that dialled this one. */
  checkIncoming({ hello }: Peer): Refusal | undefined {
    if (hello.nodeId === this.#options.hello().nodeId) {
      const text = `both nodes have the id ${hello.nodeId}`;
      return { code: refusalCodes.nodeIdInUse, text };
    }
    return this.#options.accept(hello, 'incoming');
  }

  heard(nodeId: number, nowMs: number): void {
    if (!this.#heardAtMs.has(nodeId)) this.#forgetOldest();
    this.#heardAtMs.set(nodeId, nowMs);
  }

  lastHeardMs(nodeId: number): number | undefined {
    return this.#heardAtMs.get(nodeId);
  }

  /**
   * Logs a line unless the limiter suppresses it as a repetition. Returns whether it was logged.
   */
  log(level: LogLevel, peer: string, reason: string, detail?: string): boolean {
    const details = this.#admitLine(peer, reason, detail);
    if (details !== undefined) this.#options.log(reason, details, level);
    return details !== undefined;
  }

  /** Like `log`, for the lines of `TransportOptions.logDelay`. */
  logDelay(level: LogLevel, peer: string, reason: string, detail: string): void {
    const { log, logDelay = log } = this.#options;
    const details = this.#admitLine(peer, reason, detail);
    if (details !== undefined) logDelay(reason, details, level);
  }

  /** Logs a line that the limiter must not suppress. The caller limits its number. */
  logAlways(level: LogLevel, peer: string, reason: string): void {
    this.#options.log(reason, { peer }, level);
  }

  /** Returns the details of a log line, unless it is a repetition. */
  #admitLine(peer: string, reason: string, detail: string | undefined): object | undefined {
    const suppressed = this.#limiter.admit(peer, reason);
    if (suppressed === undefined) return undefined;
    return { peer, ...(detail !== undefined && { detail }), ...(suppressed > 0 && { suppressed }) };
  }

  /** Limits the size of the map, because former peers stay in it. */
  #forgetOldest(): void {
    if (this.#heardAtMs.size < 4 * limits.peerCountMax) return;
    for (const nodeId of this.#heardAtMs.keys()) {
      this.#heardAtMs.delete(nodeId);
      return;
    }
  }
}

/** A peer counts as alive if it has sent something this recently. One ping may be late. */
const aliveMs = 2 * limits.peerPingMs;

/**
 * The connections that other nodes opened: at most one per peer, and those still in a handshake.
 */
export class IncomingLinks {
  readonly #context: LinkContext;
  readonly #onPeerHeard: (nodeId: number, from: string) => void;
  /** Connections that haven't completed their handshake, oldest first. */
  readonly #pendingHandshakes = new Set<IncomingLink>();
  readonly #established = new Map<number, IncomingLink>();
  /** The time that a handshake may take. */
  readonly #deadline: GrowingDeadline;

  /** @param onPeerHeard called when a peer has connected, which shows that it is reachable */
  constructor(context: LinkContext, onPeerHeard: (nodeId: number, from: string) => void) {
    this.#context = context;
    this.#onPeerHeard = onPeerHeard;
    const { handshakeMs, deadlineMsMax } = context.timings;
    this.#deadline = new GrowingDeadline({ msMin: handshakeMs, msMax: deadlineMsMax });
  }

  add(stream: Duplex, from: string): void {
    for (const oldest of this.#pendingHandshakes) {
      if (this.#pendingHandshakes.size < limits.peerHandshakeCountMax) break;
      oldest.end('too many connections without a handshake');
    }
    const link = new IncomingLink(stream, {
      context: this.#context,
      from,
      check: (peer) => this.#check(peer),
      onEstablished: (established, peer) => this.#establish(established, peer),
      onEnded: (ended) => this.#ended(ended),
    });
    this.#pendingHandshakes.add(link);
  }

  sweep(nowMs: number, mayTimeOut: boolean): void {
    if (mayTimeOut) this.#endOverdueHandshakes(nowMs);
    for (const link of this.#established.values()) link.sweep(nowMs, mayTimeOut);
  }

  has(nodeId: number): boolean {
    return this.#established.has(nodeId);
  }

  /** Closes the link from a node, if there is one. */
  end(nodeId: number, reason: string): void {
    this.#established.get(nodeId)?.end(reason);
  }

  close(): void {
    for (const link of this.#pendingHandshakes) link.end('this node is stopping');
    for (const link of this.#established.values()) link.end('this node is stopping');
  }

  #endOverdueHandshakes(nowMs: number): void {
    this.#deadline.maybeReset(nowMs);
    const { ms } = this.#deadline;
    const late = [...this.#pendingHandshakes].filter((link) => nowMs - link.startedAtMs > ms);
    for (const link of late) link.end(`no handshake within ${ms} ms`);
    if (late.length > 0) this.#deadline.grow(nowMs);
  }

  /**
   * A process that reconnects replaces its old connection, which may be half open. A different
   * process with the same node id is refused while the first one is alive.
   */
  #check(peer: Peer): Refusal | undefined {
    const { nodeId } = peer.hello;
    const link = this.#established.get(nodeId);
    const isOther = link?.peer?.instance !== peer.instance;
    if (link !== undefined && isOther) {
      const silentMs = this.#context.monotonicMs() - link.heardAtMs;
      const text = `another node with the id ${nodeId} is already connected from ${link.from}`;
      if (silentMs < aliveMs) return { code: refusalCodes.nodeIdInUse, text };
    }
    if (link === undefined && this.#established.size >= limits.peerCountMax) {
      return {
        code: refusalCodes.tooManyPeers,
        text: `${limits.peerCountMax} peers are connected`,
      };
    }
    return this.#context.checkIncoming(peer);
  }

  #establish(link: IncomingLink, { hello, instance }: Peer): void {
    this.#pendingHandshakes.delete(link);
    // The handshake shows that the peer is alive, so the end of its old link is no sign of a crash.
    this.#context.crashes.dialFailed(hello.nodeId, false);
    this.#established.get(hello.nodeId)?.end('the peer has reconnected');
    this.#context.crashes.linkUp(hello.nodeId, instance, 'incoming');
    this.#established.set(hello.nodeId, link);
    this.#context.events.onIncoming?.(hello, 'up');
    this.#onPeerHeard(hello.nodeId, link.from);
  }

  #ended(link: IncomingLink): void {
    this.#pendingHandshakes.delete(link);
    const { peer } = link;
    if (peer === undefined || this.#established.get(peer.hello.nodeId) !== link) return;
    this.#established.delete(peer.hello.nodeId);
    this.#context.events.onIncoming?.(peer.hello, 'down');
    this.#context.crashes.incomingDown(peer.hello.nodeId);
  }
}

interface IncomingLinkOptions {
  readonly context: LinkContext;
  /** The remote address, for the log. */
  readonly from: string;
  check(peer: Peer): Refusal | undefined;
  /** Called after the handshake, before the first packet. */
  onEstablished(link: IncomingLink, peer: Peer): void;
  onEnded(link: IncomingLink): void;
}

/** A connection on which a peer sends packets to this node. */
class IncomingLink {
  readonly #options: IncomingLinkOptions;
  readonly #connection: PeerConnection;
  readonly #handshake: AcceptorHandshake;
  readonly #pieces = new PacketPieces();
  readonly #byteCounts: Record<Lane, number> = { ordered: 0, bulk: 0 };
  #unconfirmedBytes = 0;
  #peer: Peer | undefined;
  #refused = false;
  #decoding = false;

  constructor(stream: Duplex, options: IncomingLinkOptions) {
    const { context, check } = options;
    this.#options = options;
    this.#handshake = new AcceptorHandshake({
      ...context.newHandshake(),
      keyingMaterial: keyingMaterialOf(stream),
      check,
    });
    this.#connection = new PeerConnection(stream, {
      monotonicMs: context.monotonicMs,
      counts: context.counts,
      onHeard: (nowMs) => this.#heard(nowMs),
      onFrame: (body) => this.#receive(body),
      onEnd: (reason, isLost) => this.#ended(reason, isLost),
    });
  }

  /** The node at the other end; undefined during the handshake. */
  get peer(): Peer | undefined {
    return this.#peer;
  }

  get from(): string {
    return this.#options.from;
  }

  get startedAtMs(): number {
    return this.#connection.startedAtMs;
  }

  get heardAtMs(): number {
    return this.#connection.lastReceivedAtMs;
  }

  /** Pings the peer after the handshake, and closes the connection if the peer is silent. */
  sweep(nowMs: number, mayTimeOut: boolean): void {
    const { silenceMs, pingMs } = this.#options.context.timings;
    this.#connection.maybePing(nowMs, pingMs);
    if (mayTimeOut) this.#connection.endIfSilent(nowMs, silenceMs);
  }

  end(reason: string): void {
    this.#connection.end(reason);
  }

  #heard(nowMs: number): void {
    if (this.#peer !== undefined) this.#options.context.heard(this.#peer.hello.nodeId, nowMs);
  }

  #receive(body: Buffer): void {
    if (this.#peer !== undefined) return this.#receiveItems(this.#peer, body);
    const step = this.#connection.decode(() => this.#handshake.receive(body));
    if (step !== undefined) this.#take(step);
  }

  #take(step: HandshakeStep): void {
    switch (step.kind) {
      case 'answer':
        return this.#connection.send(step.send);
      case 'invalid':
        return this.end(step.text);
      case 'refused':
        this.#refused = true;
        this.#log(
          step.refusal.isTemporary === true ? 'debug' : 'warn',
          `refused a peer: ${step.refusal.code}`,
          step.refusal.text,
        );
        if (step.send !== undefined) this.#connection.send(step.send);
        return this.#connection.finish();
      case 'done':
        this.#connection.handshakeDone();
        if (step.send !== undefined) this.#connection.send(step.send);
        this.#peer = step.peer;
        this.#heard(this.#connection.lastReceivedAtMs);
        return this.#options.onEstablished(this, step.peer);
      default:
        return assertNever(step);
    }
  }

  /** Decodes the whole frame before it delivers any packet. */
  #receiveItems(peer: Peer, body: Buffer): void {
    const packets = this.#decode(() => this.#packetsOf(decodeItems(body)));
    if (packets === undefined) return;
    const { events } = this.#options.context;
    for (const packet of packets) {
      if (this.#connection.ended) return;
      // `onPacket` decodes the body. An invalid body closes the link, too.
      this.#decode(() => events.onPacket(peer.hello, packet));
    }
    if (this.#connection.ended) return;
    if (packets.length > 0) events.onFrameEnd(peer.hello);
    // The peer uses empty frames to measure the round trip.
    if (body.length === 0 || this.#unconfirmedBytes >= confirmedBytesMin) this.#confirm();
  }

  /** Like `PeerConnection.decode`, but makes `#ended` log invalid data. */
  #decode<Value>(decode: () => Value): Value | undefined {
    this.#decoding = true;
    const value = this.#connection.decode(decode);
    this.#decoding = false;
    return value;
  }

  #packetsOf(items: readonly Item[]): readonly Packet[] {
    const packets: Packet[] = [];
    for (const item of items) {
      if (item.kind === 'received') {
        throw new FencepostError('PEER_PROTOCOL', 'packet not allowed in this direction');
      }
      if (item.kind === 'piece') {
        this.#count(item.lane, item.bytes.length);
        const whole = this.#pieces.add(item);
        if (whole !== undefined) packets.push(whole);
        continue;
      }
      const { packet } = item;
      const lane = laneOf(packet);
      if (lane !== undefined && packet.kind !== 'raft') this.#count(lane, packet.body.length);
      packets.push(packet);
    }
    return packets;
  }

  #count(lane: Lane, byteCount: number): void {
    this.#byteCounts[lane] += byteCount;
    this.#unconfirmedBytes += byteCount;
  }

  #confirm(): void {
    this.#unconfirmedBytes = 0;
    const writer = new ByteWriter(32);
    writeReceived(writer, this.#byteCounts);
    this.#connection.send(writer.take());
  }

  #ended(reason: string, isLost: boolean): void {
    if (this.#peer === undefined && !this.#refused) {
      // Peers that start or stop interrupt their handshakes, and dial again.
      if (isLost) this.#log('debug', 'lost a connection to the peer port', reason);
      else this.#log('warn', 'closed a connection to the peer port: no valid handshake', reason);
    }
    if (this.#decoding) {
      this.#log('warn', 'invalid data from a peer, closing the connection', reason);
    }
    this.#options.onEnded(this);
  }

  /** Limits lines per host, because each connection has a different port. */
  #log(level: LogLevel, reason: string, detail: string): void {
    this.#options.context.log(level, this.#options.from, reason, detail);
  }
}

/** Data is acknowledged well before the sender has used up its window. */
const confirmedBytesMin = limits.peerWindowBytes / (2 * lanes.length);
