import { type ChildProcess, spawn } from 'node:child_process';
import { extname, join } from 'node:path';
import type { OpenDirections } from '../harness/link-proxy.ts';
import type {
  ClusterNetwork,
  Direction,
  LinkDelay,
  NetworkOptions,
  NetworkPlace,
} from '../harness/network.ts';
import type { LinkProxyOrder, LinkProxySetup } from './link-proxy-process.ts';
import { runTool, tryTool } from './run-tool.ts';

interface ProxyProcess {
  readonly nodeId: number;
  readonly child: ChildProcess;
}

/** Each node has its own IP address, so all use the same ports. */
const clientPort = 6379;
const peerPort = 17_379;
const bridgeHost = 254;
/** The loopback address, inside the node's namespace. */
const loopbackHost = '127.0.0.1';
/** Number of networks that this process has created. */
let networkCount = 0;

/**
 * A network in which each node has its own network namespace, connected by a veth pair to a bridge
 * in the clients' namespace. Clients can therefore reach every node. To cut a link, nft rules in
 * the receiver's namespace drop its packets; connections stay open without an error. (netem could
 * also delay packets, but not every kernel has it, so the proxies do that.)
 */
export class NamespaceNetwork implements ClusterNetwork {
  readonly places: readonly NetworkPlace[];
  /** The names of the nodes' namespaces. */
  readonly names: readonly string[];
  readonly #bridge: string;
  readonly #proxies: ProxyProcess[] = [];
  #slowness: LinkDelay | undefined;

  private constructor(bridge: string, places: readonly NetworkPlace[]) {
    this.#bridge = bridge;
    this.places = places;
    this.names = places.map(({ nodeId }) => namespaceOf(bridge, nodeId));
  }

  get description(): string {
    const proxies = this.#proxies.length > 0 ? ', with a proxy in front of each peer port' : '';
    return `network namespaces, cut by nft${proxies}`;
  }

  static async open({ nodeIds, proxies, seed }: NetworkOptions): Promise<NamespaceNetwork> {
    // Unique names prevent conflicts between concurrent runs. Link names are limited to 15
    // characters.
    networkCount += 1;
    const bridge = `fp${process.pid}x${networkCount % 10}`;
    const subnet = `10.${100 + (process.pid % 100)}.${(process.pid + networkCount * 37) % 250}`;
    const places = nodeIds.map((nodeId) => placeOf({ bridge, subnet, nodeId, proxies }));
    const network = new NamespaceNetwork(bridge, places);
    try {
      runTool(['ip', 'link', 'add', bridge, 'type', 'bridge']);
      runTool(['ip', 'addr', 'add', `${subnet}.${bridgeHost}/24`, 'dev', bridge]);
      runTool(['ip', 'link', 'set', bridge, 'up']);
      for (const place of places) joinNamespace(bridge, place);
      if (proxies) {
        for (const place of places) network.#proxies.push(await startProxy(place, places, seed));
      }
      return network;
    } catch (failure) {
      await network.close();
      throw failure;
    }
  }

  async cut(directions: readonly Direction[]): Promise<void> {
    for (const place of this.places) {
      const sources = directions.filter(({ to }) => to === place.nodeId).map(({ from }) => from);
      const hosts = this.places.filter(({ nodeId }) => sources.includes(nodeId));
      const drops = hosts.map(({ host }) => `add rule inet chaos input ip saddr ${host} drop\n`);
      runTool(
        ['ip', 'netns', 'exec', namespaceOf(this.#bridge, place.nodeId), 'nft', '-f', '-'],
        `flush chain inet chaos input\n${drops.join('')}`,
      );
    }
  }

  async slow(slowness: LinkDelay | undefined): Promise<void> {
    if (this.#proxies.length === 0) throw new Error('this network was opened without proxies');
    this.#slowness = slowness;
    for (const proxy of this.#proxies) await this.#order(proxy);
  }

  noteProcess(): void {
    // Not needed: the proxies identify nodes by their addresses.
  }

  async close(): Promise<void> {
    for (const { child } of this.#proxies) await endChild(child);
    this.#proxies.length = 0;
    for (const { nodeId } of this.places) {
      tryTool(['ip', 'netns', 'del', namespaceOf(this.#bridge, nodeId)]);
      tryTool(['ip', 'link', 'del', linkOf(this.#bridge, nodeId)]);
    }
    tryTool(['ip', 'link', 'del', this.#bridge]);
  }

  async #order({ child }: ProxyProcess): Promise<void> {
    const passages: readonly (readonly [number, OpenDirections])[] = [];
    const order: LinkProxyOrder = { passages, slowness: this.#slowness ?? null };
    const done = answerOf(child);
    child.send(order);
    await done;
  }
}

function namespaceOf(bridge: string, nodeId: number): string {
  return `${bridge}n${nodeId}`;
}

function linkOf(bridge: string, nodeId: number): string {
  return `${bridge}v${nodeId}`;
}

function placeOf(where: {
  readonly bridge: string;
  readonly subnet: string;
  readonly nodeId: number;
  readonly proxies: boolean;
}): NetworkPlace {
  const { bridge, subnet, nodeId, proxies } = where;
  const host = `${subnet}.${nodeId}`;
  return {
    nodeId,
    wrapper: ['ip', 'netns', 'exec', namespaceOf(bridge, nodeId)],
    host,
    port: clientPort,
    peerHost: proxies ? loopbackHost : host,
    peerPort,
    peerAddress: `${host}:${peerPort}`,
  };
}

function joinNamespace(bridge: string, { nodeId, host }: NetworkPlace): void {
  const namespace = namespaceOf(bridge, nodeId);
  const link = linkOf(bridge, nodeId);
  const inside = ['ip', 'netns', 'exec', namespace];
  runTool(['ip', 'netns', 'add', namespace]);
  runTool(['ip', 'link', 'add', link, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', namespace]);
  runTool(['ip', 'link', 'set', link, 'master', bridge, 'up']);
  runTool([...inside, 'ip', 'addr', 'add', `${host}/24`, 'dev', 'eth0']);
  runTool([...inside, 'ip', 'link', 'set', 'eth0', 'up']);
  runTool([...inside, 'ip', 'link', 'set', 'lo', 'up']);
  runTool(
    [...inside, 'nft', '-f', '-'],
    'add table inet chaos\n' +
      'add chain inet chaos input { type filter hook input priority 0; policy accept; }\n',
  );
}

async function startProxy(
  place: NetworkPlace,
  places: readonly NetworkPlace[],
  seed: number,
): Promise<ProxyProcess> {
  const { nodeId, host, wrapper } = place;
  const setup: LinkProxySetup = {
    options: {
      nodeId,
      listen: { host, port: peerPort },
      target: { host: loopbackHost, port: peerPort },
    },
    seed: seed + nodeId,
    nodeOfHost: Object.fromEntries(places.map((other) => [other.host, other.nodeId])),
  };
  const program = join(import.meta.dirname, `link-proxy-process${extname(import.meta.filename)}`);
  const [command = '', ...args] = [...wrapper, process.execPath, program];
  const child = spawn(command, [...args, JSON.stringify(setup)], {
    stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
  });
  await answerOf(child);
  return { nodeId, child };
}

async function answerOf(child: ChildProcess): Promise<void> {
  await new Promise<void>((resolve, reject) => {
    const onExit = (): void => reject(new Error('a proxy in front of a peer port exited'));
    child.once('exit', onExit);
    child.once('message', () => {
      child.removeListener('exit', onExit);
      resolve();
    });
  });
}

async function endChild(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const ended = new Promise((resolve) => child.once('exit', resolve));
  child.kill('SIGKILL');
  await ended;
}
