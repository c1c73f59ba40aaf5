import { tokenFloorAt } from '../../src/recovery/clock-tokens.ts';
import { PairNames } from '../bench/pair-load.ts';
import { pairOf } from '../bench/pairs.ts';
import { requestOf } from '../harness/request.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';
import type { SmallNode } from '../harness/small-node.ts';
import { runWithPackets, Socket } from './loads.ts';

/** Runs work of the nodes, and counts its cost. */
export type Measure = (work: () => void) => void;

/** Three nodes with at most one request, so that no two commands share the cost of a commit. */
export class QuietLoad {
  readonly #cluster: SmallCluster;
  readonly #socket: Socket;
  readonly #names = new PairNames(0);
  #wallMs = Date.UTC(2027, 0, 1);

  constructor() {
    const tokenFloor = (): number => tokenFloorAt(this.#wallMs);
    this.#cluster = new SmallCluster({ keepsObserver: true, tokenFloor }).lead(1).run(4 * tickMs);
    this.#socket = new Socket(this.#cluster.node(1), 0);
  }

  /**
   * Acquires and releases a lock on node 1, which leads. `measure` gets only one node's work.
   *
   * @returns the number of commits
   */
  runPair(nodeId: number, measure: Measure): number {
    const cluster = this.#cluster;
    const hold = this.#names.next();
    const { steps } = pairOf('klock');
    const on = (node: SmallNode, work: () => void): void =>
      node.id === nodeId ? measure(work) : work();
    const hasPackets = ({ id }: SmallNode): boolean =>
      cluster.ids.some((from) => cluster.link(from, id).packets.length > 0);
    for (const { argsOf, expected } of steps) {
      this.#wallMs += 1;
      const bytes = Buffer.from(requestOf(argsOf(hold)));
      const { connection } = this.#socket;
      const leader = cluster.node(1);
      on(leader, () => leader.runPass(() => connection.read(bytes, bytes.length)));
      while (cluster.nodes.some(hasPackets)) {
        for (const node of cluster.nodes.filter(hasPackets)) {
          on(node, () => runWithPackets(node));
        }
      }
      const [line = ''] = this.#socket.takeLines();
      if (!expected.test(line)) throw new Error(`a single request got the reply '${line}'`);
    }
    return steps.length;
  }

  /** Runs as long as the longest cycle of the timers. Returns the seconds of all nodes together. */
  runIdle(measure: Measure): number {
    const seconds = 4;
    measure(() => this.#cluster.run(1_000 * seconds));
    return seconds * this.#cluster.nodes.length;
  }
}
