import type { ByteString } from '../../base/byte-string.ts';
import type { ErrorReply } from '../../resp/reply.ts';
import type { ServerPort, SessionPort } from '../context.ts';
import { type ClusterNode, portFor } from './cluster-view.ts';

/** The channel on which Sentinel clients learn of a new master. Only the server publishes on it. */
export const switchMasterChannel = '+switch-master';

export interface ClientAddress {
  readonly host: ByteString;
  readonly port: number;
}

/** How a client has reached this node. Empty for the clients of other nodes. */
export interface ClientRoute {
  readonly localAddress?: string;
  readonly usesTls?: boolean;
}

/** The Sentinel port needs no login, so its clients share no master names with the others. */
export type PortKind = 'client' | 'sentinel';

export function portKindOf({ isSentinel }: ServerPort): PortKind {
  return isSentinel === true ? 'sentinel' : 'client';
}

/** Tells cluster and Sentinel clients which nodes to use. `server/discovery.ts` implements it. */
export interface DiscoveryPort {
  /** Whether this node has reached no leader at all for `strandedMs`. */
  readonly isStranded: boolean;
  /** Returns an error if this node's view of the cluster would mislead clients. */
  findRefusal(): ErrorReply | undefined;
  /**
   * Returns whether to leave the handshake of a connection unanswered, now that it has named its
   * library. The library then takes this node for dead, and uses another one.
   */
  mutes(session: SessionPort): boolean;
  /** Returns the address at which the client can reach the node. */
  addressOf(node: ClusterNode, client: ClientRoute): ClientAddress;
  /** Returns a Sentinel client's master, or undefined until this node has known a leader. */
  findMaster(session: SessionPort): ClusterNode | undefined;
  /** The names that SENTINEL MASTERS lists. */
  readonly masterNames: readonly ByteString[];
  /** Remembers a name that a client uses, so that `+switch-master` is also sent for it. */
  addMasterName(name: ByteString, port: PortKind): void;
}

export function discoveryOf(server: ServerPort): DiscoveryPort {
  return server.discovery ?? NO_DISCOVERY;
}

/** Used by tests without a real server. */
const NO_DISCOVERY: DiscoveryPort = {
  isStranded: false,
  findRefusal: () => undefined,
  mutes: () => false,
  addressOf: (node, client) => ({ host: node.clientHost, port: portFor(client, node) }),
  findMaster: () => undefined,
  masterNames: [],
  addMasterName: () => undefined,
};
