import { createInterface } from 'node:readline';
import { FencepostError } from '../../base/errors.ts';
import { quoted } from '../../client/errors.ts';
import { exitCodes, writeError } from '../exit-codes.ts';
import type { Action, Context, LockOptions } from './action.ts';
import { explainMissing, explainNoMatch } from './hints.ts';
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
  const { match, token, owner, reason } = options;
  if (match !== undefined && name === undefined)
    return await forceMatching(context, match, options);
  if (match !== undefined || name === undefined) {
    throw new FencepostError('BAD_OPTION', 'give either the name of a lock, or --match PATTERN');
  }
  const { client, output } = context;
  const isChosen = token !== undefined || owner !== undefined;
  const isReleased = isChosen
    ? await forceLease(context, { name, token, owner }, reason)
    : await client.force(name, reason);
  if (!isReleased && (await client.get(name)) !== null) {
    output.print({ name, isReleased });
    const holder = isChosen ? 'has another holder' : 'has just got a new holder';
    writeError(`lock ${quoted(name)} ${holder}, and wasn't released`);
    return exitCodes.failed;
  }
  const text = isReleased ? `released ${quoted(name)}` : `${quoted(name)} was free`;
  output.print({ name, isReleased }, text);
  if (!isReleased) await explainMissing(context, 'force', name);
  return exitCodes.done;
};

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
  if (!yes && !(await confirm(context, targets.length))) return exitCodes.failed;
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

async function confirm({ owners }: Context, count: number): Promise<boolean> {
  // `fencepost shell` reads the terminal itself.
  if (process.stdin.isTTY !== true || owners !== undefined) {
    writeError(`nothing was released: to release ${leases(count)} without a question, add --yes`);
    return false;
  }
  const lines = createInterface({ input: process.stdin, output: process.stderr });
  const answer = await new Promise<string>((resolve) => {
    lines.once('close', () => resolve(''));
    const risk = 'This deletes these keys, even if a holder is still working, or a key holds data.';
    lines.question(`${risk} Release ${leases(count)}? [y/N] `, resolve);
  });
  lines.close();
  const isConfirmed = /^y(es)?$/i.test(answer.trim());
  if (!isConfirmed) writeError('nothing was released');
  return isConfirmed;
}

async function forceLease(
  { client }: Context,
  { name, token, owner }: Target,
  reason = '',
): Promise<boolean> {
  const ofOwner = owner === undefined ? [] : ['OWNER', owner];
  const ofToken = token === undefined ? [] : ['TOKEN', token];
  return (await client.call('KFORCE', name, ...ofOwner, ...ofToken, reason)) === 1;
}

function leases(count: number): string {
  return count === 1 ? '1 lease' : `${count} leases`;
}
