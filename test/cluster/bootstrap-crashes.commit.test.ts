import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { protocolVersions } from '../../src/base/versions.ts';
import { Bootstrap, deleteFounding, type Entry } from '../../src/cluster/bootstrap.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';
import { Prng } from '../harness/prng.ts';
import { seedOf } from '../seed.ts';

const peers = new Map([1, 2, 3].map((nodeId) => [nodeId, `host${nodeId}:1`]));
const founders = [...peers.keys()];
/** A node that isn't in `--peers`. */
const addedNode = 4;
const root = mkdtempSync(path.join(tmpdir(), 'fencepost-bootstrap-'));

afterAll(() => rmSync(root, { recursive: true, force: true }));

interface Process {
  readonly bootstrap: Bootstrap | undefined;
  /** Changes whenever the process drops its connections. */
  epoch: number;
}

interface Options {
  readonly losesDisks: boolean;
  /** Whether a fourth node is added once the cluster has started. It never loses its disk. */
  readonly isGrowing: boolean;
  /** A negative control: the creator doesn't wait for the replies of the other nodes. */
  readonly isHasty?: boolean;
}

/** Machines that crash, and may lose their disks, while three of them create a cluster. */
class Machines {
  /** The id of the cluster whose partitions are on the disk, for each node. */
  readonly begun = new Map<number, string>();
  readonly #folder: string;
  readonly #prng: Prng;
  readonly #options: Options;
  readonly #processes = new Map<number, Process>();
  /** Handshakes in flight. */
  #links: (() => void)[] = [];
  #idCount = 0;

  constructor(seed: number, options: Options) {
    this.#folder = path.join(root, `${seed}-${Object.values(options).join('-')}`);
    mkdirSync(this.#folder, { recursive: true });
    this.#prng = new Prng(seed);
    this.#options = options;
  }

  /** Performs one random step. */
  async step(): Promise<void> {
    const nodeId = this.#anyFounder();
    const kind = this.#prng.below(100);
    if (kind === 0) this.#processes.delete(nodeId);
    else if (kind === 1) this.#loseDisks(nodeId);
    else if (kind < 20) this.#start(nodeId);
    else if (kind < 25) this.#request(nodeId);
    else if (kind < 55) this.#connect(nodeId, this.#anyFounder());
    else this.#links.splice(this.#prng.below(this.#links.length + 1), 1)[0]?.();
    await new Promise((resolve) => setImmediate(resolve));
  }

  /** Restarts all nodes after a power failure, and lets them connect without further faults. */
  async recover(): Promise<void> {
    this.#processes.clear();
    for (let round = 0; round < 100 && this.begun.size < founders.length; round += 1) {
      for (const nodeId of founders) {
        this.#start(nodeId);
        this.#request(nodeId);
        for (const peer of founders) this.#connect(nodeId, peer);
      }
      for (const deliver of this.#links.splice(0)) {
        deliver();
        await new Promise((resolve) => setImmediate(resolve));
      }
    }
  }

  #anyFounder(): number {
    return 1 + this.#prng.below(founders.length);
  }

  #request(nodeId: number): void {
    const bootstrap = this.#processes.get(nodeId)?.bootstrap;
    bootstrap?.requestCluster(0);
    if (bootstrap === undefined || this.#options.isHasty !== true || nodeId !== 1) return;
    // The first round stands for the replies, the second one for the confirmations.
    for (const peer of [2, 3, 2, 3]) bootstrap.linked({ ...bootstrap.hello, nodeId: peer }, false);
  }

  /** Erases the disk of one founder, or of all founders. */
  #loseDisks(nodeId: number): void {
    for (const id of this.#prng.below(3) === 0 ? founders : [nodeId]) this.#erase(id);
  }

  #erase(nodeId: number): void {
    if (!this.#options.losesDisks) return;
    this.#processes.delete(nodeId);
    this.begun.delete(nodeId);
    rmSync(path.join(this.#folder, `${nodeId}`), { recursive: true, force: true });
  }

  #start(nodeId: number): void {
    if (this.#processes.has(nodeId)) return;
    if (this.begun.has(nodeId)) {
      this.#processes.set(nodeId, { epoch: 0, bootstrap: undefined });
      return;
    }
    const bootstrap = new Bootstrap({
      folder: path.join(this.#folder, `${nodeId}`),
      nodeId,
      clusterId: '',
      incarnation: 1,
      partitionCount: 1,
      peers,
      log: () => undefined,
      randomId: () => {
        this.#idCount += 1;
        return this.#idCount.toString(16).padStart(32, '0');
      },
    });
    const process: Process = { epoch: 0, bootstrap };
    this.#processes.set(nodeId, process);
    void bootstrap.result.then((entry) => this.#enter(nodeId, process, entry));
    const reconnect = (): void => {
      process.epoch += 1;
    };
    bootstrap.begin({
      isUp: (peer) => this.#processes.has(peer),
      findLastError: () => undefined,
      reconnect,
    });
    // `openEntrance` gives members enough time to connect before the node may create a cluster.
    if (this.begun.has(addedNode)) bootstrap.linked(this.#helloOf(addedNode), false);
  }

  /** Creates the partitions of a node, after a delay in which its peer port is still open. */
  async #enter(nodeId: number, process: Process, entry: Entry): Promise<void> {
    for (let turns = this.#prng.below(30); turns > 0; turns -= 1) {
      await new Promise((resolve) => setImmediate(resolve));
    }
    if (this.#processes.get(nodeId) !== process) return;
    const { clusterId } = entry.kind === 'founder' ? entry.founding : entry.member;
    this.begun.set(nodeId, clusterId);
    if (this.#options.isGrowing && this.begun.size === founders.length) {
      this.begun.set(addedNode, clusterId);
    }
    deleteFounding(path.join(this.#folder, `${nodeId}`));
    this.#processes.set(nodeId, { epoch: 0, bootstrap: undefined });
  }

  #connect(from: number, to: number): void {
    const [dialler, acceptor] = [this.#processes.get(from), this.#processes.get(to)];
    if (from === to || dialler === undefined || acceptor === undefined) return;
    const [here, there] = [this.#helloOf(from), this.#helloOf(to)];
    const epochs = [dialler.epoch, acceptor.epoch];
    this.#links.push(() => {
      if (this.#processes.get(to) !== acceptor || acceptor.epoch !== epochs[1]) return;
      // A hello can arrive after its sender has crashed or reconnected.
      const isDialling = this.#processes.get(from) === dialler && dialler.epoch === epochs[0];
      if (isDialling && this.#isAccepted(here, there)) dialler.bootstrap?.linked(there, true);
      acceptor.bootstrap?.linked(here, false);
    });
  }

  /** Without a leader, members accept only nodes with the founding record of their cluster. */
  #isAccepted(dialler: PeerHello, acceptor: PeerHello): boolean {
    if (acceptor.waiting !== undefined || dialler.waiting === undefined) return true;
    const memberCount = this.begun.has(addedNode) ? 4 : 3;
    return dialler.waiting.founding === acceptor.clusterId || this.begun.size > memberCount / 2;
  }

  #helloOf(nodeId: number): PeerHello {
    const bootstrap = this.#processes.get(nodeId)?.bootstrap;
    if (bootstrap !== undefined) return bootstrap.hello;
    const clusterId = this.begun.get(nodeId) ?? '';
    const who = { clusterId, nodeId, incarnation: 1, protocolVersions, partitionCount: 1 };
    return { ...who, peers: [], clientAddress: '' };
  }
}

/** Returns the first step after which nodes belong to two clusters; undefined if there is none. */
async function findSecondCluster(more: Partial<Options> = {}): Promise<string | undefined> {
  const first = seedOf();
  let completeCount = 0;
  for (let seed = first; seed < first + 60; seed += 1) {
    const isGrowing = seed % 2 === 0;
    const machines = new Machines(seed, { losesDisks: true, isGrowing, ...more });
    for (let step = 0; step < 600; step += 1) {
      await machines.step();
      if (new Set(machines.begun.values()).size > 1) return `seed ${seed}, step ${step}`;
      if (machines.begun.size >= peers.size) completeCount += 1;
    }
  }
  expect(completeCount).toBeGreaterThan(0);
  return undefined;
}

test('nodes never create two clusters, even if they crash and lose their disks', async () => {
  expect(await findSecondCluster()).toBeUndefined();
});

test('negative control: a creator that does not wait for the other nodes is found', async () => {
  expect(await findSecondCluster({ isHasty: true })).toBeDefined();
});

test('every node starts in the new cluster after crashes without data loss', async () => {
  const first = seedOf();
  for (let seed = first; seed < first + 60; seed += 1) {
    const machines = new Machines(seed, { losesDisks: false, isGrowing: false });
    for (let step = 0; step < 100; step += 1) await machines.step();
    await machines.recover();
    expect([...machines.begun.keys()], `seed ${seed}`).toEqual(expect.arrayContaining(founders));
  }
});
