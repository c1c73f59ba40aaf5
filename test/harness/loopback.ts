import { reservePorts } from './free-port.ts';
import { LinkProxy, type OpenDirections } from './link-proxy.ts';
import type {
  ClusterNetwork,
  Direction,
  LinkDelay,
  NetworkOptions,
  NetworkPlace,
} from './network.ts';
import { Prng } from './prng.ts';
import { findCaller } from './socket-owner.ts';

/** The proxies need `/proc` and a second loopback address. */
export const canCutLinks = process.platform === 'linux';

const host = '127.0.0.1';
/**
 * The nodes listen here for peers, behind their proxies. On Linux, all of 127.0.0.0/8 is loopback.
 */
const peerHost = '127.0.0.2';

/**
 * A network that needs no privileges. Every node listens on loopback, behind a proxy in this
 * process. The proxy identifies a connecting node by the process that owns the connection. A cut
 * link holds back its bytes instead of dropping packets, so this doesn't test how TCP handles
 * packet loss.
 */
export class LoopbackNetwork implements ClusterNetwork {
  readonly places: readonly NetworkPlace[];
  readonly #proxies: ReadonlyMap<number, LinkProxy>;
  readonly #nodeOfPid: Map<number, number>;

  private constructor(
    places: readonly NetworkPlace[],
    proxies: ReadonlyMap<number, LinkProxy>,
    nodeOfPid: Map<number, number>,
  ) {
    this.places = places;
    this.#proxies = proxies;
    this.#nodeOfPid = nodeOfPid;
  }

  get description(): string {
    return `loopback${this.#proxies.size > 0 ? ', with a proxy in front of each peer port' : ''}`;
  }

  /** @param proxies whether links can be cut and delayed */
  static async open({
    nodeIds,
    proxies: hasProxies,
    seed,
  }: NetworkOptions): Promise<LoopbackNetwork> {
    const proxies = new Map<number, LinkProxy>();
    const places: NetworkPlace[] = [];
    const nodeOfPid = new Map<number, number>();
    for (const nodeId of nodeIds) {
      // The third port is the node's spare one.
      const port = await reservePorts(3);
      const peerPort = port + 1;
      const peerAddress = `${host}:${peerPort}`;
      const where = { nodeId, wrapper: [], host, port, peerPort };
      if (!hasProxies) {
        places.push({ ...where, peerHost: host, peerAddress });
        continue;
      }
      const proxy = await LinkProxy.open({
        nodeId,
        listen: { host, port: peerPort },
        target: { host: peerHost, port: peerPort },
        prng: new Prng(seed + nodeId),
        identify: async (socket) => {
          const pid = await findCaller(socket, [...nodeOfPid.keys()]);
          return pid === undefined ? undefined : nodeOfPid.get(pid);
        },
      });
      proxies.set(nodeId, proxy);
      places.push({ ...where, peerHost, peerAddress });
    }
    return new LoopbackNetwork(places, proxies, nodeOfPid);
  }

  async cut(directions: readonly Direction[]): Promise<void> {
    const isCut = (from: number, to: number): boolean =>
      directions.some((direction) => direction.from === from && direction.to === to);
    for (const [nodeId, proxy] of this.#proxies) {
      const others = [...this.#proxies.keys()].filter((other) => other !== nodeId);
      const passages = others.map((other): readonly [number, OpenDirections] => [
        other,
        { inward: !isCut(other, nodeId), outward: !isCut(nodeId, other) },
      ]);
      proxy.setPassages(new Map(passages));
    }
  }

  async slow(slowness: LinkDelay | undefined): Promise<void> {
    for (const proxy of this.#proxies.values()) proxy.setSlowness(slowness);
  }

  /** Delays only the links of one node, in each direction. */
  slowNode(nodeId: number, slowness: LinkDelay): void {
    for (const [other, proxy] of this.#proxies) {
      proxy.setSlownessOf(nodeId, slowness);
      this.#proxies.get(nodeId)?.setSlownessOf(other, slowness);
    }
  }

  noteProcess(nodeId: number, pid: number): void {
    for (const [known, of] of this.#nodeOfPid) if (of === nodeId) this.#nodeOfPid.delete(known);
    this.#nodeOfPid.set(pid, nodeId);
  }

  async close(): Promise<void> {
    for (const proxy of this.#proxies.values()) await proxy.close();
  }
}
