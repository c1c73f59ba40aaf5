import dns from 'node:dns';
import type { Socket } from 'node:net';
import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import { type LookUp, lookUp, lookupClockMs } from './lookup.ts';

/** The names that this process connects to. */
export class HostNames {
  readonly #lookUp: LookUp;
  readonly #names = new RecentMap<string, HostName>(limits.hostNameCountMax);

  constructor(lookUp: LookUp) {
    this.#lookUp = lookUp;
  }

  /** @param family 4 or 6; 0 for both */
  get(host: string, family = 0): HostName {
    const key = `${family} ${host.toLowerCase()}`;
    const known = this.#names.find(key);
    if (known !== undefined) return known;
    // These are the flags of `net.connect`.
    const hints = family === 0 && process.platform !== 'win32' ? dns.ADDRCONFIG : 0;
    const name = new HostName(host, () => this.#lookUp({ host, family, hints }));
    this.#names.set(key, name, 1);
    return name;
  }
}

/** All connections of a process share their lookups, as they share its thread pool. */
export const hostNames = new HostNames(lookUp);

/** A host name with its last good addresses, and at most one lookup in flight. */
export class HostName {
  readonly host: string;
  readonly #lookUp: () => ReturnType<LookUp>;
  readonly #listeners = new Set<(hasNewAddress: boolean) => void>();
  #addresses: readonly string[] = [];
  #failure: NodeJS.ErrnoException | undefined;
  #lookupStartMs: number | undefined;
  #openCount = 0;
  #confirmedAtMs = Number.NEGATIVE_INFINITY;

  constructor(host: string, lookUp: () => ReturnType<LookUp>) {
    this.host = host;
    this.#lookUp = lookUp;
  }

  /** The result of the last lookup that succeeded. The address that last worked comes first. */
  get addresses(): readonly string[] {
    return this.#addresses;
  }

  /** The error of the last lookup, if it failed. */
  get failure(): NodeJS.ErrnoException | undefined {
    return this.#failure;
  }

  /** Whether the name server has answered that the name doesn't exist. */
  get isUnknown(): boolean {
    return this.#failure?.code === 'ENOTFOUND';
  }

  /** How long the lookup in flight has taken so far; 0 if there is none. */
  get pendingMs(): number {
    return this.#lookupStartMs === undefined ? 0 : lookupClockMs() - this.#lookupStartMs;
  }

  /** The time since a lookup succeeded, or a connection to one of the addresses was open. */
  get unconfirmedMs(): number {
    return this.#openCount > 0 ? 0 : performance.now() - this.#confirmedAtMs;
  }

  /** Starts a lookup, unless one is in flight. */
  refresh(): void {
    if (this.#lookupStartMs !== undefined) return;
    this.#lookupStartMs = lookupClockMs();
    this.#lookUp().then(
      (addresses) => this.#finish(addresses, undefined),
      (failure) => this.#finish(this.#addresses, failure),
    );
  }

  /** Calls `listener` after each lookup. Returns a function that stops the calls. */
  watch(listener: (hasNewAddress: boolean) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Records that a connection to the address has opened. */
  confirm(address: string, socket: Socket): void {
    if (!this.#addresses.includes(address)) return;
    this.#addresses = [...new Set([address, ...this.#addresses])];
    this.#openCount += 1;
    socket.once('close', () => {
      this.#openCount -= 1;
      this.#confirmedAtMs = performance.now();
    });
  }

  #finish(found: readonly string[], failure: Error | undefined): void {
    const hasNewAddress = found.some((address) => !this.#addresses.includes(address));
    // If nothing has changed, keep the address that worked in front.
    const kept = hasNewAddress ? [] : this.#addresses.filter((known) => found.includes(known));
    this.#addresses = [...new Set([...kept, ...found])];
    this.#failure = failure;
    this.#lookupStartMs = undefined;
    if (failure === undefined) this.#confirmedAtMs = performance.now();
    for (const listener of [...this.#listeners]) listener(hasNewAddress);
  }
}
