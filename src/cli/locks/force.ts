import { FencepostError } from '../../base/errors.ts';
import { asForceReason } from '../../base/force-reason.ts';
import { quoted } from '../../client/errors.ts';
import { confirm } from '../confirm.ts';
import { exitCodes, writeError } from '../exit-codes.ts';
import type { Action, Context, LockOptions } from './action.ts';
import {
  type Copy,
  databasesIn,
  databasesText,
  describeSpread,
  findCopies,
  findMeantLock,
  inDatabase,
  isSpread,
  locksOf,
  mayBeList,
  nameOtherCopies,
} from './copies.ts';
import { databaseOf, explainMissing, explainNoMatch, findChosenDatabase } from './hints.ts';
import { listLocks } from './lock-list.ts';
import { lockHeads, lockRows } from './lock-views.ts';

/** One lease. The readers of a lock share a token, and differ in their owners. */
interface Target {
  readonly name: string;
  readonly token?: number | undefined;
  readonly owner?: string | undefined;
}

/** `--match` releases so many leases at a time. */
const batchLength = 100;

/** `fencepost force` */
export const force: Action = async (context, [name], options) => {
  const { match } = options;
  if (match !== undefined && name === undefined)
    return await forceMatching(context, match, options);
  if (match !== undefined || name === undefined) {
    throw new FencepostError('BAD_OPTION', 'give either the name of a lock, or --match PATTERN');
  }
  const copies = await findCopies(context, name);
  // A command that `get` prints has several tokens, and must work whichever database is chosen.
  const isConfined = findChosenDatabase(context) !== undefined && (options.token?.length ?? 0) < 2;
  const chosen = isConfined ? [] : chooseCopies(context, copies, options);
  const code = chosen.some(({ db }) => db !== databaseOf(context))
    ? await forceCopies(context, name, chosen, options.reason)
    : await forceHere(context, name, options, isConfined ? [] : copies);
  if (code === exitCodes.done && mayBeList(copies)) {
    const tokens = new Set(copies.map(({ token }) => token));
    // A waiting worker may have taken the released copies already.
    const left = (await findCopies(context, name)).filter(({ token }) => tokens.has(token));
    const listed = databasesIn(locksOf(copies).filter(isSpread).flat());
    if (isSpread(left) || left.some(({ db }) => listed.includes(db)))
      nameOtherCopies(context, name, left);
  }
  return code;
};

/**
 * Returns the leases with the named tokens, or else those of the lock that `get` shows. `get` shows
 * a list with the token of its first copy, so that token stands for all copies of its owner.
 */
function chooseCopies(
  context: Context,
  copies: readonly Copy[],
  { token, owner }: LockOptions,
): readonly Copy[] {
  const owned = copies.filter((copy) => owner === undefined || copy.owner === owner);
  const locks = locksOf(owned);
  const meant = findMeantLock(context, locks);
  if (token === undefined) return meant ?? [];
  const shown = meant ?? locks.find(isSpread) ?? [];
  const [first] = shown;
  // The token of a lease in database 0 frees only that lease, and not its owner's other copies.
  const isListToken = token.length === 1 && first?.token === token[0] && first?.db !== 0;
  if (isListToken) return shown.filter((copy) => copy.owner === first?.owner);
  return owned.filter((copy) => token.includes(copy.token));
}

async function forceCopies(
  context: Context,
  name: string,
  copies: readonly Copy[],
  reason: string | undefined,
): Promise<number> {
  const released: Copy[] = [];
  const changed: Copy[] = [];
  for (const copy of copies) {
    await inDatabase(context, copy.db, async () => {
      if (await forceLease(context, { name, ...copy }, reason)) released.push(copy);
      else if ((await context.client.get(name)) !== null) changed.push(copy);
    });
  }
  const isReleased = released.length > 0;
  const text = isReleased ? `released ${quoted(name)} in ${databasesText(released)}` : undefined;
  context.output.print({ name, isReleased, databases: databasesIn(released) }, text);
  if (changed.length === 0) return exitCodes.done;
  writeError(`lock ${quoted(name)} has just got a new holder in ${databasesText(changed)}`);
  return exitCodes.failed;
}

/** Releases the lock in the selected database. */
async function forceHere(
  context: Context,
  name: string,
  { token: tokens, owner, reason }: LockOptions,
  copies: readonly Copy[],
): Promise<number> {
  const { client, output } = context;
  const isChosen = tokens !== undefined || owner !== undefined;
  const attempts = (tokens ?? [undefined]).map((token) =>
    isChosen ? forceLease(context, { name, token, owner }, reason) : client.force(name, reason),
  );
  const isReleased = (await Promise.all(attempts)).includes(true);
  const hasOtherList = isChosen && locksOf(copies).some(isSpread);
  if (!isReleased && (hasOtherList || (await client.get(name)) !== null)) {
    output.print({ name, isReleased });
    const holder = isChosen ? 'has another holder' : 'has just got a new holder';
    writeError(`lock ${quoted(name)} ${holder}, and wasn't released`);
    return exitCodes.failed;
  }
  if (!isReleased && mayBeList(copies)) {
    output.print(
      { name, isReleased },
      `nothing was released\n${describeSpread(context, name, copies)}`,
    );
    return exitCodes.failed;
  }
  const text = isReleased ? `released ${quoted(name)}` : `${quoted(name)} was free`;
  output.print({ name, isReleased }, text);
  if (!isReleased) await explainMissing(context, 'force', name);
  return exitCodes.done;
}

/** Releases only the leases that it has shown, however long the answer takes. */
async function forceMatching(
  context: Context,
  pattern: string,
  { yes = false, reason }: LockOptions,
): Promise<number> {
  const { client, output, isJson } = context;
  const locks = await listLocks(client, pattern);
  if (locks.length === 0) {
    const hint = pattern.includes('\\')
      ? '; in a pattern, write each backslash of a name twice'
      : '';
    output.print([], `no lock matches ${quoted(pattern)}${hint}`);
    await explainNoMatch(context, pattern);
    return exitCodes.done;
  }
  if (!isJson || !yes) output.printTable(locks, lockHeads, lockRows);
  const targets = locks.flatMap(({ name, holders }) =>
    holders.map(({ token, owner }) => ({ name, token, owner: owner ?? undefined })),
  );
  if (!(await mayRelease(context, targets.length, yes))) return exitCodes.failed;
  let count = 0;
  for (let at = 0; at < targets.length; at += batchLength) {
    context.signal?.throwIfAborted();
    const batch = targets.slice(at, at + batchLength).map(async (target) => {
      const isReleased = await forceLease(context, target, reason);
      output.print({ ...target, isReleased });
      count += Number(isReleased);
    });
    await Promise.all(batch);
  }
  const others = count < targets.length ? '; the others had ended' : '';
  output.print([], `released ${count} of ${leases(targets.length)}${others}`);
  return exitCodes.done;
}

async function mayRelease({ owners }: Context, count: number, yes?: boolean): Promise<boolean> {
  const risk = 'This deletes these keys, even if a holder is still working, or a key holds data.';
  const text = `${risk} Release ${leases(count)}? [y/N] `;
  // `fencepost shell` reads the terminal itself.
  const answer = await confirm({ text, agreement: /^y(es)?$/i, yes, canAsk: owners === undefined });
  if (answer === 'unasked')
    writeError(`nothing was released: to release ${leases(count)} without a question, add --yes`);
  if (answer === 'declined') writeError('nothing was released');
  return answer === 'agreed';
}

async function forceLease(
  { client }: Context,
  { name, token, owner }: Target,
  reason = '',
): Promise<boolean> {
  const ofOwner = owner === undefined ? [] : ['OWNER', owner];
  const ofToken = token === undefined ? [] : ['TOKEN', token];
  return (await client.call('KFORCE', name, ...ofOwner, ...ofToken, asForceReason(reason))) === 1;
}

function leases(count: number): string {
  return count === 1 ? '1 lease' : `${count} leases`;
}
