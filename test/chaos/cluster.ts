import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { splitAddress } from '../../src/base/address.ts';
import { askOnce } from '../harness/connection.ts';
import { monotonicMs } from '../harness/elapse.ts';
import { fakeTimeEnvironment, setFakeTime } from '../harness/fake-time.ts';
import { type HostRecord, setHostRecords, slowDnsEnvironment } from '../harness/host-records.ts';
import { LoopbackNetwork } from '../harness/loopback.ts';
import { probeEnvironment } from '../harness/memory.ts';
import type { ClusterNetwork, NetworkPlace } from '../harness/network.ts';
import { NodeGroup } from '../harness/node-group.ts';
import type { RunningProcess } from '../harness/running-process.ts';
import type { Capabilities } from './abilities.ts';
import { NamespaceNetwork } from './namespaces.ts';
import { PauseBook } from './pause-book.ts';
import { openDisk, openFolder, type Volume } from './volume.ts';

export interface ClusterOptions {
  readonly nodeCount: number;
  readonly partitionCount: number;
  readonly seed: number;
  readonly abilities: Capabilities;
  /** Expensive features. Each is enabled only if a fault in this run needs it. */
  readonly needs: {
    readonly ownDisks: boolean;
    readonly wallClock: boolean;
    readonly slowLinks: boolean;
    readonly cutLinks: boolean;
    /** The nodes know each other by names, whose lookups `setLookups` controls. */
    readonly hostNames?: boolean;
    /** The nodes can have only `fileCountMax` open files. */
    readonly fewFiles?: boolean;
  };
  /** Whether the processes support `measureMemory`. */
  readonly probesMemory?: boolean;
  /** The checkout whose build is started. Defaults to this checkout. */
  readonly build?: string;
  /** Starts independent servers instead of a cluster, as a negative control. */
  readonly areIndependent?: boolean;
}

export interface NodePlace extends NetworkPlace {
  readonly password: string;
}

export interface ClusterNode {
  readonly place: NodePlace;
  readonly volume: Volume;
  process: RunningProcess | undefined;
  /** Output of the node's previous processes since the last call of `forgetLogs`. */
  earlierOutput: string;
  isPaused: boolean;
  /** When a fault last stopped or resumed the node. The node may still be stopped. */
  stoppedAtMs: number;
}

export const fileCountMax = 512;

/** Odd seeds have the default. Even ones turn the clock off, so that `density.ts` applies. */
const hasClockTokens = (seed: number): boolean => seed % 2 === 1;

const answerMsMax = 2_000;
/** All nodes require it, so that hostile clients can also connect without authenticating. */
const password = 'chaos';

/** A `NodeGroup` whose nodes each have their own address, disk and clock, for injecting faults. */
export class Cluster {
  readonly pauses = new PauseBook();
  readonly network: ClusterNetwork;
  readonly places: readonly NodePlace[];
  readonly nodes = new Map<number, ClusterNode>();
  readonly #options: ClusterOptions;
  readonly #group: NodeGroup;
  #isCreated = false;

  private constructor(options: ClusterOptions, group: NodeGroup, network: ClusterNetwork) {
    this.#options = options;
    this.#group = group;
    this.network = network;
    this.places = network.places.map((place) => ({ ...place, password }));
  }

  get hasClockTokens(): boolean {
    return hasClockTokens(this.#options.seed);
  }

  static async open(options: ClusterOptions): Promise<Cluster> {
    const { nodeCount, partitionCount, build, seed, abilities, needs } = options;
    const nodeIds = Array.from({ length: nodeCount }, (_, at) => at + 1);
    const folder = await mkdtemp(join(tmpdir(), 'fencepost-chaos-'));
    const { cutLinks, slowLinks } = needs;
    const network =
      abilities.namespaces === true
        ? await NamespaceNetwork.open({ nodeIds, proxies: slowLinks, seed })
        : await LoopbackNetwork.open({ nodeIds, proxies: cutLinks || slowLinks, seed });
    const group = await NodeGroup.choose({
      nodeCount,
      partitionCount,
      build,
      folder,
      network,
      password,
      args: hasClockTokens(seed) ? [] : ['--tokens-above', '0'],
    });
    const cluster = new Cluster(options, group, network);
    try {
      cluster.setLookups([], {});
      const openVolume = needs.ownDisks ? openDisk : openFolder;
      for (const place of cluster.places) {
        cluster.nodes.set(place.nodeId, {
          place,
          volume: await openVolume(group.place(place.nodeId).folder),
          process: undefined,
          earlierOutput: '',
          isPaused: false,
          stoppedAtMs: 0,
        });
        await cluster.setWallClock(place.nodeId, 0);
      }
      return cluster;
    } catch (failure) {
      await cluster.close();
      throw failure;
    }
  }

  get nodeIds(): readonly number[] {
    return [...this.nodes.keys()];
  }

  get partitionCount(): number {
    return this.#options.partitionCount;
  }

  getNode(nodeId: number): ClusterNode {
    const node = this.nodes.get(nodeId);
    if (node === undefined) throw new RangeError(`there is no node ${nodeId}`);
    return node;
  }

  /** Starts the nodes at the same time, and waits until each of them responds. */
  async start(nodeIds: readonly number[]): Promise<void> {
    this.launch(nodeIds);
    const needsInit = !this.#isCreated && this.#options.areIndependent !== true;
    this.#isCreated = true;
    const starts = nodeIds.map((nodeId) => this.#group.untilServing(nodeId));
    await Promise.all([...starts, needsInit && this.#group.init(1)]);
  }

  /** Starts the processes without waiting for them. */
  launch(nodeIds: readonly number[]): void {
    for (const nodeId of nodeIds) {
      const node = this.getNode(nodeId);
      if (node.process?.isRunning === true) continue;
      node.earlierOutput += node.process?.output ?? '';
      const limitFiles = ['sh', '-c', `ulimit -n ${fileCountMax} && exec "$@"`, 'sh'];
      node.process = this.#group.launch(nodeId, this.#flagsOf(nodeId), {
        wrapper: this.#options.needs.fewFiles === true ? limitFiles : [],
        env: this.#environmentOf(nodeId),
        channel: this.#options.probesMemory === true,
        ownSession: true,
      });
      node.isPaused = false;
      this.pauses.noteLaunch(nodeId);
    }
  }

  async end(nodeIds: readonly number[], signal: 'SIGKILL' | 'SIGTERM'): Promise<void> {
    const ending = nodeIds.map(async (nodeId) => {
      const node = this.getNode(nodeId);
      node.stoppedAtMs = monotonicMs();
      await node.process?.end(signal);
      node.stoppedAtMs = monotonicMs();
    });
    await Promise.all(ending);
  }

  pause(nodeId: number): void {
    const node = this.getNode(nodeId);
    this.pauses.notePause(nodeId, monotonicMs());
    node.process?.signal('SIGSTOP');
    node.isPaused = true;
    node.stoppedAtMs = monotonicMs();
  }

  resume(nodeId: number): void {
    const node = this.getNode(nodeId);
    node.process?.signal('SIGCONT');
    node.isPaused = false;
    node.stoppedAtMs = monotonicMs();
    this.pauses.noteResume(nodeId, node.stoppedAtMs);
  }

  /** Blocks or unblocks all writes to a node's disk. */
  setDiskStalled(nodeId: number, isStalled: boolean): void {
    const node = this.getNode(nodeId);
    node.volume.setStalled?.(isStalled);
    node.stoppedAtMs = monotonicMs();
  }

  wasStoppedSince(nodeId: number, sinceMs: number): boolean {
    const node = this.getNode(nodeId);
    const isRunning = node.process?.isRunning === true && !node.isPaused;
    return !isRunning || node.stoppedAtMs >= sinceMs;
  }

  /**
   * Changes the time of day of one process, as an administrator would. Its monotonic clock is
   * unaffected.
   */
  async setWallClock(nodeId: number, offsetSeconds: number): Promise<void> {
    await setFakeTime(this.#clockFileOf(nodeId), offsetSeconds);
  }

  /** Sets how the names of these nodes are looked up. The others get an answer immediately. */
  setLookups(nodeIds: readonly number[], trouble: Omit<HostRecord, 'address'>): void {
    const records = this.places.map(({ nodeId, peerAddress }) => [
      hostNameOf(nodeId),
      { address: splitAddress(peerAddress).host, ...(nodeIds.includes(nodeId) && trouble) },
    ]);
    setHostRecords(join(this.#group.folder, 'hosts'), Object.fromEntries(records));
  }

  /** Returns a message for each node that exited unexpectedly, with the end of its output. */
  crashes(): readonly string[] {
    return [...this.nodes.values()].flatMap(({ place, process: child }) =>
      child?.hasCrashed === true
        ? [`node ${place.nodeId} exited unexpectedly:\n${child.output.slice(-2_000)}`]
        : [],
    );
  }

  /** Clears the logs, except for the output of running processes. */
  forgetLogs(): void {
    for (const node of this.nodes.values()) node.earlierOutput = '';
  }

  /**
   * Returns each node's current view of the partitions, and its log since the last call of
   * `forgetLogs`.
   */
  async describe(): Promise<string> {
    const described = [...this.nodes.values()].map(async (node) => {
      const info = await askOnce(node.place, ['INFO', 'raft'], answerMsMax);
      const view = typeof info === 'string' ? info.trim() : 'no reply to INFO raft';
      const log = `${node.earlierOutput}${node.process?.output ?? ''}`.trim();
      return `node ${node.place.nodeId}:\n${view}\n${log}\n`;
    });
    return (await Promise.all(described)).join('\n');
  }

  /** Kills the nodes and removes everything that `open` created, even if it failed halfway. */
  async close(): Promise<void> {
    await this.#group.stop();
    for (const { volume } of this.nodes.values()) await volume.remove();
    await rm(this.#group.folder, { recursive: true, force: true });
  }

  #flagsOf(nodeId: number): readonly string[] {
    const { areIndependent, needs, partitionCount } = this.#options;
    if (areIndependent === true) return ['--partitions', String(partitionCount)];
    if (needs.hostNames !== true) return this.#group.foundingFlags(nodeId);
    const peers = this.places.map(
      ({ nodeId: id, peerPort }) => `${id}=${hostNameOf(id)}:${peerPort}`,
    );
    return this.#group.foundingFlags(nodeId, peers.join(','));
  }

  #environmentOf(nodeId: number): Readonly<Record<string, string>> {
    const { needs, probesMemory } = this.#options;
    return {
      ...(needs.wallClock ? fakeTimeEnvironment(this.#clockFileOf(nodeId)) : {}),
      ...(needs.hostNames === true ? slowDnsEnvironment(join(this.#group.folder, 'hosts')) : {}),
      ...(probesMemory === true ? probeEnvironment() : {}),
    };
  }

  #clockFileOf(nodeId: number): string {
    return join(this.#group.folder, `clock-${nodeId}`);
  }
}

function hostNameOf(nodeId: number): string {
  return `node${nodeId}.test`;
}
