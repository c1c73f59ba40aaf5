import { readFileSync } from 'node:fs';
import type { Socket } from 'node:net';
import { Prng } from '../../src/base/prng.ts';
import { LinkProxy } from '../chaos/link-proxy.ts';
import { findCaller } from '../chaos/socket-owner.ts';
import { reservePorts } from './free-port.ts';
import { type GroupOptions, NodeGroup } from './node-group.ts';

/** The proxies need `/proc` and a second loopback address. */
export const canCutLinks = process.platform === 'linux';

/** The nodes listen here for peers, behind their proxies. */
const peerHost = '127.0.0.2';

export type NodeFault = 'killed' | 'frozen' | 'cut off';

export interface CuttableOptions extends GroupOptions {
  /** Returns additional flags for a node, which may use its spare port. */
  readonly flagsOf?: (sparePort: number) => readonly string[];
}

/** A cluster whose nodes can lose their peers while clients still reach them. */
export class CuttableGroup {
  readonly nodes: NodeGroup;
  readonly #proxies = new Map<number, LinkProxy>();
  readonly #flagsOf: CuttableOptions['flagsOf'];
  #fault: { readonly kind: NodeFault; readonly nodeId: number } | undefined;

  private constructor(nodes: NodeGroup, { flagsOf }: CuttableOptions) {
    this.nodes = nodes;
    this.#flagsOf = flagsOf;
  }

  static async start(options: CuttableOptions = {}): Promise<CuttableGroup> {
    const nodes = await NodeGroup.choose(options);
    const group = new CuttableGroup(nodes, options);
    try {
      for (const id of group.ids) await group.#openProxy(id);
      await Promise.all([...group.ids.map((id) => group.#start(id)), nodes.init(1)]);
      await nodes.leaders();
    } catch (failure) {
      await group.stop();
      throw failure;
    }
    return group;
  }

  get ids(): readonly number[] {
    return [...this.nodes.places.keys()];
  }

  portOf(id: number): number {
    return this.nodes.place(id).port;
  }

  /** Returns a free port that has the same distance from the port for clients on every node. */
  sparePortOf(id: number): number {
    return this.portOf(id) + 2;
  }

  /** Returns the node that leads partition 1. */
  async leader(): Promise<number> {
    const [, leader = 0] = await this.nodes.leaders();
    return leader;
  }

  async inject(kind: NodeFault, nodeId: number): Promise<void> {
    this.#fault = { kind, nodeId };
    if (kind === 'killed') await this.nodes.end(nodeId, 'SIGKILL');
    else if (kind === 'frozen') process.kill(this.nodes.server(nodeId).pid, 'SIGSTOP');
    else this.cut((one, other) => one === nodeId || other === nodeId);
  }

  /** Cuts the links between some pairs of nodes, and restores all others. */
  cut(isCut: (one: number, other: number) => boolean): void {
    for (const [id, proxy] of this.#proxies) {
      const cut = this.ids.filter((other) => isCut(id, other) || isCut(other, id));
      proxy.setPassages(new Map(cut.map((other) => [other, { inward: false, outward: false }])));
    }
  }

  /** Ends all faults, and waits until the nodes agree on their leaders. */
  async heal(): Promise<void> {
    const fault = this.#fault;
    this.#fault = undefined;
    this.cut(() => false);
    if (fault?.kind === 'frozen') process.kill(this.nodes.server(fault.nodeId).pid, 'SIGCONT');
    if (fault?.kind === 'killed') await this.#start(fault.nodeId);
    await this.nodes.leaders();
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.running.map((id) => this.nodes.end(id, 'SIGKILL')));
    await this.nodes.stop();
    for (const proxy of this.#proxies.values()) await proxy.close();
  }

  async #start(id: number): Promise<void> {
    const flags = [...this.nodes.foundingFlags(id), '--peer-host', peerHost];
    await this.nodes.start(id, [...flags, ...(this.#flagsOf?.(this.sparePortOf(id)) ?? [])]);
  }

  async #openProxy(id: number): Promise<void> {
    const { nodes } = this;
    const port = (await reservePorts(3)) + 1;
    nodes.places.set(id, { ...nodes.place(id), port: port - 1, peerPort: port });
    const proxy = await LinkProxy.open({
      nodeId: id,
      listen: { host: '127.0.0.1', port },
      target: { host: peerHost, port },
      prng: new Prng(id),
      identify: (socket) => this.#findCallingNode(socket),
    });
    this.#proxies.set(id, proxy);
  }

  /** Nodes connect before `NodeGroup` knows their processes, so read the ID from the flags. */
  #findCallingNode(socket: Socket): number | undefined {
    const children = readFileSync(`/proc/self/task/${process.pid}/children`, 'utf8');
    const pid = findCaller(socket, children.trim().split(' ').map(Number));
    if (pid === undefined) return undefined;
    const args = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0');
    return Number(args[args.indexOf('--node-id') + 1]);
  }
}
