import { connect as connectPlain, isIP, type LookupFunction, type Socket } from 'node:net';
import {
  type ConnectionOptions,
  checkServerIdentity,
  connect as connectTls,
  createSecureContext,
  type TLSSocket,
} from 'node:tls';
import { AbstractConnector } from 'ioredis';
import { Dial } from '../../dial/dial.ts';
import { hostNames } from '../../dial/host-name.ts';
import { isLookupProcessStarting } from '../../dial/lookup.ts';
import { runtime, type Timer } from '../runtime.ts';
import { type Target, tlsOptionsOf } from './tls-problems.ts';

/** A request to a Sentinel for the node to connect to. */
export interface Inquiry {
  readonly target: Promise<Target>;
  readonly isStuck: boolean;
  readonly isLookingUp: boolean;
  describeStep(): string;
  cancel(): void;
}

export interface ConnectorOptions {
  readonly target: Target | (() => Inquiry);
  readonly tls: ConnectionOptions | undefined;
  readonly family: number | undefined;
  /** The time for the TCP handshake, and again for that of TLS; 0 is no limit. */
  readonly stepMsMax: number;
}

/**
 * A client can't recognize another server that has taken over an old address, so it prefers a new
 * lookup. It waits only briefly for one if the address was known to be right within `recentMs`.
 */
const lookupMs = { recent: 100, old: 2_000 };

const recentMs = 60_000;

/** These options of `tls.connect` concern the TCP connection, so Node.js must open it. */
const socketOptions = ['lookup', 'localAddress', 'localPort', 'path', 'socket'];

/** Opens the socket for ioredis, step by step. Unlike its own connectors, it shares lookups. */
export class Connector extends AbstractConnector {
  /** Where the TCP connection went, once there is one. Connecting there needs no lookup. */
  reached: Target | undefined;
  readonly #options: ConnectorOptions;
  #host = '';
  #inquiry: Inquiry | undefined;
  #dial: Dial | undefined;
  #socket: Socket | undefined;
  /** When the current handshake began; undefined until the address is known. */
  #stepStartMs: number | undefined;
  #timer: Timer | undefined;
  #reject: ((failure: unknown) => void) | undefined;

  constructor(options: ConnectorOptions) {
    // A server that doesn't reply doesn't close its side of the connection either.
    super(0);
    this.#options = options;
  }

  get isLookingUp(): boolean {
    return this.#inquiry?.isLookingUp ?? this.#dial?.addresses.length === 0;
  }

  /** Whether another attempt may be faster. It would wait for the same lookup, though. */
  isOverdue(limitMs: number): boolean {
    if (this.#inquiry !== undefined) return this.#inquiry.isStuck;
    return this.#stepStartMs !== undefined && runtime.nowMs() - this.#stepStartMs > limitMs;
  }

  /** Says what the connection is waiting for. */
  describeStep(): string {
    if (this.#inquiry !== undefined) return this.#inquiry.describeStep();
    if (this.isLookingUp) {
      const note = isLookupProcessStarting() ? ' to begin: its process is still starting' : '';
      return `the DNS lookup of ${this.#host}${note}`;
    }
    const addresses = this.#dial?.addresses.join(', ') ?? this.#host;
    const isSecuring = this.#socket?.connecting === false;
    return isSecuring
      ? `the TLS handshake with ${this.#host}`
      : `the TCP connection to ${addresses}`;
  }

  override connect(): Promise<Socket> {
    return new Promise<Socket>((resolve, reject) => {
      this.#reject = reject;
      this.#open(resolve).catch(reject);
    }).catch((failure) => {
      this.disconnect();
      throw failure;
    });
  }

  override disconnect(): void {
    this.#timer?.cancel();
    this.#inquiry?.cancel();
    this.#dial?.cancel();
    this.#socket?.destroy();
    this.#reject?.(new Error('the connection was closed'));
    this.#reject = undefined;
    super.disconnect();
  }

  async #open(resolve: (socket: Socket) => void): Promise<void> {
    const { target: given, tls } = this.#options;
    // An invalid certificate is a mistake even while the server is down.
    const secure = tls && { ...tls, secureContext: tls.secureContext ?? createSecureContext(tls) };
    const target = typeof given === 'function' ? await this.#ask(given()) : given;
    const isDirect =
      'path' in target || socketOptions.some((name) => tls && Reflect.get(tls, name));
    this.#host = 'path' in target ? target.path : (tls?.host ?? target.host);
    const plain = isDirect ? undefined : await this.#dialTo(tls?.port ?? target.port);
    if (this.#reject === undefined) return void plain?.destroy();
    this.reached ??= target;
    // With `host`, Node.js verifies the name in the certificate.
    const options = secure && { ...tlsOptionsOf(target, secure), ...(plain && { socket: plain }) };
    const secured = options && connectTls({ ...options, ...(isBun() && withoutNameCheck) });
    const socket = secured ?? plain ?? connectPlain(target);
    this.#socket = socket;
    socket.once('error', (failure) => {
      this.firstError = failure;
      this.#reject?.(failure);
    });
    const finish = (): void => {
      // ioredis doesn't have the socket yet, so it hasn't sent the password.
      const mismatch = options && secured && findNameMismatch(secured, options);
      if (mismatch) return this.#reject?.(mismatch);
      this.#timer?.cancel();
      this.#socket = undefined;
      this.#reject = undefined;
      this.stream = socket;
      resolve(socket);
    };
    if (socket === plain) return finish();
    this.#beginStep();
    socket.once(secure ? 'secureConnect' : 'connect', finish);
  }

  async #ask(inquiry: Inquiry): Promise<Target> {
    this.#inquiry = inquiry;
    const target = await inquiry.target;
    this.#inquiry = undefined;
    return target;
  }

  #dialTo(port: number): Promise<Socket> {
    const host = this.#host;
    const name = isIP(host) === 0 ? hostNames.get(host, this.#options.family) : undefined;
    const isOld = (): boolean => name !== undefined && name.unconfirmedMs > recentMs;
    return new Promise((resolve, reject) => {
      if (this.#reject === undefined) return reject(new Error('the connection was closed'));
      this.#dial = new Dial({
        host: name ?? host,
        port,
        lookupMs: isOld() ? lookupMs.old : lookupMs.recent,
        choose: (addresses) => {
          if (name?.isUnknown && isOld()) return [];
          if (addresses.length > 0 && this.#stepStartMs === undefined) this.#beginStep();
          return addresses;
        },
        onConnected: (socket, address) => {
          this.#socket = socket;
          this.reached = { host, port, lookup: lookupOf(address) };
          resolve(socket);
        },
        onFailed: reject,
      });
    });
  }

  #beginStep(): void {
    const { stepMsMax } = this.#options;
    this.#stepStartMs = runtime.nowMs();
    this.#timer?.cancel();
    if (stepMsMax === 0) return;
    this.#timer = runtime.afterMockable(stepMsMax, () => {
      const failure = new Error(`connect ETIMEDOUT, waiting for ${this.describeStep()}`);
      this.#reject?.(Object.assign(failure, { code: 'ETIMEDOUT', syscall: 'connect' }));
    });
  }
}

function isBun(): boolean {
  return process.versions.bun !== undefined;
}

/** With the option `socket`, Bun 1.3 ignores `host`, and expects a certificate for `localhost`. */
const withoutNameCheck: ConnectionOptions = { checkServerIdentity: () => undefined };

/** In Bun, checks the name in the certificate as Node.js does. Bun has verified the chain. */
function findNameMismatch(socket: TLSSocket, options: ConnectionOptions): Error | undefined {
  const verifies = options.rejectUnauthorized ?? process.env.NODE_TLS_REJECT_UNAUTHORIZED !== '0';
  if (!isBun() || verifies === false) return undefined;
  const check = options.checkServerIdentity ?? checkServerIdentity;
  return check(options.servername || options.host || 'localhost', socket.getPeerCertificate(true));
}

function lookupOf(address: string): LookupFunction {
  const family = isIP(address);
  return (_host, { all }, done) => {
    process.nextTick(done, null, all ? [{ address, family }] : address, family);
  };
}
