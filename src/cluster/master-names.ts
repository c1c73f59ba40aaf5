import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { PortKind } from '../commands/server/discovery.ts';

export type NamesByPort = Readonly<Record<PortKind, readonly ByteString[]>>;

/**
 * The master names that Sentinel clients have asked any node for.
 *
 * ioredis asks one node for its master, and subscribes to `+switch-master` on all nodes. It ignores
 * the messages for other names. If the node that it has asked freezes, the others must know the
 * name, so each node reports its names to its peers (`member-settings.ts`).
 */
export class MasterNames {
  /** The most recent name is last. */
  readonly #own = { client: new Set<ByteString>(), sentinel: new Set<ByteString>() };
  /** The last report of each peer. */
  readonly #received = new Map<number, NamesByPort>();
  #report: NamesByPort | undefined;

  /** Returns the same object until this node has learned another name. */
  get report(): NamesByPort {
    this.#report ??= { client: [...this.#own.client], sentinel: [...this.#own.sentinel] };
    return this.#report;
  }

  /** May return a name several times. */
  on(port: PortKind): readonly ByteString[] {
    return [...this.#own[port], ...[...this.#received.values()].flatMap((names) => names[port])];
  }

  add(name: ByteString, port: PortKind): void {
    const names = this.#own[port];
    if (!names.delete(name)) this.#report = undefined;
    names.add(name);
    const [oldest = ''] = names;
    if (names.size > limits.masterNameCountMax) names.delete(oldest);
  }

  /**
   * Also adopts the peer's names, because a client doesn't ask again when that peer restarts. They
   * displace no other name, or two nodes with full lists would swap them for ever.
   */
  receive(nodeId: number, report: NamesByPort): void {
    this.#received.set(nodeId, report);
    for (const port of ['client', 'sentinel'] as const) {
      const own = this.#own[port];
      const unknown = report[port].filter((name) => !own.has(name));
      this.#own[port] = new Set([...unknown, ...own].slice(-limits.masterNameCountMax));
      if (this.#own[port].size > own.size) this.#report = undefined;
    }
  }
}
