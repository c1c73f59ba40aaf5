import type { ByteString } from '../../base/byte-string.ts';
import { bulk, type Reply } from '../../resp/reply.ts';
import type { Command } from '../command.ts';
import type { CommandContext, SessionContext, SessionPort } from '../context.ts';
import { clusterOf } from './cluster-view.ts';
import { discoveryOf } from './discovery.ts';

/*
 * Decides which kind of Redis server a node is to a connection.
 *
 * Most libraries act as their application has configured them: with one server, with a cluster or
 * with Sentinels. So a member can offer all three at once. StackExchange.Redis asks the server
 * instead. If it finds a cluster, it refuses databases and commands with keys in several slots, and
 * bypasses the address that it was given. So nodes recognize its handshake, and show it a
 * standalone server. All versions pipeline these requests, except those that options turn off:
 *
 *   for data:       AUTH, HELLO, CLIENT …, CONFIG GET replica-read-only, CONFIG GET databases,
 *                   SENTINEL MASTERS, INFO replication, INFO server, CLUSTER NODES,
 *                   GET __Booksleeve_TieBreak, ECHO
 *   to a Sentinel:  AUTH, HELLO, SENTINEL MASTERS, INFO replication, INFO server, PING
 */

/** The kinds of Redis server, as HELLO and INFO name them. */
export type RedisMode = 'standalone' | 'cluster' | 'sentinel';

/** The channel on which StackExchange.Redis learns that it should check its addresses again. */
export const configurationChannel = '__Booksleeve_MasterChanged';

/** What the first requests of a connection have shown about its library. */
export type Handshake =
  | 'started'
  /** It has sent CLIENT or CONFIG, which StackExchange.Redis never sends to a Sentinel. */
  | 'configured'
  | 'started, asked for masters'
  | 'configured, asked for masters'
  // The final states.
  | 'StackExchange.Redis'
  | 'StackExchange.Redis to a Sentinel'
  | 'other';

/**
 * Returns the kind of Redis server that this node is to a connection. HELLO, INFO, ROLE, CLUSTER
 * and CONFIG GET all ask here, so that they agree. It never changes how commands with keys run.
 */
export function modeOf({ server, caller }: CommandContext): RedisMode {
  if (server.isSentinel === true) return 'sentinel';
  if (!clusterOf(server).enabled || server.clusterEnabled === 'no') return 'standalone';
  if (server.clusterEnabled === 'yes') return 'cluster';
  if (caller.handshake === 'StackExchange.Redis to a Sentinel') return 'sentinel';
  return caller.handshake === 'StackExchange.Redis' ? 'standalone' : 'cluster';
}

/**
 * Returns the mode for HELLO, which StackExchange.Redis sends before it can be recognized. INFO
 * corrects the mode later, unless the user may not run it. Cluster clients ignore this field.
 */
export function helloModeOf(context: SessionContext): RedisMode {
  const mode = modeOf(context);
  if (mode !== 'cluster' || context.server.clusterEnabled === 'yes') return mode;
  return mayRunInfo(context) ? mode : 'standalone';
}

/**
 * Returns whether a reply to SENTINEL MASTERS could mislead the client. Version 2 of
 * StackExchange.Redis asks every server, and takes one that answers for a Sentinel unless INFO
 * corrects that. Its options can hide it until then. Only redis-py and its forks need the reply.
 */
export function mayTakeForSentinel(context: SessionContext): boolean {
  const { session } = context;
  if (modeOf(context) === 'sentinel') return false;
  if (isStackExchange(session)) return true;
  if (session.handshake !== 'configured, asked for masters') return false;
  return !mayRunInfo(context) && !session.clientLibraryName.includes('-py');
}

function mayRunInfo({ session, commands, meter }: SessionContext): boolean {
  const info = commands.find(['info']);
  const { permissions } = session.account;
  return info === undefined || !permissions?.findDenial(info, ['info', 'server'], meter);
}

export function isStackExchange({ handshake }: SessionPort): boolean {
  return handshake === 'StackExchange.Redis' || handshake === 'StackExchange.Redis to a Sentinel';
}

/**
 * Follows the handshake of a connection. Call this for every request, even if its user may not run
 * it, until the handshake is `other`.
 *
 * StackExchange.Redis uses the first of its addresses that passes its health check, and ignores
 * the errors of other commands. So a node that reaches no leader fails that check.
 *
 * @returns the reply that replaces the command, if any
 */
export function followHandshake(
  { session, server }: SessionContext,
  command: Command,
  args: readonly ByteString[],
): Reply | undefined {
  if (!isStackExchange(session)) {
    session.handshake = nextStep(session.handshake, command.name, args.at(-1) ?? '');
    return undefined;
  }
  // With CLIENT and CONFIG disabled, a connection for data begins like one to a Sentinel.
  const isForData = command.runs === 'keys' || command.name.startsWith('cluster|');
  if (command.name === 'reset' || (isForData && session.handshake !== 'StackExchange.Redis')) {
    session.handshake = 'other';
    return undefined;
  }
  if (command.name === 'info' && args[1] === 'replication') return findStagedRole(session);
  // The tiebreaker precedes the check, and would delay it by waiting for a leader.
  const isCheck = command.name === 'ping' || command.name === 'echo' || args[1] === tieBreakerKey;
  if (!isCheck && command.runs === 'keys') {
    session.usedKeysAtMicros = server.wallMicros();
    if (session.stagedRole === 'slave') session.stagedRole = undefined;
  }
  const discovery = discoveryOf(server);
  return isCheck && discovery.isStranded ? discovery.findRefusal() : undefined;
}

/** Returns the role that `server/peer-loss.ts` has staged, even if the user may not run INFO. */
function findStagedRole(session: SessionPort): Reply | undefined {
  const role = session.stagedRole;
  if (role === undefined || session.transaction !== undefined) return undefined;
  session.stagedRole = role === 'slave' ? 'master' : undefined;
  return bulk(`# Replication\r\nrole:${role}\r\n`);
}

const tieBreakerKey = '__Booksleeve_TieBreak';

/** Applications can change or omit the names, so the probes also identify the library. */
function nextStep(step: Handshake, name: string, lastArgument: ByteString): Handshake {
  if (step === 'started' || step === 'configured') {
    if (name === 'auth' || name === 'hello') return step;
    if (name === 'sentinel|masters') return `${step}, asked for masters`;
    if (name !== 'config|get' && !name.startsWith('client|')) return 'other';
    const sign = name === 'config|get' ? /^(replica|slave)-read-only$/ : /^SE\.Redis|\(SE\.Redis-v/;
    return sign.test(lastArgument) ? 'StackExchange.Redis' : 'configured';
  }
  const isForData = step === 'configured, asked for masters';
  // Older versions send INFO without a section, but so may a script that inspects the node.
  const isProbe = lastArgument === 'replication' || (isForData && lastArgument === 'INFO');
  if (step === 'other' || name !== 'info' || !isProbe) return 'other';
  return isForData ? 'StackExchange.Redis' : 'StackExchange.Redis to a Sentinel';
}
