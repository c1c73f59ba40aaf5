import { randomUUID } from 'node:crypto';
import fs from 'node:fs';
import { resolve } from 'node:path';
import { recoveryNotice } from '../../base/recovery-text.ts';
import { quoteForShell } from '../../base/shell-quoting.ts';
import { describeUsers } from '../../commands/users/users.ts';
import type { Config } from '../../config/config.ts';
import { type Backup, countKeys, readBackup } from '../../recovery/restore.ts';
import { ownSettings } from '../connection-options.ts';
import { writeError } from '../exit-codes.ts';
import { formatSeconds } from '../operate/lease-wait.ts';
import { packageFolder } from './archives.ts';
import { userChanges } from './differences.ts';
import { type Draft, refusal } from './draft.ts';
import { folderOf, readScript } from './installers.ts';
import type { Member } from './members.ts';
import {
  addReplaced,
  askClusters,
  jobFolder,
  type Plan,
  planFile,
  replacesFile,
} from './restore-checks.ts';
import { findName } from './settings.ts';
import type { SetupFlags } from './setup-command.ts';
import { currentUsers, findUsers } from './users.ts';

/* `cluster setup --restore` prepares a restore, which `deploy/restore.sh` then performs. */

export const restoreCommand = `sh ${jobFolder}/restore.sh`;

export interface RestoreJob {
  readonly backup: Buffer;
  readonly origin: Plan['backup'];
  /** Empty if the restored cluster waits for the old holders itself. */
  readonly wait: string;
  readonly tokensAbove: string;
  /** Describes the backup and the wait. */
  readonly report: readonly string[];
}

/** @throws FencepostError if the backup is unusable */
export async function findRestoreJob(
  draft: Draft,
  { restore, wait, tokensAbove }: SetupFlags,
  config: Config,
): Promise<RestoreJob | undefined> {
  if (restore === undefined) {
    if ((wait ?? tokensAbove) !== undefined)
      throw refusal('--wait and --tokens-above need --restore');
    return undefined;
  }
  const floor = tokensAbove && ownSettings({ 'tokens-above': tokensAbove }).text('tokens-above');
  const file = resolve(draft.folder, restore);
  if (fs.statSync(file, { throwIfNoEntry: false })?.isDirectory()) {
    throw refusal(
      '--restore needs a file; make one with "fencepost backup FILE --from-folder FOLDER"',
    );
  }
  const saved = await readBackup(file);
  const waitText = wait === undefined ? '' : formatSeconds(Math.ceil(wait / 1000));
  const keyCount = saved.partitions
    .slice(1)
    .reduce((sum, { committed }) => sum + countKeys(committed), 0);
  const time = new Date(saved.savedAtMs).toISOString();
  const text = `The backup is from cluster ${saved.clusterId} at ${time}. Keys: ${keyCount}.`;
  const report = [
    text,
    'The restore stops all nodes, and discards every later change, even if the cluster is healthy.',
    "The backup's own locks continue with their remaining time, and new tokens.",
    waitText === ''
      ? recoveryNotice
      : `The restore waits ${waitText} for the locks that the backup lacks.`,
    ...(draft.has(`${jobFolder}/restored`)
      ? ['Warning: the previous restore has already succeeded; this is another one.']
      : []),
    ...describeUserChanges(draft, saved, config),
  ];
  return {
    backup: fs.readFileSync(file),
    origin: { cluster: saved.clusterId, description: text },
    wait: waitText,
    tokensAbove: floor ?? '',
    report,
  };
}

/**
 * Either side may be outdated: the backup has every ACL SETUSER, and the folder every later edit.
 */
function describeUserChanges(
  draft: Draft,
  { partitions: [meta] }: Backup,
  config: Config,
): readonly string[] {
  const users = findUsers(draft, config);
  if (users === undefined || meta === undefined) return ["Warning: the backup's users come back."];
  const current = { ...currentUsers(draft, users), peers: [] };
  const target = { current, history: current, userRules: describeUsers(users.first) };
  users.follow(meta.committed);
  const summaries = userChanges(target, describeUsers(users.all)).map(({ summary }) => summary);
  if (summaries.length === 0) return [];
  return [
    `Warning: the folder's users replace the backup's, which will ${summaries.join(', ')}.`,
    'If that would undo an ACL SETUSER or ACL DELUSER, edit the users, and repeat this command.',
  ];
}

/** An earlier job must not run with installers that have changed since. */
export function removeRestoreJob(draft: Draft): void {
  if (!draft.has(`${jobFolder}/plan.env`)) return;
  if (!draft.has(`${jobFolder}/restored`))
    writeError(
      'warning: discarding an unfinished restore; nodes that it has emptied need another --restore',
    );
  draft.remove(jobFolder);
}

interface Machines {
  readonly members: readonly Member[];
  /** The hosts that the cluster no longer uses. */
  readonly lostHosts: readonly string[];
  readonly config: Config;
}

/** Adds to the installers' folders, which the draft must already have. */
export async function writeRestoreJob(
  draft: Draft,
  { backup, origin, wait, tokensAbove }: RestoreJob,
  { members, lostHosts, config }: Machines,
): Promise<void> {
  for (const member of members) {
    const folder = folderOf(member);
    draft.write(`${folder}/restore-node.sh`, readScript('restore-node.sh'));
    if (member !== members[0]) continue;
    draft.write(`${folder}/restore.backup`, backup);
    const aclfile = quoteForShell(findName(config.text('aclfile')) ?? config.text('aclfile'));
    draft.edit(
      `${folder}/node.env`,
      (text) =>
        `${text}is_first=true\nwait=${wait}\naclfile=${aclfile}\ntokens_above=${tokensAbove}\n`,
    );
  }
  const nodes = members.map(({ id, host }) => `${id}=${host}`).join(' ');
  const { working, predecessors } = await askClusters(draft);
  const ports = [config.number('tls-port'), config.number('port')].filter((port) => port !== 0);
  const lost = lostHosts.flatMap((host) => ports.map((port) => ({ host, port })));
  const plan: Plan = { backup: origin, working: [...working.keys()], members: [...members], lost };
  draft.write(planFile, `${JSON.stringify(plan, null, 2)}\n`);
  // An unfinished job may have emptied the nodes, and then only its list names their cluster.
  if (draft.has(`${jobFolder}/restored`)) draft.write(replacesFile, '');
  addReplaced(draft, predecessors);
  const program = resolve(packageFolder, 'bin/fencepost.js');
  const variables = { nodes, job: randomUUID(), runtime: process.execPath, program };
  const lines = Object.entries(variables).map(
    ([name, value]) => `${name}=${quoteForShell(value)}\n`,
  );
  draft.write(`${jobFolder}/plan.env`, lines.join(''));
  draft.write(`${jobFolder}/restore.sh`, readScript('restore.sh'));
}
