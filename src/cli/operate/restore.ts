import fs from 'node:fs';
import { FencepostError } from '../../base/errors.ts';
import { recoveryNotice } from '../../base/recovery-text.ts';
import { clusterSettings } from '../../config/config.ts';
import { refuseMisspeltSettings } from '../../config/misspelt-variables.ts';
import { checkRestore, readBackup, restore } from '../../recovery/restore.ts';
import { createUsers } from '../../server/users.ts';
import { ownSettings, type Texts } from '../connection-options.ts';
import type { Output } from '../output.ts';
import { checkVolume } from './image-volume.ts';
import { countDown } from './lease-wait.ts';

/**
 * `fencepost restore FILE`: creates a data folder from a backup, or from the data folder of a
 * stopped node.
 */
export async function restoreBackup(
  source: string,
  { flags, waitMs }: { readonly flags: Texts; readonly waitMs: number | undefined },
  output: Output,
): Promise<void> {
  const readFile = (file: string): Buffer => fs.readFileSync(file);
  refuseMisspeltSettings(process.env);
  const config = ownSettings(flags);
  const { nodeId, peers } = clusterSettings(config, readFile);
  // Several nodes with a restored folder would be separate clusters that grant the same locks.
  const first = peers.size === 0 ? 0 : Math.min(...peers.keys());
  if (nodeId !== first) {
    const what = first === 0 ? '--node-id requires --peers' : `--node-id must be ${first}`;
    const reason = 'only the first node in --peers is restored, and the others copy its data';
    throw new FencepostError('BAD_OPTION', `${what}: ${reason}`);
  }
  const folder = config.text('dir');
  checkVolume(folder, process.env);
  const saved = await readBackup(source);
  const options = {
    folder,
    partitionCount: config.number('partitions'),
    tokensAbove: config.number('tokens-above'),
    tokensFollowClock: config.text('tokens-above') !== '0',
    hasWaited: waitMs !== undefined,
    peers,
    nodeId: nodeId || 1,
    // Only the flag counts, because a file in the configuration may be older than the backup.
    users: flags.aclfile ? createUsers(config).first : undefined,
    replaces: flags.replaces === undefined ? undefined : parsePredecessors(flags.replaces),
  };
  const print = (line: string): void => output.print({}, line);
  checkRestore(saved, options);
  // The wait comes first, so that an interrupted restore leaves no data that could start too early.
  await countDown(waitMs ?? 0, print);
  const tokensAbove = await restore(saved, options);
  print(`restored ${source} to ${folder}; new tokens start above ${tokensAbove}`);
  if (waitMs === undefined) print(recoveryNotice);
}

/** @throws FencepostError `BAD_OPTION` */
export function parsePredecessors(list: string): readonly string[] {
  const items = list.split(',').filter((item) => item !== '');
  const invalid = items.find((item) => !/^[0-9a-f]{32}@[!-~]{1,255}:\d{1,5}$/.test(item));
  if (invalid === undefined) return items;
  const expected = 'expected CLUSTER@HOST:PORT, with a cluster ID and a peer address';
  throw new FencepostError('BAD_OPTION', `invalid --replaces "${invalid}": ${expected}`);
}
