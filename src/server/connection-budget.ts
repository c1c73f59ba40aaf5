/** The part of a socket that the budget needs. */
interface Closable {
  once(event: 'close', listener: () => void): unknown;
}

/**
 * The connections that all ports for clients may have together. Each port keeps some that no other
 * port can take, and the rest go to the port that asks first. Once they are used up, a new
 * connection can only replace one that a port can do without.
 */
export class ConnectionBudget {
  readonly #countMax: () => number;
  readonly #ports: PortBudget[] = [];

  constructor(countMax: () => number) {
    this.#countMax = countMax;
  }

  /**
   * Adds a port. Those added first are asked first to close a connection.
   *
   * @param operatorCount how many connections from this machine may exceed the budget
   */
  addPort(operatorCount = 0): PortBudget {
    const port = new PortBudget(this, operatorCount);
    this.#ports.push(port);
    return port;
  }

  /** Returns whether `asking` can have another connection, if necessary after closing one. */
  makeRoom(asking: PortBudget, extraCount: number): boolean {
    let count = 0;
    for (const port of this.#ports) count += Math.max(port.count, port.keptCount);
    if (count < this.#countMax() + extraCount) return true;
    return this.#ports.some(
      (port) => port !== asking && port.count > port.keptCount && port.evict(),
    );
  }
}

/** The connections of one port, from their acceptance until their descriptors are closed. */
export class PortBudget {
  /** The port can always have this many connections. */
  keptCount = 0;
  /**
   * Closes a connection to make room for another. Returns false if all are needed. The port
   * replaces this function.
   */
  closeSpare = (): boolean => false;
  readonly #budget: ConnectionBudget;
  readonly #operatorCount: number;
  /** A destroyed socket counts until its event, at the end of this pass of the event loop. */
  #count = 0;
  /** The number of evicted connections, which no longer count, whose events are still to come. */
  #evictedCount = 0;
  readonly #onClose = (): void => {
    if (this.#evictedCount > 0) this.#evictedCount -= 1;
    else this.#count -= 1;
  };

  constructor(budget: ConnectionBudget, operatorCount: number) {
    this.#budget = budget;
    this.#operatorCount = operatorCount;
  }

  get count(): number {
    return this.#count;
  }

  /** Returns whether the port may accept a connection without closing one of its own. */
  makeRoom(isLocal = false): boolean {
    if (this.#count < this.keptCount) return true;
    return this.#budget.makeRoom(this, isLocal ? this.#operatorCount : 0);
  }

  /** Counts an accepted connection. With TLS, this is the socket below it. */
  add(socket: Closable): void {
    this.#count += 1;
    socket.once('close', this.#onClose);
  }

  /** Calls `close`, which returns whether it has closed a connection of this port. */
  evict(close = this.closeSpare): boolean {
    if (!close()) return false;
    this.#count -= 1;
    this.#evictedCount += 1;
    return true;
  }

  /** Changes `keptCount`, by at most one upwards. Returns false if there is no room for that. */
  keep(count: number): boolean {
    const grows = count > Math.max(this.#count, this.keptCount);
    if (grows && !this.#budget.makeRoom(this, 0)) return false;
    this.keptCount = count;
    return true;
  }
}
