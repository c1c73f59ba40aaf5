import type { Socket } from 'node:net';
import { FencepostClient } from '../../../src/index.ts';
import { monotonicMs } from '../../harness/elapse.ts';
import { LinkProxy, type OpenDirections } from '../../harness/link-proxy.ts';
import type { NodeGroup } from '../../harness/node-group.ts';
import { Prng } from '../../harness/prng.ts';

const host = '127.0.0.1';

/** `close` gives up on its releases after a little less than a second. */
const closeMsMax = 900;

/** An application whose callers share one client. It reaches each node through its own proxy. */
export class Service {
  /** The most connections that were open at once, and how many it has opened in total. */
  connectionCountMax = 0;
  openedCount = 0;
  /** The names of its earlier clients, and whether `close` used up its time. */
  readonly closed = new Map<string, { readonly hasTimedOut: boolean }>();
  readonly #id: number;
  readonly #timeoutMs: number;
  readonly #proxies = new Map<number, { readonly nodePort: number; readonly proxy: LinkProxy }>();
  readonly #sockets = new Set<Socket>();
  #current: Promise<NamedClient>;

  constructor(group: NodeGroup, options: { readonly id: number; readonly timeoutMs: number }) {
    this.#id = options.id;
    this.#timeoutMs = options.timeoutMs;
    this.#current = this.#openProxies(group).then(() => this.#createClient());
  }

  /** Waits while the client is being replaced. */
  get current(): Promise<NamedClient> {
    return this.#current;
  }

  /** Closes the client in the middle of its calls, as a restart of the application does. */
  async replaceClient(): Promise<void> {
    this.#current = this.#current.then(async ({ client, name }) => {
      const startMs = monotonicMs();
      await client.close();
      this.closed.set(name, { hasTimedOut: monotonicMs() - startMs >= closeMsMax });
      return this.#createClient();
    });
    await this.#current;
  }

  /** Holds back the requests to a node or its replies, or neither. */
  setLink(nodeId: number, directions: OpenDirections): void {
    this.#proxies.get(nodeId)?.proxy.setPassages(new Map([[this.#id, directions]]));
  }

  /** Counts only the connections that are open. */
  bytesSentTo(nodeId: number): number {
    const port = this.#proxies.get(nodeId)?.proxy.port;
    const sockets = [...this.#sockets].filter(({ localPort }) => localPort === port);
    return sockets.reduce((sum, { bytesRead }) => sum + bytesRead, 0);
  }

  async stop(): Promise<void> {
    await (await this.#current).client.close();
    for (const { proxy } of this.#proxies.values()) await proxy.close();
  }

  async #openProxies(group: NodeGroup): Promise<void> {
    for (const nodeId of group.ids) {
      const nodePort = group.portOf(nodeId);
      const proxy = await LinkProxy.open({
        nodeId,
        listen: { host, port: 0 },
        target: { host, port: nodePort },
        prng: new Prng(nodeId),
        identify: async (socket) => this.#count(socket),
      });
      this.#proxies.set(nodeId, { nodePort, proxy });
    }
  }

  #count(socket: Socket): number {
    this.#sockets.add(socket);
    socket.once('close', () => this.#sockets.delete(socket));
    this.openedCount += 1;
    this.connectionCountMax = Math.max(this.connectionCountMax, this.#sockets.size);
    return this.#id;
  }

  #createClient(): NamedClient {
    const proxies = [...this.#proxies.values()];
    const name = `client-${this.#id}.${this.closed.size}`;
    const client = new FencepostClient({
      name,
      timeoutMs: this.#timeoutMs,
      nodes: proxies.map(({ proxy }) => `${host}:${proxy.port}`),
      natMap: Object.fromEntries(
        proxies.map(({ nodePort, proxy }) => [`${host}:${nodePort}`, { host, port: proxy.port }]),
      ),
    });
    return { client, name };
  }
}

export interface NamedClient {
  readonly client: FencepostClient;
  /** Each of its owners starts with this name and a colon. */
  readonly name: string;
}
