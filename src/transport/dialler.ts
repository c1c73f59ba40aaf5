import { isIP, type Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { isLoopbackAddress } from '../base/address.ts';
import { assertNever } from '../base/errors.ts';
import { printableError } from '../base/last-error.ts';
import { limits } from '../base/limits.ts';
import { Dial } from '../dial/dial.ts';
import type { HostName } from '../dial/host-name.ts';
import { GrowingDeadline } from './growing-deadline.ts';
import {
  DiallerHandshake,
  type HandshakeStep,
  type Peer,
  type PeerAddress,
  parsePeerAddress,
  type ReceivedRefusal,
  refusalCodes,
} from './handshake.ts';
import type { LinkContext } from './links.ts';
import { keyingMaterialOf, PeerConnection } from './peer-connection.ts';
import { dialTls, watchTlsFailure } from './tls-dial.ts';
import { TlsTrials } from './tls-trial.ts';

export interface DiallerEvents {
  /** Called after a handshake. The other events concern this connection. */
  onConnected(connection: PeerConnection, peer: Peer): void;
  onHeard(nowMs: number): void;
  onFrame(body: Buffer): void;
  onEnd(): void;
}

/** One attempt to connect, and then its connection. */
interface Attempt {
  /** In `hello`, the peer has answered the greeting. */
  step: 'lookup' | 'tcp' | 'tls' | 'greeting' | 'hello' | 'done';
  stepStartMs: number;
  readonly dial: Dial;
  address?: string;
  connection?: PeerConnection;
  /** Absent without TLS. The trials begin once the attempt is done. */
  trials?: TlsTrials;
}

/**
 * Keeps one authenticated connection to a peer open, until it is closed.
 *
 * A slow path needs a long deadline, but a path that was just repaired needs a new attempt. So an
 * attempt that hangs continues, with a deadline that grows, and a second one is made every second.
 * The first attempt that the peer answers ends the other. The lookup has no deadline here, because
 * a new attempt would wait for the same lookup.
 */
export class Dialler {
  readonly #peer: PeerAddress;
  readonly #context: LinkContext;
  readonly #events: DiallerEvents;
  readonly #host: string;
  readonly #port: number;
  /** Undefined if the host is an IP address. */
  readonly #name: HostName | undefined;
  readonly #stopWatching: (() => void) | undefined;
  /** At most two, oldest first. */
  #attempts: readonly Attempt[] = [];
  #dialAtMs = 0;
  #backoffMs: number;
  #isJoining = false;
  /** The time that the oldest attempt has for each step. */
  readonly #deadline: GrowingDeadline;
  #closed = false;
  /** The number of attempts that failed because the peer didn't know the secret. */
  #refusedSecretCount = 0;
  /** Whether to dial without TLS, because the peer didn't complete the last TLS handshake. */
  #skipsTls = false;
  /** The address from which the peer last connected to this node. */
  #seenAddress: string | undefined;
  /** The last address that accepted a connection but didn't complete the handshake. */
  #wrongAddress: string | undefined;
  /** The state of the link according to the log. */
  #loggedState: 'up' | 'down' | undefined;
  /** The address that accepted the last TCP connection, unless a later one has failed. */
  #reachedAddress: string | undefined;
  #dialError: string | undefined;
  #incomingError: string | undefined;

  constructor(peer: PeerAddress, context: LinkContext, events: DiallerEvents) {
    this.#peer = peer;
    this.#context = context;
    this.#events = events;
    ({ host: this.#host, port: this.#port } = parsePeerAddress(peer.address));
    this.#name = isIP(this.#host) === 0 ? context.hostNames.get(this.#host) : undefined;
    this.#stopWatching = this.#name?.watch((hasNewAddress) => this.#lookedUp(hasNewAddress));
    this.#backoffMs = context.timings.backoffMsMin;
    const { handshakeMs, deadlineMsMax } = context.timings;
    this.#deadline = new GrowingDeadline({ msMin: handshakeMs, msMax: deadlineMsMax });
  }

  /** Why the last connections to and from the peer have failed, unless later ones succeeded. */
  get lastError(): string | undefined {
    const errors = [this.#dialError, this.#incomingError].filter((each) => each !== undefined);
    return errors.length === 0 ? undefined : printableError(errors.join('; '));
  }

  /** Includes attempts in flight, whose handshake may have used the peer's old certificates. */
  requestTlsTrial(): void {
    for (const { trials } of this.#attempts) trials?.request();
  }

  /** Undefined unless the connection is established, and uses TLS. */
  get trials(): TlsTrials | undefined {
    const [oldest] = this.#attempts;
    return oldest?.step === 'done' ? oldest.trials : undefined;
  }

  /** A caller whose TLS handshake fails hasn't sent its id, so only its address identifies it. */
  noteIncomingFailure(address: string, reason: string): void {
    if (address !== this.#reachedAddress) return;
    this.#incomingError = `TLS handshake from ${address} failed: ${reason}`;
  }

  /**
   * Dials without waiting for the backoff, because the peer is known to be reachable.
   *
   * @param seenAddress the address from which it has just connected
   */
  redialNow(seenAddress = this.#seenAddress): void {
    this.#seenAddress = seenAddress?.replace(/^::ffff:(?=\d+\.)/, '');
    this.#incomingError = undefined;
    this.#backoffMs = this.#context.timings.backoffMsMin;
    this.#dialAtMs = 0;
    this.#maybeDial(this.#context.monotonicMs());
  }

  /** Called several times per second to dial and to detect timeouts. */
  sweep(nowMs: number, mayTimeOut: boolean): void {
    this.trials?.sweep(nowMs);
    for (const attempt of this.#attempts) this.#noteLookupEnd(attempt, nowMs);
    const [oldest] = this.#attempts;
    if (oldest?.step === 'done') return this.#deadline.maybeReset(nowMs);
    const pendingMs = Math.round(this.#name?.pendingMs ?? 0);
    if (pendingMs > limits.slowLookupMs) {
      this.#logLookup('is slow', `no answer for ${this.#host} after ${pendingMs} ms`);
    }
    if (oldest !== undefined && !mayTimeOut) return;
    if (oldest !== undefined && this.#isOverdue(oldest, nowMs, this.#deadline.ms)) {
      const reason = describeOverdue(oldest, this.#deadline.ms);
      this.#deadline.grow(nowMs);
      this.#abandon(oldest);
      this.#noteDown(reason);
    }
    this.#maybeDial(nowMs);
  }

  /** Stops dialling. The caller ends the connection that `onConnected` has reported. */
  close(): void {
    this.#closed = true;
    this.trials?.close();
    this.#stopWatching?.();
    for (const attempt of this.#attempts) {
      if (attempt.step !== 'done') this.#abandon(attempt);
    }
    this.#attempts = [];
  }

  #maybeDial(nowMs: number): void {
    if (this.#closed || nowMs < this.#dialAtMs) return;
    const { redialMs } = this.#context.timings;
    const isUnanswered = (attempt: Attempt): boolean =>
      attempt.step !== 'hello' && this.#isOverdue(attempt, nowMs, redialMs);
    if (!this.#attempts.every(isUnanswered)) return;
    const [oldest, second] = this.#attempts;
    if (second !== undefined) this.#abandon(second);
    if (oldest !== undefined) {
      const detail = describeOverdue(oldest, Math.round(nowMs - oldest.stepStartMs));
      this.#dialError ??= detail;
      this.#context.logDelay('info', this.#label, 'connecting to a peer is slow', detail);
      this.#context.crashes.dialFailed(this.#peer.nodeId, this.#isGone());
    }
    this.#dial(nowMs);
  }

  #isOverdue({ step, stepStartMs }: Attempt, nowMs: number, limitMs: number): boolean {
    return step !== 'lookup' && step !== 'done' && nowMs - stepStartMs > limitMs;
  }

  #dial(nowMs: number): void {
    const attempt: Attempt = {
      step: this.#choose(this.#name?.addresses ?? [this.#host]).length > 0 ? 'tcp' : 'lookup',
      stepStartMs: nowMs,
      dial: new Dial({
        host: this.#name ?? this.#host,
        port: this.#port,
        // The handshake detects an address that now belongs to another node.
        lookupMs: 0,
        choose: (addresses) => this.#choose(addresses),
        onConnected: (socket, address) => this.#greet(attempt, socket, address),
        onFailed: ({ code = '', message }) => {
          this.#reachedAddress = undefined;
          this.#incomingError = undefined;
          const reason = attempt.dial.addresses.length === 0 && this.#findForeignAddress();
          this.#failed(attempt, reason || message, refusalErrors.has(code));
        },
      }),
    };
    this.#attempts = [...this.#attempts, attempt];
  }

  #noteLookupEnd(attempt: Attempt, nowMs: number): void {
    if (attempt.step !== 'lookup' || attempt.dial.addresses.length === 0) return;
    attempt.step = 'tcp';
    attempt.stepStartMs = nowMs;
  }

  #choose(addresses: readonly string[]): readonly string[] {
    const name = this.#name;
    // A node that restarts while its name server is down has no last good address.
    const isUnanswered = name?.failure !== undefined || (name?.pendingMs ?? 0) > seenAddressMs;
    const seen = isUnanswered && this.#seenAddress !== undefined ? [this.#seenAddress] : [];
    return [...addresses, ...seen]
      .filter((address) => this.#context.hasSecret || isLoopbackAddress(address))
      .sort((a, b) => Number(a === this.#wrongAddress) - Number(b === this.#wrongAddress));
  }

  /** Explains why no address was tried, unless the lookup has found none. */
  #findForeignAddress(): string | undefined {
    if (this.#name === undefined) return 'connections to other machines need a cluster secret';
    const [address] = this.#name.addresses;
    return address && `connecting to ${address} on another machine needs a cluster secret`;
  }

  #lookedUp(hasNewAddress: boolean): void {
    const failure = this.#name?.failure;
    if (failure !== undefined) this.#logLookup('failed', failure.message);
    if (this.#isGone()) this.#context.crashes.dialFailed(this.#peer.nodeId, true);
    if (hasNewAddress) this.redialNow();
  }

  /** A container that has ended takes its name with it, and its address no longer answers. */
  #isGone(): boolean {
    const isConnected = this.#attempts.some(({ connection }) => connection !== undefined);
    return this.#name?.isUnknown === true && !isConnected;
  }

  #greet(attempt: Attempt, plain: Socket, address: string): void {
    const socket = this.#maybeUseTls(attempt, plain, address);
    const wasRefused = watchRefusal(socket);
    const findTlsFailure = socket instanceof TLSSocket ? watchTlsFailure(socket) : undefined;
    this.#reachedAddress = address;
    const handshake = new DiallerHandshake({
      ...this.#context.newHandshake(this.#refusedSecretCount),
      keyingMaterial: keyingMaterialOf(socket),
      expectedNodeId: this.#peer.nodeId,
    });
    const connection: PeerConnection = new PeerConnection(socket, {
      monotonicMs: this.#context.monotonicMs,
      counts: this.#context.counts,
      onHeard: (nowMs) => this.#events.onHeard(nowMs),
      onFrame: (body) => {
        if (!this.#attempts.includes(attempt)) return;
        if (attempt.step === 'done') return this.#events.onFrame(body);
        const step = connection.decode(() => handshake.receive(body));
        if (step !== undefined) this.#take(attempt, connection, step);
      },
      onEnd: (reason, isLost) => {
        if (!this.#attempts.includes(attempt)) return;
        if (attempt.step === 'done') return this.#ended(connection, reason, isLost);
        this.#wrongAddress = address;
        this.#skipsTls = attempt.step === 'tls' && this.#context.tls?.allowsPlain === true;
        const tlsFailure = isLost ? findTlsFailure?.() : undefined;
        const text = tlsFailure === undefined ? reason : `TLS handshake failed: ${tlsFailure}`;
        this.#failed(attempt, text, isLost && wasRefused());
      },
    });
    attempt.address = address;
    attempt.connection = connection;
    // A TLS socket buffers the greeting until its handshake is complete.
    connection.send(handshake.start());
  }

  #maybeUseTls(attempt: Attempt, socket: Socket, address: string): Socket {
    const { tls } = this.#context;
    const skipsTls = tls === undefined || this.#skipsTls;
    this.#skipsTls = false;
    this.#begin(attempt, skipsTls ? 'greeting' : 'tls');
    if (skipsTls) return socket;
    attempt.trials = new TlsTrials({
      peer: { host: address, port: this.#port },
      certificates: tls.certificates,
      retryMs: this.#context.timings.redialMs,
      monotonicMs: this.#context.monotonicMs,
      onChange: (failure) => this.#logTrial(failure),
    });
    return dialTls(socket, tls.certificates).once('secureConnect', () =>
      this.#begin(attempt, 'greeting'),
    );
  }

  #begin(attempt: Attempt, step: Attempt['step']): void {
    attempt.step = step;
    attempt.stepStartMs = this.#context.monotonicMs();
  }

  #take(attempt: Attempt, connection: PeerConnection, step: HandshakeStep): void {
    switch (step.kind) {
      case 'answer':
        // Two handshakes that both complete would replace each other at the peer.
        for (const other of this.#attempts) if (other !== attempt) this.#abandon(other);
        this.#begin(attempt, 'hello');
        return connection.send(step.send);
      case 'invalid':
        return connection.end(step.text);
      case 'refused':
        return this.#refused(attempt, step.refusal);
      case 'done': {
        const { nodeId, address } = this.#peer;
        const refusal = this.#context.checkDialled(step.peer, nodeId, address);
        if (refusal === undefined) return this.#connected(attempt, connection, step.peer);
        return this.#refused(attempt, { ...refusal, proven: false });
      }
      default:
        return assertNever(step);
    }
  }

  #connected(attempt: Attempt, connection: PeerConnection, peer: Peer): void {
    attempt.step = 'done';
    this.#dialError = undefined;
    if (attempt.address === this.#wrongAddress) this.#wrongAddress = undefined;
    this.#backoffMs = this.#context.timings.backoffMsMin;
    // The limiter must not suppress this line, because it ends a problem. It limits the lines that
    // report the problem.
    if (this.#loggedState !== 'up') {
      this.#loggedState = 'up';
      this.#context.logAlways('info', this.#label, 'link to a peer is up');
    }
    this.#events.onConnected(connection, peer);
  }

  #refused({ connection, address = '' }: Attempt, refusal: ReceivedRefusal): void {
    if (refusal.code === refusalCodes.secret) {
      this.#refusedSecretCount += 1;
      // The peer may know the other secret.
      if (this.#refusedSecretCount % this.#context.secretCount !== 0) {
        return connection?.end(refusal.text);
      }
    }
    const { code, text } = refusal;
    // This node has refused the peer, which is about to join.
    this.#isJoining = refusal.isTemporary === true;
    const level = this.#isJoining ? 'debug' : 'warn';
    this.#context.log(level, this.#label, `a peer refused this node: ${code}`, text);
    connection?.end(text);
    // A refusal can stop this node, and an address that is only a fallback may be a stranger's.
    const name = this.#name;
    if (name !== undefined && (name.failure || !name.addresses.includes(address))) return;
    this.#context.events.onRefused(this.#peer.nodeId, refusal);
  }

  #ended(connection: PeerConnection, reason: string, isLost: boolean): void {
    const { monotonicMs, timings } = this.#context;
    this.trials?.close();
    this.#attempts = [];
    this.#backOff(reason);
    this.#events.onEnd();
    // Find out at once whether the peer has crashed, unless its connections keep closing.
    if (isLost && monotonicMs() - connection.startedAtMs >= timings.pingMs) this.redialNow();
  }

  #failed(attempt: Attempt, reason: string, isRefused: boolean): void {
    this.#abandon(attempt);
    this.#backOff(reason);
    this.#context.crashes.dialFailed(this.#peer.nodeId, isRefused);
  }

  #abandon(attempt: Attempt): void {
    this.#attempts = this.#attempts.filter((other) => other !== attempt);
    attempt.dial.cancel();
    attempt.connection?.end('the attempt was abandoned');
  }

  /** Schedules the next attempt, with jitter so that nodes don't dial each other in lockstep. */
  #backOff(reason: string): void {
    const { monotonicMs, timings } = this.#context;
    this.#dialAtMs = monotonicMs() + this.#backoffMs * (0.5 + Math.random() / 2);
    this.#backoffMs = Math.min(this.#backoffMs * 2, timings.backoffMsMax);
    this.#noteDown(reason);
  }

  #noteDown(reason: string): void {
    this.#dialError = reason;
    const level = this.#isJoining ? 'debug' : 'info';
    this.#isJoining = false;
    const isLogged = this.#context.log(level, this.#label, 'link to a peer is down', reason);
    if (isLogged) this.#loggedState = 'down';
  }

  #logTrial(failure: string | undefined): void {
    const [level, state] =
      failure === undefined ? (['info', 'work again'] as const) : (['warn', 'fail'] as const);
    this.#context.log(level, this.#label, `new TLS connections to a peer ${state}`, failure);
  }

  #logLookup(problem: string, detail: string): void {
    const known = this.#name?.addresses.join(', ');
    const fallback = known ? `; using the last good address ${known}` : '';
    const message = `the DNS lookup of a peer's name ${problem}`;
    this.#context.logDelay('warn', this.#label, message, detail + fallback);
  }

  get #label(): string {
    return `${this.#peer.nodeId}=${this.#peer.address}`;
  }
}

/** Once a lookup has taken this long, the address from which the peer connects is tried too. */
const seenAddressMs = 400;

function describeOverdue({ step, dial }: Attempt, ms: number): string {
  if (step === 'tcp') return `no TCP connection to ${dial.addresses.join(', ')} within ${ms} ms`;
  return `no ${step === 'tls' ? 'TLS handshake' : 'handshake'} within ${ms} ms`;
}

/**
 * Returns a function that reports whether the socket closed without any sign of a live peer, as
 * when a proxy accepts and closes it. A TLS error is such a sign.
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
