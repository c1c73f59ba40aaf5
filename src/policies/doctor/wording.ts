import type { ByteString } from '../../base/byte-string.ts';
import { assertNever } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { grantedAtMs } from '../../keyspace/grant.ts';
import { defaultUserName, type Lease } from '../../keyspace/lease.ts';
import type { Change } from '../../keyspace/lock-watcher.ts';
import {
  type Client,
  findAcquirer,
  hasOwnName,
  isSameClient,
  isSameProcess,
  type Sender,
} from './client.ts';
import type { Finding, FindingKind } from './finding.ts';
import type { Lapse } from './lapses.ts';
import type { StuckFacts } from './note.ts';
import type { Starvation } from './starvation.ts';

/*
 * The message of a finding is a story. Its first sentence says which client did what, because a
 * list may show no more than that. The events that led to it follow in order. A story states only
 * what the server saw: a late request doesn't show whether its client was still working.
 */

/** The sentences of a message. Empty ones are left out. */
export type Story = readonly ByteString[];

/** What a request did to a lock, or tried to do. */
export type Action = Change | 'check';

/** Why the requests of a Redlock library got no votes. */
export type RedlockProblem = 'client-port' | 'short-owner' | 'same-node' | 'hash';

export interface RedlockReport {
  readonly lease: Lease;
  readonly problem: RedlockProblem;
  /** The Redlock ports of the voters; empty unless all of them are known to have one. */
  readonly addresses: readonly string[];
}

const mixedRemedy =
  'If both clients mean the same lock, give them the same databases. To switch to or from a ' +
  'database for each address, stop all workers first; see docs/use/redlock.md. Unrelated ' +
  'programs need no change.';

const databasesAdvice = 'give each address its own database, such as 1, 2 and 3';

export const starvationRemedy =
  'Let the client try at least every 5 seconds, or let it join the queue with KLOCK and WAIT.';

const remedies: Readonly<Record<FindingKind, string>> = {
  'lock-taken-away':
    'Acquire with SET NX, and release or extend only if the value is still your own, in a script ' +
    'or with IFEQ.',
  'late-holder':
    'Give the lease more time than the work can take, or extend it while the work runs. To stop ' +
    "a late holder's writes, check fencing tokens.",
  'mixed-databases': mixedRemedy,
  'no-expiry':
    'If the key is a lock, acquire it with an expiry that is longer than the work can take, as ' +
    'in SET key owner NX PX 30000.',
  'stuck-lock': 'If its holder has stopped, free the lock with fencepost force.',
  'starving-poller': starvationRemedy,
  'redlock-without-quorum': `Give the library one address, or ${databasesAdvice}.`,
  'outvoted-release':
    'If its holder has finished, free the lock with fencepost force. To prevent this, give the ' +
    `library the Redlock port of each node, or ${databasesAdvice}. See docs/use/redlock.md.`,
  'close-call': 'Give the lease more time, or extend it earlier.',
  'guard-does-not-fit':
    'If the program means to use these keys so, leave them out of the guarded patterns. ' +
    'Otherwise fix its releases, and the guard returns automatically.',
};

export function remedyOf({ kind, isPossible, fitsGuard, remedy }: Finding): string {
  if (remedy !== undefined) return remedy;
  // The remedy for mixed databases names its own harmless case.
  if (isPossible && kind !== 'mixed-databases') {
    const excuse = 'If clients release these keys for each other on purpose, nothing is wrong.';
    return `${excuse} Otherwise: ${remedies[kind]}`;
  }
  const guard = ' Until the client does so, --guard-locks protects these keys.';
  return remedies[kind] + (fitsGuard ? guard : '');
}

/** Returns the message of a finding: its key, and the sentences that aren't empty. */
export function messageOf(key: ByteString, sentences: Story): ByteString {
  return `${shortened(key)}: ${sentences.filter((each) => each !== '').join(' ')}`;
}

export function stuckStory(
  client: Sender,
  heldMs: number,
  { closedAtMs, refusalCount, readCount, usualMs, isExtended }: StuckFacts,
): Story {
  const holder = partyOf(client, []);
  const count = refusalCount || readCount;
  const wanted = refusalCount > 0 ? 'been refused' : 'checked the lock';
  const connection =
    closedAtMs === undefined
      ? 'It may still be connected.'
      : `Its connection closed at ${timeOf(closedAtMs)}.`;
  return [
    `${holder.full} has held the lock for ${durationOf(heldMs)}.`,
    isExtended ? 'The lease has been extended, so the job may hang.' : connection,
    `Other clients have ${wanted} ${count === 1 ? 'once' : `${count} times`}.`,
    `Locks like this one are usually released within ${durationOf(Math.max(usualMs, 1))}.`,
    `Free the lock only if the work of ${holder.short} has stopped.`,
  ];
}

export function starvationStory(client: Client, starvation: Starvation): Story {
  const { firstMs, lastMs, attemptCount, servedCount } = starvation;
  const { full } = partyOf({ ...client, address: client.host }, []);
  return [
    `${full} polls for the lock, and doesn't get it.`,
    `Clients that poll were refused ${attemptCount} times in ${durationOf(lastMs - firstMs)}.`,
    `In that time, clients in the lock's queue got it ${servedCount} times.`,
  ];
}

/** A request of a client whose lease has ended. */
export interface LapsedRequest {
  readonly sender: Sender;
  readonly action: Action;
  readonly lapse: Lapse;
  /** The log time of its arrival. */
  readonly atMs: number;
  readonly namesOwner: boolean;
}

/** An exclusive lease that began after a lapse. Its holder is undefined if it is unknown. */
export interface Rival {
  readonly holder: Sender | undefined;
  readonly isCurrent: boolean;
}

const attempts: Readonly<Record<Action, string>> = {
  release: 'tried to release the lock',
  extend: 'tried to extend the lock',
  shorten: 'tried to change the expiry of the lock',
  replace: 'tried to set the key again',
  check: 'checked the owner of the lock',
};

const changes: Readonly<Record<Change, string>> = {
  release: 'released the lock',
  extend: 'extended the lock',
  shorten: 'changed the expiry of the lock',
  replace: 'overwrote the lock',
};

export const guardedSentence = 'The guard withheld the change.';

/** Describes a lapsed request that has changed nothing, or that the guard has blocked. */
export function lapsedStory(
  request: LapsedRequest,
  rival: Rival | undefined,
  isGuarded = false,
): Story {
  const { lapse, action } = request;
  const cast = castOf(request, rival?.holder);
  const { sender, next } = cast;
  const during = rival?.isCurrent ? `, when ${next.full} held the lock` : '';
  const since = rival?.isCurrent === false ? `, and ${next.full} had held the lock since` : '';
  const alone = lapse.isShared ? 'The lock is shared.' : 'No other lease began meanwhile.';
  return [
    `${sender.full} ${attempts[action]} ${delayOf(request, cast)}${during}${since}.`,
    endOf(lapse, cast),
    rival === undefined ? alone : successionOf(rival, next.short),
    isGuarded ? guardedSentence : '',
    kinshipOf(request, cast),
  ];
}

/** Describes a lapsed request that has ended or changed the lease of `holder`. */
export function takenStory(
  request: LapsedRequest & { readonly action: Change },
  holder: Sender | undefined,
): Story {
  const cast = castOf(request, holder);
  const { sender, next } = cast;
  return [
    `${sender.full} ${changes[request.action]} of ${next.full} ${delayOf(request, cast)}.`,
    endOf(request.lapse, cast),
    `Then ${next.short} took the lock.`,
    kinshipOf(request, cast),
  ];
}

/** Describes a lease that another client has ended, and the request in which its holder noticed. */
export function lossStory(request: LapsedRequest, rival: Rival | undefined): Story {
  const { lapse, action } = request;
  const cast = castOf(request, rival?.holder);
  const { sender, holder, ender, next } = cast;
  const nextName = next.full === ender.full ? next.short : next.full;
  return [
    `${ender.full} ended the lease of ${holder.full}.`,
    endOf(lapse, cast),
    rival === undefined ? '' : successionOf(rival, nextName),
    `Then ${sender.short} ${attempts[action]} ${delayOf(request, cast)}.`,
    kinshipOf(request, cast),
  ];
}

export function overwriteStory(client: Sender, lease: Lease, isGuarded: boolean): Story {
  const sender = partyOf(client, [findAcquirer(lease)]);
  const holder = rivalOf(findAcquirer(lease), client);
  const deed = isGuarded ? 'tried to overwrite' : 'overwrote';
  return [
    `${sender.full} ${deed} the lease of ${holder.full}.`,
    `First, ${holder.short} took the lock.`,
    `Then ${sender.short} set the key without NX.`,
    isGuarded ? `${guardedSentence} So ${holder.short} kept the lock.` : '',
  ];
}

export function noExpiryStory(clients: {
  readonly holder: Sender;
  readonly refused: Sender;
}): Story {
  const holder = partyOf(clients.holder, [clients.refused]);
  const refused = rivalOf(clients.refused, clients.holder);
  return [
    `${holder.full} took the lock without an expiry.`,
    `Then ${refused.full} was refused.`,
    `If ${holder.short} crashes, the lock stays forever.`,
  ];
}

export function closeCallStory(
  client: Sender,
  change: Change,
  { leftMs, lengthMs }: { readonly leftMs: number; readonly lengthMs: number },
): Story {
  const holder = partyOf(client, []);
  return [
    `${holder.full} nearly outlasted its lease.`,
    `First, ${holder.short} got a lease of ${durationOf(lengthMs)}.`,
    `Then it ${changes[change]} with only ${durationOf(leftMs)} left.`,
  ];
}

/** A holder, and the databases in which it requests its lock. */
interface Side<Holder> {
  readonly holder: Holder;
  readonly databases: readonly number[];
}

export function mixedStory(sides: {
  readonly first: Side<Sender | undefined>;
  readonly second: Side<Sender>;
}): Story {
  const first = rivalOf(sides.first.holder, sides.second.holder);
  const second = partyOf(sides.second.holder, [sides.first.holder]);
  const placeOf = ({ databases }: Side<unknown>): string =>
    `${databases.length === 1 ? 'database' : 'a majority of databases'} ${databases.join(', ')}`;
  return [
    `${second.full} used other databases than ${first.full}.`,
    `First, ${first.short} took the lock in ${placeOf(sides.first)}.`,
    `Then ${second.short} took it in ${placeOf(sides.second)}, before the first lease had ended.`,
  ];
}

export function outvotedSentence(client: Sender, lateMs: number): ByteString {
  const holder = partyOf(client, []);
  return (
    `The lock of ${holder.full} stays after its release. First, ${holder.short} ` +
    'used several nodes with one owner. Then a request with that owner should have ended the ' +
    'lease, but the owner might still have relied on an acquisition through another node. ' +
    `${durationOf(lateMs)} later, the lock was still held. It can keep other clients out until ` +
    'it expires.'
  );
}

export const misfitSentence =
  "The setting guard-locks doesn't fit keys like this one. " +
  "First, clients regularly released or overwrote each other's leases, or counted " +
  'with them. Then the guard stopped suspecting clients of these keys.';

const redlockFaults: Readonly<Record<RedlockProblem, string>> = {
  'client-port': 'through the client ports of several nodes with one owner',
  'short-owner': 'through several nodes with an owner that --unique-owners ignores',
  'same-node': 'several times through one node with the same owner',
  hash: 'through several nodes with one owner in a hash',
};

export function redlockStory(client: Sender, problem: RedlockProblem): Story {
  const sender = partyOf(client, []);
  return [
    `${sender.full} requested the lock ${redlockFaults[problem]}.`,
    'First, one request took the lock. Then another one met that lease.',
    'The server did not count the two requests as one acquisition.',
    `If ${sender.short} uses a Redlock library, it gets no lock or may lose it.`,
    'But if its threads share one owner, as in Hangfire and Spring, this is ordinary contention.',
  ];
}

export function redlockRemedy({ problem, addresses }: Omit<RedlockReport, 'lease'>): string {
  const port =
    addresses.length === 0
      ? 'start every node with --redlock-port 9379, and give the library that port of each node'
      : `give it the addresses ${addresses.join(',')}`;
  const steps: Readonly<Record<RedlockProblem, string>> = {
    'client-port':
      `${port}. That port is only for Redlock libraries, because threads that share an owner ` +
      'would all get the lock there',
    'short-owner':
      'give it random owners: --unique-owners ignores numbers, and values of fewer than ' +
      `${limits.uniqueOwnerBytesMin} bytes`,
    'same-node': 'list each node only once',
    hash: 'give it one address, because a list cannot release a lock in a hash, as in MediaWiki',
  };
  const databases = `Alternatively, stop all its workers, and ${databasesAdvice}.`;
  const others = 'Any other program needs no change. See docs/use/redlock.md.';
  return `If the client uses a Redlock library, ${steps[problem]}. ${databases} ${others}`;
}

/* The parts that several stories share. */

/** Tells how a lease has ended. */
function endOf({ lease, ending }: Lapse, { holder, ender }: Cast): ByteString {
  const taken = `First, ${holder.short} took the lock. Then`;
  switch (ending) {
    case 'expired': {
      const length = durationOf(lease.expiresAtMs - grantedAtMs(lease));
      return `First, the ${length} lease of ${holder.short} expired.`;
    }
    case 'taken':
    case 'suspected':
      return (
        `First, an earlier lease of ${ender.short} ended. Then ${holder.short} took the lock, ` +
        `and ${ender.short} took it away.`
      );
    case 'unowned':
      return `${taken} ${ender.short} was refused the lock, and released it anyway.`;
    case 'released':
      return `${taken} ${ender.short} released it.`;
    case 'overwritten':
      return `${taken} ${ender.short} overwrote it without NX.`;
    case 'flushed':
      return `${taken} ${ender.short} flushed the database.`;
    case 'forced':
      return `${taken} ${ender.full} forced its release.`;
    default:
      assertNever(ending);
  }
}

function successionOf({ isCurrent }: Rival, name: ByteString): ByteString {
  return `Then ${name} ${isCurrent ? 'took the lock' : 'held the lock for a while'}.`;
}

function delayOf({ sender, lapse, atMs }: LapsedRequest, { holder }: Cast): ByteString {
  const { ending, lease } = lapse;
  if (ending === 'expired' && atMs < lease.expiresAtMs)
    return 'in a request that had arrived in time, but waited inside Fencepost';
  const ended = isSameProcess(sender, lapse.holder)
    ? 'its own lease'
    : `the lease of ${holder.full}`;
  return `${durationOf(atMs - lease.expiresAtMs)} after ${ended} had ended`;
}

/** Explains why a request is attributed to the lease of another connection. */
function kinshipOf(request: LapsedRequest, { sender, holder }: Cast): ByteString {
  if (isSameProcess(request.sender, request.lapse.holder)) return '';
  return request.namesOwner
    ? `That request named the owner of ${holder.short}.`
    : `${sender.short} and ${holder.short} may be connections of one program.`;
}

/* The names of clients. */

/** The name of a client at its first mention, and at later ones. */
interface Party {
  readonly full: ByteString;
  readonly short: ByteString;
}

/** The clients of a lapsed request. */
interface Cast {
  readonly sender: Party;
  /** The holder of the lapse, which is usually the sender. */
  readonly holder: Party;
  /** The client that ended the lapse. */
  readonly ender: Party;
  /** The holder of a later lease. */
  readonly next: Party;
}

function castOf({ sender, lapse }: LapsedRequest, next: Sender | undefined): Cast {
  // The connections of a named pool are one client to the reader.
  const holder = isSameProcess(sender, lapse.holder) ? sender : lapse.holder;
  const all = [sender, holder, lapse.endedBy, next];
  return {
    sender: partyOf(sender, all),
    holder: partyOf(holder, all),
    ender: rivalOf(lapse.endedBy, holder, all),
    next: rivalOf(next, sender, all),
  };
}

const unknownParty: Party = { full: 'another client', short: 'another client' };

/** The threads of a process may take a lock from each other through one connection. */
const threadParty: Party = {
  full: 'another task on the same connection',
  short: 'the other task',
};

/** Returns the names of a client that competes with `other` for a lock. */
function rivalOf(
  client: Sender | undefined,
  other: Sender,
  all: readonly (Sender | undefined)[] = [other],
): Party {
  if (client === undefined) return unknownParty;
  const isThread = client.address === other.address && isSameClient(client, other);
  return isThread ? threadParty : partyOf(client, all);
}

/** Returns names that distinguish the client from the others: by name, by host, or else by port. */
function partyOf(client: Sender, all: readonly (Sender | undefined)[]): Party {
  const { user, name, host, address } = client;
  const namesakes = all.filter((other) => other?.name === name && other.address !== address);
  const isNamed = hasOwnName(client);
  const needsPort = !isNamed || namesakes.some((other) => other?.host === host);
  const place = needsPort ? address : host;
  const login = user === defaultUserName ? place : `${user}@${place}`;
  const full = name === '' ? login : `${name} (${login})`;
  if (!isNamed) return { full, short: address };
  return { full, short: namesakes.length === 0 ? name : `${name} (${place})` };
}

function shortened(key: ByteString): ByteString {
  const isLong = key.length > limits.keyPatternBytesMax;
  return isLong ? `${key.slice(0, limits.keyPatternBytesMax)}...` : key;
}

function timeOf(unixMs: number): string {
  const parts = [(unixMs / 3_600_000) % 24, (unixMs / 60_000) % 60];
  return `${parts.map((part) => String(Math.floor(part)).padStart(2, '0')).join(':')} UTC`;
}

function durationOf(ms: number): string {
  if (ms < 1_000) return `${Math.max(0, Math.round(ms))} ms`;
  const [unit, unitMs] = ms < 120_000 ? ['s', 1e3] : ms < 7_200_000 ? ['min', 6e4] : ['h', 3.6e6];
  return `${Number((ms / unitMs).toFixed(1))} ${unit}`;
}
