import fs from 'node:fs';
import type { Readable, Writable } from 'node:stream';
import { FencepostError, restartAdvice } from '../../base/errors.ts';
import { recoveryNotice } from '../../base/recovery-text.ts';
import { markRepaired } from '../../recovery/folder-mark.ts';
import { writtenAtMs } from '../../recovery/fork.ts';
import { tokenAfterFork } from '../../recovery/restored-tokens.ts';
import { allowStartOver } from '../../recovery/start-over.ts';
import { createIdentity, type Leap } from '../../store/identity.ts';
import { diskError, nodeDisk } from '../../store/platform.ts';
import { folders } from '../../store/recover.ts';
import { cutLog, type PartitionLoss, planRepair, type RepairPlan } from '../../store/repair.ts';
import { State } from '../../store/state.ts';
import { confirm } from '../confirm.ts';

export interface RepairOptions {
  /** The data folder. */
  readonly folder: string;
  readonly input: Readable & { readonly isTTY?: boolean };
  readonly output: Writable;
  /** Truncates without confirmation. */
  readonly yes?: boolean;
  /** The folder is a restored backup, so tokens may have been granted that it doesn't contain. */
  readonly restored?: boolean;
  /** The folder has no data, and a single server may start on it although its machine had some. */
  readonly startOver?: boolean;
}

const recordsShownMax = 20;

/**
 * `fencepost repair`: shows the damage in a data folder and the entries that would be lost, asks
 * for confirmation, and truncates the log. The removed part stays in the data folder. An undamaged
 * folder isn't changed, unless it is a restored backup. Its tokens then skip ahead.
 *
 * @returns the exit code: 0 if a server can now use the folder, otherwise 1
 * @throws FencepostError if `folder` is not a data folder, or is in use
 */
export async function repair(options: RepairOptions): Promise<number> {
  const { folder } = options;
  const say = (line: string): void => {
    options.output.write(`${line}\n`);
  };
  const hasData = fs.existsSync(folders.identity(folder)) || fs.existsSync(folders.log(folder));
  if (options.startOver === true) return startOver(folder, hasData, say);
  if (!hasData) {
    const problem = `${folder} is not a data folder: it has neither an identity file nor a log`;
    throw new FencepostError('DATA_FOLDER_UNUSABLE', problem);
  }
  try {
    const state = await State.open(folders.state(folder));
    try {
      return await repairLocked(options, state, say);
    } finally {
      await state.close();
    }
  } catch (error) {
    if (!(error instanceof FencepostError) || error.code !== 'DATA_DAMAGED') throw error;
    say(error.message);
    say(restoreAdvice);
    return 1;
  }
}

function startOver(folder: string, hasData: boolean, say: (line: string) => void): number {
  if (hasData) {
    const advice = 'to give up that data, move the folder aside first';
    throw new FencepostError('DATA_FOLDER_UNUSABLE', `${folder} still has data: ${advice}`);
  }
  try {
    allowStartOver({ disk: nodeDisk, folder });
  } catch (failure) {
    throw diskError(failure, `writing to ${folder}`);
  }
  say(`Done. At its next start, a single server creates new data in ${folder}.`);
  say(recoveryNotice);
  return 0;
}

const restoreAdvice =
  "Truncating the log can't repair this damage: create a new data folder from a backup or a " +
  "copy with 'fencepost restore', which keeps tokens from repeating.";

const rejoinAdvice =
  'Start the node with --node-id and --peers, as on its first start. It sets the damaged files ' +
  'aside and copies its data from the other nodes.';

async function repairLocked(
  options: RepairOptions,
  state: State,
  say: (line: string) => void,
): Promise<number> {
  const { folder } = options;
  fs.mkdirSync(folders.log(folder), { recursive: true });
  const plan = await planRepair({ disk: nodeDisk, folder }, state);
  if (plan.damages.length === 0) {
    say(`No damage found in ${folder}.`);
    if (plan.examination.log.broken !== undefined) {
      say('The log ends with an incomplete write that was never acknowledged. It will be removed.');
    }
    return options.restored === true ? skipAhead(plan, say) : 0;
  }
  for (const damage of plan.damages) say(`Damaged: ${damage.message}`);
  if (plan.member !== undefined) {
    say(`This folder belongs to node ${plan.member} of a cluster and was not changed.`);
    say(rejoinAdvice);
    return 1;
  }
  if (!plan.possible) {
    say(restoreAdvice);
    return 1;
  }
  showPlan(plan, say);
  if (!(await mayTruncate(options, say))) return 1;
  const leap = beginLeap(plan);
  const cutFolder = cutLog(plan, leap);
  const { damages } = await planRepair({ disk: nodeDisk, folder }, state);
  for (const damage of damages) say(`Still damaged: ${damage.message}`);
  if (damages.length > 0) return 1;
  say(`Done. The removed part of the log is in ${cutFolder}. ${leapSentence(leap)}`);
  say(recoveryNotice);
  return 0;
}

/**
 * Makes the fencing tokens of a restored backup skip ahead. Rejects cluster nodes: they may have
 * voted since the backup, so they must not continue from it.
 */
function skipAhead(plan: RepairPlan, say: (line: string) => void): number {
  const { folder, member } = plan;
  const { identity } = plan.examination;
  if (member !== undefined || identity === undefined) {
    say("A cluster node can't continue from a copy of its data folder.");
    say(`If the cluster still runs, move the folder aside, ${restartAdvice}.`);
    say("If the other nodes are lost too, create a new cluster with 'fencepost restore FOLDER'.");
    return 1;
  }
  const leap = beginLeap(plan);
  createIdentity(nodeDisk, folders.identity(folder), { ...identity.record, ...leap });
  say(`Done. ${leapSentence(leap)}`);
  say(recoveryNotice);
  say('KFENCE accepts old tokens that it had only begun to reject after the copy was made.');
  say("To avoid that, use 'fencepost restore FOLDER' instead.");
  return 0;
}

/**
 * Returns the leap to store. The log may be unreadable, but its tokens are normally less than a
 * leap above the last one, or follow the clock. If a wrong clock has pushed them further, the next
 * start sees that in the part of the log that remains.
 */
function beginLeap({ folder, examination }: RepairPlan): Leap {
  const record = examination.identity?.record;
  const times = { savedAtMs: writtenAtMs(folder, record), nowMs: Date.now() };
  const lostToken = tokenAfterFork({ lastToken: record?.lostToken ?? 0, tokensAbove: 0, ...times });
  markRepaired(folder);
  return { lostToken, writtenAtMs: times.nowMs };
}

function leapSentence({ lostToken }: Leap): string {
  return `New fencing tokens start above ${lostToken}.`;
}

function showPlan(plan: RepairPlan, say: (line: string) => void): void {
  const { segment, offset } = plan.cutAt;
  const { broken } = plan.examination.log;
  if (broken !== undefined && !broken.torn) {
    say(`The log will be truncated at byte ${offset} of segment ${segment}.`);
  } else {
    say('A new identity file will be written. All readable log entries will be kept.');
    say("The log's original length is unknown, so its last entries may be missing.");
  }
  for (const loss of plan.losses) say(describeLoss(loss));
  const { readable } = plan;
  if (readable.length === 0) {
    say('No record after the damage is readable.');
    return;
  }
  say(`${readable.length} records after the damage are readable, but will be removed too:`);
  for (const { position, ranges } of readable.slice(0, recordsShownMax)) {
    const entries = ranges.map(
      ({ partition, first, last }) => `partition ${partition} ${describeRange(first, last)}`,
    );
    const content = entries.length === 0 ? 'no entries' : entries.join(', ');
    say(`  segment ${position.segment} byte ${position.offset}: ${content}`);
  }
  if (readable.length > recordsShownMax) say(`  and ${readable.length - recordsShownMax} more`);
}

function describeLoss(loss: PartitionLoss): string {
  const { partition, keptIndex, knownIndex, checkpoint } = loss;
  const kept = `partition ${partition}: kept up to index ${keptIndex}`;
  const state = checkpoint === 0 ? 'no checkpoint' : `checkpoint at ${checkpoint}`;
  if (knownIndex <= keptIndex) return `${kept} (${state}), no entry is known to be lost`;
  const count = knownIndex - keptIndex;
  const range = describeRange(keptIndex + 1, knownIndex);
  return `${kept} (${state}), LOST: ${range} (${count}), and the locks granted in them`;
}

function describeRange(first: number, last: number): string {
  return first === last ? `entry ${first}` : `entries ${first} to ${last}`;
}

async function mayTruncate(options: RepairOptions, say: (line: string) => void): Promise<boolean> {
  const text =
    'The holders of the locks that were granted in the lost entries will lose their locks.\n' +
    'Type "cut" to truncate the log, or anything else to cancel: ';
  const answer = await confirm({ text, agreement: /^cut$/, yes: options.yes }, options);
  if (answer === 'unasked')
    say('Nothing was changed: confirmation requires a terminal. Use --yes to skip it.');
  if (answer === 'declined') say('Nothing was changed.');
  return answer === 'agreed';
}
