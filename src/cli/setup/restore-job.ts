import fs from 'node:fs';
import { resolve } from 'node:path';
import type { Config } from '../../config/config.ts';
import { findLongestLease } from '../../recovery/longest-lease.ts';
import { countKeys, readBackup } from '../../recovery/restore.ts';
import { describeSuggestion, formatSeconds } from '../operate/lease-wait.ts';
import { type Draft, refusal } from './draft.ts';
import { folderOf, readScript } from './installers.ts';
import { type Member, withPort } from './members.ts';
import { findName, shellWord } from './settings.ts';
import type { SetupFlags } from './setup-command.ts';

/* `cluster setup --restore` prepares a restore, which `deploy/restore.sh` then performs. */

const jobFolder = 'restore-job';

export const restoreCommand = `sh ${jobFolder}/restore.sh`;

export interface RestoreJob {
  readonly backup: Buffer;
  readonly wait: string;
  /** Describes the backup and the wait. */
  readonly report: readonly string[];
}

/** @throws FencepostError if the backup is unusable, or the time to wait is missing */
export async function findRestoreJob(
  draft: Draft,
  { restore, wait }: SetupFlags,
): Promise<RestoreJob | undefined> {
  if (restore === undefined) {
    if (wait !== undefined) throw refusal('--wait needs --restore');
    return undefined;
  }
  const file = resolve(draft.folder, restore);
  if (fs.statSync(file, { throwIfNoEntry: false })?.isDirectory()) {
    throw refusal(
      '--restore needs a file; make one with "fencepost backup FILE --from-folder FOLDER"',
    );
  }
  const saved = await readBackup(file);
  const longest = findLongestLease(saved);
  if (wait === undefined) {
    const reason = 'workers may still hold locks that the backup lacks';
    throw refusal(
      `${reason}, so add --wait with the longest TTL that your programs use; ` +
        `${describeSuggestion(longest)}`,
    );
  }
  const seconds = Math.ceil(wait / 1000);
  const keyCount = saved.partitions
    .slice(1)
    .reduce((sum, { committed }) => sum + countKeys(committed), 0);
  const time = new Date(saved.savedAtMs).toISOString();
  const report = [
    `The backup is from cluster ${saved.clusterId} at ${time}. Keys: ${keyCount}.`,
    `The restore stops all nodes, and waits ${formatSeconds(seconds)} for the old leases.`,
    ...(seconds < (longest?.seconds ?? 0) ? [`Warning: ${describeSuggestion(longest)}.`] : []),
  ];
  return { backup: fs.readFileSync(file), wait: formatSeconds(seconds), report };
}

/** An earlier job must not run with installers that have changed since. */
export function removeRestoreJob(draft: Draft): void {
  if (draft.has(`${jobFolder}/plan.env`)) draft.remove(jobFolder);
}

interface Machines {
  readonly members: readonly Member[];
  /** The hosts that the cluster no longer uses. */
  readonly lostHosts: readonly string[];
  readonly config: Config;
}

/** Adds to the installers' folders, which the draft must already have. */
export function writeRestoreJob(
  draft: Draft,
  { backup, wait }: RestoreJob,
  { members, lostHosts, config }: Machines,
): void {
  for (const member of members) {
    const folder = folderOf(member);
    draft.write(`${folder}/restore-node.sh`, readScript('restore-node.sh'));
    if (member !== members[0]) continue;
    draft.write(`${folder}/restore.backup`, backup);
    const aclfile = shellWord(findName(config.text('aclfile')) ?? config.text('aclfile'));
    draft.edit(`${folder}/node.env`, (text) => `${text}wait=${wait}\naclfile=${aclfile}\n`);
  }
  const nodes = members.map(({ id, host }) => `${id}=${host}`).join(' ');
  const former = lostHosts.map((host) => withPort(host, config.number('http-port'))).join(' ');
  draft.write(`${jobFolder}/plan.env`, `nodes=${shellWord(nodes)}\nformer=${shellWord(former)}\n`);
  draft.write(`${jobFolder}/restore.sh`, readScript('restore.sh'));
}
