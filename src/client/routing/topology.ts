import { joinAddress } from '../../base/address.ts';
import { encodeText } from '../../base/lossless-text.ts';
import { slotOf } from '../../keyspace/slot.ts';
import type { Settings } from '../options/settings.ts';
import { runtime } from '../runtime.ts';
import { type Lane, type LaneName, patienceMsMax } from './lane.ts';

export interface Node {
  readonly address: string;
  readonly lanes: { [Name in LaneName]?: Lane };
  /** Until then, prefer other nodes, because this one failed. */
  avoidUntilMs: number;
  standing: keyof typeof standings;
  /** The time that a probe may take. It doubles if the node can be reached, but only slowly. */
  probeMs: number;
}

/**
 * How promising a node is, best first. An `announced` address has never replied, and behind NAT it
 * never will. An `unconfirmed` one was configured or has replied, but not since its last failure.
 */
const standings = { working: 0, unconfirmed: 1, announced: 2 } as const;

interface SlotRange {
  readonly first: number;
  readonly last: number;
  readonly leader: Node;
}

/** An element of the reply to `CLUSTER SLOTS`. The first node is the leader. */
type SlotRangeReply = [first: number, last: number, ...nodes: [host: string, port: number][]];

const avoidMs = 1_000;

const refreshMs = { usual: 10_000, afterFailure: 500 };

/** The nodes that a client knows, their leaders, and how likely each is to reply. */
export class Topology {
  readonly #configured: readonly string[];
  readonly #translate: Settings['translate'] | undefined;
  #nodes: readonly Node[] = [];
  #slots: readonly SlotRange[] = [];
  #refreshAtMs = 0;

  constructor(addresses: readonly string[], translate: Settings['translate'] | undefined) {
    this.#configured = addresses;
    this.#translate = translate;
    for (const address of addresses) this.#nodeAt(address);
  }

  get size(): number {
    return this.#nodes.length;
  }

  /**
   * Returns the leader for a key, unless another node is more likely to reply.
   *
   * @param tried the nodes to use only if there is no other
   */
  choose(key: string, nowMs: number, tried?: ReadonlySet<Node>): Node {
    const untried = tried && this.#nodes.filter((node) => !tried.has(node));
    if (untried !== undefined && untried.length > 0) return bestOf(untried, nowMs);
    return bestOf(this.#nodes, nowMs, this.#findLeader(key));
  }

  avoid(node: Node): void {
    const nowMs = runtime.nowMs();
    node.avoidUntilMs = nowMs + avoidMs;
    if (node.standing === 'working') node.standing = 'unconfirmed';
    this.#refreshAtMs = Math.min(this.#refreshAtMs, nowMs + refreshMs.afterFailure);
  }

  /** Returns the node to ask for the leaders, if that is due. */
  takeDueRefresh(nowMs: number): Node | undefined {
    if (nowMs < this.#refreshAtMs) return undefined;
    const source = bestOf(this.#nodes, nowMs);
    const hasFailed = source.avoidUntilMs > nowMs;
    this.#refreshAtMs = nowMs + (hasFailed ? refreshMs.afterFailure : refreshMs.usual);
    return hasFailed ? undefined : source;
  }

  /** Reads the reply to `CLUSTER SLOTS`. Returns the leaders whose addresses may not work. */
  readSlots(reply: unknown, source: Node): readonly Node[] {
    if (!Array.isArray(reply)) return [];
    const listed = new Set(this.#configured);
    const translate = ([host, port]: [string, number]): string => {
      const announced = `${host}:${port}`;
      const address = this.#translate?.(announced) ?? announced;
      return address === announced ? joinAddress(host, port) : address;
    };
    this.#slots = reply.map(([first, last, ...nodes]: SlotRangeReply) => {
      const addresses = nodes.filter(([host]) => host).map(translate);
      const [leader = source] = addresses.map((address) => this.#nodeAt(address));
      for (const address of addresses) listed.add(address);
      return { first, last, leader };
    });
    // The connections of removed nodes close once they are idle.
    this.#nodes = this.#nodes.filter(({ address }) => listed.has(address));
    const leaders = new Set(this.#slots.map(({ leader }) => leader));
    return [...leaders].filter(({ standing }) => standing !== 'working');
  }

  #findLeader(key: string): Node | undefined {
    if (this.#slots.length <= 1) return this.#slots[0]?.leader;
    const slot = slotOf(encodeText(key).toString('latin1'));
    return this.#slots.find(({ first, last }) => first <= slot && slot <= last)?.leader;
  }

  #nodeAt(address: string): Node {
    const known = this.#nodes.find((node) => node.address === address);
    if (known !== undefined) return known;
    const standing = this.#configured.includes(address) ? 'unconfirmed' : 'announced';
    const node: Node = { address, lanes: {}, avoidUntilMs: 0, standing, probeMs: patienceMsMax };
    this.#nodes = [...this.#nodes, node];
    return node;
  }
}

/** Returns the first of the nodes that are most likely to reply. */
function bestOf(nodes: readonly Node[], nowMs: number, leader?: Node): Node {
  const better = (best: Node, node: Node): Node => {
    const difference =
      Math.max(nowMs, node.avoidUntilMs) - Math.max(nowMs, best.avoidUntilMs) ||
      standings[node.standing] - standings[best.standing] ||
      node.avoidUntilMs - best.avoidUntilMs;
    return difference < 0 ? node : best;
  };
  return leader === undefined ? nodes.reduce(better) : nodes.reduce(better, leader);
}
