import type { Settings } from './options/settings.ts';
import { Nodes } from './routing/nodes.ts';

/**
 * The connections of one client, by database. A connection never changes its database, so a lock is
 * extended and released where it was acquired, also after a reconnect or a failover.
 */
export class Databases {
  readonly #settings: Settings;
  readonly #byNumber = new Map<number, Nodes>();
  #selected: Nodes;
  /** The result of the last `select` that has succeeded. */
  #confirmed: Nodes;

  constructor(settings: Settings) {
    this.#settings = settings;
    this.#selected = this.#nodesOf(settings.loginOf('').database ?? 0);
    this.#confirmed = this.#selected;
  }

  get selected(): Nodes {
    return this.#selected;
  }

  /**
   * Selects a database at once, as in a pipeline, and returns the server's reply. After a failure,
   * the previous database is selected again.
   */
  async select(database: number): Promise<unknown> {
    const nodes = this.#selected.isClosed ? this.#selected : this.#nodesOf(database);
    this.#selected = nodes;
    try {
      const options = { key: '', limitMs: nodes.replyMsMax };
      const { reply } = await nodes.request(['SELECT', database], options);
      if (this.#selected === nodes) this.#confirmed = nodes;
      return reply;
    } catch (failure) {
      if (this.#selected === nodes) this.#selected = this.#confirmed;
      throw failure;
    }
  }

  async close(sinceMs: number): Promise<void> {
    await Promise.all([...this.#byNumber.values()].map((nodes) => nodes.close(sinceMs)));
  }

  #nodesOf(database: number): Nodes {
    const { addresses, loginOf } = this.#settings;
    const nodes =
      this.#byNumber.get(database) ??
      new Nodes(addresses, {
        ...this.#settings,
        loginOf: (address) => ({ ...loginOf(address), database }),
      });
    this.#byNumber.set(database, nodes);
    return nodes;
  }
}
