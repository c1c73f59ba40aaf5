import { limits } from '../../src/base/limits.ts';
import { Connection } from '../../src/connection/connection.ts';
import { tokenFloorAt } from '../../src/recovery/clock-tokens.ts';
import { PairNames } from '../bench/pair-load.ts';
import { type Pair, type PairName, pairOf } from '../bench/pairs.ts';
import { requestOf } from '../harness/request.ts';
import { SmallCluster, type SmallClusterOptions, tickMs } from '../harness/small-cluster.ts';
import type { SmallNode } from '../harness/small-node.ts';

/* The loads of the budget run in virtual time, so they have the same turns on any machine. */

export interface LoadPlan extends SmallClusterOptions {
  readonly pair: PairName;
  /** Whether each client sends its requests to all nodes. Otherwise it uses one of them. */
  readonly isList?: true;
}

export const plans = {
  'SET NX and release script': { pair: 'set', nodeCount: 1 },
  KLOCK: { pair: 'klock', nodeCount: 1 },
  'KLOCK with QUEUE and FINAL': { pair: 'queue', nodeCount: 1 },
  "Redisson's lock": { pair: 'redisson', nodeCount: 1 },
  'node-redlock, one address': { pair: 'redlock', nodeCount: 3 },
  'node-redlock, list of three': { pair: 'redlock', nodeCount: 3, isList: true },
} as const satisfies Record<string, LoadPlan>;

/** The negative control: the guard adds work to this load, so it must exceed its budget. */
export const control = { load: 'KLOCK', settings: { 'guard-locks': '*' } } as const;

const clientCount = 48;
const holdsPerClient = 10;

export const pairsPerRound = clientCount * holdsPerClient;

/** Clients that acquire and release locks in lockstep, with one request in flight each. */
export class Load {
  readonly #cluster: SmallCluster;
  readonly #pair: Pair;
  readonly #names = Array.from({ length: clientCount }, (_, client) => new PairNames(client));
  readonly #sockets: readonly Socket[];
  /** Tokens follow the clock, as by default. It advances with each batch of requests. */
  #wallMs = Date.UTC(2027, 0, 1);

  constructor(plan: LoadPlan) {
    const tokenFloor = (): number => tokenFloorAt(this.#wallMs);
    const likeProduct = { keepsObserver: true, hasFullTables: true, tokenFloor };
    this.#cluster = new SmallCluster({ ...plan, ...likeProduct }).lead(1);
    this.#pair = pairOf(plan.pair);
    const loader = this.#cluster.node(1).open();
    for (const script of this.#pair.scripts) loader.ask('SCRIPT', 'LOAD', script);
    const { nodes } = this.#cluster.run(4 * tickMs);
    for (const { keyspace } of nodes.map((node) => node.partition(1))) {
      keyspace.committed.objectCountMax = limits.leaseObjectCountMax;
    }
    this.#sockets = this.#names.flatMap((_, client) =>
      nodes
        .filter((_, at) => plan.isList || at === client % nodes.length)
        .map((node) => new Socket(node, client)),
    );
  }

  /**
   * Runs `pairsPerRound` pairs. `measure` gets only the work of the nodes.
   *
   * @throws Error unless every request has succeeded, because a refusal costs less
   */
  runRound<Result>(measure: (work: () => void) => Result): Result {
    const { steps } = this.#pair;
    const batches = Array.from({ length: holdsPerClient }).flatMap(() => {
      const holds = this.#names.map((names) => names.next());
      return steps.map(({ argsOf }) => holds.map((hold) => Buffer.from(requestOf(argsOf(hold)))));
    });
    const result = measure(() => {
      for (const batch of batches) this.#send(batch);
      this.#cluster.run(tickMs);
    });
    for (const socket of this.#sockets) {
      const lines = socket.takeLines();
      const at = batches.findIndex(
        (_, at) => !steps[at % steps.length]?.expected.test(lines[at] ?? ''),
      );
      if (at >= 0) throw new Error(`request ${at + 1} of a round got the reply '${lines[at]}'`);
    }
    return result;
  }

  /** @param requests one for each client */
  #send(requests: readonly Buffer[]): void {
    this.#wallMs += 1;
    for (const { connection, client } of this.#sockets) {
      const bytes = requests[client];
      if (bytes !== undefined) connection.read(bytes, bytes.length);
    }
    while (this.#deliver());
    this.#cluster.settle();
  }

  /** Lets each node read all its packets in one turn. Returns false if there were none. */
  #deliver(): boolean {
    const cluster = this.#cluster;
    for (const node of cluster.nodes) node.endTurn();
    let hasDelivered = false;
    for (const node of cluster.nodes) hasDelivered = runWithPackets(node) || hasDelivered;
    return hasDelivered;
  }
}

/** Lets a node read all its packets in one turn. Returns false if there were none. */
export function runWithPackets(node: SmallNode): boolean {
  const { cluster } = node;
  let hasDelivered = false;
  node.runPass(() => {
    for (const from of cluster.ids) {
      for (const packet of cluster.link(from, node.id).packets.splice(0)) {
        node.receive(from, packet);
        hasDelivered = true;
      }
    }
  });
  return hasDelivered;
}

/** Unlike the `Client` of other tests, it allocates next to nothing for a request. */
export class Socket {
  readonly client: number;
  readonly connection: Connection;
  #received = '';

  constructor(node: SmallNode, client: number) {
    const ignore = (): void => undefined;
    const write = (text: string): boolean => {
      this.#received += text;
      return true;
    };
    const socket = {
      unsentBytes: 0,
      write,
      pause: ignore,
      resume: ignore,
      end: ignore,
      destroy: ignore,
    };
    const peerAddress = `10.0.0.1:${40_000 + node.cluster.nextPort()}`;
    this.client = client;
    this.connection = new Connection(socket, { peerAddress }, node.services);
  }

  takeLines(): readonly string[] {
    const lines = this.#received.split('\r\n');
    this.#received = '';
    return lines;
  }
}
