import { splitAddress } from '../base/address.ts';
import type { ByteString } from '../base/byte-string.ts';
import { bulk, type Reply } from '../resp/reply.ts';
import type { LibrarySession } from './library.ts';
import { needsMasterList } from './redis-py.ts';

/*
 * Versions: all of StackExchange.Redis, 1 to 3. Only 2.8.58, 2.9.11 and 2.9.17 need staged roles.
 * Shown by: compat/dotnet/describe-dotnet.ts, compat/stackexchange-redis/cluster-wire.test.ts
 * Tested in: test/commands/server/presentation.test.ts,
 *   test/workarounds/stackexchange-redis.test.ts
 *
 * The library asks a server which kind it is. If it finds a cluster, it refuses databases and
 * commands with keys in several slots, and bypasses the address that it was given. So nodes
 * recognize its handshake, and show it a standalone server. All versions pipeline these requests,
 * except those that options turn off:
 *
 *   for data:       AUTH, HELLO, CLIENT …, CONFIG GET replica-read-only, CONFIG GET databases,
 *                   SENTINEL MASTERS, INFO replication, INFO server, CLUSTER NODES,
 *                   GET __Booksleeve_TieBreak, ECHO
 *   to a Sentinel:  AUTH, HELLO, SENTINEL MASTERS, INFO replication, INFO server, PING
 */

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

/** Only this file changes the fields that aren't read-only. */
interface Session extends LibrarySession {
  readonly name: ByteString;
  readonly peerAddress: string;
  readonly protocol: number;
  readonly authenticated: boolean;
  readonly transaction: object | undefined;
  handshake: Handshake;
  /** When the library last used a key on this connection, by the wall clock. */
  usedKeysAtMicros: number;
  /** The role that its next `INFO replication` returns; see `neverReconsiders`. */
  stagedRole: 'slave' | 'master' | undefined;
}

/** Returns the kind of server that the library must see. Undefined for other libraries. */
export function findMode(handshake: Handshake | undefined): 'standalone' | 'sentinel' | undefined {
  if (handshake === 'StackExchange.Redis to a Sentinel') return 'sentinel';
  return handshake === 'StackExchange.Redis' ? 'standalone' : undefined;
}

/**
 * Version 2 sends SENTINEL MASTERS to every server, and takes one that answers for a Sentinel
 * unless INFO corrects that. The library's options can hide it until then.
 */
export function mayTakeForSentinel(session: Session, mayRunInfo: () => boolean): boolean {
  if (isStackExchange(session)) return true;
  if (session.handshake !== 'configured, asked for masters') return false;
  return !mayRunInfo() && !needsMasterList(session);
}

/** Without replicas, a Sentinel client has no other node to turn to. It accepts masters as such. */
export function needsReplicas(session: Session): boolean {
  return isStackExchange(session);
}

/** Returns the channels that the library subscribes to on every node. They need no log. */
export function announcementChannelsOf({ channels }: LibrarySession): readonly ByteString[] {
  return [...channels].filter((name) => name.endsWith(configurationChannel));
}

/**
 * Recognizes the library by its requests. It uses the first of its addresses that passes its health
 * check, and ignores the errors of other commands. So a stranded node must fail that check.
 *
 * @returns the reply that replaces the command, or whether the request belongs to the check
 */
export function followRequest(
  session: Session,
  command: { readonly name: string; readonly runs: string },
  args: readonly ByteString[],
  clock: { wallMicros(): number },
): Reply | 'health-check' | undefined {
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
    session.usedKeysAtMicros = clock.wallMicros();
    if (session.stagedRole === 'slave') session.stagedRole = undefined;
  }
  return isCheck ? 'health-check' : undefined;
}

/** Returns the role that `PeerLossAnnouncer` has staged, even if the user may not run INFO. */
function findStagedRole(session: Session): Reply | undefined {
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

function isStackExchange({ handshake }: Session): boolean {
  return handshake === 'StackExchange.Redis' || handshake === 'StackExchange.Redis to a Sentinel';
}

/**
 * When to announce a loss. The library ignores a message during a check of its addresses, which
 * takes up to five seconds, and that check may have begun before the node failed.
 */
export const announceDelaysMs: readonly number[] = [0, 10_000, 20_000];

/**
 * Prompts StackExchange.Redis to check its addresses again when this node loses a peer. Of several
 * standalone servers, the library uses only one. If that one freezes or its machine fails, the
 * library eventually drops the connection, but never chooses another server without this message.
 */
export class PeerLossAnnouncer {
  #reachedIds: ReadonlySet<number> = new Set();
  /** The monotonic times of the remaining announcements, the earliest first. */
  #dueMs: readonly number[] = [];
  /** Until this monotonic time, connections with a staged role cause further announcements. */
  #stagedUntilMs = 0;

  check({ reachedIds, isServed }: Peers, sessions: Iterable<Session>, now: Times): void {
    const { monotonicMs: nowMs } = now;
    if ([...this.#reachedIds].some((nodeId) => !reachedIds.has(nodeId))) {
      this.#dueMs = announceDelaysMs.map((delayMs) => nowMs + delayMs);
    }
    this.#reachedIds = reachedIds;
    // The library's check reads a key. During an election, this node could seem too slow as well.
    const isDue = nowMs >= (this.#dueMs[0] ?? Number.POSITIVE_INFINITY) && isServed();
    if (isDue) {
      this.#dueMs = this.#dueMs.filter((dueMs) => dueMs > nowMs);
      this.#stagedUntilMs = nowMs + stagingMsMax;
      const all = [...sessions];
      for (const session of all) if (isListening(session)) announceTo(session);
      stageReplicas(all.filter(neverReconsiders), now);
    } else if (this.#stagedUntilMs > 0) {
      const affected = [...sessions].filter(neverReconsiders);
      if (nowMs >= this.#stagedUntilMs) {
        // Without an announcement after it, a later check would keep the role for a minute.
        for (const each of affected) if (each.stagedRole === 'slave') each.stagedRole = undefined;
        this.#stagedUntilMs = 0;
      }
      if (!affected.some(({ stagedRole }) => stagedRole === 'master')) return;
      for (const session of affected) if (isListening(session)) announceTo(session);
    }
  }
}

export interface Peers {
  readonly reachedIds: ReadonlySet<number>;
  /** Returns whether this node reaches a leader of every partition. */
  readonly isServed: () => boolean;
}

interface Times {
  readonly monotonicMs: number;
  readonly wallMicros: number;
}

/** Two checks of the library, each of which may wait five seconds for the failed node. */
const stagingMsMax = 15_000;

/** A connection that has used no key for this long probably isn't the library's choice. */
export const unusedMs = 60_000;

/**
 * Because of a bug (StackExchange.Redis#2951), three releases never use a master that they have
 * once passed over, unless they have seen it as a replica since. So their unused connections get
 * the role `slave` in one check, and `master` in the next.
 */
function neverReconsiders({ name, clientLibraryVersion }: Session): boolean {
  const version = clientLibraryVersion || name.split('(SE.Redis-v')[1] || '';
  return /^2\.(8\.58|9\.11|9\.17)\b/.test(version);
}

/** Skips clients that no announcement reaches. With RESP2, it arrives on a second connection. */
function stageReplicas(sessions: readonly Session[], { wallMicros }: Times): void {
  const clientOf = ({ peerAddress, name }: Session): string =>
    `${splitAddress(peerAddress).host} ${name}`;
  const isReached = (session: Session): boolean =>
    session.protocol === 3 || announcementChannelsOf(session).length > 0;
  const reached = new Set(sessions.filter(isReached).map(clientOf));
  for (const session of sessions) {
    const isForData = session.handshake === 'StackExchange.Redis' && session.authenticated;
    const isUnused = wallMicros - session.usedKeysAtMicros > 1_000 * unusedMs;
    if (isForData && isUnused && reached.has(clientOf(session))) session.stagedRole ??= 'slave';
  }
}

/** With RESP3, some versions handle the message without having subscribed. */
function isListening(session: Session): boolean {
  const { channels, shardChannels, patterns, protocol } = session;
  if (channels.has(configurationChannel)) return true;
  const isSubscriber = channels.size + shardChannels.size + patterns.size > 0;
  return isStackExchange(session) && (protocol === 3 || isSubscriber);
}

/** With the option `channelPrefix`, some versions expect the prefix and others don't. */
function announceTo(session: Session): void {
  for (const channel of new Set([configurationChannel, ...announcementChannelsOf(session)])) {
    session.connection.push({ kind: 'push', items: ['message', channel, '*'].map(bulk) });
  }
}
