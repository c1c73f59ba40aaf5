import { randomBytes } from 'node:crypto';
import { connect, isIP, type Socket } from 'node:net';
import { performance } from 'node:perf_hooks';
import type { Duplex } from 'node:stream';
import { connect as connectTls, TLSSocket } from 'node:tls';
import { ByteWriter } from '../base/byte-codec.ts';
import { assertNever, FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { LineLimiter } from '../base/line-limiter.ts';
import { CrashDetector } from './crash-detector.ts';
import {
  AcceptorHandshake,
  type AcceptorOptions,
  DiallerHandshake,
  type HandshakeOptions,
  type HandshakeStep,
  isLoopbackAddress,
  nonceBytes,
  type Peer,
  type PeerAddress,
  type PeerHost,
  parsePeerAddress,
  type ReceivedRefusal,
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
import { PacketPieces, PeerConnection, PeerCounts } from './peer-connection.ts';
import { SendQueue } from './send-queue.ts';
import type { LinkTimings, LogLevel, TransportEvents, TransportOptions } from './types.ts';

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

/** How a dialled connection ended. */
interface Ending {
  /** Whether the peer or the network closed it. */
  readonly isLost: boolean;
  readonly wasRefused: () => boolean;
}

/** How often the round trip to a peer is measured. */
const probeMs = 4_000;

/**
 * The link on which this node sends packets to one peer. It reconnects until it is closed. The peer
 * sends only acknowledgements and pings on it.
 */
export class DialledLink {
  readonly peer: PeerAddress;
  readonly #context: LinkContext;
  #connection: PeerConnection | undefined;
  #established: Established | undefined;
  #dialAtMs = 0;
  #backoffMs: number;
  #closed = false;
  /** The number of attempts that failed because the peer didn't know the secret. */
  #refusedSecretCount = 0;
  /** Whether to dial without TLS, because the peer didn't complete the last TLS handshake. */
  #skipsTls = false;
  /** The state of the link according to the log. */
  #loggedState: 'up' | 'down' | undefined;

  constructor(peer: PeerAddress, context: LinkContext) {
    this.peer = peer;
    this.#context = context;
    this.#backoffMs = context.timings.backoffMsMin;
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

  /** Dials without waiting for the backoff, because the peer is known to be reachable. */
  redialNow(): void {
    this.#backoffMs = this.#context.timings.backoffMsMin;
    this.#dialAtMs = 0;
    this.maybeDial(this.#context.monotonicMs());
  }

  maybeDial(nowMs: number): void {
    if (this.#closed || this.#connection !== undefined || nowMs < this.#dialAtMs) return;
    this.#dial();
  }

  /** Called several times per second to dial, to send pings and to detect timeouts. */
  sweep(nowMs: number, mayTimeOut: boolean): void {
    this.maybeDial(nowMs);
    const connection = this.#connection;
    if (connection === undefined) return;
    const { handshakeMs, silenceMs, pingMs } = this.#context.timings;
    if (this.#established !== undefined) {
      maybeProbe(this.#established, nowMs);
      connection.maybePing(nowMs, pingMs);
      const silent = mayTimeOut && nowMs - connection.lastReceivedAtMs > silenceMs;
      if (silent) connection.end(`no data received for ${silenceMs} ms`);
    } else if (mayTimeOut && nowMs - connection.startedAtMs > handshakeMs) {
      connection.end(`no handshake within ${handshakeMs} ms`);
    }
  }

  /** Stops dialling. Packets in the queue are still sent, and `onLink` reports the link as down. */
  close(): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#established?.queue.flush();
    const connection = this.#connection;
    const wasUp = this.up;
    this.#connection = undefined;
    this.#established = undefined;
    if (!wasUp) return connection?.end('the node is no longer a peer');
    connection?.finish();
    this.#context.events.onLink(this.peer.nodeId, 'down');
  }

  #dial(): void {
    const { host, port } = parsePeerAddress(this.peer.address);
    if (!this.#context.hasSecret && isIP(host) !== 0 && !isLoopbackAddress(host)) {
      return this.#failed('connections to other machines need a cluster secret');
    }
    const socket = this.#connect({ host, port });
    const wasRefused = watchRefusal(socket);
    const handshake = new DiallerHandshake({
      ...this.#context.newHandshake(this.#refusedSecretCount),
      keyingMaterial: keyingMaterialOf(socket),
      expectedNodeId: this.peer.nodeId,
    });
    const connection: PeerConnection = new PeerConnection(socket, {
      monotonicMs: this.#context.monotonicMs,
      counts: this.#context.counts,
      onHeard: (nowMs) => this.#heard(nowMs),
      onFrame: (body) => this.#receive(connection, handshake, body),
      onEnd: (reason, isLost) => this.#ended(connection, reason, { isLost, wasRefused }),
    });
    this.#connection = connection;
    if (!this.#context.hasSecret) refuseForeignAddress(socket, connection);
    // The socket buffers the greeting until it is connected.
    connection.send(handshake.start());
  }

  #connect(address: PeerHost): Socket {
    const { tls } = this.#context;
    const skipsTls = this.#skipsTls;
    this.#skipsTls = false;
    if (tls === undefined || skipsTls) return connect({ ...address, noDelay: true });
    const socket = connectTls({
      ...address,
      secureContext: tls.certificates.context,
      // The cluster secret identifies the peer; see `handshake.ts`.
      checkServerIdentity: () => undefined,
    });
    socket.setNoDelay(true);
    if (tls.allowsPlain) {
      socket.once('connect', () => {
        this.#skipsTls = true;
      });
      socket.once('secureConnect', () => {
        this.#skipsTls = false;
      });
    }
    return socket;
  }

  #heard(nowMs: number): void {
    if (this.up) this.#context.heard(this.peer.nodeId, nowMs);
  }

  #receive(connection: PeerConnection, handshake: DiallerHandshake, body: Buffer): void {
    if (connection !== this.#connection) return;
    if (this.#established !== undefined) return this.#receiveItems(this.#established, body);
    const step = connection.decode(() => handshake.receive(body));
    if (step !== undefined) this.#take(connection, step);
  }

  #take(connection: PeerConnection, step: HandshakeStep): void {
    switch (step.kind) {
      case 'answer':
        return connection.send(step.send);
      case 'invalid':
        return connection.end(step.text);
      case 'refused':
        return this.#refused(connection, step.refusal);
      case 'done': {
        const { nodeId, address } = this.peer;
        const refusal = this.#context.checkDialled(step.peer, nodeId, address);
        if (refusal === undefined) return this.#establish(connection, step.peer);
        return this.#refused(connection, { ...refusal, proven: false });
      }
      default:
        return assertNever(step);
    }
  }

  #establish(connection: PeerConnection, { hello, instance }: Peer): void {
    connection.handshakeDone();
    const probe = { atMs: Number.NEGATIVE_INFINITY, sentBytes: 0, isAnswered: true };
    this.#established = { connection, queue: new SendQueue(connection), probe };
    this.#backoffMs = this.#context.timings.backoffMsMin;
    this.#heard(this.#context.monotonicMs());
    this.#logUp();
    this.#context.crashes.linkUp(this.peer.nodeId, instance, 'dialled');
    this.#context.events.onLink(this.peer.nodeId, 'up', hello);
  }

  /**
   * Logs that the link is up, unless the log already says so. The limiter must not suppress this
   * line, because it ends a problem. It limits the lines that report the problem.
   */
  #logUp(): void {
    if (this.#loggedState === 'up') return;
    this.#loggedState = 'up';
    this.#context.logAlways('info', this.#name, 'link to a peer is up');
  }

  #receiveItems({ connection, queue, probe }: Established, body: Buffer): void {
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

  #refused(connection: PeerConnection, refusal: ReceivedRefusal): void {
    if (refusal.code === refusalCodes.secret) {
      this.#refusedSecretCount += 1;
      // The peer may know the other secret.
      if (this.#refusedSecretCount % this.#context.secretCount !== 0) {
        return connection.end(refusal.text);
      }
    }
    this.#context.log(
      'warn',
      this.#name,
      `a peer refused this node: ${refusal.code}`,
      refusal.text,
    );
    connection.end(refusal.text);
    this.#context.events.onRefused(this.peer.nodeId, refusal);
  }

  #ended(connection: PeerConnection, reason: string, { isLost, wasRefused }: Ending): void {
    if (connection !== this.#connection) return;
    const wasUp = this.up;
    this.#connection = undefined;
    this.#established = undefined;
    this.#failed(reason);
    const { crashes, events, monotonicMs, timings } = this.#context;
    if (!wasUp) return crashes.dialFailed(this.peer.nodeId, isLost && wasRefused());
    events.onLink(this.peer.nodeId, 'down');
    // Find out at once whether the peer has crashed, unless its connections keep closing.
    if (isLost && monotonicMs() - connection.startedAtMs >= timings.pingMs) this.redialNow();
  }

  /** Schedules the next attempt, with jitter so that nodes don't dial each other in lockstep. */
  #failed(reason: string): void {
    const { monotonicMs, timings } = this.#context;
    this.#dialAtMs = monotonicMs() + this.#backoffMs * (0.5 + Math.random() / 2);
    this.#backoffMs = Math.min(this.#backoffMs * 2, timings.backoffMsMax);
    const isLogged = this.#context.log('info', this.#name, 'link to a peer is down', reason);
    if (isLogged) this.#loggedState = 'down';
  }

  get #name(): string {
    return `${this.peer.nodeId}=${this.peer.address}`;
  }
}

/**
 * Returns a function that reports whether the socket closed without any sign of a live peer: the
 * port refused it, or a proxy accepted and closed it. A TLS error is such a sign.
 */
function watchRefusal(socket: Socket): () => boolean {
  let isRefused = true;
  const answered = (): void => {
    isRefused = false;
  };
  socket.once('data', answered).once('secureConnect', answered);
  socket.once('error', ({ code = '' }: NodeJS.ErrnoException) => {
    isRefused &&= refusalErrors.has(code);
  });
  return () => isRefused;
}

/** A container that has ended takes its address and host name with it. */
const refusalErrors = new Set(['ECONNREFUSED', 'ECONNRESET', 'EPIPE', 'EHOSTUNREACH', 'ENOTFOUND']);

/** Returns the channel binding of a TLS connection (RFC 9266). */
function keyingMaterialOf(stream: Duplex): HandshakeOptions['keyingMaterial'] {
  if (!(stream instanceof TLSSocket)) return undefined;
  return () => stream.exportKeyingMaterial(32, 'EXPORTER-Channel-Binding', Buffer.alloc(0));
}

function maybeProbe(established: Established, nowMs: number): void {
  const { connection, queue, probe } = established;
  if (nowMs - probe.atMs < probeMs) return;
  established.probe = { atMs: nowMs, sentBytes: queue.sentBytes, isAnswered: false };
  connection.ping();
}

/** Closes the connection if the host name resolves to another machine. */
function refuseForeignAddress(socket: Socket, connection: PeerConnection): void {
  socket.on('lookup', (_failure, address) => {
    if (address === undefined || isLoopbackAddress(address)) return;
    connection.end(`connecting to ${address} on another machine needs a cluster secret`);
  });
}

const defaultTimings: LinkTimings = {
  handshakeMs: limits.peerHandshakeMs,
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
  newHandshake(attempt = 0): HandshakeOptions & Pick<AcceptorOptions, 'otherSecrets'> {
    const at = attempt % this.#secrets.length;
    const rotated = [...this.#secrets.slice(at), ...this.#secrets.slice(0, at)];
    const [secret = Buffer.alloc(0), ...otherSecrets] = rotated;
    return {
      secret,
      otherSecrets,
      hello: this.#options.hello(),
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
    const suppressed = this.#limiter.admit(peer, reason);
    if (suppressed === undefined) return false;
    const details: Record<string, unknown> = { peer };
    if (detail !== undefined) details.detail = detail;
    if (suppressed > 0) details.suppressed = suppressed;
    this.#options.log(level, reason, details);
    return true;
  }

  /** Logs a line that the limiter must not suppress. The caller limits its number. */
  logAlways(level: LogLevel, peer: string, reason: string): void {
    this.#options.log(level, reason, { peer });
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
  readonly #onPeerHeard: (nodeId: number) => void;
  /** Connections that haven't completed their handshake, oldest first. */
  readonly #pendingHandshakes = new Set<IncomingLink>();
  readonly #established = new Map<number, IncomingLink>();

  /** @param onPeerHeard called when a peer has connected, which shows that it is reachable */
  constructor(context: LinkContext, onPeerHeard: (nodeId: number) => void) {
    this.#context = context;
    this.#onPeerHeard = onPeerHeard;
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
    for (const link of this.#pendingHandshakes) link.sweep(nowMs, mayTimeOut);
    for (const link of this.#established.values()) link.sweep(nowMs, mayTimeOut);
  }

  /** Closes the link from a node, if there is one. */
  end(nodeId: number, reason: string): void {
    this.#established.get(nodeId)?.end(reason);
  }

  close(): void {
    for (const link of this.#pendingHandshakes) link.end('this node is stopping');
    for (const link of this.#established.values()) link.end('this node is stopping');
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
    this.#onPeerHeard(hello.nodeId);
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

  get heardAtMs(): number {
    return this.#connection.lastReceivedAtMs;
  }

  sweep(nowMs: number, mayTimeOut: boolean): void {
    const { handshakeMs, silenceMs, pingMs } = this.#options.context.timings;
    const { lastReceivedAtMs: heardAtMs, startedAtMs } = this.#connection;
    if (this.#peer !== undefined) {
      this.#connection.maybePing(nowMs, pingMs);
      if (mayTimeOut && nowMs - heardAtMs > silenceMs) {
        this.end(`no data received for ${silenceMs} ms`);
      }
    } else if (mayTimeOut && nowMs - startedAtMs > handshakeMs) {
      this.end(`no handshake within ${handshakeMs} ms`);
    }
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
          step.refusal.isTemporary === true ? 'info' : 'warn',
          `refused a peer: ${step.refusal.code}`,
          step.refusal.text,
        );
        if (step.send !== undefined) this.#connection.send(step.send);
        return this.#connection.finish();
      case 'done':
        if (step.send !== undefined) this.#connection.send(step.send);
        this.#connection.handshakeDone();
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
