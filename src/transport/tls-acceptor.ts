import type { Socket } from 'node:net';
import { performance } from 'node:perf_hooks';
import {
  createServer,
  type SecureContext,
  type SecureContextOptions,
  type Server,
  type TLSSocket,
  type TlsOptions,
} from 'node:tls';
import { limits } from '../base/limits.ts';
import { setReadDeadline } from '../dial/read-deadline.ts';
import { takeBuffered } from './buffered-bytes.ts';

/** This node's certificate and the certificate authorities, which can change at any time. */
export interface Certificates {
  /** The current certificates, for outgoing connections. */
  readonly context: SecureContext;
  /** The options from which `context` was created. */
  readonly options: SecureContextOptions;
  /** How often the certificates have changed since the process started. */
  readonly reloadCount: number;
  /** Gives a server the current certificates, and new ones whenever the files have changed. */
  keepCurrent(server: Server): void;
}

export interface TlsAcceptorOptions {
  readonly certificates: Certificates;
  /** `optional`: clients needn't send a certificate, but an invalid one is refused. */
  readonly clientCertificates: 'required' | 'optional' | 'none';
  /** Called after a handshake. */
  onAccepted(socket: TLSSocket, below: Socket): void;
  /** Called if the client doesn't start with a TLS handshake. By default, the connection fails. */
  onPlain?: ((socket: Socket) => void) | undefined;
  onFailed(remoteAddress: string, reason: string): void;
}

interface Handshake {
  /** The addresses and ports of both ends. */
  readonly key: string;
  readonly socket: Socket;
  readonly address: string;
  readonly startedAtMs: number;
  /** The port's choice, which applies again after the handshake. */
  readonly allowHalfOpen: boolean;
  readonly cancelDeadline: () => void;
  readonly onLeft: () => void;
  /** What the client had sent when it became ready. */
  hello?: Buffer;
}

/**
 * Performs the TLS handshakes of accepted connections.
 *
 * Anyone who can reach the port can start handshakes, and each takes up to a few milliseconds of
 * CPU time. So a connection waits until its client has sent something, and only one handshake
 * begins in each pass of the event loop, as in Redis. The caller limits the number of connections.
 */
export class TlsAcceptor {
  /** Called in each pass of the event loop in which a waiting handshake has its turn. */
  onNext: (() => void) | undefined;
  readonly #options: TlsAcceptorOptions;
  /** Performs the handshakes, but doesn't listen itself. */
  readonly #server: Server;
  /** All connections, by `key`. The oldest comes first, here and in the other collections. */
  readonly #handshakes = new Map<string, Handshake>();
  /** Connections whose clients have started the handshake. */
  readonly #ready: Handshake[] = [];
  /** Connections that have left `#ready`. They take much more memory than the others. */
  readonly #begun = new Set<Handshake>();

  constructor(options: TlsAcceptorOptions) {
    const { certificates, clientCertificates } = options;
    this.#options = options;
    this.#server = createServer(serverOptionsOf(clientCertificates));
    certificates.keepCurrent(this.#server);
    this.#server.on('secureConnection', (socket) => this.#finish(socket));
    this.#server.on('tlsClientError', (failure, socket) => {
      const reason = reasonOf(failure, socket);
      if (reason !== undefined) options.onFailed(remoteAddressOf(socket), reason);
    });
  }

  /** The number of connections that haven't completed their handshake. */
  get size(): number {
    return this.#handshakes.size;
  }

  /** Takes over an accepted connection that has emitted no data. */
  add(socket: Socket): void {
    const handshake: Handshake = {
      key: keyOf(socket),
      socket,
      address: socket.remoteAddress ?? '',
      startedAtMs: performance.now(),
      allowHalfOpen: socket.allowHalfOpen,
      onLeft: () => socket.destroy(),
      cancelDeadline: setReadDeadline(limits.tlsHandshakeMs, () => {
        this.#fail(handshake, `not completed within ${limits.tlsHandshakeMs} ms`);
      }),
    };
    this.#handshakes.set(handshake.key, handshake);
    socket.on('error', () => socket.destroy());
    socket.on('close', () => this.#remove(handshake));
    socket.once('readable', () => this.#queue(handshake));
  }

  /**
   * Closes the oldest of these connections if it is at least `ageMs` old.
   *
   * @returns whether a connection was closed
   */
  endOldest(ageMs: number): boolean {
    const [oldest] = this.#handshakes.values();
    if (oldest === undefined || performance.now() - oldest.startedAtMs < ageMs) return false;
    this.#fail(oldest, 'too many connections');
    return true;
  }

  /** Closes all connections that haven't completed their handshake. */
  close(): void {
    for (const { socket } of this.#handshakes.values()) socket.destroy();
  }

  /** Called when the client has sent something or closed the connection. */
  #queue(handshake: Handshake): void {
    const { socket } = handshake;
    const first: Buffer | null = socket.read(1);
    if (first === null) return void socket.destroy();
    socket.unshift(first);
    if (first[0] !== handshakeRecord) {
      const { onPlain } = this.#options;
      if (onPlain === undefined) return this.#fail(handshake, 'the client does not use TLS');
      this.#remove(handshake);
      return onPlain(socket);
    }
    if (socket.readableLength > helloBytesMax) return this.#fail(handshake, 'message too long');
    // After a long wait for its turn, the client may have left. The next pass then reads the end
    // of its input, which a socket reports only if it has no unread bytes.
    handshake.hello = takeBuffered(socket);
    socket.on('end', handshake.onLeft);
    setImmediate(() => {
      if (this.#ready.push(handshake) === 1) setImmediate(() => this.#beginNext());
    });
  }

  #beginNext(): void {
    this.onNext?.();
    const next = this.#ready.shift();
    if (next?.socket.destroyed === false) {
      const [oldest] = this.#begun;
      const isFull = this.#begun.size >= limits.tlsHandshakeCountMax;
      if (oldest !== undefined && isFull) this.#fail(oldest, 'too many connections');
      this.#begun.add(next);
      // Otherwise the handshake of a client that has disconnected would wait for its deadline.
      next.socket.allowHalfOpen = false;
      next.socket.off('end', next.onLeft).unshift(next.hello);
      this.#server.emit('connection', next.socket);
    }
    if (this.#ready.length > 0) setImmediate(() => this.#beginNext());
  }

  #finish(socket: TLSSocket): void {
    // Without a listener, an error would end the process.
    socket.on('error', () => socket.destroy());
    const handshake = this.#handshakes.get(keyOf(socket));
    // The client has already disconnected.
    if (handshake === undefined) return void socket.destroy();
    if (!socket.authorized && socket.getPeerX509Certificate() !== undefined) {
      return this.#fail(handshake, untrusted(socket.authorizationError));
    }
    this.#remove(handshake);
    for (const each of [socket, handshake.socket]) each.allowHalfOpen = handshake.allowHalfOpen;
    this.#options.onAccepted(socket, handshake.socket);
  }

  #fail(handshake: Handshake, reason: string): void {
    this.#remove(handshake);
    handshake.socket.destroy();
    this.#options.onFailed(handshake.address, reason);
  }

  #remove(handshake: Handshake): void {
    handshake.cancelDeadline();
    this.#begun.delete(handshake);
    // A later connection may have the same addresses and ports.
    if (this.#handshakes.get(handshake.key) === handshake) this.#handshakes.delete(handshake.key);
  }
}

export function serverOptionsOf(mode: TlsAcceptorOptions['clientCertificates']): TlsOptions {
  return { requestCert: mode !== 'none', rejectUnauthorized: mode === 'required' };
}

/** The content type of the first TLS record (RFC 8446, 5.1). */
const handshakeRecord = 22;

/** The maximum size of one TLS record with its header. No ClientHello comes near it. */
const helloBytesMax = 16 * 1024 + 5;

function keyOf({ remoteAddress, remotePort, localAddress, localPort }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress} ${localPort}`;
}

/** Returns undefined if the client has only closed the connection. */
function reasonOf(failure: Error, { authorizationError }: TLSSocket): string | undefined {
  if (authorizationError) return untrusted(authorizationError);
  if ('code' in failure && failure.code === 'ECONNRESET') return undefined;
  // OpenSSL's own words, without the source file and error number that the message has.
  return 'reason' in failure ? String(failure.reason) : failure.message;
}

function untrusted(problem: unknown): string {
  return `the client's certificate is not valid: ${String(problem)}`;
}

/**
 * A socket that was closed because of its certificate no longer knows its address, but the socket
 * below it does. That property is undocumented.
 */
function remoteAddressOf(socket: TLSSocket): string {
  const below: unknown = Reflect.get(socket, '_parent');
  const known = typeof below === 'object' && below !== null && Reflect.get(below, 'remoteAddress');
  return socket.remoteAddress ?? (typeof known === 'string' ? known : '');
}
