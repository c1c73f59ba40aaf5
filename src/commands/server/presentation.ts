import type { ByteString } from '../../base/byte-string.ts';
import type { Reply } from '../../resp/reply.ts';
import * as csredis from '../../workarounds/csredis.ts';
import * as stackExchange from '../../workarounds/stackexchange-redis.ts';
import type { Command } from '../command.ts';
import type { CommandContext, SessionContext } from '../context.ts';
import { clusterOf } from './cluster-view.ts';
import { discoveryOf } from './discovery.ts';

/*
 * Decides which kind of Redis server a node is to a connection.
 *
 * Most libraries act as their application has configured them: with one server, with a cluster or
 * with Sentinels. So a member can offer all three at once. The exceptions are in
 * `workarounds/stackexchange-redis.ts` and `workarounds/csredis.ts`.
 */

/** The kinds of Redis server, as HELLO and INFO name them. */
export type RedisMode = 'standalone' | 'cluster' | 'sentinel';

/**
 * Returns the kind of Redis server that this node is to a connection. HELLO, INFO, ROLE, CLUSTER
 * and CONFIG GET all ask here, so that they agree. It never changes how commands with keys run.
 */
export function modeOf({ server, caller }: CommandContext): RedisMode {
  if (server.isSentinel === true) return 'sentinel';
  if (caller.usesRedlockPort === true) return 'standalone';
  const setting = server.settings?.text('cluster-enabled');
  // A program that detects the mode does so once, perhaps on a node that is still empty.
  const isClusterNode = clusterOf(server).enabled || server.awaitsCluster === true;
  if (!isClusterNode || setting === 'no') return 'standalone';
  if (setting === 'yes') return 'cluster';
  const mode =
    stackExchange.findMode(caller.handshake) ?? csredis.findMode(caller.csredisHandshake);
  return mode ?? 'cluster';
}

/**
 * Returns the mode for HELLO, which StackExchange.Redis sends before it can be recognized. INFO
 * corrects the mode later, unless the user may not run it. Cluster clients ignore this field.
 */
export function helloModeOf(context: SessionContext): RedisMode {
  const mode = modeOf(context);
  if (mode !== 'cluster' || context.server.settings?.text('cluster-enabled') === 'yes') return mode;
  return mayRunInfo(context) ? mode : 'standalone';
}

/** Returns whether a reply to SENTINEL MASTERS could mislead the client. */
export function mayTakeForSentinel(context: SessionContext): boolean {
  if (modeOf(context) === 'sentinel') return false;
  return stackExchange.mayTakeForSentinel(context.session, () => mayRunInfo(context));
}

function mayRunInfo({ session, commands, meter }: SessionContext): boolean {
  const info = commands.find(['info']);
  const { permissions } = session.account;
  return info === undefined || !permissions?.findDenial(info, ['info', 'server'], meter);
}

/**
 * Follows the handshake of a connection. Call this for every request, even if its user may not run
 * it, until both handshakes of the session are `other`.
 *
 * @returns the reply that replaces the command, if any
 */
export function followHandshake(
  { session, server }: SessionContext,
  command: Command,
  args: readonly ByteString[],
): Reply | undefined {
  session.csredisHandshake = csredis.nextStep(session.csredisHandshake, args);
  const result = stackExchange.followRequest(session, command, args, server);
  if (result !== 'health-check') return result;
  if (!server.users.isCurrent) return stackExchange.NOT_JOINED;
  const discovery = discoveryOf(server);
  return discovery.isStranded ? discovery.findRefusal() : undefined;
}
