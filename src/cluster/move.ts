import { FencepostError } from '../base/errors.ts';
import type { Keyspace } from '../keyspace/keyspace.ts';
import type { PeerHello, Refusal } from '../transport/handshake.ts';
import { refusalCode, sortedPeers } from './admission.ts';
import type { ClusterOptions } from './cluster-identity.ts';
import { findMember, type Member, recordMember } from './member-record.ts';

/*
 * A move gives members new addresses when they can't reach a majority at the recorded ones.
 *
 *   1. A node starts with the addresses in `--peers` instead of the stored ones. It dials no
 *      others, and connects only to nodes that use the same ones.
 *   2. The leader of partition 0 writes them into the member record.
 *   3. A node stores them once it has applied that entry, and then follows the record again.
 *
 * Nothing is stored before a majority agrees, so a mistyped list changes nothing. And copies of the
 * data folders, which look like moved nodes, stay among themselves.
 */

/** The `host:port` of nodes, by their ids. */
type Addresses = ReadonlyMap<number, string>;

export interface StoredCluster {
  readonly peers: Addresses;
  readonly secret: Buffer | undefined;
}

/**
 * Decides whether `--peers` replaces the addresses that the data folder stores.
 *
 * A list that keeps some of them may be outdated, or may start a copy next to the original nodes.
 * So a move needs `--moved yes`, unless all addresses are new, and the secret shows that the flags
 * are meant for this cluster.
 *
 * @throws FencepostError `BAD_OPTION` if the list is neither a move nor fits the folder
 */
export function startsMove(
  flags: Pick<ClusterOptions, 'peers' | 'secret' | 'hasMoved'>,
  stored: StoredCluster,
  warn: (message: string, details: object) => void,
): boolean {
  const { peers: asked, hasMoved = false } = flags;
  if (asked.size === 0) {
    if (hasMoved) throw new FencepostError('BAD_OPTION', '--moved yes requires --peers');
    return false;
  }
  const known = stored.peers;
  const changed = new Map([...asked].filter(([id, at]) => (known.get(id) ?? at) !== at));
  const fits = [...asked].some(([id, at]) => known.get(id) === at);
  if (fits && changed.size === 0) {
    if (hasMoved) warn('the data folder already stores these addresses; remove --moved', {});
    return false;
  }
  const missing = [...known.keys()].filter((id) => !asked.has(id));
  const old = new Set(known.values());
  const isAllNew = [...asked.values()].every((at) => !old.has(at));
  if (missing.length === 0 && (hasMoved || (isAllNew && shareSecret(flags, stored)))) {
    const what = 'moving the cluster to the addresses in --peers, once a majority has started';
    warn(`${what} with them`, { from: listOf(known), to: listOf(asked) });
    return true;
  }
  const advice = adviceOf(asked, missing);
  if (fits && !hasMoved) {
    const what = 'ignoring --peers: the data folder already stores the members';
    warn(`${what} as ${listOf(known)}. ${advice}`, { ignored: listOf(changed) });
    return false;
  }
  const what = `the data folder belongs to the cluster ${listOf(known)}`;
  throw new FencepostError('BAD_OPTION', `${what}, but --peers is ${listOf(asked)}. ${advice}`);
}

/** Refuses a peer that takes no part in the same move. It may be an original of copied nodes. */
export function refusalDuringMove(hello: PeerHello, self: PeerHello): Refusal | undefined {
  const here = new Map(self.peers.map(({ nodeId, address }) => [nodeId, address]));
  const differences = hello.peers
    .filter(({ nodeId, address }) => (here.get(nodeId) ?? address) !== address)
    .map(({ nodeId, address }) => `node ${nodeId} at ${here.get(nodeId)}, not at ${address}`);
  if (!here.has(hello.nodeId)) differences.push(`no node ${hello.nodeId}`);
  if (differences.length === 0) return undefined;
  const what = `node ${self.nodeId} is moving the cluster to other addresses than node`;
  const text = `${what} ${hello.nodeId} uses: its --peers has ${differences.join('; ')}`;
  return { code: refusalCode.otherAddresses, text };
}

/**
 * Writes the addresses into the member record, in one entry. Only for the leader of partition 0.
 * Removed nodes lose theirs, because a node that has just joined would dial them.
 */
export function recordMove(keyspace: Keyspace, members: readonly Member[], peers: Addresses): void {
  for (const { nodeId } of members) {
    const member = findMember(keyspace, nodeId);
    const address = peers.get(nodeId) ?? (member?.role === 'removed' ? '' : undefined);
    if (member === undefined || address === undefined) continue;
    recordMember(keyspace, { ...member, address });
  }
}

/** Whether the flags name a secret that the folder stores. There are two during a replacement. */
function shareSecret(flags: Pick<StoredCluster, 'secret'>, stored: StoredCluster): boolean {
  const linesOf = (secret?: Buffer): string[] => (secret?.toString('latin1') ?? '').split('\n');
  return linesOf(flags.secret).some((line) => linesOf(stored.secret).includes(line));
}

function adviceOf(asked: Addresses, missing: readonly number[]): string {
  const whole = new Map([...asked, ...missing.map((id) => [id, 'HOST:PORT'] as const)]);
  return (
    'Correct --peers or --data. Only if the nodes have moved, and this folder is no copy of one ' +
    'that is still in use: ' +
    `stop all nodes, and start each once with "--peers ${listOf(whole)} --moved yes"`
  );
}

function listOf(peers: Addresses): string {
  return sortedPeers(peers)
    .map(({ nodeId, address }) => `${nodeId}=${address}`)
    .join();
}
