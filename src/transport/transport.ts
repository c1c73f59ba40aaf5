import { createServer, isIP, type Server, type Socket } from 'node:net';
import { isLoopbackAddress } from '../base/address.ts';
import { FencepostError, messageOf } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import type { Log } from '../base/log.ts';
import { lookUp, lookupClockMs } from '../dial/lookup.ts';
import { type PeerAddress, type PeerHost, parsePeerAddress } from './handshake.ts';
import { DialledLink, IncomingLinks, LinkContext } from './links.ts';
import { OpenPort } from './open-port.ts';
import type { Packet } from './packet.ts';
import type { PeerCounts } from './peer-connection.ts';
import { adoptSocket } from './socket-adoption.ts';
import { TlsAcceptor } from './tls-acceptor.ts';
import type {
  PeerTls,
  TlsReport,
  TransportEvents,
  TransportOptions,
  TransportPort,
} from './types.ts';

/**
 * Manages the links between this node and its peers. Each node dials every peer. It sends packets
 * only on connections that it dialled, and receives them on connections that its peers dialled. The
 * two directions between a pair of nodes therefore use separate connections and fail independently.
 */
export class Transport implements TransportPort {
  /** The address that the transport listens on. */
  readonly address: PeerHost;
  readonly #port: OpenPort;
  readonly #options: TransportOptions;
  readonly #context: LinkContext;
  readonly #dialled = new Map<number, DialledLink>();
  readonly #incoming: IncomingLinks;
  /** The TLS handshakes of connections that other nodes opened. */
  readonly #handshakes: TlsAcceptor | undefined;
  readonly #sweeper: NodeJS.Timeout;
  readonly #sweepMs: number;
  #sweptAtMs: number;
  #closed = false;

  /**
   * Listens on the peer port. Dialling starts with `setPeers`.
   *
   * @throws FencepostError `ADDRESS_IN_USE`, `ADDRESS_UNAVAILABLE` or `PEER_SECRET_MISSING`
   */
  static async open(options: TransportOptions): Promise<Transport> {
    if (options.openPort !== undefined) return new Transport(options, options.openPort);
    const { port } = options.listen;
    const host = await listenAddressOf(options);
    return new Transport(options, new OpenPort(await listening({ host, port })));
  }

  private constructor(options: TransportOptions, port: OpenPort) {
    this.#options = options;
    this.#port = port;
    this.address = addressOf(port.server);
    this.#context = new LinkContext({ ...options, ...this.#eventsWhileOpen(options) });
    this.#incoming = new IncomingLinks(this.#context, (nodeId, from) => {
      this.#dialled.get(nodeId)?.redialNow(from);
    });
    if (options.tls !== undefined) this.#handshakes = this.#createHandshakes(options.tls);
    this.#sweepMs = Math.max(1, this.#context.timings.pingMs / 2);
    this.#sweptAtMs = this.#context.monotonicMs();
    this.#sweeper = setInterval(() => this.#sweep(), this.#sweepMs);
    port.server.ref();
    port.serve((socket) => this.#accept(socket));
  }

  /**
   * Replaces the set of peers. Closes the links to removed peers, and dials peers that are new or
   * have a new address.
   */
  setPeers(peers: readonly PeerAddress[]): void {
    if (this.#closed) return;
    const wanted = new Map(this.#dialable(peers).map((peer) => [peer.nodeId, peer]));
    for (const [nodeId, link] of this.#dialled) {
      if (wanted.get(nodeId)?.address === link.peer.address) continue;
      this.#dialled.delete(nodeId);
      link.close();
      // The node can dial again; `accept` then decides whether it may connect.
      if (!wanted.has(nodeId)) this.#incoming.end(nodeId, 'the node is no longer a peer');
    }
    for (const [nodeId, peer] of wanted) {
      if (this.#dialled.has(nodeId)) continue;
      const link = new DialledLink(peer, this.#context);
      this.#dialled.set(nodeId, link);
      link.redialNow();
    }
  }

  /** See `CrashDetector.isStopped`. */
  isStopped(nodeId: number): boolean {
    return this.#context.crashes.isStopped(nodeId);
  }

  send(nodeId: number, packet: Packet): boolean {
    return this.#dialled.get(nodeId)?.send(packet) ?? false;
  }

  flush(): void {
    for (const link of this.#dialled.values()) link.flush();
  }

  lastHeardMs(nodeId: number): number | undefined {
    return this.#context.lastHeardMs(nodeId);
  }

  get counts(): PeerCounts {
    return this.#context.counts;
  }

  isUp(nodeId: number): boolean {
    return this.#dialled.get(nodeId)?.up ?? false;
  }

  /** Returns why a link to or from the peer is down. */
  findLastError(nodeId: number): string | undefined {
    return this.#dialled.get(nodeId)?.dialler.lastError;
  }

  /** Undefined without TLS. */
  get tlsReport(): TlsReport | undefined {
    const { tls } = this.#options;
    if (tls === undefined) return undefined;
    const failures = new Map<number, string>();
    for (const [nodeId, { dialler }] of this.#dialled) {
      const failure = dialler.trials?.failure;
      if (failure !== undefined) failures.set(nodeId, failure);
    }
    return { reloadCount: tls.certificates.reloadCount, failures };
  }

  /** Tries a TLS handshake with a peer soon, because its certificates have changed. */
  requestTlsTrial(nodeId: number): void {
    this.#dialled.get(nodeId)?.dialler.requestTlsTrial();
  }

  /** Sends the queued packets and closes all links. No events are reported after this call. */
  async close(): Promise<void> {
    if (!this.#closed) await this.#closeLinks().close();
  }

  /** Like `close`, but returns the port for the next transport. */
  leave(): OpenPort {
    // If the start fails before that transport exists, the port must not keep the process alive.
    this.#port.server.unref();
    return this.#closeLinks();
  }

  #closeLinks(): OpenPort {
    this.#closed = true;
    clearInterval(this.#sweeper);
    for (const link of this.#dialled.values()) link.close();
    this.#handshakes?.close();
    this.#incoming.close();
    this.#port.pause();
    return this.#port;
  }

  #dialable(peers: readonly PeerAddress[]): readonly PeerAddress[] {
    const own = this.#options.hello().nodeId;
    const others = peers.filter(({ nodeId }) => nodeId !== own).slice(0, limits.peerCountMax);
    return others.filter((peer) => {
      try {
        parsePeerAddress(peer.address);
        return true;
      } catch (failure) {
        if (!(failure instanceof FencepostError)) throw failure;
        this.#context.log('warn', `${peer.nodeId}`, 'invalid peer address', failure.message);
        return false;
      }
    });
  }

  #accept(socket: Socket): void {
    const remoteAddress = findRemoteAddress(socket);
    // The client may have disconnected before the connection was accepted.
    if (this.#closed || remoteAddress === undefined) return void socket.destroy();
    const handshakes = this.#handshakes;
    if (handshakes === undefined) return this.#incoming.add(adopted(socket), remoteAddress);
    if (handshakes.size >= limits.peerHandshakeCountMax) handshakes.endOldest(0);
    handshakes.add(socket);
  }

  #createHandshakes({ certificates, allowsPlain }: PeerTls): TlsAcceptor {
    const add = (socket: Socket): void =>
      this.#incoming.add(socket, findRemoteAddress(socket) ?? '');
    return new TlsAcceptor({
      certificates,
      clientCertificates: 'required',
      onAccepted: add,
      onPlain: allowsPlain ? add : undefined,
      onFailed: (address, reason) => {
        this.#context.logDelay('warn', address, 'TLS handshake on the peer port failed', reason);
        for (const [nodeId, { dialler }] of this.#dialled) {
          if (!this.#incoming.has(nodeId)) dialler.noteIncomingFailure(address, reason);
        }
      },
    });
  }

  /**
   * After the process was paused, timers fire before pending data is read from the sockets. A late
   * sweep therefore skips the timeout checks and leaves them to the next sweep.
   */
  #sweep(): void {
    const nowMs = this.#context.monotonicMs();
    const mayTimeOut = nowMs - this.#sweptAtMs < this.#sweepMs + lateMs;
    this.#sweptAtMs = nowMs;
    for (const link of this.#dialled.values()) link.sweep(nowMs, mayTimeOut);
    this.#incoming.sweep(nowMs, mayTimeOut);
  }

  #eventsWhileOpen(events: TransportEvents): TransportEvents {
    const whileOpen =
      <Arguments extends readonly unknown[]>(event: (...given: Arguments) => void) =>
      (...given: Arguments): void => {
        if (!this.#closed) event(...given);
      };
    return {
      onPacket: whileOpen((from, packet) => events.onPacket(from, packet)),
      onFrameEnd: whileOpen((from) => events.onFrameEnd(from)),
      onLink: whileOpen((nodeId, state, hello) => events.onLink(nodeId, state, hello)),
      onIncoming: whileOpen((from, state) => events.onIncoming?.(from, state)),
      onCrashed: whileOpen((nodeId) => events.onCrashed?.(nodeId)),
      onWritable: whileOpen((nodeId) => events.onWritable?.(nodeId)),
      onRefused: whileOpen((nodeId, refusal) => events.onRefused(nodeId, refusal)),
    };
  }
}

/** If a sweep is late by more than this, the process was paused. */
const lateMs = 100;

const backlog = 511;

/** A socket that listens on `::` reports an IPv4 address with a prefix, which lookups don't. */
function findRemoteAddress(socket: Socket): string | undefined {
  return socket.remoteAddress?.replace(/^::ffff:(?=\d+\.)/, '');
}

/** Emits 'data' without Node's stream buffer, and without a memory allocation for each frame. */
function adopted(socket: Socket): Socket {
  const stream = adoptSocket(socket, (buffer, length) => {
    stream.emit('data', Buffer.from(buffer.subarray(0, length)));
  });
  return stream;
}

async function listening({ host, port }: PeerHost): Promise<Server> {
  const server = createServer({ noDelay: true });
  try {
    await new Promise<void>((resolve, reject) => {
      server.once('error', reject);
      // Without a host, Node.js listens on `::` for both families, or on 0.0.0.0 if it has no IPv6.
      server.listen({ ...(host !== '::' && { host }), port, backlog }, resolve);
    });
  } catch (failure) {
    const inUse = failure instanceof Error && 'code' in failure && failure.code === 'EADDRINUSE';
    // The data folder stores the address, so a node that has moved needs the setting.
    const advice = inUse ? '' : '; set --peer-host to an address of this machine';
    throw new FencepostError(
      inUse ? 'ADDRESS_IN_USE' : 'ADDRESS_UNAVAILABLE',
      `cannot listen for peers on ${host}:${port} (${messageOf(failure)})${advice}`,
      failure,
    );
  }
  server.removeAllListeners('error');
  // Accepting can fail temporarily, for example if no file descriptors are left. The peer retries.
  server.on('error', () => {});
  return server;
}

function addressOf(server: Server): PeerHost {
  const address = server.address();
  if (address === null || typeof address === 'string') return { host: '', port: 0 };
  return { host: address.address, port: address.port };
}

/**
 * Resolves the host to listen on. Without a secret, only a loopback address is allowed.
 *
 * @throws FencepostError `ADDRESS_UNAVAILABLE` or `PEER_SECRET_MISSING`
 */
async function listenAddressOf({
  listen: { host },
  secret,
  log,
  logDelay = log,
}: TransportOptions): Promise<string> {
  const address = isIP(host) === 0 ? await resolveAddress(host, logDelay) : host;
  if (secret !== undefined || isLoopbackAddress(address)) return address;
  throw new FencepostError(
    'PEER_SECRET_MISSING',
    `a cluster secret is required to listen for peers on ${host}, which other machines can reach`,
  );
}

async function resolveAddress(host: string, log: Log): Promise<string> {
  const startMs = lookupClockMs();
  // The timer also keeps the process alive, which a lookup doesn't.
  let timer = setTimeout(function remind() {
    const leftMs = startMs + limits.slowLookupMs - lookupClockMs();
    if (leftMs <= 0) log("the DNS lookup of this node's name is slow", { host }, 'warn');
    timer = setTimeout(remind, leftMs > 0 ? leftMs : limits.logIntervalMs);
  }, limits.slowLookupMs);
  try {
    const [address = host] = await lookUp({ host, family: 0, hints: 0 });
    return address;
  } catch (failure) {
    const text = `can't resolve the host name ${host} (${messageOf(failure)})`;
    throw new FencepostError('ADDRESS_UNAVAILABLE', text, failure);
  } finally {
    clearTimeout(timer);
  }
}
