import { randomBytes } from 'node:crypto';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Connection, type PlainReply, type ServerAddress } from './connection.ts';
import { eventually } from './eventually.ts';
import { reservePorts } from './free-port.ts';
import { LoopbackNetwork } from './loopback.ts';
import { type ClusterNetwork, directionsBetween, type NetworkPlace } from './network.ts';
import { askRaftInfo, type ReplicaInfo } from './raft-info.ts';
import { type CommandResult, runFencepost } from './run-command.ts';
import {
  type ServerOptions,
  ServerProcess,
  startServer,
  waitUntilServing,
} from './server-process.ts';

/** The addresses and data folder of one node, whether it is running or not. */
export interface NodeAddress extends ServerAddress {
  readonly id: number;
  readonly peerPort: number;
  readonly folder: string;
}

/** `cut off` needs a network whose links can be cut. */
export type NodeFault = 'killed' | 'frozen' | 'cut off';

/** How one process differs from the others of its group. */
export type LaunchOptions = Pick<ServerOptions, 'env' | 'wrapper' | 'channel' | 'ownSession'>;

export interface GroupOptions {
  readonly nodeCount?: number;
  readonly partitionCount?: number;
  /** The folder for all nodes. By default, a temporary one is created. */
  readonly folder?: string;
  /** Additional flags for every node. */
  readonly args?: readonly string[];
  /** See `ServerOptions`. */
  readonly build?: string | undefined;
  /** Additional environment variables for every node. */
  readonly env?: Readonly<Record<string, string>>;
  /** Returns additional flags for a node, which may use its spare port. */
  readonly flagsOf?: (sparePort: number) => readonly string[];
  /** Puts proxies between the nodes, so that their links can be cut. Needs `canCutLinks`. */
  readonly isCuttable?: boolean;
  /** The network that provides the nodes' addresses. The group closes it when it stops. */
  readonly network?: ClusterNetwork;
  /** The password that all nodes require, and that the group's own connections send. */
  readonly password?: string;
}

const agreeMsMax = 20_000;
/** Longer than the 30 s that `startServer` gives a process to start. */
const createMsMax = 60_000;
const replyMsMax = 2_000;

/**
 * The nodes of one cluster, each a process that is started, killed and restarted on the same ports,
 * always with the same flags.
 */
export class NodeGroup {
  readonly folder: string;
  readonly secretFile: string;
  readonly partitionCount: number;
  readonly places = new Map<number, NodeAddress>();
  readonly #running = new Map<number, ServerProcess>();
  /** The latest process of each node, even if it doesn't serve yet or has exited. */
  readonly #launched = new Map<number, ServerProcess>();
  readonly #options: GroupOptions;
  #network: ClusterNetwork | undefined;
  #build: string | undefined;
  #fault: { readonly kind: NodeFault; readonly id: number } | undefined;

  private constructor(folder: string, options: GroupOptions) {
    this.folder = folder;
    this.secretFile = join(folder, 'secret');
    this.partitionCount = options.partitionCount ?? 4;
    this.#options = options;
    this.#network = options.network;
    this.#build = options.build;
  }

  /** Chooses ports and folders for nodes 1 to `nodeCount`, without starting them. */
  static async choose(options: GroupOptions = {}): Promise<NodeGroup> {
    const { nodeCount = 3, isCuttable = false } = options;
    const folder = options.folder ?? (await mkdtemp(join(tmpdir(), 'fencepost-cluster-')));
    const group = new NodeGroup(folder, options);
    await writeFile(group.secretFile, `${randomBytes(32).toString('hex')}\n`, { mode: 0o600 });
    const nodeIds = Array.from({ length: nodeCount }, (_, at) => at + 1);
    if (isCuttable)
      group.#network = await LoopbackNetwork.open({ nodeIds, proxies: true, seed: 0 });
    for (const id of nodeIds) await group.addPlace(id);
    return group;
  }

  /** Starts a cluster and waits until every node knows the leader of every partition. */
  static async start(options: GroupOptions = {}): Promise<NodeGroup> {
    const group = await NodeGroup.choose(options);
    try {
      await group.startAll();
      await group.untilSettled();
    } catch (failure) {
      await group.stop();
      throw failure;
    }
    return group;
  }

  /** Starts all nodes for the first time, and creates their cluster. */
  async startAll(): Promise<void> {
    const [first = 1] = this.ids;
    const starts = this.ids.map((id) => this.start(id));
    const created = this.init(first);
    // The failure of a node explains more.
    created.catch(() => undefined);
    // One node may fail because of another, so the error includes the output of all of them.
    const failures = (await Promise.allSettled(starts)).flatMap((result) =>
      result.status === 'rejected' ? [String(result.reason)] : [],
    );
    if (failures.length === 0) return await created;
    const others = this.running.map((id) => {
      const { isRunning, output } = this.server(id);
      return `node ${id} started, and ${isRunning ? 'is running' : 'has exited'}:\n${output}`;
    });
    throw new Error([...failures, ...others].join('\n'));
  }

  /** Creates the cluster, as `fencepost cluster init` does. */
  async init(id: number): Promise<void> {
    await eventually('the cluster is created', createMsMax, async () => {
      try {
        const reply = await this.ask(id, 'FENCEPOST', 'INIT');
        return reply === 'OK' ? true : undefined;
      } catch {
        return undefined;
      }
    });
  }

  /** Uses the build from another checkout for all later starts. */
  useBuild(checkout: string): void {
    this.#build = checkout;
  }

  /** Returns a value for `--peers`. By default, it lists all nodes. */
  peers(ids: readonly number[] = this.ids): string {
    const addressOf = (id: number): string =>
      this.#findInNetwork(id)?.peerAddress ?? `127.0.0.1:${this.place(id).peerPort}`;
    return ids.map((id) => `${id}=${addressOf(id)}`).join(',');
  }

  /** The IDs of all nodes, whether they are running or not. */
  get ids(): readonly number[] {
    return [...this.places.keys()];
  }

  portOf(id: number): number {
    return this.place(id).port;
  }

  /** Returns a free port that has the same distance from the port for clients on every node. */
  sparePortOf(id: number): number {
    return this.portOf(id) + 2;
  }

  place(id: number): NodeAddress {
    const place = this.places.get(id);
    if (place === undefined) throw new Error(`there is no node ${id}`);
    return place;
  }

  /** Chooses ports and a folder for another node. */
  async addPlace(id: number): Promise<NodeAddress> {
    const given = this.#findInNetwork(id);
    const { password } = this.#options;
    const port = given?.port ?? (await reservePorts(3));
    const place = {
      id,
      port,
      peerPort: given?.peerPort ?? port + 1,
      folder: join(this.folder, `node-${id}`),
      ...(given && { host: given.host }),
      ...(password !== undefined && { password }),
    };
    this.places.set(id, place);
    return place;
  }

  /** The flags of a founder. */
  foundingFlags(id: number, peers = this.peers()): readonly string[] {
    const partitions = ['--partitions', String(this.partitionCount)];
    const who = ['--node-id', String(id), '--peers', peers];
    return [...who, ...partitions, '--cluster-secret-file', this.secretFile];
  }

  /** Returns the flags for a node that joins the founders. */
  joiningFlags(id: number, founders: readonly number[] = [1, 2, 3]): readonly string[] {
    const who = ['--node-id', String(id)];
    const where = ['--peer-port', String(this.place(id).peerPort)];
    const peers = ['--peers', this.peers(founders), '--cluster-secret-file', this.secretFile];
    return [...who, ...where, ...peers];
  }

  /** Starts a node and waits until it replies. */
  async start(id: number, flags?: readonly string[]): Promise<ServerProcess> {
    const server = this.launch(id, flags);
    await this.untilServing(id);
    return server;
  }

  /** Starts a node's process. It only counts as running after `untilServing`. */
  launch(id: number, flags = this.foundingFlags(id), own: LaunchOptions = {}): ServerProcess {
    const { port, folder, password } = this.place(id);
    const { args = [], env, flagsOf } = this.#options;
    const given = this.#findInNetwork(id);
    const options = {
      ...own,
      args: [
        ...flags,
        ...(given && flags.includes('--peers') ? peerFlagsOf(given) : []),
        ...(password === undefined ? [] : ['--requirepass', password]),
        ...(flagsOf?.(this.sparePortOf(id)) ?? []),
        ...args,
      ],
      env: { ...env, ...own.env },
      wrapper: [...(given?.wrapper ?? []), ...(own.wrapper ?? [])],
      ...(given && { host: given.host }),
      ...(this.#build !== undefined && { build: this.#build }),
    };
    const server = new ServerProcess(options, { port, dataFolder: folder, ownFolder: false });
    this.#launched.set(id, server);
    this.#network?.noteProcess(id, server.pid);
    return server;
  }

  /** Returns the latest process of a node, even if it doesn't serve yet or has exited. */
  findProcess(id: number): ServerProcess | undefined {
    return this.#launched.get(id);
  }

  /** Waits until a launched node replies. Stops it if it doesn't. */
  async untilServing(id: number): Promise<void> {
    const server = this.findProcess(id);
    if (server === undefined) throw new Error(`node ${id} was not launched`);
    const failure = await waitUntilServing(server, this.#options);
    if (failure !== undefined) {
      await server.stop();
      throw new Error(`node ${id} did not start on port ${server.port}: ${failure}`);
    }
    this.#running.set(id, server);
  }

  /** Starts a server that this group doesn't manage. The caller must stop it. */
  async startSeparately(
    { port, folder }: Pick<NodeAddress, 'port' | 'folder'>,
    flags: readonly string[],
  ): Promise<ServerProcess> {
    return await startServer({ port, dataFolder: folder, args: flags });
  }

  /** Runs `fencepost serve` until it exits, for nodes that must refuse to start. */
  async runUntilExit(
    { port, folder }: Pick<NodeAddress, 'port' | 'folder'>,
    flags: readonly string[] = [],
  ): Promise<CommandResult> {
    const where = ['--host', '127.0.0.1', '--port', String(port), '--data', folder];
    return await runFencepost(['serve', ...where, ...flags]);
  }

  /** Runs `fencepost cluster …` against a node. */
  async runClusterCommand(id: number, ...args: readonly string[]): Promise<CommandResult> {
    return await runFencepost(['cluster', ...args, '--port', String(this.place(id).port)]);
  }

  /** Returns the status and output of all nodes, to explain a failed test. */
  async diagnostics(): Promise<string> {
    const parts = this.running.map(async (id) => {
      const { stdout } = await this.runClusterCommand(id, 'status');
      return `node ${id}:\n${stdout}${this.server(id).output}`;
    });
    return (await Promise.all(parts)).join('\n');
  }

  server(id: number): ServerProcess {
    const server = this.#running.get(id);
    if (server === undefined) throw new Error(`node ${id} is not running`);
    return server;
  }

  get running(): readonly number[] {
    return [...this.#running.keys()].sort((left, right) => left - right);
  }

  /** Sends a signal to a node and waits until it exits. */
  async end(id: number, signal: NodeJS.Signals): Promise<ServerProcess> {
    const server = this.server(id);
    this.#running.delete(id);
    await server.end(signal);
    return server;
  }

  /** Injects a fault, which lasts until `heal`. */
  async inject(kind: NodeFault, id: number): Promise<void> {
    this.#fault = { kind, id };
    if (kind === 'killed') await this.end(id, 'SIGKILL');
    else if (kind === 'frozen') this.server(id).signal('SIGSTOP');
    else await this.#cutOff(id);
  }

  /** Cuts only the links between two nodes, until `heal`. */
  async cutBetween(one: number, other: number): Promise<void> {
    await this.#cut([one], [other]);
  }

  /** Ends the injected fault, and waits until the nodes agree on their leaders. */
  async heal(): Promise<void> {
    const fault = this.#fault;
    this.#fault = undefined;
    await this.#network?.cut([]);
    if (fault?.kind === 'frozen') this.server(fault.id).signal('SIGCONT');
    if (fault?.kind === 'killed') await this.start(fault.id);
    await this.leaders();
  }

  async connect(id: number): Promise<Connection> {
    return await Connection.open(this.place(id));
  }

  /** Sends a command on a new connection. */
  async ask(id: number, ...args: readonly string[]): Promise<PlainReply> {
    const connection = await this.connect(id);
    try {
      return await connection.send(...args);
    } finally {
      connection.close();
    }
  }

  /** Returns the replicas on a node, or none if it doesn't reply. */
  async replicas(id: number): Promise<readonly ReplicaInfo[]> {
    return (await askRaftInfo(this.place(id), replyMsMax)) ?? [];
  }

  /** Waits until all running nodes agree on the leaders, and returns them by partition. */
  async leaders(msMax = agreeMsMax): Promise<readonly number[]> {
    return await eventually('the nodes agree on leaders', msMax, async () => {
      const seen = await Promise.all(this.running.map((id) => this.replicas(id)));
      const views = seen.map((lines) => lines.map(({ leader }) => leader));
      const [first = []] = views;
      const complete = first.length === this.partitionCount + 1 && !first.includes(0);
      return complete && views.every((view) => String(view) === String(first)) ? first : undefined;
    });
  }

  /** Waits until every running node knows all leaders, and accepts commands without a password. */
  async untilSettled(msMax = agreeMsMax): Promise<void> {
    await this.leaders(msMax);
    for (const id of this.running) await this.#untilUsersKnown(id, msMax);
  }

  /** Waits until a cluster with several data partitions has moved each to its preferred leader. */
  async untilSpread(): Promise<void> {
    const isPreferred = (leader: number, at: number): boolean =>
      leader === this.ids[at % this.ids.length];
    await eventually('the leaders are spread evenly', agreeMsMax, async () =>
      (await this.leaders()).every(isPreferred) ? true : undefined,
    );
  }

  /** Returns the node that leads partition 1. */
  async leader(): Promise<number> {
    const [, leader = 0] = await this.leaders();
    return leader;
  }

  async stop(): Promise<void> {
    // With cut links or a frozen node, a graceful stop would wait for its timeouts.
    const isGraceful = this.#network === undefined && this.#fault === undefined;
    const graceful = isGraceful ? [...this.#running.values()] : [];
    await Promise.all(graceful.map((server) => server.stop()));
    const all = [...this.#running.values(), ...this.#launched.values()];
    await Promise.all(all.map((server) => server.end('SIGKILL')));
    await this.#network?.close();
    if (this.#options.folder === undefined) await rm(this.folder, { recursive: true, force: true });
  }

  /** After a slow first election, a node replies to UNWATCH but still refuses most commands. */
  async #untilUsersKnown(id: number, msMax: number): Promise<void> {
    await eventually(`node ${id} knows the users`, msMax, async () => {
      const reply = await this.ask(id, 'CLIENT', 'LIST');
      return reply instanceof Error && reply.message.startsWith('CLUSTERDOWN ') ? undefined : true;
    });
  }

  async #cutOff(id: number): Promise<void> {
    const others = this.ids.filter((other) => other !== id);
    await this.#cut([id], others);
  }

  async #cut(some: readonly number[], others: readonly number[]): Promise<void> {
    if (this.#network === undefined) throw new Error('set isCuttable to cut links');
    await this.#network.cut(directionsBetween(some, others));
  }

  #findInNetwork(id: number): NetworkPlace | undefined {
    return this.#network?.places.find(({ nodeId }) => nodeId === id);
  }
}

function peerFlagsOf({ peerHost, peerPort }: NetworkPlace): readonly string[] {
  return ['--peer-host', peerHost, '--peer-port', String(peerPort)];
}
