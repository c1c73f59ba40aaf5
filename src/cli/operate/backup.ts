import fs from 'node:fs';
import { open } from 'node:fs/promises';
import { pipeline } from 'node:stream/promises';
import { FencepostError } from '../../base/errors.ts';
import { quoteForShell } from '../../base/shell-quoting.ts';
import type { Connection } from '../../client/connection/connection.ts';
import { ClusterDownError, ReplyError } from '../../client/errors.ts';
import {
  type ClientOptions,
  readSettings as readClientSettings,
} from '../../client/options/settings.ts';
import { isMistake } from '../../client/routing/failures.ts';
import { describeUsers, userDb } from '../../commands/users/users.ts';
import { countHiddenValues, countKeys, readBackup, verifyBackup } from '../../recovery/restore.ts';
import { backUpStopped } from '../../recovery/stopped-node.ts';
import { diskError, nodeDisk, syncHandle } from '../../store/platform.ts';
import { publishDraft } from '../../store/replace-file.ts';
import { chooseNode, closeAfter, type NodeFailure } from '../choose-node.ts';
import { formatTable, type Output } from '../output.ts';
import { describeKept, keepOtherBackup } from './keep-backup.ts';

/**
 * `fencepost backup FILE`: copies the data of a running server to a file, or to the standard output
 * if the file is `-`.
 *
 * @param source the server, or the data folder of a stopped node
 */
export async function backup(
  file: string,
  source: ClientOptions | string,
  output: Output,
): Promise<void> {
  const pieces = typeof source === 'string' ? backUpStopped(source) : piecesFrom(source);
  let kept: string | undefined;
  try {
    kept = await saveBackup(file, pieces);
  } catch (failure) {
    if (failure instanceof ClusterDownError) failure.message += survivorsAdvice;
    throw failure;
  }
  if (file === '-') return;
  const { size: bytes } = fs.statSync(file);
  const note = typeof source === 'string' ? folderNote + restoreAdvice(file) : '';
  output.print(
    { file, bytes, kept },
    `saved ${bytes} bytes to ${file}${describeKept(kept)}${note}`,
  );
}

const folderNote =
  "\nThe backup's time is when this node last ran. " +
  "Changes that hadn't reached it are missing.";

export function restoreAdvice(file: string): string {
  return (
    `\nNext, run "fencepost cluster setup --restore ${quoteForShell(file)}" in the cluster's ` +
    'folder, with the addresses of the surviving and the new machines.'
  );
}

const survivorsAdvice = '; if most of the nodes are lost for good, add --from-survivors';

/**
 * Writes a backup. An incomplete copy never gets the final name.
 *
 * @returns the new name of the previous file, if that is a backup of another cluster
 */
export async function saveBackup(
  file: string,
  pieces: AsyncIterable<Buffer>,
): Promise<string | undefined> {
  const draft = `${file}.incomplete`;
  try {
    if (file === '-') return void (await pipeline(pieces, process.stdout, { end: false }));
    // Other users must not be able to read the clients' data.
    const target = await open(draft, 'w', 0o600);
    try {
      for await (const piece of pieces) await target.appendFile(piece);
      await syncHandle(target);
    } finally {
      await target.close();
    }
    await verifyBackup(draft);
    const kept = await keepOtherBackup({ file, draft });
    publishDraft(nodeDisk, { file, draft });
    return kept;
  } catch (failure) {
    if (file !== '-') fs.rmSync(draft, { force: true });
    throw failure instanceof ReplyError ? failure : diskError(failure, `writing ${file}`);
  }
}

/** The time for each piece, so it doesn't limit the size. The first one waits for checkpoints. */
export const pieceMsDefault = 60_000;

/** Requests a backup from the first node that can provide it. */
async function* piecesFrom(options: ClientOptions): AsyncGenerator<Buffer> {
  const settings = readClientSettings(options, 'fencepost-backup');
  const { addresses, loginOf, timeoutMs = pieceMsDefault } = settings;
  const nodes = addresses.map((address) => ({ address, login: loginOf(address) }));
  const failures: NodeFailure[] = [];
  for (;;) {
    const left = nodes.filter((node) => !failures.some(({ address }) => address === node.address));
    if (left.length === 0) throw clearestOf(failures);
    const choice = await chooseNode(left, timeoutMs);
    failures.push(...choice.failures);
    // Even a rejected login needn't cost a backup, because that node may have outdated users.
    if (choice.chosen === undefined) continue;
    const { address, connection } = choice.chosen;
    let hasBegun = false;
    try {
      for await (const piece of download(choice.chosen, timeoutMs)) {
        hasBegun = true;
        yield piece;
      }
      return;
    } catch (failure) {
      if (hasBegun) throw failure;
      failures.push({ address, failure });
    } finally {
      connection.close();
    }
  }
}

export async function* download(
  { address, connection }: { readonly address: string; readonly connection: Connection },
  timeoutMs: number,
  ...options: readonly string[]
): AsyncGenerator<Buffer> {
  for (let words = options; ; words = ['NEXT']) {
    const timer = closeAfter(connection, timeoutMs);
    const request = connection.sendForBytes(['FENCEPOST', 'BACKUP', ...words]);
    const piece = await request
      .catch((failure: unknown) => Promise.reject(clearestOf([{ address, failure }])))
      .finally(() => clearTimeout(timer));
    if (!(piece instanceof Buffer)) return;
    yield piece;
  }
}

/** A refusal or a mistake in the settings explains more than that another node is down. */
function clearestOf(failures: readonly NodeFailure[]): unknown {
  const explained = failures.findLast(
    ({ failure }) => failure instanceof ReplyError || isMistake(failure),
  );
  if (explained !== undefined) return explained.failure;
  const [first] = failures;
  if (first?.failure instanceof FencepostError) return first.failure;
  return new FencepostError('NO_REPLY', `no reply from ${first?.address}`, first?.failure);
}

/** `fencepost backup --check FILE`: verifies a backup and shows what it contains. */
export async function checkBackup(file: string, output: Output): Promise<void> {
  const { clusterId, createdAtMs, partitions } = await readBackup(file);
  const rows = partitions.slice(1).map(({ committed }, at) => {
    const keys = countKeys(committed);
    const values = countHiddenValues(committed);
    return { partition: at + 1, lastToken: committed.lastToken, keys, values };
  });
  const scripts = partitions[0]?.committed.scripts.size ?? 0;
  const time = createdAtMs === undefined ? undefined : new Date(createdAtMs).toISOString();
  const table = formatTable(
    ['PARTITION', 'LAST TOKEN', 'KEYS', 'KFENCE AND KWRITE'],
    rows.map(({ partition, lastToken, keys, values }) => [partition, lastToken, keys, values]),
  );
  const source = `cluster ${clusterId}${time === undefined ? '' : `, ${time}`}`;
  output.print(
    { cluster: clusterId, time, scripts, partitions: rows },
    `${source}, ${scripts} scripts\n\n${table.trimEnd()}`,
  );
}

/** `fencepost backup --users FILE`: prints the stored users, which lack `requirepass`. */
export async function printUsers(file: string): Promise<void> {
  const stored = (await readBackup(file)).partitions[0]?.committed.list(userDb) ?? [];
  const users = new Map([...stored].map(({ key, value }) => [key, JSON.parse(value)]));
  for (const line of describeUsers(users)) process.stdout.write(`${line}\n`, 'latin1');
}
