import type { Command } from '../commands/command.ts';
import type { SessionContext } from '../commands/context.ts';
import { clusterOf, hasNoData, noDataText } from '../commands/server/cluster-view.ts';
import { type ErrorReply, ownError, type Reply } from '../resp/reply.ts';

/*
 * Applies `CommandInfo.inOutage`: what a node does with a command while it has no cluster, doesn't
 * know the users, or reaches no leader.
 *
 * A library sends AUTH, SUBSCRIBE or SCRIPT LOAD once for each connection. After an error, it
 * exits, or continues without the login or the subscription, also when the cluster has recovered.
 * But every library repeats these commands on a new connection. So the node closes the connection
 * instead of replying in these cases:
 *
 * - AUTH, HELLO and subscriptions: the node would deny them, but its users may be outdated.
 * - CONFIG GET, CONFIG SET and CLIENT NO-EVICT: the users may be outdated, and the client has sent
 *   no password.
 * - SCRIPT LOAD and SCRIPT EXISTS: the same, or the node has no cluster, reaches no leader in time,
 *   or can't tell whether the command has run.
 *
 * CLUSTER, SENTINEL and the health check of StackExchange.Redis keep their errors, because
 * libraries then ask another node.
 */

/** Returns whether the connection must close instead of getting this reply. */
export function mustHangUp(command: Command | undefined, reply: Reply): reply is ErrorReply {
  if (reply.kind !== 'error' || command?.inOutage !== 'setup') return false;
  return /^(CLUSTERDOWN|TRYAGAIN|UNCERTAIN) /.test(reply.text);
}

export function needsCluster({ runs, inOutage }: Command): boolean {
  return runs !== 'session' || inOutage === undefined || inOutage === 'public';
}

/** Returns whether the client has shown no password, although the cluster may require one. */
export function mayLackLogin({ server, session }: SessionContext): boolean {
  return !server.users.isCurrent && session.passwordHash === '';
}

/** Returns whether a client that may lack a login can run the command. */
export function isOpenToAll({ runs, inOutage, flags }: Command): boolean {
  if (runs !== 'session' || inOutage === undefined) return false;
  return inOutage === 'status' || !flags.includes('admin');
}

/**
 * Returns the error for a command that the node's users forbid. If these may be outdated, the
 * denial of a subscription is transient. Other denials stay: libraries expect them in a handshake,
 * and an operator with few permissions could otherwise not connect.
 */
export function denialOf(
  context: SessionContext,
  { group }: Command,
  denial: ErrorReply,
): ErrorReply {
  return group === 'pubsub' && !context.server.users.isCurrent ? usersUnknown(context) : denial;
}

export function usersUnknown({ server }: SessionContext): ErrorReply {
  const cluster = clusterOf(server);
  const groups = cluster.groups();
  if (groups.length === 0) return NO_CLUSTER;
  if (hasNoData(groups)) return ownError('unavailable', `CLUSTERDOWN ${noDataText(cluster.self)}`);
  return USERS_UNKNOWN;
}

const USERS_UNKNOWN = ownError(
  'unavailable',
  'CLUSTERDOWN this node has just started and does not know the users yet; log in with a ' +
    'password, or wait until the cluster has a leader',
);
const NO_CLUSTER = ownError(
  'unavailable',
  'CLUSTERDOWN this node does not know the users until it belongs to a cluster; log in with the ' +
    'password (requirepass), or run "fencepost cluster status" to see what it waits for',
);
