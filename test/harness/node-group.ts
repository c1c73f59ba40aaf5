import { randomBytes } from 'node:crypto';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Connection, type PlainReply } from './connection.ts';
import { eventually } from './eventually.ts';
import { reservePorts } from './free-port.ts';
import { askRaftInfo, type ReplicaInfo } from './raft-info.ts';
import { type CommandResult, runFencepost } from './run-command.ts';
import { type ServerProcess, startServer } from './server-process.ts';

/** The addresses and data folder of one node, whether it is running or not. */
export interface NodeAddress {
  readonly id: number;
  readonly port: number;
  readonly peerPort: number;
  readonly folder: string;
}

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
  readonly #ownFolder: boolean;
  readonly #args: readonly string[];
  readonly #env: Readonly<Record<string, string>>;
  #build: string | undefined;

  private constructor(folder: string, { partitionCount = 4, ...options }: GroupOptions) {
    this.folder = folder;
    this.secretFile = join(folder, 'secret');
    this.partitionCount = partitionCount;
    this.#ownFolder = options.folder === undefined;
    this.#args = options.args ?? [];
    this.#env = options.env ?? {};
    this.#build = options.build;
  }

  /** Chooses ports and folders for nodes 1 to `nodeCount`, without starting them. */
  static async choose(options: GroupOptions = {}): Promise<NodeGroup> {
    const { nodeCount = 3 } = options;
    const folder = options.folder ?? (await mkdtemp(join(tmpdir(), 'fencepost-cluster-')));
    const group = new NodeGroup(folder, options);
    await writeFile(group.secretFile, `${randomBytes(32).toString('hex')}\n`, { mode: 0o600 });
    for (let id = 1; id <= nodeCount; id += 1) await group.addPlace(id);
    return group;
  }

  /** Starts a cluster and waits until every node knows the leader of every partition. */
  static async start(options: GroupOptions = {}): Promise<NodeGroup> {
    const group = await NodeGroup.choose(options);
    try {
      await group.startAll();
      await group.leaders();
    } catch (failure) {
      await group.stop();
      throw failure;
    }
    return group;
  }

  /** Starts all nodes for the first time, and creates their cluster. */
  async startAll(): Promise<void> {
    const [first = 1] = this.places.keys();
    const starts = [...this.places.keys()].map((id) => this.start(id));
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
  peers(ids: readonly number[] = [...this.places.keys()]): string {
    return ids.map((id) => `${id}=127.0.0.1:${this.place(id).peerPort}`).join(',');
  }

  place(id: number): NodeAddress {
    const place = this.places.get(id);
    if (place === undefined) throw new Error(`there is no node ${id}`);
    return place;
  }

  /** Chooses ports and a folder for another node. */
  async addPlace(id: number): Promise<NodeAddress> {
    const port = await reservePorts(2);
    const peerPort = port + 1;
    const place = { id, port, peerPort, folder: join(this.folder, `node-${id}`) };
    this.places.set(id, place);
    return place;
  }

  /** The flags of a founder. */
  foundingFlags(id: number): readonly string[] {
    const partitions = ['--partitions', String(this.partitionCount)];
    const who = ['--node-id', String(id), '--peers', this.peers()];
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
    const { port, folder } = this.place(id);
    const args = flags ?? this.foundingFlags(id);
    const server = await startServer({
      port,
      dataFolder: folder,
      args: [...args, ...this.#args],
      env: this.#env,
      ...(this.#build !== undefined && { build: this.#build }),
    });
    this.#running.set(id, server);
    return server;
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

  /** Removes an exited node from the list of running nodes. */
  forget(id: number): void {
    this.#running.delete(id);
  }

  async connect(id: number): Promise<Connection> {
    return await Connection.open(this.place(id).port);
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

  async stop(): Promise<void> {
    await Promise.all(this.running.map((id) => this.server(id).stop()));
    if (this.#ownFolder) await rm(this.folder, { recursive: true, force: true });
  }
}
