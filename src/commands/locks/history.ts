import { asciiUpper, type ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { holderOf } from '../../keyspace/grant.ts';
import { splitAddress } from '../../keyspace/lease.ts';
import { type Cause, findEnd, type LockEvent } from '../../keyspace/lock-history.ts';
import { array, bulk, bulkOrNull, integer, map, ONE, type Reply } from '../../resp/reply.ts';
import { SYNTAX_ERROR } from '../arguments.ts';
import { type Command, KEY, ONE_KEY, word, wrongArity } from '../command.ts';
import type { KeyContext } from '../context.ts';
import { toUnixMs } from '../keys/expiry.ts';
import { clientFields, hasDetails, kget, kwaiters, NOT_IN_SCRIPTS } from './lock-inspection.ts';
import type { DetailsContext, Fields } from './lock-orders.ts';
import { recoveryFields } from './recovery-report.ts';

/** `KHISTORY key [DETAILS]` */
export const khistory: Command = {
  name: 'khistory',
  arity: -2,
  flags: ['readonly'],
  keys: ONE_KEY,
  group: 'lease',
  since: 'fencepost 0.1.0',
  summary: "Returns a lock's most recent events, such as granted, extended and released.",
  complexity: 'O(N), where N is the number of events returned',
  arguments: [KEY, { ...word('DETAILS'), optional: true }],
  runs: 'keys',
  execute(context, [, key = '', option, ...more]) {
    if (more.length > 0) return wrongArity('khistory');
    if (option === undefined) return describeEvents(context, eventsOf(context, key));
    if (asciiUpper(option) !== 'DETAILS') return SYNTAX_ERROR;
    return hasDetails(context) ? describeMoment(context, key) : NOT_IN_SCRIPTS;
  },
};

/**
 * Describes a lock's holders, queue, events and findings at one moment. Separate commands would
 * contradict each other if the lock is busy. Omits the parts whose commands the user may not run.
 */
function describeMoment(context: DetailsContext, key: ByteString): Reply {
  const { keyspace, db, caller, meter, hooks } = context;
  const partOf = (name: string, command: Command, ...options: readonly string[]): Fields => {
    const args = [command.name, key, ...options];
    const isDenied = caller.account.permissions?.findDenial(command, args, meter) !== undefined;
    return isDenied || command.runs !== 'keys' ? {} : { [name]: command.execute(context, args) };
  };
  // Expires a lease that is due, before its events are read.
  keyspace.peek(db, key);
  const lock = partOf('lock', kget, 'DETAILS');
  const events = eventsOf(context, key, true);
  const sinceMs = completeSinceMs(context, events);
  return map({
    events: describeEvents(context, events),
    ...(sinceMs > 0 && { 'events-since-ms': integer(toUnixMs(context, sinceMs)) }),
    ...lock,
    ...partOf('waiters', kwaiters),
    // Like KGET, a finding shows the clients of the key.
    ...('lock' in lock && { findings: hooks.activity.findingsOf(context, { db, key }) }),
    ...recoveryFields(context, (refusals) => {
      const refused = 'lock' in lock ? refusals.find({ db, key }) : undefined;
      return refused === undefined ? [] : [refused];
    }),
  });
}

function eventsOf(
  context: KeyContext,
  key: ByteString,
  hasUncommitted = false,
): readonly LockEvent[] {
  const { keyspace, db, meter } = context;
  const { committed, history, nowMs } = keyspace;
  const later = hasUncommitted ? { effects: keyspace.uncommittedEffects(), nowMs } : undefined;
  return history.eventsOf(db, key, committed.find(db, key), meter, later);
}

/** Returns the log time after which none of the lock's events is missing; 0 if none is. */
function completeSinceMs({ keyspace }: KeyContext, events: readonly LockEvent[]): number {
  const isCut = events.length >= limits.lockEventCountMax;
  // A grant is derived from a later event, so it may be older than events that were cut off.
  const oldest = isCut ? events.find(({ kind }) => kind !== 'granted') : undefined;
  return Math.max(keyspace.historySpan.sinceMs(), oldest?.atMs ?? 0);
}

function describeEvents(context: KeyContext, events: readonly LockEvent[]): Reply {
  return array(events.map((event) => describeEvent(context, event)));
}

/** The client is the holder. If another client caused the event, further fields name it. */
function describeEvent(context: KeyContext, event: LockEvent): Reply {
  const { kind, count, cause, atMs } = event;
  const holder = holderOf(event);
  const end = findEnd(event);
  return map({
    event: bulk(kind),
    'time-ms': integer(toUnixMs(context, atMs)),
    owner: bulkOrNull(event.owner),
    token: integer(event.token),
    ...clientFields(holder),
    ...(kind === 'extended' && { count: integer(count) }),
    ...(cause && causeFields(cause)),
    ...(end && { end: bulk(end) }),
    ...(end && holder && { 'held-ms': integer(atMs - holder.sinceMs) }),
    ...(atMs <= context.keyspace.pausedAtMs && { 'maybe-earlier': ONE }),
  });
}

function causeFields(cause: Cause): Fields {
  const { peerAddress, account } = splitAddress(cause.peerAddress);
  const prefix = cause.kind === 'force' ? 'forced-by' : 'actor';
  return {
    ...(cause.kind === 'force' && { reason: bulk(cause.reason) }),
    [`${prefix}-name`]: bulk(cause.name),
    [`${prefix}-address`]: bulk(peerAddress),
    [`${prefix}-user`]: bulk(account.name),
  };
}
