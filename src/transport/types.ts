import type { Log } from '../base/log.ts';
import type { HostNames } from '../dial/host-name.ts';
import type { AcceptorOptions, PeerHello, ReceivedRefusal, Refusal } from './handshake.ts';
import type { OpenPort } from './open-port.ts';
import type { Packet } from './packet.ts';
import type { Certificates } from './tls-acceptor.ts';

/** `dialled`: this node opened the connection and sends packets on it. `incoming`: the peer did. */
export type LinkDirection = 'dialled' | 'incoming';

/** Callbacks for transport events. None is called after the transport is closed. */
export interface TransportEvents {
  /**
   * Called for each received packet. The callee owns its bytes, and closes the link by throwing a
   * FencepostError if they are invalid.
   */
  onPacket(from: PeerHello, packet: Packet): void;
  /** Called after the last packet of each frame. */
  onFrameEnd(from: PeerHello): void;
  /**
   * Reports the link on which this node sends packets. When it goes down, queued packets are lost,
   * and packets in flight may be lost.
   */
  onLink(nodeId: number, state: 'up' | 'down', hello?: PeerHello): void;
  /** Reports the link on which the peer sends packets. When it goes down, replies may be lost. */
  onIncoming?(from: PeerHello, state: 'up' | 'down'): void;
  /** Called when the process of a peer seems to have ended; see `CrashDetector`. */
  onCrashed?(nodeId: number): void;
  /** Called when a queue has room again, after `send` returned false because it was full. */
  onWritable?(nodeId: number): void;
  /** Called when this node dialled a peer and either side refused the link. */
  onRefused(nodeId: number, refusal: ReceivedRefusal): void;
}

/** The settings for TLS between nodes. */
export interface PeerTls {
  readonly certificates: Certificates;
  /**
   * Whether to accept connections without TLS too, and to dial without TLS if a peer doesn't
   * support it. Lets a running cluster change to TLS node by node.
   */
  readonly allowsPlain: boolean;
}

/** The results of a node's `TlsTrials`. */
export interface TlsReport {
  /** See `Certificates`. When it changes, the peers try the other direction. */
  readonly reloadCount: number;
  /** By peer, why a new connection to it fails although the link is up. */
  readonly failures: ReadonlyMap<number, string>;
}

export interface TransportOptions extends TransportEvents {
  /** Returns this node's hello, which can change between handshakes. */
  hello(): PeerHello;
  readonly listen: { readonly host: string; readonly port: number };
  /** Set if an earlier transport has left this port open. */
  readonly openPort?: OpenPort | undefined;
  /**
   * One secret, or two on separate lines while the secret is being replaced. Without one, the
   * transport listens on and dials only loopback addresses.
   */
  readonly secret: Buffer | undefined;
  readonly tls?: PeerTls | undefined;
  /**
   * Decides whether to accept a link with a peer that knows the secret. Both ends call it. The
   * transport logs a refusal, and sends it to the peer if the peer dialled.
   */
  accept(hello: PeerHello, direction: LinkDirection): Refusal | undefined;
  readonly checkCluster?: AcceptorOptions['checkCluster'];
  readonly log: Log;
  /** Logs slow connections, failed TLS handshakes and DNS problems. The default is `log`. */
  readonly logDelay?: Log;
  /** Replaces the process clock in tests. */
  readonly monotonicMs?: () => number;
  /** Replaces the system's resolver in tests. */
  readonly hostNames?: HostNames;
  readonly timings?: Partial<LinkTimings>;
}

/** Timeouts and intervals of a link. The defaults are in `src/base/limits.ts`. */
export interface LinkTimings {
  /** Time without an answer after which a second attempt to connect begins. */
  readonly redialMs: number;
  /** The first deadline for connecting. */
  readonly handshakeMs: number;
  /** Deadlines double after each timeout, up to this one. */
  readonly deadlineMsMax: number;
  readonly silenceMs: number;
  readonly pingMs: number;
  readonly backoffMsMin: number;
  readonly backoffMsMax: number;
}

/** The part of `Transport` that the simulator also implements. */
export interface TransportPort {
  /**
   * Queues a packet for a peer. The next `flush` sends it, if the send window allows.
   *
   * @returns false if the packet was dropped, because the link is down or the queue is full
   */
  send(nodeId: number, packet: Packet): boolean;
  /** Sends the queued packets, usually in one frame per peer. */
  flush(): void;
  /** Whether the link is up. While it is, `send` returns false only if the queue is full. */
  isUp(nodeId: number): boolean;
  /** Returns the monotonic time, in ms, at which data was last received from a peer. */
  lastHeardMs(nodeId: number): number | undefined;
}
