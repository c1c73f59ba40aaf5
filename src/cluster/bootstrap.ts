import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { crc32c } from '../base/crc32c.ts';
import type { FencepostError } from '../base/errors.ts';
import { lastErrorsField, withLastError } from '../base/last-error.ts';
import { limits } from '../base/limits.ts';
import type { Log } from '../base/log.ts';
import { protocolVersions } from '../base/versions.ts';
import { type Disk, diskError, makeFolders, nodeDisk, syncFolder } from '../store/platform.ts';
import { replaceFileOn } from '../store/replace-file.ts';
import type { PeerHello, ReceivedRefusal, Refusal } from '../transport/handshake.ts';
import { Transport } from '../transport/transport.ts';
import type { TransportOptions } from '../transport/types.ts';
import {
  differenceOf,
  haveSameSettings,
  RefusalWatch,
  refusalCode,
  sameNodeRefusal,
  sortedPeers,
} from './admission.ts';
import { newClaim } from './member-record.ts';

/*
 * A node without data either joins the cluster of its peers or helps create a new one.
 *
 * A cluster is created only on request (`fencepost cluster init`), and only by the node with the
 * lowest id in `--peers`, the creator:
 *
 *   1. Once every node in `--peers` has reported that it has no data and the same settings, the
 *      creator chooses a random cluster id and stores it in a founding record.
 *   2. Every other node stores the same record when it learns about it.
 *   3. Once all of them have confirmed that, the creator creates its partitions, deletes the record
 *      and starts. It never creates another cluster while it has its data.
 *   4. The other nodes do the same as soon as they connect to a node that has started.
 *
 * A node with a founding record has no replicas, so it has never voted or acknowledged anything.
 * So the creator may replace a record that it has lost. Nothing can be acknowledged before step 4,
 * because that takes a majority.
 *
 * Nodes in this state exchange no messages. A node's hello contains its whole state, so the node
 * reconnects whenever its state changes. That closes every connection on which it has sent an older
 * hello, so the last hello that a peer receives is the current one.
 */

/** A cluster that is being created. */
export interface Founding {
  readonly clusterId: string;
  readonly partitionCount: number;
  /** All tokens in the cluster are higher than this. */
  readonly tokensAbove: number;
  /** Whether it replaces a lost cluster, whose holders it has to wait for. */
  readonly startsOver?: boolean;
  readonly peers: ReadonlyMap<number, string>;
}

const foundingFileName = 'cluster-founding';

/** Stores the founding record atomically. */
export function storeFounding(folder: string, founding: Founding, disk: Disk = nodeDisk): void {
  const file = path.join(folder, foundingFileName);
  makeFolders(disk, folder);
  replaceFileOn(disk, { file }, encodeFounding(founding));
}

/** Returns the founding record; undefined if it is missing or unreadable. */
export function findFounding(folder: string, disk: Disk = nodeDisk): Founding | undefined {
  const file = path.join(folder, foundingFileName);
  return disk.existsSync(file) ? decodeFounding(disk.readFileSync(file)) : undefined;
}

/** Deletes the founding record durably, so that it doesn't return after a power failure. */
export function deleteFounding(folder: string, disk: Disk = nodeDisk): void {
  const file = path.join(folder, foundingFileName);
  if (!disk.existsSync(file)) return;
  disk.unlinkSync(file);
  syncFolder(disk, folder);
}

function encodeFounding(founding: Founding): Buffer {
  const { clusterId, partitionCount, tokensAbove, startsOver, peers } = founding;
  const writer = new ByteWriter(256);
  writer.u32(0);
  writer.string(clusterId);
  writer.varint(partitionCount);
  writer.varint(tokensAbove);
  writer.varint(peers.size);
  for (const { nodeId, address } of sortedPeers(peers)) {
    writer.varint(nodeId);
    writer.string(Buffer.from(address).toString('latin1'));
  }
  if (startsOver === true) writer.u8(1);
  const bytes = writer.take();
  bytes.writeUInt32LE(crc32c(bytes, 4), 0);
  return bytes;
}

function decodeFounding(bytes: Buffer): Founding | undefined {
  if (bytes.length < 4 || crc32c(bytes, 4) !== bytes.readUInt32LE(0)) return undefined;
  const reader = new ByteReader(bytes.subarray(4));
  const clusterId = reader.string();
  const partitionCount = reader.varint();
  const tokensAbove = reader.varint();
  const peers = new Map<number, string>();
  for (let count = reader.varint(); count > 0; count -= 1) {
    const nodeId = reader.varint();
    peers.set(nodeId, Buffer.from(reader.string(), 'latin1').toString());
  }
  return {
    clusterId,
    partitionCount,
    tokensAbove,
    peers,
    ...(!reader.done && { startsOver: true }),
  };
}

/** How a node entered its cluster. */
export type Entry =
  | { readonly kind: 'founder'; readonly founding: Founding }
  | {
      readonly kind: 'joined';
      /** The incarnation assigned to this node. */
      readonly incarnation: number;
      /** The hello of the member that admitted the node. */
      readonly member: PeerHello;
    };

export interface BootstrapOptions {
  readonly folder: string;
  readonly nodeId: number;
  /** The cluster id of a node that lost its data but still has its identity; '' for a new node. */
  readonly clusterId: string;
  /** The first incarnation to try. */
  readonly incarnation: number;
  /** 0 if `--partitions` is not set. */
  readonly partitionCount: number;
  readonly peers: ReadonlyMap<number, string>;
  /** See `ClusterOptions`. */
  readonly onlyJoins?: boolean;
  readonly wasMember?: boolean;
  readonly log: Log;
  readonly disk?: Disk;
  /** Lets the simulator replace the random ids. */
  readonly randomId?: () => string;
  readonly monotonicMs?: () => number;
  /** Whether no cluster is created before `allowCreation` is called. */
  readonly waitsForMembers?: boolean;
}

/** The requests that clients can send to a node without data. */
export interface WaitingNode {
  /** Requests a new cluster whose tokens are above `tokensAbove`. */
  requestCluster(tokensAbove: number): void;
  /** Whether this machine has held a cluster, and no member of one has connected. */
  readonly hasLostCluster: boolean;
  /** Lets a machine that has held a cluster create another, which waits for the old holders. */
  startOver(): void;
  /** Returns why the node isn't serving yet. */
  reasonToWait(): string;
  /** What the operator can do about it. */
  readonly advice: string;
}

/** The state of a node without data, from its first connection until it enters a cluster. */
export class Bootstrap implements WaitingNode {
  readonly result: Promise<Entry>;
  readonly #options: BootstrapOptions;
  readonly #disk: Disk;
  readonly #others: readonly number[];
  readonly #claim: string;
  readonly #watch = new RefusalWatch();
  /** The last hello of each peer that also has no data. */
  readonly #waiting = new Map<number, PeerHello>();
  /** The latest refusal from or to each peer. Deleted once the two nodes connect. */
  readonly #refusals = new Map<number, string>();
  /** Peers that have stored the current founding record. */
  readonly #confirmed = new Set<number>();
  /** Whether `result` is settled. The peer port stays open for a moment after that. */
  #isSettled = false;
  /** Whether members have had enough time to connect to this node. */
  #mayCreate: boolean;
  #wasMember: boolean;
  #startsOver = false;
  #incarnation: number;
  #founding: Founding | undefined;
  /** Set once an operator has asked for a new cluster. */
  #tokensAbove: number | undefined;
  /**
   * Peers that already belong to a cluster. If there are any, this node joins their cluster instead
   * of creating one.
   */
  readonly #members = new Set<number>();
  #reconnect: () => void = () => undefined;
  #isLinked: (nodeId: number) => boolean = () => false;
  #findLastError: (nodeId: number) => string | undefined = () => undefined;
  #resolve: (entry: Entry) => void = () => undefined;
  #reject: (reason: FencepostError) => void = () => undefined;

  constructor(options: BootstrapOptions) {
    const { folder, nodeId, peers, incarnation, disk = nodeDisk, randomId = newClaim } = options;
    this.#options = options;
    this.#disk = disk;
    this.#others = [...peers.keys()].filter((id) => id !== nodeId);
    this.#claim = randomId();
    this.#incarnation = incarnation;
    this.#mayCreate = options.waitsForMembers !== true;
    // A founding record shows that the operator has already asked to start over.
    this.#wasMember = options.wasMember === true && findFounding(folder, disk) === undefined;
    this.#founding = this.#mayFound ? findFounding(folder, disk) : undefined;
    this.result = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    // Avoid an unhandled rejection if `result` rejects before the caller awaits it.
    this.result.catch(() => undefined);
    this.#dropOutdatedFounding();
  }

  /** Starts the bootstrap once the transport is open. */
  begin(
    port: Pick<Transport, 'isUp' | 'findLastError'> & { readonly reconnect: () => void },
  ): void {
    this.#isLinked = (nodeId) => port.isUp(nodeId);
    this.#findLastError = (nodeId) => port.findLastError(nodeId);
    this.#reconnect = port.reconnect;
    this.#maybeFound();
  }

  /** Called once every member that this node doesn't know has had time to connect to it. */
  allowCreation(): void {
    this.#mayCreate = true;
    if (!this.#isSettled) this.#maybeFound();
  }

  get hello(): PeerHello {
    const { clusterId, nodeId, partitionCount, peers } = this.#options;
    return {
      clusterId,
      nodeId,
      incarnation: this.#incarnation,
      protocolVersions,
      partitionCount,
      peers: sortedPeers(peers),
      clientAddress: '',
      waiting: {
        claim: this.#claim,
        mayFound: this.#mayFound,
        founding: this.#founding?.clusterId ?? '',
        tokensAbove: this.#founding?.tokensAbove ?? this.#tokensAbove,
        ...((this.#founding?.startsOver ?? this.#startsOver) && { startsOver: true }),
      },
    };
  }

  accept(hello: PeerHello): Refusal | undefined {
    const self = this.hello;
    const { nodeId, clusterId, waiting } = hello;
    if (nodeId === self.nodeId) return sameNodeRefusal(nodeId);
    const isOther =
      waiting === undefined
        ? self.clusterId !== '' && clusterId !== self.clusterId
        : waiting.mayFound && this.#mayFound && !haveSameSettings(hello, self);
    if (!isOther) return undefined;
    const text = differenceOf(hello, self);
    this.#refusals.set(nodeId, text);
    return { code: refusalCode.differentSettings, text };
  }

  /** Handles a new connection to or from a peer. */
  linked(hello: PeerHello, isDialled: boolean): void {
    if (this.#isSettled) return;
    const { nodeId, waiting } = hello;
    this.#refusals.delete(nodeId);
    if (waiting === undefined) return this.#metMember(hello, isDialled);
    this.#waiting.set(nodeId, hello);
    this.#members.delete(nodeId);
    const founding = this.#founding?.clusterId;
    if (founding !== undefined && waiting.founding === founding) this.#confirmed.add(nodeId);
    else this.#confirmed.delete(nodeId);
    this.#maybeFound();
  }

  refused(nodeId: number, refusal: ReceivedRefusal): void {
    if (this.#isSettled) return;
    const { code, text, proven, usedIncarnation: used } = refusal;
    this.#refusals.set(nodeId, text);
    if (proven && joinCodes.has(code)) this.#joins(nodeId);
    if (proven && used !== undefined && used < limits.incarnationMax) {
      if (used < this.#incarnation) return;
      this.#incarnation = used + 1;
      // Reconnect, so that peers see the new incarnation instead of the old one.
      return this.#reconnect();
    }
    const nowMs = (this.#options.monotonicMs ?? (() => performance.now()))();
    const reason = this.#watch.refused(nodeId, refusal, nowMs, this.#others.length + 1);
    if (reason !== undefined) this.#reject(reason);
  }

  get hasLostCluster(): boolean {
    return this.#wasMember && this.#mayCreate && this.#members.size === 0;
  }

  startOver(): void {
    if (this.#isSettled || this.#startsOver) return;
    this.#wasMember = false;
    this.#startsOver = true;
    this.#reconnect();
    this.#maybeFound();
  }

  requestCluster(tokensAbove: number): void {
    if (this.#isSettled || this.#wasMember || this.#members.size > 0) return;
    if (this.#tokensAbove !== undefined && this.#tokensAbove >= tokensAbove) return;
    this.#tokensAbove = tokensAbove;
    const isCreator = this.#options.nodeId === this.#creator;
    if (isCreator) this.#maybeFound();
    // The next hello passes the request to the creator. The creator tells the other nodes about it
    // while it waits for one of them, so that they no longer advise the operator to send one.
    const isWaiting = this.#founding === undefined && this.#members.size === 0;
    if (!isCreator || isWaiting) this.#reconnect();
  }

  reasonToWait(): string {
    if (this.#members.size > 0) {
      const state = withLastError(
        'it has no leader, or is not reachable',
        this.#findError(this.#members),
      );
      const [reason = state] = this.#refusals.values();
      return `joining the cluster of node ${[...this.#members].join(', ')}: ${reason}`;
    }
    if (!this.#mayFound) {
      const state = 'waiting for a member of the cluster that this node belongs to';
      return withLastError(state, this.#findError(this.#others));
    }
    const missing = this.#missing().map((nodeId) => {
      const isLinked = this.#waiting.has(nodeId) && this.#isLinked(nodeId);
      const state = isLinked
        ? 'belongs to a cluster, but has lost its data (or has --join yes)'
        : withLastError('not reachable', this.#findLastError(nodeId));
      const reason = this.#refusals.get(nodeId) ?? state;
      return `node ${nodeId} at ${this.#options.peers.get(nodeId)}: ${reason}`;
    });
    if (missing.length > 0) return `waiting for ${missing.join('; ')}`;
    const isRequested = this.#requested !== undefined || this.#founding !== undefined;
    return isRequested ? 'the cluster is being created' : 'no cluster has been created yet';
  }

  get advice(): string {
    if (this.#members.size > 0)
      return `if that cluster no longer exists, restart this node; ${restoreAdvice}`;
    const hasFormerMember = [...this.#waiting.values()].some(({ waiting }) => !waiting?.mayFound);
    if (!this.#mayFound || hasFormerMember)
      return `start the other members of the cluster; ${restoreAdvice}`;
    if (this.#requested !== undefined || this.#founding !== undefined) {
      return 'the nodes will create the cluster as soon as all of them are ready';
    }
    const create = 'to create a new cluster, run "fencepost cluster init" on one node';
    return `${create}; to keep the data of a single node, run "fencepost grow" there instead`;
  }

  #findError(nodeIds: Iterable<number>): string | undefined {
    const nodes = [...nodeIds].map((id) => ({ nodeId: id, lastError: this.#findLastError(id) }));
    return lastErrorsField(nodes).lastErrors;
  }

  get #creator(): number {
    return Math.min(...this.#options.peers.keys());
  }

  /**
   * Whether this node may help create a cluster. A node that lost its data, was not in the
   * initial `--peers` or has `--join yes` can only join one.
   */
  get #mayFound(): boolean {
    const { clusterId, nodeId, peers, onlyJoins = false } = this.#options;
    return clusterId === '' && peers.has(nodeId) && !onlyJoins && !this.#wasMember;
  }

  /** The highest `tokensAbove` requested on any node; undefined if no cluster was requested. */
  get #requested(): number | undefined {
    const asked = [...this.#waiting.values()].map(({ waiting }) => waiting?.tokensAbove);
    const known = [this.#tokensAbove, ...asked].filter((each) => each !== undefined);
    return known.length === 0 ? undefined : Math.max(...known);
  }

  /** Returns the peers that currently can't take part in creating a cluster. */
  #missing(): readonly number[] {
    return this.#others.filter((nodeId) => {
      const hello = this.#waiting.get(nodeId);
      return hello?.waiting?.mayFound !== true || !this.#isLinked(nodeId);
    });
  }

  /** Takes the next step towards a new cluster, if possible. */
  #maybeFound(): void {
    if (!this.#mayFound || this.#members.size > 0) return;
    if (this.#options.nodeId !== this.#creator) return this.#maybeFollow();
    const tokensAbove = this.#requested;
    const startsOver =
      this.#startsOver || [...this.#waiting.values()].some(({ waiting }) => waiting?.startsOver);
    const founding = this.#founding;
    const lacksRequest =
      founding === undefined ||
      (tokensAbove ?? 0) > founding.tokensAbove ||
      (startsOver && founding.startsOver !== true);
    if (lacksRequest) {
      if (!this.#mayCreate || tokensAbove === undefined || this.#missing().length > 0) return;
      const { randomId = () => randomBytes(16).toString('hex') } = this.#options;
      this.#adopt(this.#foundingOf(randomId(), { tokensAbove, startsOver }));
    }
    const isConfirmed = this.#others.every((nodeId) => this.#confirmed.has(nodeId));
    if (isConfirmed) this.#found();
  }

  /** Stores the creator's founding record on this node, unless it is already stored. */
  #maybeFollow(): void {
    const { waiting } = this.#waiting.get(this.#creator) ?? {};
    const { founding = '', tokensAbove = 0, startsOver = false } = waiting ?? {};
    if (founding === '' || founding === this.#founding?.clusterId) return;
    this.#adopt(this.#foundingOf(founding, { tokensAbove, startsOver }));
  }

  /**
   * Drops the creator's founding record if the settings have changed. No node can have started with
   * it, because the creator starts first.
   */
  #dropOutdatedFounding(): void {
    const founding = this.#founding;
    if (founding === undefined || this.#options.nodeId !== this.#creator) return;
    const current = this.#foundingOf(founding.clusterId, founding);
    if (encodeFounding(current).equals(encodeFounding(founding))) return;
    this.#tokensAbove = founding.tokensAbove;
    this.#startsOver = founding.startsOver === true;
    this.#founding = undefined;
  }

  #foundingOf(clusterId: string, request: Pick<Founding, 'tokensAbove' | 'startsOver'>): Founding {
    const { tokensAbove, startsOver } = request;
    const { partitionCount, peers } = this.#options;
    const founding = { clusterId, tokensAbove, partitionCount: Math.max(1, partitionCount), peers };
    return startsOver === true ? { ...founding, startsOver } : founding;
  }

  #adopt(founding: Founding): void {
    if (!this.#write(() => storeFounding(this.#options.folder, founding, this.#disk))) return;
    this.#founding = founding;
    this.#confirmed.clear();
    this.#reconnect();
  }

  #found(): void {
    if (this.#founding !== undefined) {
      this.#isSettled = true;
      this.#resolve({ kind: 'founder', founding: this.#founding });
    }
  }

  #metMember(member: PeerHello, isDialled: boolean): void {
    if (this.#founding?.clusterId === member.clusterId) return this.#found();
    // A member that accepted this node's connection has also accepted the claim in its hello.
    const isAdmitted = isDialled && this.#founding === undefined;
    if (!isAdmitted) return this.#joins(member.nodeId);
    this.#members.add(member.nodeId);
    this.#isSettled = true;
    this.#resolve({ kind: 'joined', incarnation: this.#incarnation, member });
  }

  /**
   * Joins a peer's cluster and abandons the one being requested or created. If that peer later
   * loses its data, an old request must not create a cluster, whose tokens would start again.
   */
  #joins(nodeId: number): void {
    this.#members.add(nodeId);
    this.#waiting.delete(nodeId);
    if (this.#founding === undefined && this.#tokensAbove === undefined) return;
    this.#tokensAbove = undefined;
    if (!this.#write(() => deleteFounding(this.#options.folder, this.#disk))) return;
    this.#founding = undefined;
    this.#reconnect();
  }

  /** Changes the founding record. Rejects `result` if the disk fails. */
  #write(change: () => void): boolean {
    try {
      change();
      return true;
    } catch (failure) {
      this.#reject(diskError(failure, `writing to ${this.#options.folder}`));
      return false;
    }
  }
}

const restoreAdvice =
  'if most members have lost their data, see docs/operate/recover.md#a-majority-is-lost-for-good';

/** Refusals that come only from members of a cluster that this node may join. */
const joinCodes = new Set<string>([
  refusalCode.notReady,
  refusalCode.notAssigned,
  refusalCode.usedIncarnation,
]);

export interface EnterOptions extends BootstrapOptions {
  readonly listen: TransportOptions['listen'];
  readonly secret: Buffer | undefined;
  readonly tls?: TransportOptions['tls'];
  /** Calls `act` after a delay. Returns a function that cancels the call. */
  readonly after?: (ms: number, act: () => void) => () => void;
}

/** A member dials this node at least this often: a handshake that times out, and the backoff. */
const memberDialMsMax = limits.peerHandshakeMs + limits.peerBackoffMsMax + 500;

interface Entered extends Pick<TransportOptions, 'openPort'> {
  readonly entry: Entry;
}

/** A node without data whose peer port is open. Call either `enter` or `close`. */
export interface Entrance<Result = Entered> {
  readonly waiting: WaitingNode;
  /**
   * Waits until the node has joined or created a cluster. The peer port stays open, without links.
   *
   * @throws FencepostError `PEER_REFUSED` if the peers report that this node can't belong to their
   *   cluster
   */
  enter(): Promise<Result>;
  close(): Promise<void>;
}

/** @throws FencepostError such as `ADDRESS_IN_USE` if the node can't listen on the peer port */
export async function openEntrance(options: EnterOptions): Promise<Entrance> {
  const bootstrap = new Bootstrap({ ...options, waitsForMembers: true });
  const known = new Map(options.peers);
  const dialled = () => sortedPeers(known).filter(({ nodeId }) => nodeId !== options.nodeId);
  /** Members may have been added since `--peers` was written. Only a dialled one can admit us. */
  const learn = ({ nodeId, peers, waiting }: PeerHello): void => {
    const address = peers.find((peer) => peer.nodeId === nodeId)?.address;
    if (waiting !== undefined || address === undefined || known.get(nodeId) === address) return;
    known.set(nodeId, address);
    transport.setPeers(dialled());
  };
  let isOpen = true;
  const transport = await Transport.open({
    listen: options.listen,
    secret: options.secret,
    tls: options.tls,
    hello: () => bootstrap.hello,
    accept: (hello) => bootstrap.accept(hello),
    onPacket: () => undefined,
    onFrameEnd: () => undefined,
    onLink: (_nodeId, state, hello) => {
      if (state === 'up' && hello !== undefined) bootstrap.linked(hello, true);
    },
    onIncoming: (hello, state) => {
      if (state !== 'up') return;
      bootstrap.linked(hello, false);
      learn(hello);
    },
    onRefused: (nodeId, refusal) => bootstrap.refused(nodeId, refusal),
    // Peers that are down or still starting are normal here, unlike slow steps and TLS errors.
    log: (message, details) => {
      if (isOpen) options.log(message, details, 'debug');
    },
    logDelay: (message, details, level) => {
      if (isOpen) options.log(message, details, level);
    },
  });
  const { after = startTimer } = options;
  const cancelTimer = after(memberDialMsMax, () => bootstrap.allowCreation());
  const close = (): Promise<void> => {
    cancelTimer();
    isOpen = false;
    return transport.close();
  };
  const reconnect = (): void => {
    transport.setPeers([]);
    transport.setPeers(dialled());
  };
  const enter = async (): Promise<Entered> => {
    try {
      transport.setPeers(dialled());
      bootstrap.begin({
        isUp: (nodeId) => transport.isUp(nodeId),
        findLastError: (nodeId) => transport.findLastError(nodeId),
        reconnect,
      });
      const entry = await bootstrap.result;
      isOpen = false;
      return { entry, openPort: transport.leave() };
    } finally {
      await close();
    }
  };
  return { waiting: bootstrap, enter, close };
}

function startTimer(ms: number, act: () => void): () => void {
  const timer = setTimeout(act, ms);
  return () => clearTimeout(timer);
}
