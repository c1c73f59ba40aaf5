/** A manual `setImmediate`: each callback waits for a check phase that the test runs. */
export class CheckPhases {
  #callbacks: (() => void)[] = [];

  readonly defer = (callback: () => void): void => {
    this.#callbacks.push(callback);
  };

  get isDue(): boolean {
    return this.#callbacks.length > 0;
  }

  /** Runs one check phase. Callbacks deferred during it run in the next one, as in Node. */
  run(): void {
    const callbacks = this.#callbacks;
    this.#callbacks = [];
    for (const callback of callbacks) callback();
  }
}
