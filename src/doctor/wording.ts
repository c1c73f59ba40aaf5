import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { isPlainWord, shellWordOf } from '../base/shell-word.ts';
import { grantedAtMs } from '../keyspace/grant.ts';
import { defaultUserName, type Lease } from '../keyspace/lease.ts';
import { type Client, hasOwnName, type Sender } from './client.ts';
import type { Finding, FindingKind } from './finding.ts';
import type { Lapse } from './lapses.ts';
import type { Ending, StuckFacts } from './note.ts';

/** What a request did to a lock, or tried to do. */
export type Action = 'release' | 'extend' | 'shorten' | 'replace' | 'check';

/** Why the requests of a Redlock library got no votes. */
export type RedlockProblem = 'no-setting' | 'short-owner' | 'same-node';

export type RedlockReport = readonly [Lease, RedlockProblem];

const remedies: Readonly<Record<FindingKind, string>> = {
  'lock-taken-away':
    'Acquire with SET NX, and release or extend only if the value is still your own, in a script ' +
    'or with IFEQ.',
  'late-holder':
    'Give the lease more time than the work can take, or extend it while the work runs. To stop ' +
    "a late holder's writes, check fencing tokens.",
  'no-expiry':
    'If the key is a lock, acquire it with an expiry that is longer than the work can take, as ' +
    'in SET key owner NX PX 30000.',
  'stuck-lock': 'If its holder has stopped, free the lock with fencepost force.',
  'redlock-without-quorum':
    'Give the library one address, or see docs/clients.md#redlock-libraries for a list of nodes.',
  'outvoted-release':
    'If its holder has finished, free the lock with fencepost force. To prevent this, give the ' +
    'library a list of all nodes, or see docs/clients.md#a-lock-that-stays.',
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
export function messageOf(key: ByteString, sentences: readonly ByteString[]): ByteString {
  return `${shortened(key)}: ${sentences.filter((each) => each !== '').join(' ')}`;
}

export function stuckMessage(
  key: ByteString,
  holder: Client,
  heldMs: number,
  { closedAtMs, refusalCount, readCount, usualMs }: StuckFacts,
): ByteString {
  const closed =
    closedAtMs === undefined
      ? ', which may still be connected'
      : `, whose connection closed at ${timeOf(closedAtMs)}`;
  const count = refusalCount || readCount;
  const wanted = refusalCount > 0 ? 'It has been refused' : 'Other clients have checked it';
  return (
    `${shortened(key)} has been held for ${durationOf(heldMs)} by ${nameOf(holder)}${closed}. ` +
    `${wanted} ${count === 1 ? 'once' : `${count} times`} since. Locks like it are usually ` +
    `released within ${durationOf(Math.max(usualMs, 1))}. Free it only if its work has stopped.`
  );
}

/** Returns the command that frees this lease and no later one. */
export function forceCommand(
  { db, key, token }: Pick<Lease, 'db' | 'key' | 'token'>,
  owner: ByteString | undefined,
): string {
  const words = [
    `fencepost force ${shellWordOf(key)} --token ${token}`,
    owner !== undefined && `--owner ${shellWordOf(owner)}`,
    db !== 0 && `--db ${db}`,
    ![key, owner ?? key].every(isPlainWord) && '--quoted-input',
  ];
  return words.filter(Boolean).join(' ');
}

const verbs: Readonly<Record<Action, string>> = {
  release: 'released it',
  extend: 'extended it',
  shorten: 'changed its expiry',
  replace: 'set it again',
  check: 'checked its owner, to release or extend it,',
};

export function lateSentence(client: Client, action: Action, lapse: Lapse, atMs: number): string {
  const { lease, ending, endedBy } = lapse;
  const lengthMs = lease.expiresAtMs - grantedAtMs(lease);
  const end =
    ending === 'expired'
      ? `its ${durationOf(lengthMs)} lease had expired`
      : `${nameOf(endedBy)} had ${ending === 'forced' ? 'forced its release' : 'taken it away'}`;
  return `${nameOf(client)} ${verbs[action]} ${durationOf(atMs - lease.expiresAtMs)} after ${end}.`;
}

/** A lease that began after a lapse. */
type Successor = { readonly holder: Client | undefined; readonly isCurrent: boolean };

export function successorSentence(next: Successor | undefined, isOverlap: boolean): string {
  if (next === undefined) return 'No other lease began meanwhile.';
  const held = next.isCurrent ? 'has held it since' : 'held it meanwhile';
  return `${nameOf(next.holder)} ${held}${isOverlap ? ', so both were working' : ''}.`;
}

export function takenSentence(
  action: Action,
  holder: Client | undefined,
  isOverlap: boolean,
): string {
  const verb = action === 'release' || action === 'replace' ? 'ended' : 'changed';
  return `That ${verb} the lease of ${nameOf(holder)}${isOverlap ? ', so both were working' : ''}.`;
}

type Loss = Exclude<Ending, 'forced'>;

const losses: Readonly<Record<Loss, string>> = {
  taken: 'ended it after its own lease had ended,',
  suspected: 'ended it after a lease of its own had ended,',
  unowned: 'released it although it had just been refused the lock,',
  released: 'released it',
  overwritten: 'overwrote it without NX',
  flushed: 'flushed its database',
};

/** Describes a lease that another client has ended, and the request in which its holder noticed. */
export function lossSentence(
  { lease, holder, ending, endedBy }: Lapse & { readonly ending: Loss },
  action: Action,
  atMs: number,
  isOverlap: boolean,
): string {
  const later = `${verbs[action]} ${durationOf(atMs - lease.expiresAtMs)} later`;
  return (
    `${nameOf(endedBy)} ${losses[ending]} while ${nameOf(holder)} held it. That holder ${later}, ` +
    `and its lease was gone.${isOverlap ? ' Another had begun, so both were working.' : ''}`
  );
}

export const misfitSentence =
  "the guard doesn't fit keys like this one, and suspects nobody there: clients regularly " +
  "release or overwrite each other's leases, or count with them.";

export const guardedSentence = 'The guard withheld the change.';

export function surplusSentence(late: Client, holder: Client): string {
  const sent = `${nameOf(late)} released it after its lease had ended. ${guardedSentence}`;
  return `${sent} ${nameOf(holder)} held it, and released it later, so both were working.`;
}

export function overwriteSentence(
  client: Client,
  holder: Client | undefined,
  isGuarded: boolean,
): string {
  const verb = isGuarded ? 'tried to overwrite' : 'overwrote';
  return `${nameOf(client)} ${verb} it without NX while ${nameOf(holder)} held it.`;
}

export function noExpirySentence(holder: Client, refused: Client): string {
  return (
    `${nameOf(holder)} acquired it without an expiry, and ${nameOf(refused)} was refused. ` +
    'If the holder crashes, the lock stays forever.'
  );
}

export function closeCallSentence(
  client: Client,
  action: Action,
  { leftMs, lengthMs }: { readonly leftMs: number; readonly lengthMs: number },
): string {
  const left = `${durationOf(leftMs)} of its ${durationOf(lengthMs)} lease left`;
  return `${nameOf(client)} ${verbs[action]} with ${left}.`;
}

export function outvotedSentence(holder: Client, lateMs: number): string {
  return (
    `it is still held ${durationOf(lateMs)} after a request with the owner of ${nameOf(holder)} ` +
    'should have ended it. That owner has used several nodes, and may still rely on an ' +
    'acquisition through another one, so the lock can stay until it expires.'
  );
}

const atSeveralNodes =
  'clients requested a lock through several nodes with the same owner. If they use a Redlock ' +
  'library, it gets no lock or may lose it, so';

const redlockWarnings: Readonly<Record<RedlockProblem, string>> = {
  'no-setting':
    `${atSeveralNodes} set --unique-owners on all nodes to a pattern for its keys. ` +
    "Don't do so if different attempts use the same value: they would all get the lock",
  'short-owner':
    `${atSeveralNodes} give it random owners: --unique-owners ignores numbers, and values ` +
    `of fewer than ${limits.uniqueOwnerBytesMin} bytes`,
  'same-node':
    'clients requested a lock several times through one node with the same owner, and only one ' +
    'request can succeed. If they use a Redlock library, list each node only once, and see ' +
    'whether it needs --unique-owners',
};

export function redlockSentence(problem: RedlockProblem): string {
  return `${redlockWarnings[problem]} (docs/clients.md#redlock-libraries)`;
}

/** The port distinguishes the programs of a host that have no names. */
function nameOf(client: (Client & Partial<Sender>) | undefined): ByteString {
  if (client === undefined) return 'another client';
  const { user, name } = client;
  const host = hasOwnName(client) ? client.host : (client.address ?? client.host);
  const place = user === defaultUserName ? host : `${user}@${host}`;
  return name === '' ? place : `${name} (${place})`;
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
