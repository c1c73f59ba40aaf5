import { SmallCluster, type SmallClusterOptions, tickMs } from './small-cluster.ts';

/** A cluster whose nodes notice delays, as in the product. The test freezes nodes and links. */
export class FreezingCluster extends SmallCluster {
  readonly #frozen = new Set<number>();
  readonly #stalled = new Set<number>();

  constructor(options: SmallClusterOptions = {}) {
    super({ ...options, noticesPauses: true });
  }

  /** The node gets no ticks and no packets. Its clients must send nothing until `resume`. */
  freeze(id: number): void {
    this.#frozen.add(id);
  }

  /** @param readSockets sends what the node's clients have written during the pause */
  resume<Result>(id: number, readSockets: () => Result): Result {
    const node = this.node(id);
    const results: Result[] = [];
    this.#frozen.delete(id);
    node.runPass(() => results.push(readSockets()));
    node.endTurn();
    return results[0] as Result;
  }

  /** Holds back all packets from and to a node, without breaking its links. */
  stall(id: number): void {
    this.#stalled.add(id);
  }

  override heal(): void {
    this.#stalled.clear();
    super.heal();
  }

  override deliver(from: number, to: number): boolean {
    const isHeld = this.#frozen.has(to) || this.#stalled.has(from) || this.#stalled.has(to);
    return !isHeld && super.deliver(from, to);
  }

  override settle(): this {
    const running = this.nodes.filter(({ id }) => !this.#frozen.has(id));
    for (const node of running) node.endTurn();
    for (let moved = true; moved;) {
      moved = false;
      for (const from of this.ids) {
        for (const to of this.ids) while (this.deliver(from, to)) moved = true;
      }
    }
    return this;
  }

  override tick(): void {
    this.timeMs += tickMs;
    for (const node of this.nodes) {
      node.clock.micros += 1_000 * tickMs;
      if (!this.#frozen.has(node.id)) node.tick();
    }
  }
}
