import { createHash } from 'node:crypto';
import path from 'node:path';
import { joinAddress, splitAddress } from '../base/address.ts';
import { FencepostError } from '../base/errors.ts';
import { isComment } from '../base/saved-text.ts';
import { type Disk, nodeDisk, systemCode } from '../store/platform.ts';
import { replaceFile } from '../store/replace-file.ts';
import type { PeerTls } from '../transport/types.ts';

/** The cluster settings from the command line, environment or configuration file. */
export interface ClusterOptions {
  /** 0 if not set; the id then comes from the data folder. */
  readonly nodeId: number;
  /** The `host:port` of every node for peer connections. */
  readonly peers: ReadonlyMap<number, string>;
  /** Whether a node without data must never help create a cluster. */
  readonly onlyJoins?: boolean;
  /** Whether this machine has held a cluster, whose locks an empty one would grant again. */
  readonly wasMember?: boolean;
  /** Whether `peers` replaces the stored addresses in any case; see `startsMove`. */
  readonly hasMoved?: boolean;
  /** 0 to use the port of this node's entry in `peers`. */
  readonly peerPort: number;
  /** The address to listen on for peers. Empty to use the host of this node's entry in `peers`. */
  readonly peerHost: string;
  /** The shared secret that authenticates peers. Without one, only loopback peers are allowed. */
  readonly secret: Buffer | undefined;
  /** Undefined if connections between nodes don't use TLS. */
  readonly tls?: PeerTls | undefined;
  /** The `host:port` that other nodes tell clients to connect to. */
  readonly clientAddress: (peerAddress?: string) => string;
  /** The port for clients that use TLS, if there is another one for those that don't. */
  readonly clientTlsPort?: number | undefined;
  /** The port for Redlock libraries, if the node has one. */
  readonly redlockPort?: number | undefined;
}

/** Whether the node id and peers are both unset: a single node, or a restart of a cluster node. */
export function isUnconfigured({ nodeId, peers }: ClusterOptions): boolean {
  return nodeId === 0 && peers.size === 0;
}

export interface Endpoint {
  readonly host: string;
  readonly port: number;
}

/** The file in the data folder that stores the secret for later starts. */
const secretFileName = 'cluster-secret';

/** Returns the id shown to clients. The real one seeds the log's CRCs; see `segmentSalt`. */
export function publicClusterId(clusterId: string): string {
  return createHash('sha256').update(clusterId).digest('hex').slice(0, 32);
}

/** @throws FencepostError `BAD_OPTION` if a flag that the first start needs is missing */
export function checkFirstStart({ nodeId, peers, peerPort }: ClusterOptions): void {
  if (nodeId === 0) throw new FencepostError('BAD_OPTION', '--peers requires --node-id');
  if (peers.size === 0) throw new FencepostError('BAD_OPTION', '--node-id requires --peers');
  if (peers.has(nodeId) || peerPort !== 0) return;
  const names = [...peers.keys()].join(', ');
  const what = `--peers lists the nodes ${names}, but not this one, node ${nodeId}`;
  throw new FencepostError('BAD_OPTION', `${what}: add it, or set --peer-port to join them`);
}

/**
 * Returns the address to listen on for peers. The flags take precedence over this node's entry in
 * `peers`.
 *
 * @throws FencepostError `BAD_OPTION` if their ports differ
 */
export function listenAddress(
  { nodeId, peerHost, peerPort }: ClusterOptions,
  peers: ReadonlyMap<number, string>,
): Endpoint {
  const address = peers.get(nodeId);
  const own = address === undefined ? undefined : splitAddress(address);
  if (own !== undefined && peerPort !== 0 && own.port !== peerPort) {
    const what = `--peer-port is ${peerPort}, but --peers gives node ${nodeId} port ${own.port}`;
    throw new FencepostError('BAD_OPTION', what);
  }
  const host = peerHost === '' ? (own?.host ?? '127.0.0.1') : peerHost;
  return { host, port: peerPort === 0 ? (own?.port ?? 0) : peerPort };
}

/**
 * Returns the address to listen on for peers after the first start. The flags take precedence over
 * the address stored in the data folder.
 */
export function laterListenAddress(
  cluster: ClusterOptions,
  peers: ReadonlyMap<number, string>,
  peerAddress: string,
): Endpoint {
  if (peerAddress === '') return listenAddress(cluster, peers);
  const { host, port } = splitAddress(peerAddress);
  return { host: cluster.peerHost || host, port: cluster.peerPort || port };
}

/**
 * Returns the address to listen on after a move from the `stored` addresses to those in the flags.
 * A node that listened on all interfaces continues to do so.
 */
export function movedListenAddress(
  cluster: ClusterOptions,
  stored: { readonly peers: ReadonlyMap<number, string>; readonly peerAddress: string },
): Endpoint {
  const { nodeId, peers } = cluster;
  const address = peers.get(nodeId);
  const before = laterListenAddress(cluster, stored.peers, stored.peerAddress);
  if (address === undefined || address === stored.peers.get(nodeId)) return before;
  const { host, port } = splitAddress(address);
  const keepsHost = cluster.peerHost !== '' || ['0.0.0.0', '::'].includes(before.host);
  return { host: keepsHost ? before.host : host, port: cluster.peerPort || port };
}

export function textOf({ host, port }: Endpoint): string {
  return joinAddress(host, port);
}

/**
 * Stores the secret in the data folder, readable only by its owner. Must complete before the
 * partitions are created, because later starts then treat the folder as complete and need no flags.
 */
export function storeSecret(folder: string, secret: Buffer | undefined): void {
  if (secret === undefined) return;
  replaceFile(path.join(folder, secretFileName), secret, { mode: 0o600 });
}

/** @throws FencepostError `DATA_FOLDER_UNUSABLE` if the file is unreadable or empty */
export function storedSecret(folder: string, disk: Disk = nodeDisk): Buffer | undefined {
  const file = path.join(folder, secretFileName);
  let secret: Buffer;
  try {
    secret = disk.readFileSync(file);
  } catch (failure) {
    if (systemCode(failure) === 'ENOENT') return undefined;
    throw new FencepostError('DATA_FOLDER_UNUSABLE', `${file} cannot be read`, failure);
  }
  // Releases stored the comments in the secret file as secrets.
  const lines = secret.toString('latin1').split('\n');
  const kept = lines.filter((line) => line.includes('\r') || !isComment(line)).join('\n');
  if (kept !== '') return Buffer.from(kept, 'latin1');
  // An empty secret would let anyone authenticate.
  const what = `${file} is empty: start the node with --cluster-secret-file`;
  throw new FencepostError('DATA_FOLDER_UNUSABLE', what);
}

/** See `raft/rollback.ts`, `predecessors.ts`, and `StateComparison` for the last two marks. */
export type IncarnationMark = 'rolled-back' | 'superseded' | 'diverged' | 'replaced';

/** The facts about this incarnation's data that outlast a restart. */
export interface IncarnationMarks {
  has(mark: IncarnationMark): boolean;
  /**
   * Blocks the event loop, so that no vote is sent meanwhile.
   *
   * @returns the error that the node must stop with, if the disk fails
   */
  add(mark: IncarnationMark, reason: string): FencepostError | undefined;
}
