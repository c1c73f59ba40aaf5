import { randomBytes } from 'node:crypto';
import { connect } from 'node:net';
import { Duplex } from 'node:stream';
import { createServer, type TLSSocket } from 'node:tls';
import { printableError } from '../base/last-error.ts';
import { limits } from '../base/limits.ts';
import { protocolVersions } from '../base/versions.ts';
import { encodeGreeting, nonceBytes, type PeerHost } from './handshake.ts';
import { frameOf } from './peer-connection.ts';
import { type Certificates, serverOptionsOf, type TlsAcceptorOptions } from './tls-acceptor.ts';
import { dialTls, watchTlsFailure } from './tls-dial.ts';

/*
 * A link outlives the certificates with which it began, so a bad renewal would only show at the
 * next restart. A trial is a second connection that ends after the greetings. The peer never gets
 * a hello on it, so it keeps the link, whichever release it runs.
 */

interface TlsTrialsOptions {
  readonly peer: PeerHost;
  readonly certificates: Certificates;
  readonly retryMs: number;
  readonly monotonicMs: () => number;
  readonly onChange: (failure: string | undefined) => void;
}

/** Finds expired certificates. */
const intervalMs = 60_000;

/** Checks whether an established link could be opened again. */
export class TlsTrials {
  readonly #options: TlsTrialsOptions;
  #reloadCount: number;
  #dueAtMs: number;
  /** Set during a trial. */
  #socket: TLSSocket | undefined;
  #hasJustFailed = false;
  #failure: string | undefined;

  constructor(options: TlsTrialsOptions) {
    this.#options = options;
    this.#reloadCount = options.certificates.reloadCount;
    this.#dueAtMs = options.monotonicMs() + intervalMs;
  }

  get failure(): string | undefined {
    return this.#failure;
  }

  request(): void {
    this.#dueAtMs = 0;
  }

  sweep(nowMs: number): void {
    const { reloadCount } = this.#options.certificates;
    const isDue = nowMs >= this.#dueAtMs || reloadCount !== this.#reloadCount;
    if (!isDue || this.#socket !== undefined) return;
    this.#reloadCount = reloadCount;
    this.#dueAtMs = nowMs + intervalMs;
    // A trial never rejects, and stores its own result.
    void this.#run();
  }

  close(): void {
    this.#socket?.destroy();
    this.#socket = undefined;
  }

  async #run(): Promise<void> {
    const { peer, certificates, retryMs, monotonicMs } = this.#options;
    const socket = dialTls(connect({ ...peer, noDelay: true }), certificates);
    this.#socket = socket;
    const outcome = await greet(socket);
    // A peer doesn't say why it rejects a certificate, but this node may reject it too.
    const own =
      outcome.kind === 'failed' ? await tryWithItself(certificates, 'required') : undefined;
    if (this.#socket !== socket) return;
    this.#socket = undefined;
    // A peer that stops during a trial seems to reject it, so only the second failure counts.
    if (outcome.kind === 'failed' && this.#hasJustFailed) {
      this.#report(printableError(own === undefined ? outcome.reason : `the caller's ${own.text}`));
    }
    this.#hasJustFailed = outcome.kind === 'failed';
    if (outcome.kind === 'passed') this.#report(undefined);
    else this.#dueAtMs = Math.min(this.#dueAtMs, monotonicMs() + retryMs);
  }

  #report(failure: string | undefined): void {
    if (failure === this.#failure) return;
    this.#failure = failure;
    this.#options.onChange(failure);
  }
}

export interface CertificateFailure {
  /** OpenSSL's name for a failed verification, such as `CERT_HAS_EXPIRED`. */
  readonly code?: string;
  /** Begins with "certificate", so that the caller can say whose it is. */
  readonly text: string;
}

/** Performs a handshake in memory, with the same certificates at both ends. */
export async function tryWithItself(
  certificates: Pick<Certificates, 'context' | 'options'>,
  clientCertificates: TlsAcceptorOptions['clientCertificates'],
): Promise<CertificateFailure | undefined> {
  const near: Duplex = streamTo(() => far);
  const far: Duplex = streamTo(() => near);
  const server = createServer({ ...certificates.options, ...serverOptionsOf(clientCertificates) });
  const client = dialTls(near, certificates);
  const failure = await new Promise<CertificateFailure | undefined>((resolve) => {
    client.on('error', (error) => resolve(failureOf(error, client, 'server')));
    server.on('tlsClientError', (error, socket) => resolve(failureOf(error, socket, 'client')));
    const accepted = new Promise((done) => {
      server.on('secureConnection', (socket) => done(socket.on('error', () => socket.destroy())));
    });
    client.on('secureConnect', () => accepted.then(() => resolve(undefined)));
    server.emit('connection', far);
  });
  for (const stream of [client, near, far]) stream.destroy();
  return failure;
}

/** `unanswered` says nothing about certificates: the peer may be frozen, or have just stopped. */
type Outcome =
  { readonly kind: 'passed' | 'unanswered' } | { readonly kind: 'failed'; readonly reason: string };

/** Only the peer's answer proves that it has accepted this node's certificate. */
async function greet(socket: TLSSocket): Promise<Outcome> {
  const findFailure = watchTlsFailure(socket);
  let timer: NodeJS.Timeout | undefined;
  const outcome = await new Promise<Outcome>((resolve) => {
    const ended = (): void => {
      const reason = findFailure();
      resolve(reason === undefined ? { kind: 'unanswered' } : { kind: 'failed', reason });
    };
    timer = setTimeout(() => resolve({ kind: 'unanswered' }), limits.tlsHandshakeMs).unref();
    socket.on('error', ended).on('close', ended);
    socket.on('data', () => resolve({ kind: 'passed' }));
    socket.write(frameOf(encodeGreeting(protocolVersions, randomBytes(nonceBytes)), 0));
  });
  clearTimeout(timer);
  socket.destroy();
  return outcome;
}

function streamTo(other: () => Duplex): Duplex {
  return new Duplex({
    read: () => undefined,
    write: (chunk, _encoding, done) => {
      setImmediate(() => other().push(chunk));
      done();
    },
  });
}

/** @param role the side whose certificate `socket` has checked */
function failureOf(error: Error, socket: TLSSocket, role: 'server' | 'client'): CertificateFailure {
  if (!socket.authorizationError) {
    return {
      text: `certificate can't be used: ${'reason' in error ? error.reason : error.message}`,
    };
  }
  const code = String(socket.authorizationError);
  // Node.js gives only the dialler a description.
  const reason = role === 'server' ? error.message : code;
  return { code, text: `certificate is not valid for a TLS ${role}: ${reason}` };
}
