import { FencepostError } from '../../base/errors.ts';
import { displayText } from '../../base/lossless-text.ts';
import { endRecoveryAdvice } from '../../base/recovery-text.ts';
import { quoted } from '../../client/errors.ts';
import type { HolderInfo, LockInfo } from '../../client/lock-info.ts';
import { readPairs } from '../../inspection/cluster-status.ts';
import { inspectLock } from '../../inspection/inspect-locks.ts';
import type { LockDetails } from '../../inspection/lock-details.ts';
import { findEvents, readList } from '../../inspection/lock-history.ts';
import { recoveryStateOf } from '../../inspection/recovery-state.ts';
import { formatDuration } from '../duration.ts';
import { exitCodes, reportNotHeld, writeError } from '../exit-codes.ts';
import { nameCell } from '../output.ts';
import { type Action, acquire, type Context, callOf } from './action.ts';
import {
  databasesIn,
  databasesText,
  describeSpread,
  findCopies,
  findMeantLock,
  forceCopiesCommand,
  inDatabase,
  isSpread,
  locksOf,
  mayBeList,
  nameOtherCopies,
} from './copies.ts';
import { databaseOf, explainMissing, findChosenDatabase } from './hints.ts';
import { clientOf, eventCells } from './lock-events.ts';
import { describeLock, lockHeads, lockRows } from './lock-views.ts';

/* The short commands for locks. `lock-commands.ts` defines their arguments and options. */

export const lock: Action = async (context, [name = ''], options) => {
  const { owner } = await acquire(context, name, options);
  context.owners?.set(name, owner);
  return exitCodes.done;
};

export const extend: Action = async (context, [name = '', given], { ttl }) => {
  const owner = given ?? ownerOf(name, context);
  const token = await context.client.call('KEXTEND', name, owner, ttl);
  if (typeof token !== 'number') {
    context.output.print({ name, isExtended: false });
    return reportNotHeld(name, owner);
  }
  context.output.print({ name, isExtended: true, token, owner }, `${displayText(owner)} ${token}`);
  return exitCodes.done;
};

export const unlock: Action = async (context, [name = '', given]) => {
  const owner = given ?? ownerOf(name, context);
  const isReleased = (await context.client.call('KUNLOCK', name, owner)) === 1;
  // The shell would release the lock again at its end, perhaps a later lease of the same owner.
  if (context.owners?.get(name) === owner) context.owners.delete(name);
  context.output.print({ name, isReleased });
  return isReleased ? exitCodes.done : reportNotHeld(name, owner);
};

function ownerOf(name: string, { owners }: Context): string {
  const owner = owners?.get(name);
  if (owner !== undefined) return owner;
  throw new FencepostError('BAD_OPTION', `add the owner: this shell hasn't locked ${quoted(name)}`);
}

export const get: Action = async (context, [name = ''], { table }) => {
  const { output } = context;
  const inspect = (): Promise<LockDetails | null> => inspectLock(callOf(context), name);
  const here = await inspect();
  const all = await findCopies(context, name);
  const copies = findChosenDatabase(context) === undefined ? all : [];
  const own = databaseOf(context);
  const locks = locksOf(all);
  const meant = here?.kind === undefined ? findMeantLock(context, locks) : undefined;
  const isUnclear = here === null && meant === undefined && mayBeList(copies);
  // Among several lists, the JSON has the details of the largest.
  const list = (isUnclear ? locks : [meant ?? []]).find(isSpread);
  const db = here ? own : (list?.[0]?.db ?? own);
  const info = db === own ? here : await inDatabase(context, db, inspect);
  const result = {
    name,
    isAcquired: info !== null,
    ...info,
    ...(list && { databases: databasesIn(list) }),
    ...(locks.length > 1 && {
      locks: locks.map((lock) => ({
        databases: databasesIn(lock),
        force: forceCopiesCommand(context, name, lock),
      })),
    }),
  };
  if (isUnclear || (info === null && mayBeList(copies))) {
    output.print(
      { ...result, isAcquired: true, databases: databasesIn(list ?? copies) },
      describeSpread(context, name, copies),
    );
    return exitCodes.done;
  }
  const spread = list && {
    text: databasesText(list),
    force: forceCopiesCommand(context, name, list),
  };
  if (info === null) output.print(result, 'free');
  else if (info.kind !== undefined) output.print(result, describeOtherKey(info));
  else if (table) output.printTable([result], lockHeads, () => lockRows(info));
  else output.print(result, describeLock(info, db, context.serverSuffix, spread));
  // php-lock's copy in the selected database belongs in the command for all its copies.
  const others = locks.filter((lock) => lock !== meant).flat();
  const mayBeOne = !locks.some(isSpread) && mayBeList(all);
  if (databasesIn(all).length > 1) nameOtherCopies(context, name, mayBeOne ? all : others);
  if (info !== null) return exitCodes.done;
  await explainRecovery(context, name);
  await explainMissing(context, 'get', name);
  return exitCodes.done;
};

/** Without this, an operator would conclude that the workers can take a free lock. */
async function explainRecovery({ client }: Context, name: string): Promise<void> {
  // The user may lack the permission.
  const reply = await client.call('KHISTORY', name, 'DETAILS').catch(() => []);
  const period = recoveryStateOf(new Map(readPairs(reply)).get('recovery'));
  const leftMs = Math.max(period?.firstMinuteLeftMs ?? 0, period?.locks[0]?.leftMs ?? 0);
  if (leftMs === 0) return;
  writeError(
    `a recovery period refuses ${quoted(name)} for another ${formatDuration(leftMs)}; ` +
      endRecoveryAdvice,
  );
}

function describeOtherKey({ kind, owner }: LockInfo): string {
  if (kind === 'data') return 'not a lock: a list or a rate limit';
  return `not a lock: a counter${owner === null ? '' : ` at ${displayText(owner)}`}`;
}

export const waiters: Action = async (context, [name = '']) => {
  const { client, output } = context;
  const found = readList<Waiter>(await client.call('KWAITERS', name, 'COUNT', waiterCountMax));
  output.printTable(found, ['WAITING FOR', 'MODE', 'OWNER', 'CLIENT'], (waiter) => [
    [formatDuration(waiter.waitingMs), waiter.mode, nameCell(waiter.owner), clientOf(waiter)],
  ]);
  if (found.length === 0) await explainNoWaiters(context, name);
  return exitCodes.done;
};

/** Most libraries poll, so their clients are blocked without being in the queue. */
async function explainNoWaiters(context: Context, name: string): Promise<void> {
  const lock = await inspectLock(callOf(context), name).catch(() => undefined);
  if (lock === null) await explainMissing(context, 'waiters', name);
  else if (lock?.refusals && lock.waiters === 0)
    writeError(`the queue is empty, but clients poll. ${lock.blockedText}`);
}

const waiterCountMax = 10_000;

interface Waiter extends Pick<HolderInfo, 'owner' | 'clientName' | 'clientAddress' | 'clientUser'> {
  readonly mode: string | null;
  readonly waitingMs: number;
}

export const history: Action = async (context, [name = '']) => {
  const { client, output } = context;
  const events = await findEvents(client, name);
  const heads = ['TIME', 'EVENT', 'TOKEN', 'OWNER', 'CLIENT', 'DETAILS'];
  output.printTable(events, heads, (event) => [eventCells(event)]);
  if (events.length === 0) await explainMissing(context, 'history', name);
  return exitCodes.done;
};
