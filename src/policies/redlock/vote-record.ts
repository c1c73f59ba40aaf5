import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import type { Meter } from '../../base/meter.ts';
import type { CommittedState } from '../../keyspace/committed-state.ts';
import { grantedAtMs, nodeOfGrant } from '../../keyspace/grant.ts';
import type { Keyspace } from '../../keyspace/keyspace.ts';
import type { Lease } from '../../keyspace/lease.ts';
import { findAcquirer } from '../doctor/client.ts';
import type { Doctor } from '../doctor/doctor.ts';
import { outvotedSentence } from '../doctor/wording.ts';
import { isHeldBy, levelOf, type Stake } from './levels.ts';
import { findTakenUntilMs, takenPrefix } from './overwritten-lease.ts';
import {
  exceeds,
  firstVote,
  followLease,
  isHold,
  type Level,
  NO_HOLD,
  type RedlockVote,
  type RedlockVotes,
} from './votes.ts';

/*
 * Stores votes. A string's first vote is part of its grant, so a client with one address needs
 * nothing else. Otherwise, the votes of a key and an owner are a record in the hidden database,
 * which is replicated like a lease, and can outlive one:
 *
 *   name    votes <owner, with % and : escaped>:<key>
 *   value   <held> <withdrawn> <kept> <keptUntilMs> <isReleased>
 *           <isList> <unawareUntilMs> <outvotedMs> <released> <lease> <levels> <members>
 *
 * A record that 0.3.0 has stored has only the first line. `held` lists the nodes with a level, in
 * the order of `levels`, and `withdrawn` the others. `kept` are those whose level has outlived the
 * lease.
 */

/** The votes of a stake, as the last request left them. */
export interface Tally extends Stake {
  readonly votes: RedlockVotes;
  /** Whether it has a record. */
  readonly isStored: boolean;
  /** The log time since which the lease may outlast its owner's wish, for the doctor; or 0. */
  readonly outvotedMs: number;
}

type Subject = Omit<Stake, 'markers'>;

/** Returns false if no key of the database has a record. */
function mayHaveRecords(keyspace: Keyspace, db: number): boolean {
  return keyspace.size(keyspace.committed.hiddenDatabaseOf(db)) > 0;
}

export function findRecord(keyspace: Keyspace, subject: Subject): Lease | undefined {
  if (!mayHaveRecords(keyspace, subject.db)) return undefined;
  return keyspace.peek(keyspace.committed.hiddenDatabaseOf(subject.db), recordNameOf(subject));
}

/**
 * Returns the owner's votes, if it has any. A lease that was acquired without the rule has none.
 *
 * @param lease the current lease of the key
 */
export function findTally(
  keyspace: Keyspace,
  subject: Subject,
  lease: Lease | undefined,
): Tally | undefined {
  const record = findRecord(keyspace, subject);
  if (record !== undefined) return tallyOf(record, subject, lease, keyspace.nowMs);
  const { db, key, owner } = subject;
  const isHeld = lease !== undefined && isHeldBy(lease, owner);
  const sinceMs = keyspace.nowMs - limits.votesMsMin;
  const nodeId = isHeld
    ? nodeOfGrant(lease)
    : keyspace.history.releases.nodeOf({ db, key, value: owner }, sinceMs);
  if (nodeId === 0 || (isHeld && lease.type !== 'string')) return undefined;
  const votes = firstVote(nodeId, levelOf(lease, { db, key, owner, markers: undefined }));
  return { db, key, owner, markers: undefined, votes, isStored: false, outvotedMs: 0 };
}

/**
 * Returns whether the owner has acquired this lease through several nodes. The running request may
 * have ended the lease, so a record that is due must not be renewed here.
 */
export function isHeldByList(keyspace: Keyspace, lease: Lease, owner: ByteString): boolean {
  const subject = { db: lease.db, key: lease.key, owner };
  const hidden = keyspace.committed.hiddenDatabaseOf(lease.db);
  const record = keyspace.findStored(hidden, recordNameOf(subject));
  const votes = record && tallyOf(record, subject, lease, keyspace.nowMs)?.votes;
  return votes?.isList === true && isHold(votes.lease);
}

/** Returns whether a list holds any key of the database. */
export function hasListLease(keyspace: Keyspace, db: number, meter: Meter): boolean {
  const { committed } = keyspace;
  if (committed.isHidden(db)) return false;
  for (const record of keyspace.storedLeases(committed.hiddenDatabaseOf(db), meter)) {
    const taken = record.key.startsWith(takenPrefix) && record.key.slice(takenPrefix.length);
    if (taken !== false && findTakenUntilMs(keyspace, keyspace.findStored(db, taken))) return true;
    if (!isVoteRecord(committed, record)) continue;
    const { key, owner } = subjectOf(committed, record);
    const lease = keyspace.findStored(db, key);
    if (lease !== undefined && isHeldByList(keyspace, lease, owner)) return true;
  }
  return false;
}

/** @param ageMs how long the owner has held the lock; renewals become rarer with it */
export function storeTally(keyspace: Keyspace, tally: Tally, ageMs = 0): void {
  const { votes, outvotedMs } = tally;
  const db = keyspace.committed.hiddenDatabaseOf(tally.db);
  const name = recordNameOf(tally);
  if (votes.nodes.length === 1 && votes.nodes[0]?.hasReleased === true) {
    return keyspace.deleteInternal(db, name);
  }
  const keptUntilMs = keptUntilMsOf(votes);
  const dueMs = Math.max(keptUntilMs, keyspace.nowMs + Math.max(limits.votesMsMin, ageMs));
  const reportMs = outvotedMs === 0 ? Infinity : outvotedMs + limits.outvotedReportMs;
  keyspace.putInternal(db, name, encode(tally, keptUntilMs), Math.min(dueMs, reportMs));
}

/** Lets the lease of an owner that has acquired through only one node continue without votes. */
export function forgetSingleVote(keyspace: Keyspace, subject: Subject): void {
  const tally = findTally(keyspace, subject, keyspace.peek(subject.db, subject.key));
  if (tally?.isStored !== true || tally.votes.isList) return;
  keyspace.deleteInternal(keyspace.committed.hiddenDatabaseOf(subject.db), recordNameOf(subject));
}

/**
 * Renews a record that is due, for as long as its owner holds the lock. So any command may extend
 * or delete the lease without a change of the record.
 */
export function renewRecord(keyspace: Keyspace, record: Lease, doctor: Doctor): boolean {
  const { committed, nowMs } = keyspace;
  if (!isVoteRecord(committed, record)) return false;
  const subject = subjectOf(committed, record);
  const lease = keyspace.peekUnmasked(subject.db, subject.key);
  const tally = tallyOf(record, subject, lease, nowMs);
  if (tally === undefined) return false;
  const { votes, outvotedMs } = tally;
  if (lease !== undefined && isHold(votes.lease)) {
    const isOutvoted = outvotedMs > 0 && nowMs >= outvotedMs + limits.outvotedReportMs;
    const holder = isOutvoted ? findAcquirer(lease) : undefined;
    if (holder !== undefined) {
      const lateMs = nowMs - outvotedMs;
      const sentence = outvotedSentence(holder, lateMs);
      doctor.report(keyspace, 'outvoted-release', { ...subject, lateMs }, holder, sentence);
    }
    const renewed = isOutvoted ? { ...tally, outvotedMs: 0 } : tally;
    storeTally(keyspace, renewed, nowMs - grantedAtMs(lease));
    return true;
  }
  if (Math.max(votes.unawareUntilMs, keptUntilMsOf(votes)) <= nowMs) return false;
  storeTally(keyspace, { ...tally, outvotedMs: 0 });
  return true;
}

export function isVoteRecord(committed: CommittedState, at: Pick<Lease, 'db' | 'key'>): boolean {
  return committed.isHidden(at.db) && at.key.startsWith(namePrefix);
}

const namePrefix = 'votes ';

export function recordNameOf({ key, owner }: Omit<Subject, 'db'>): ByteString {
  if (key !== lastNamed?.key || owner !== lastNamed.owner) {
    lastNamed = { key, owner, name: `${namePrefix}${escapeName(owner, /[%:]/g)}:${key}` };
  }
  return lastNamed.name;
}

/** A request looks up its record several times. */
let lastNamed: Readonly<Record<'key' | 'owner' | 'name', ByteString>> | undefined;

function subjectOf(committed: CommittedState, { db, key: name }: Lease): Subject {
  const end = name.indexOf(':');
  const owner = unescapeName(name.slice(namePrefix.length, end));
  return { db: db - committed.databaseCount, key: name.slice(end + 1), owner };
}

/** Returns when the last level ends that is stronger than the lease, ignoring endless ones. */
function keptUntilMsOf({ nodes, lease }: RedlockVotes): number {
  let untilMs = 0;
  for (const { level } of nodes) {
    const endMs = level[0] ?? 0;
    if (endMs > untilMs && endMs < Infinity && exceeds(level, lease)) untilMs = endMs;
  }
  return untilMs;
}

function tallyOf(
  record: Lease,
  { db, key, owner }: Subject,
  lease: Lease | undefined,
  nowMs: number,
): Tally | undefined {
  const { votes: stored, markers: known, outvotedMs } = decode(record.value);
  const isHeld = isHeldBy(lease, owner);
  if (isHeld && !isHold(stored.lease)) return undefined;
  const markers = known ?? (isHeld && lease?.type === 'zset' ? [] : undefined);
  const level = levelOf(lease, { db, key, owner, markers });
  const votes = followLease(stored, level, nowMs);
  return { db, key, owner, markers, votes, isStored: true, outvotedMs };
}

function encode({ votes, markers, outvotedMs }: Tally, keptUntilMs: number): ByteString {
  const { nodes, lease } = votes;
  let [held, withdrawn, released, levels] = ['', '', '', ''];
  for (const { nodeId, level, hasReleased } of nodes) {
    if (hasReleased) released = append(released, nodeId);
    if (isHold(level)) {
      held = append(held, nodeId);
      levels = append(levels, level.join(), ';');
    } else withdrawn = append(withdrawn, nodeId);
  }
  const fields = [
    held,
    withdrawn,
    isHold(lease) ? '' : held,
    keptUntilMs,
    Number(votes.isReleased),
    Number(votes.isList),
    votes.unawareUntilMs,
    outvotedMs,
    released,
    lease.join(),
    levels,
    markers === undefined ? '' : ['z', ...markers.map((name) => escapeName(name, /[%, ]/g))].join(),
  ];
  return fields.join(' ');
}

type Decoded = Pick<Tally, 'votes' | 'markers' | 'outvotedMs'>;

function decode(value: ByteString): Decoded {
  const fields = value.split(' ');
  const [held, withdrawn, , , isReleased, isList, unawareUntilMs, outvotedMs] = fields;
  if (isList === undefined) return decodeWithoutLevels(fields);
  const [released, lease, levels = '', members = ''] = fields.slice(8);
  const heldLevels = levels.split(';');
  const releasedIds = numbersOf(released);
  const nodes = [
    ...numbersOf(held).map((nodeId, at) => voteOf(nodeId, numbersOf(heldLevels[at]), false)),
    ...numbersOf(withdrawn).map((nodeId) => voteOf(nodeId, NO_HOLD, releasedIds.includes(nodeId))),
  ];
  const votes = {
    nodes,
    lease: numbersOf(lease),
    isList: isList === '1',
    isReleased: isReleased === '1',
    unawareUntilMs: Number(unawareUntilMs),
  };
  const markers = members === '' ? undefined : members.split(',').slice(1).map(unescapeName);
  return { votes, markers, outvotedMs: Number(outvotedMs) };
}

/**
 * Reads a record of 0.3.0. Its votes last as long as their lease, so they get the level that the
 * lease is said to have had, and `followLease` replaces both with the real one.
 */
function decodeWithoutLevels(fields: readonly ByteString[]): Decoded {
  const [held, withdrawn, kept, keptUntil, released] = fields;
  const isReleased = released === '1';
  const unknown: Level = isReleased ? NO_HOLD : [0, 0];
  const keptLevel = [Number(keptUntil), Number(keptUntil)];
  const levelFor = (id: number): Level => (numbersOf(kept).includes(id) ? keptLevel : unknown);
  const nodes = [
    ...numbersOf(held).map((nodeId) => voteOf(nodeId, levelFor(nodeId), false)),
    ...numbersOf(withdrawn).map((nodeId) => voteOf(nodeId, NO_HOLD, true)),
  ];
  const isList = numbersOf(held).length > 1 || (isReleased && nodes.length > 2);
  const votes = { nodes, lease: unknown, isList, isReleased, unawareUntilMs: 0 };
  return { votes, markers: undefined, outvotedMs: 0 };
}

function voteOf(nodeId: number, level: Level, hasReleased: boolean): RedlockVote {
  return { nodeId, level, hasReleased };
}

function append(list: ByteString, item: ByteString | number, separator = ','): ByteString {
  return list === '' ? `${item}` : list + separator + item;
}

function numbersOf(text: ByteString = ''): readonly number[] {
  // `split` calls V8's runtime, which takes longer than reading these few numbers.
  const numbers: number[] = [];
  for (let start = 0; start < text.length;) {
    const comma = text.indexOf(',', start);
    const end = comma < 0 ? text.length : comma;
    numbers.push(Number(text.slice(start, end)));
    start = end + 1;
  }
  return numbers;
}

function escapeName(name: ByteString, special: RegExp): ByteString {
  return name.search(special) < 0 ? name : name.replace(special, encodeURIComponent);
}

function unescapeName(text: ByteString): ByteString {
  return text.replace(/%../g, decodeURIComponent);
}
