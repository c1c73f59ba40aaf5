import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { RecentMap } from '../base/recent-map.ts';
import type { Containment } from '../execution/containment.ts';
import type { PartitionContext } from '../execution/partition-map.ts';

/** Runs a command of the node itself on the leader of a partition. */
type Ask = (context: PartitionContext, args: readonly ByteString[]) => void;

/**
 * Makes the doctors look for stuck locks. Only a holder's own node knows when its connection has
 * closed, and it tells the leader once the lock is overdue. So closing a connection sends nothing.
 */
export class DoctorRounds {
  readonly #partitions: readonly PartitionContext[];
  readonly #containment: Containment;
  readonly #ask: Ask;
  /** Unix times, by address. */
  readonly #closings = new RecentMap<string, number>(limits.closedConnectionCountMax);
  #dueMs = 0;

  constructor(partitions: readonly PartitionContext[], containment: Containment, ask: Ask) {
    this.#containment = containment;
    this.#partitions = partitions;
    this.#ask = ask;
  }

  noteClosed(address: string, wallMs: number): void {
    this.#closings.set(address, Math.floor(wallMs), 1);
  }

  /** Called in an open turn. */
  tick(nowMs: number): void {
    if (nowMs < this.#dueMs) return;
    this.#dueMs = nowMs + limits.stuckRoundMs;
    let open: ReadonlySet<string> | undefined;
    for (const context of this.#partitions) {
      const { server } = context;
      const closings = this.#review(context).flatMap((address) => {
        open ??= new Set(Array.from(server.sessions.all(), ({ peerAddress }) => peerAddress));
        const atMs = open.has(address) ? 0 : this.#closings.find(address);
        return atMs === undefined ? [] : [address, String(atMs)];
      });
      if (closings.length > 0) this.#ask(context, ['KDOCTOR', ...closings]);
    }
  }

  #review(context: PartitionContext): readonly string[] {
    const { doctor, keyspace, partition } = context;
    const { effectCount } = keyspace;
    try {
      return doctor.stuck.review(keyspace, partition.ready);
    } catch (thrown) {
      this.#containment.failDoctor(context, thrown, effectCount);
      return [];
    }
  }
}
