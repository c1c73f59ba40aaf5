import { splitAddress } from '../base/address.ts';
import type { ByteString } from '../base/byte-string.ts';
import { bulk, error, NULL, type Reply } from '../resp/reply.ts';
import type { LibrarySession } from './library.ts';
import { needsMasterList } from './redis-py.ts';

/*
 * Versions: all of StackExchange.Redis, 1 to 3. Only 2.8.58, 2.9.11 and 2.9.17 need staged roles.
 * Shown by: compat/dotnet/describe-dotnet.ts,
 *   compat/stackexchange-redis/cluster-wire.nightly.test.ts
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

/**
 * Fails the health check on a restarted node that can't serve yet. The library would leave a
 * healthy node for this one as soon as the check passes.
 */
export const NOT_JOINED = error('LOADING this node has not joined its cluster yet');

/** What the first requests of a connection have shown about its library. */
export type Handshake =
  | 'started'
  /** It has sent CLIENT or CONFIG, which StackExchange.Redis never sends to a Sentinel. */
  | 'configured'
  /** The same, and its last request was CLIENT ID. */
  | 'asked for its ID'
  | 'started, asked for masters'
  | 'configured, asked for masters'
  // The final states.
  | 'StackExchange.Redis'
  | 'StackExchange.Redis to a Sentinel'
  /** Version 2.2 sends INFO without a section, but so may any program that expects a Sentinel. */
  | 'any client to a Sentinel'
  | 'other';

/** Only this file changes the fields that aren't read-only. */
interface Session extends LibrarySession {
  readonly name: ByteString;
  readonly peerAddress: string;
  readonly protocol: number;
  readonly authenticated: boolean;
  readonly transaction: object | undefined;
  readonly localAddress: string;
  readonly usesTls: boolean;
  readonly connection: LibrarySession['connection'] & { closeAfterReply(): void };
  handshake: Handshake;
  /** Whether the library has sent INFO or used a key here. It does neither on its subscriber. */
  runsChecks: boolean;
  /** When the library last used a key on this connection, by the wall clock. */
  usedKeysAtMicros: number;
  /** The role that its next `INFO replication` returns; see `neverReconsiders`. */
  stagedRole: 'slave' | 'master' | undefined;
  /** Set while this node stops; see `beginHandover`. */
  handover: Handover | undefined;
}

/** Returns the kind of server that the library must see. Undefined for other libraries. */
export function findMode(handshake: Handshake | undefined): 'standalone' | 'sentinel' | undefined {
  if (handshake === 'StackExchange.Redis to a Sentinel') return 'sentinel';
  if (handshake === 'any client to a Sentinel') return 'sentinel';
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
  return findMode(session.handshake) !== undefined;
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
  if (findMode(session.handshake) === undefined) {
    session.handshake = nextStep(session.handshake, command.name, args.at(-1) ?? '');
    return undefined;
  }
  // With CLIENT and CONFIG disabled, a connection for data begins like one to a Sentinel.
  const isForData = command.runs === 'keys' || command.name.startsWith('cluster|');
  if (command.name === 'reset' || (isForData && session.handshake !== 'StackExchange.Redis')) {
    session.handshake = 'other';
    return undefined;
  }
  if (!isStackExchange(session)) return undefined;
  if (command.name === 'info' || command.runs === 'keys') session.runsChecks = true;
  const reply = session.handover && followHandover(session, session.handover, command.name, args);
  if (reply !== undefined) return reply;
  if (command.name === 'info' && args[1] === 'replication') return findStagedRole(session);
  // The tiebreaker precedes the check, and would delay it by waiting for a leader.
  const isCheck = command.name === 'ping' || command.name === 'echo' || args[1] === tieBreakerKey;
  if (!isCheck && command.runs === 'keys') {
    session.usedKeysAtMicros = clock.wallMicros();
    if (session.handover !== undefined) session.handover.isInUse = true;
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

const probedSettings = new Set(['databases', 'timeout', 'replica-read-only', 'slave-read-only']);

/**
 * Returns whether the library sends this request in its checks, and works without a result. In ACL
 * LOG, the denied tiebreaker would look like a denied lock.
 */
export function isProbe(name: string, args: readonly ByteString[]): boolean {
  if (name === 'config|get') return args.slice(2).every((each) => probedSettings.has(each));
  return name === 'readwrite' || (name === 'get' && args[1] === tieBreakerKey);
}

/** Applications can change or omit the names, so the probes also identify the library. */
function nextStep(step: Handshake, name: string, lastArgument: ByteString): Handshake {
  // With `highIntegrity`, a checksum of four bytes follows each request.
  if (name === 'echo' && lastArgument.length === 4) return step;
  // In cluster mode, these can precede any request to a node that was last seen as a replica.
  if (name === 'readonly' || name === 'readwrite') return step;
  if (step === 'asked for its ID') {
    const isProbe = name === 'info' && lastArgument === 'replication';
    return isProbe ? 'StackExchange.Redis' : nextStep('configured', name, lastArgument);
  }
  if (step === 'started' || step === 'configured') {
    if (name === 'client|id') return 'asked for its ID';
    if (name === 'auth' || name === 'hello') return step;
    if (name === 'sentinel|masters') return `${step}, asked for masters`;
    if (name !== 'config|get' && !name.startsWith('client|')) return 'other';
    const sign = name === 'config|get' ? /^(replica|slave)-read-only$/ : /^SE\.Redis|\(SE\.Redis-v/;
    return sign.test(lastArgument) ? 'StackExchange.Redis' : 'configured';
  }
  const isProbe = lastArgument === 'replication' || lastArgument === 'INFO';
  if (step === 'other' || name !== 'info' || !isProbe) return 'other';
  if (step === 'configured, asked for masters') return 'StackExchange.Redis';
  return lastArgument === 'INFO' ? 'any client to a Sentinel' : 'StackExchange.Redis to a Sentinel';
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

  /** The nodes that this one reaches. The one that it has reached for longest comes first. */
  get reachedIds(): readonly number[] {
    return [...this.#reachedIds];
  }

  check({ reachedIds, isServed }: Peers, sessions: Iterable<Session>, now: Times): void {
    const { monotonicMs: nowMs } = now;
    if ([...this.#reachedIds].some((nodeId) => !reachedIds.has(nodeId))) {
      this.#dueMs = announceDelaysMs.map((delayMs) => nowMs + delayMs);
    }
    const keptIds = this.reachedIds.filter((nodeId) => reachedIds.has(nodeId));
    this.#reachedIds = new Set([...keptIds, ...reachedIds]);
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

function stageReplicas(sessions: readonly Session[], { wallMicros }: Times): void {
  for (const session of promptable(sessions)) {
    if (isUnused(session, wallMicros)) session.stagedRole ??= 'slave';
  }
}

function isUnused({ usedKeysAtMicros }: Session, wallMicros: number): boolean {
  return wallMicros - usedKeysAtMicros > 1_000 * unusedMs;
}

/**
 * Returns the connections for data whose client an announcement reaches. With RESP2, it arrives on
 * a second connection.
 */
function promptable(sessions: readonly Session[]): readonly Session[] {
  const clientOf = ({ peerAddress, name }: Session): string =>
    `${splitAddress(peerAddress).host} ${name}`;
  const isReached = (session: Session): boolean =>
    session.protocol === 3 || announcementChannelsOf(session).length > 0;
  const reached = new Set(sessions.filter(isReached).map(clientOf));
  return sessions.filter((session) => {
    const isLibrary = session.handshake === 'StackExchange.Redis' && session.authenticated;
    return isLibrary && !onlyListens(session) && reached.has(clientOf(session));
  });
}

/** With RESP3, some versions subscribe on the connection for data, but 3.4 opens a second one. */
function onlyListens(session: Session): boolean {
  if (session.protocol !== 3) return isListening(session);
  return session.channels.size > 0 && !session.runsChecks;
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

/*
 * A planned stop. If its connection just closes, the library needs about three seconds to choose
 * another address, and all calls of that time fail. So a node that stops hands its clients over:
 *
 * 1. It keeps serving them, and keeps prompting them to check their addresses.
 * 2. In each check, its tiebreaker names another node, and the library switches to that one. The
 *    library compares the text with its own addresses, so the node tries each spelling it knows.
 * 3. Once a connection has used no key between two checks, or no spelling is left, the tiebreaker
 *    is null again. The library remembers the last one until it reconnects, and would stay with
 *    the named node even after that node has failed.
 * 4. The node fails that same check and closes the connection, so the library doesn't return.
 *
 * In cluster mode, version 3.4 reads no tiebreaker. It learns the new leader in a check, and uses
 * this node until that check has ended. So such a connection passes as many checks as any other.
 *
 * Reporting the role `slave` instead would fail every write of a client that has only one address.
 */

/** The progress of one connection through these steps. */
export interface Handover {
  /** The tiebreakers for the next checks. */
  tieBreakers: ByteString[];
  /** Whether the connection has used a key since the last check. */
  isInUse: boolean;
  lastCheck: 'none' | 'with tiebreaker' | 'without tiebreaker';
}

/** The library's default `connectTimeout`: an earlier check can keep it busy for this long. */
export const handoverMs = 5_000;

/**
 * Begins to hand clients over. The ports must close at the same time, or the clients would return.
 *
 * @param spellingsFor returns the ways in which a client may have written another node's address
 * @returns the connections that must stay open for `continueHandover`; usually none
 */
export function beginHandover(
  sessions: readonly Session[],
  spellingsFor: (session: Session) => readonly ByteString[],
  wallMicros: number,
): ReadonlySet<Session> {
  // A tiebreaker would leave the releases with that bug without any master.
  const able = sessions.filter((session) => !neverReconsiders(session));
  const leaving = promptable(able);
  for (const session of leaving) {
    // Requests still arrive during a check, so only the next one shows whether a spelling worked.
    const tieBreakers = spellingsFor(session).flatMap((address) => [address, address]);
    session.handover = { tieBreakers, isInUse: !isUnused(session, wallMicros), lastCheck: 'none' };
  }
  return new Set(leaving.length === 0 ? [] : [...leaving, ...able.filter(isListening)]);
}

/**
 * Prompts the next check. The library ignores that until it has finished the previous one.
 *
 * @param sessions the connections that are still open
 * @returns false once all connections are closing
 */
export function continueHandover(sessions: readonly Session[], elapsedMs: number): boolean {
  for (const session of sessions) {
    if (session.handover === undefined || elapsedMs < handoverMs) continue;
    if (session.handover.lastCheck === 'with tiebreaker') session.handover.tieBreakers = [];
    else endHandover(session);
  }
  const isOver = sessions.every(({ handover }) => handover === undefined);
  for (const session of sessions) {
    if (isOver) session.connection.closeAfterReply();
    else if (isListening(session)) announceTo(session);
  }
  return !isOver;
}

/** Returns the reply that replaces a request of the library's check. */
function followHandover(
  session: Session,
  handover: Handover,
  name: string,
  args: readonly ByteString[],
): Reply | undefined {
  if (session.transaction !== undefined) return undefined;
  // The options `tieBreaker` and `serviceName` can rename the key, or turn that request off.
  if (name === 'info' && args[1] === 'server') handover.lastCheck = 'without tiebreaker';
  if (name === 'get' && args[1] === tieBreakerKey) {
    const address = advanceHandover(handover);
    handover.lastCheck = address === undefined ? 'without tiebreaker' : 'with tiebreaker';
    return address === undefined ? NULL : bulk(address);
  }
  if (name !== 'ping' || handover.lastCheck !== 'without tiebreaker') return undefined;
  if (advanceHandover(handover) !== undefined) return undefined;
  endHandover(session);
  return error('TRYAGAIN the server is stopping');
}

/** Counts a check. Returns its tiebreaker, or undefined if it must be the last check (step 3). */
function advanceHandover(handover: Handover): ByteString | undefined {
  const address = handover.isInUse ? handover.tieBreakers.shift() : undefined;
  handover.isInUse = false;
  return address;
}

function endHandover(session: Session): void {
  session.handover = undefined;
  session.connection.closeAfterReply();
}
