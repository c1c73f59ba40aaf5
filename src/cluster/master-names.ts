import { isDeepStrictEqual } from 'node:util';
import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import type { PortKind } from '../commands/server/discovery.ts';

interface AskedName {
  readonly name: ByteString;
  /** A logical clock: higher than that of all names that the asked node knew. */
  readonly sequence: number;
}

/** The newest name is first. */
export type NamesByPort = Readonly<Record<PortKind, readonly AskedName[]>>;

/**
 * The master names that Sentinel clients have asked any node for.
 *
 * ioredis asks one node for its master, and subscribes to `+switch-master` on all nodes. It ignores
 * the messages for other names. If the node that it has asked freezes, the others must know the
 * name, so each node reports its names to its peers (`member-settings.ts`).
 */
export class MasterNames {
  #report: NamesByPort = { client: [], sentinel: [] };

  /** Returns the same object until a list changes. */
  get report(): NamesByPort {
    return this.#report;
  }

  on(port: PortKind): readonly ByteString[] {
    return this.#report[port].map(({ name }) => name);
  }

  add(name: ByteString, port: PortKind): void {
    // Redisson asks every second, so a name that is far from being dropped must cause no report.
    const at = this.on(port).indexOf(name);
    if (at >= 0 && at < limits.masterNameCountMax / 2) return;
    this.#merge(port, [{ name, sequence: (this.#report[port][0]?.sequence ?? 0) + 1 }]);
  }

  receive({ client, sentinel }: NamesByPort): void {
    this.#merge('client', client);
    this.#merge('sentinel', sentinel);
  }

  /** Keeps the newest names. All nodes use the same order, so they agree, and stop reporting. */
  #merge(port: PortKind, added: readonly AskedName[]): void {
    const known = this.#report[port];
    const merged = [...known, ...added]
      .sort((one, other) => other.sequence - one.sequence || (one.name < other.name ? -1 : 1))
      .filter(({ name }, at, all) => all.findIndex((each) => each.name === name) === at)
      .slice(0, limits.masterNameCountMax);
    if (!isDeepStrictEqual(merged, known)) this.#report = { ...this.#report, [port]: merged };
  }
}
