import { connect, type Socket } from 'node:net';
import type { HostName } from './host-name.ts';

export interface DialOptions {
  /** A name, or an IP address. */
  readonly host: HostName | string;
  readonly port: number;
  /** How long a lookup may take before the last good addresses are tried. */
  readonly lookupMs: number;
  /** Returns the addresses to try, in order. Called again as long as none has connected. */
  choose(addresses: readonly string[]): readonly string[];
  onConnected(socket: Socket, address: string): void;
  onFailed(failure: NodeJS.ErrnoException): void;
}

/** The delay before the next address is tried in addition (RFC 8305, section 5). */
const staggerMs = 250;

/**
 * Opens a TCP connection to the first address of a host that answers. It has no deadline, and never
 * calls back before the constructor has returned.
 *
 * `net.connect` would always wait for a new lookup. It also abandons each address but the last
 * after 250 ms, so it can't reach a distant host whose last address doesn't work.
 */
export class Dial {
  readonly #options: DialOptions;
  readonly #name: HostName | undefined;
  readonly #stopWatching: (() => void) | undefined;
  readonly #tried = new Set<string>();
  readonly #sockets = new Set<Socket>();
  readonly #failures: NodeJS.ErrnoException[] = [];
  #timer: NodeJS.Timeout | undefined;
  #isLookingUp = false;
  #isOver = false;

  constructor(options: DialOptions) {
    this.#options = options;
    const { host, lookupMs } = options;
    if (typeof host !== 'string') {
      this.#name = host;
      this.#isLookingUp = true;
      this.#stopWatching = host.watch(() => {
        this.#isLookingUp = false;
        const isKnown = (address: string): boolean => this.#tried.has(address);
        // Don't cut short the head start of an address that is still right.
        if (this.#sockets.size === 0 || !host.addresses.some(isKnown)) this.#advance();
      });
      host.refresh();
    }
    const waitMs = this.#name === undefined ? 0 : lookupMs - this.#name.pendingMs;
    if (waitMs > 0) this.#timer = setTimeout(() => this.#advance(), waitMs);
    else process.nextTick(() => this.#advance());
  }

  /** The addresses that were tried. As long as there is none, the dial waits for the lookup. */
  get addresses(): readonly string[] {
    return [...this.#tried];
  }

  cancel(): void {
    this.#isOver = true;
    clearTimeout(this.#timer);
    this.#stopWatching?.();
    for (const socket of this.#sockets) socket.destroy();
  }

  #advance(): void {
    if (this.#isOver) return;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#advance(), staggerMs);
    const { host } = this.#options;
    const known = typeof host === 'string' ? [host] : host.addresses;
    const next = this.#options.choose(known).find((address) => !this.#tried.has(address));
    if (next !== undefined) return this.#connect(next);
    // After a refusal, don't wait for the lookup. The next dial uses its result.
    if (this.#sockets.size > 0 || (this.#isLookingUp && this.#tried.size === 0)) return;
    this.cancel();
    this.#options.onFailed(this.#failure());
  }

  #connect(address: string): void {
    this.#tried.add(address);
    const socket = connect({ host: address, port: this.#options.port, noDelay: true });
    this.#sockets.add(socket);
    const fail = (failure: Error): void => {
      this.#sockets.delete(socket);
      this.#failures.push(failure);
      this.#advance();
    };
    socket.on('error', fail).once('connect', () => {
      socket.off('error', fail);
      this.#sockets.delete(socket);
      this.cancel();
      this.#name?.confirm(address, socket);
      this.#options.onConnected(socket, address);
    });
  }

  /** The error has the code of the first failure, and the messages of all. */
  #failure(): Error {
    const lookupFailure = this.#name?.failure;
    const failures = lookupFailure ? [...this.#failures, lookupFailure] : this.#failures;
    const [first = new Error('the host has no usable address')] = failures;
    if (failures.length <= 1) return first;
    const { code, syscall }: NodeJS.ErrnoException = first;
    const message = failures.map((failure) => failure.message).join('; ');
    return Object.assign(new AggregateError(failures, message), { code, syscall });
  }
}
