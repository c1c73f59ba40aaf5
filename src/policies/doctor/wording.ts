import type { ByteString } from '../../base/byte-string.ts';
import { assertNever } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { grantedAtMs } from '../../keyspace/grant.ts';
import { defaultUserName, type Lease } from '../../keyspace/lease.ts';
import type { Change } from '../../keyspace/lock-watcher.ts';
import { findAcquirer, hasOwnName, isSameClient, isSameProcess, type Sender } from './client.ts';
import type { Finding, FindingKind } from './finding.ts';
import type { Lapse } from './lapses.ts';
import type { StuckFacts } from './note.ts';

/*
 * The message of a finding is a story. Its first sentence says who is at fault and for what,
 * because a list may show no more than that. The events follow in the order in which they happened,
 * each with the client that caused it. The last sentence names the victim, if there is one.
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

export const mixedRemedy =
  'If both clients mean the same lock, give them the same databases. To switch to or from a ' +
  'database for each address, stop all workers first; see docs/use/redlock.md. Unrelated ' +
  'programs need no change.';

const databasesAdvice = 'give each address its own database, such as 1, 2 and 3';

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
  if (isPossible) {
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
  { closedAtMs, refusalCount, readCount, usualMs }: StuckFacts,
): Story {
  const holder = partyOf(client, []);
  const count = refusalCount || readCount;
  const wanted = refusalCount > 0 ? 'been refused' : 'checked the lock';
  return [
    `${blame(holder, false)} for keeping other clients out: it has held the lock for ` +
      `${durationOf(heldMs)}.`,
    closedAtMs === undefined
      ? 'It may still be connected.'
      : `Its connection closed at ${timeOf(closedAtMs)}.`,
    `Other clients have ${wanted} ${count === 1 ? 'once' : `${count} times`}.`,
    `Locks like this one are usually released within ${durationOf(Math.max(usualMs, 1))}.`,
    `Free the lock only if the work of ${holder.short} has stopped.`,
  ];
}

/** A request of a client whose lease has ended. */
export interface LapsedRequest {
  readonly sender: Sender;
  readonly action: Action;
  readonly lapse: Lapse;
  /** The log time of its arrival. */
  readonly atMs: number;
  readonly isProven: boolean;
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
  check: 'checked the owner in order to release or extend the lock',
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
  const { lapse, action, isProven } = request;
  const cast = castOf(request, rival?.holder);
  const { sender, holder, next } = cast;
  const isOwn = isSameProcess(request.sender, lapse.holder);
  const deed = isOwn ? 'outlasting its lease' : `relying on an ended lease of ${holder.full}`;
  const during = rival === undefined ? '' : ` while ${next.full} held the lock`;
  const alone = lapse.isShared
    ? 'The lock is shared, so no overlap is proven.'
    : 'No other lease began meanwhile.';
  return [
    `${blame(sender, isProven)} for ${deed}${during}${earlierBlame(request, cast)}.`,
    endOf(lapse, cast),
    rival === undefined ? '' : successionOf(rival, next.short),
    `${delayOf(request)}, ${sender.short} ${attempts[action]}.`,
    isGuarded ? guardedSentence : '',
    kinshipOf(request, cast),
    rival === undefined ? alone : victimOf(next, isProven, sender),
  ];
}

/** Describes a lapsed request that has ended or changed the lease of `holder`. */
export function takenStory(
  request: LapsedRequest & { readonly action: Change },
  holder: Sender | undefined,
): Story {
  const { lapse, action, isProven } = request;
  const cast = castOf(request, holder);
  const { sender, next } = cast;
  const deed = action === 'release' || action === 'replace' ? 'ending' : 'changing';
  const verdict = `${blame(sender, isProven)} for ${deed} the lease of ${next.full}`;
  return [
    `${verdict}${earlierBlame(request, cast)}.`,
    endOf(lapse, cast),
    `Then ${next.short} took the lock.`,
    `${delayOf(request)}, ${sender.short} ${changes[action]}, which it no longer held.`,
    kinshipOf(request, cast),
    victimOf(next, isProven, sender),
  ];
}

/** Describes a lease that another client has ended, and the request in which its holder noticed. */
export function lossStory(request: LapsedRequest, rival: Rival | undefined): Story {
  const { lapse, action, isProven } = request;
  const cast = castOf(request, rival?.holder);
  const { sender, holder, ender, next } = cast;
  const nextName = next.full === ender.full ? next.short : next.full;
  return [
    `${blame(ender, isProven)} for ending the lease of ${holder.full}.`,
    endOf(lapse, cast),
    rival === undefined ? '' : successionOf(rival, nextName),
    `${delayOf(request)}, ${sender.short} ${attempts[action]}, unaware of the loss.`,
    kinshipOf(request, cast),
    victimOf(holder, isProven, rival && next),
  ];
}

/** Without the guard, the key may be a cache, so only a blocked SET is certainly a fault. */
export function overwriteStory(client: Sender, lease: Lease, isGuarded: boolean): Story {
  const sender = partyOf(client, [findAcquirer(lease)]);
  const holder = rivalOf(findAcquirer(lease), client);
  const deed = isGuarded ? 'trying to overwrite' : 'overwriting';
  return [
    `${blame(sender, isGuarded)} for ${deed} the lease of ${holder.full}.`,
    `First, ${holder.short} took the lock.`,
    `Then ${sender.short} set the key without NX.`,
    isGuarded ? `${guardedSentence} So ${holder.short} kept the lock.` : victimOf(holder, false),
  ];
}

export function noExpiryStory(clients: {
  readonly holder: Sender;
  readonly refused: Sender;
}): Story {
  const holder = partyOf(clients.holder, [clients.refused]);
  const refused = rivalOf(clients.refused, clients.holder);
  return [
    `${blame(holder, true)} for taking the lock without an expiry.`,
    `Then ${refused.full} was refused.`,
    `If ${holder.short} crashes, the lock stays forever.`,
    victimOf(refused, false),
  ];
}

export function closeCallStory(
  client: Sender,
  change: Change,
  { leftMs, lengthMs }: { readonly leftMs: number; readonly lengthMs: number },
): Story {
  const holder = partyOf(client, []);
  return [
    `${blame(holder, true)} for nearly outlasting its lease.`,
    `First, ${holder.short} got a lease of ${durationOf(lengthMs)}.`,
    `Then it ${changes[change]} with only ${durationOf(leftMs)} left.`,
    'No other client was harmed.',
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
    `${blame(second, false)} for using other databases than ${first.full}.`,
    `First, ${first.short} took the lock in ${placeOf(sides.first)}.`,
    `Then ${second.short} took it in ${placeOf(sides.second)}, so both held it at the same time.`,
    victimOf(first, false),
  ];
}

export function outvotedSentence(client: Sender, lateMs: number): ByteString {
  const holder = partyOf(client, []);
  return (
    `${blame(holder, false)} for a lock that stays after its release. First, ${holder.short} ` +
    'used several nodes with one owner. Then a request with that owner should have ended the ' +
    'lease, but the owner might still have relied on an acquisition through another node. ' +
    `${durationOf(lateMs)} later, the lock was still held. It can keep other clients out until ` +
    'it expires.'
  );
}

export const misfitSentence =
  "The setting guard-locks may be at fault, rather than a client: the guard doesn't fit keys " +
  "like this one. First, clients regularly released or overwrote each other's leases, or counted " +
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
    `${blame(sender, false)} for requesting the lock ${redlockFaults[problem]}.`,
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

function blame(party: Party, isProven: boolean): ByteString {
  return `${party.full} ${isProven ? 'is' : 'may be'} at fault`;
}

/** A lapsed client may be a victim itself, of the client that ended its lease. */
function earlierBlame({ sender, lapse }: LapsedRequest, { ender }: Cast): ByteString {
  const { endedBy, ending, reported } = lapse;
  // An operator who uses KFORCE ends the lease on purpose.
  if (endedBy === undefined || ending === 'forced' || isSameProcess(sender, endedBy)) return '';
  const verb = reported === 'proven' ? 'was' : 'may have been';
  return `, but ${ender.full} ${verb} at fault before that`;
}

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

function delayOf({ lapse, atMs }: LapsedRequest): string {
  if (lapse.ending === 'expired' && atMs < lapse.lease.expiresAtMs)
    return 'In a request that had arrived in time, but waited inside Fencepost';
  const end = lapse.ending === 'expired' ? 'the expiry' : 'the lock was taken away';
  return `${durationOf(atMs - lapse.lease.expiresAtMs)} after ${end}`;
}

/** Explains why a request is attributed to the lease of another connection. */
function kinshipOf(request: LapsedRequest, { sender, holder }: Cast): ByteString {
  if (isSameProcess(request.sender, request.lapse.holder)) return '';
  return request.isProven
    ? `That request named the owner of ${holder.short}.`
    : `${sender.short} and ${holder.short} may be connections of one program.`;
}

/** @param other the client that held the lock at the same time as the victim */
function victimOf(victim: Party, isProven: boolean, other?: Party): ByteString {
  if (!isProven) return `The victim would be ${victim.short}.`;
  const overlap =
    other === undefined ? '' : `, which was working at the same time as ${other.short}`;
  return `The victim is ${victim.short}${overlap}.`;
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
