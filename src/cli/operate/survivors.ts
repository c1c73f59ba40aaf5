import fs from 'node:fs';
import { FencepostError, messageOf } from '../../base/errors.ts';
import { quoteForShell } from '../../base/shell-quoting.ts';
import { ClusterDownError, ReplyError } from '../../client/errors.ts';
import { type ClientOptions, readSettings } from '../../client/options/settings.ts';
import { isMistake } from '../../client/routing/failures.ts';
import { SYNTAX_ERROR } from '../../commands/arguments.ts';
import { clusterStatusOf } from '../../inspection/cluster-status.ts';
import { DIVERGED } from '../../recovery/backup.ts';
import { verifyBackup } from '../../recovery/restore.ts';
import {
  type Combination,
  combine,
  isAhead,
  readSurvivor,
  type Survivor,
} from '../../recovery/survivors.ts';
import { type Candidate, type Choice, chooseNode, closeAfter } from '../choose-node.ts';
import { withLoginHint, writeError } from '../exit-codes.ts';
import type { Output } from '../output.ts';
import { download, pieceMsDefault, restoreAdvice, saveBackup } from './backup.ts';
import { describeKept } from './keep-backup.ts';

/** Most of the listed machines are expected to be silent. */
const connectMsDefault = 10_000;

const folderAdvice =
  'run "fencepost backup node.backup --from-folder /var/lib/fencepost" on its machine ' +
  '(docs/operate/recover.md#a-majority-is-lost-for-good)';

interface LeftOut {
  readonly address: string;
  readonly reason: string;
  readonly mayBeNewer: boolean;
}

/**
 * `fencepost backup FILE --from-survivors`: saves the most recent data, even without a majority.
 */
export async function backUpSurvivors(
  file: string,
  options: ClientOptions,
  output: Output,
): Promise<void> {
  const { addresses, loginOf, timeoutMs } = readSettings(options, 'fencepost-backup');
  // All attempts to connect end first, because a node doesn't keep an unread backup for long.
  const nodes = await Promise.all(
    [...new Set(addresses)].map(async (address) => {
      const node = { address, login: loginOf(address) };
      return { ...node, ...(await chooseNode([node], timeoutMs ?? connectMsDefault)) };
    }),
  );
  try {
    await save(file, await Promise.all(nodes.map((node) => ask(node, timeoutMs))), output);
  } finally {
    for (const { chosen } of nodes) chosen?.connection.close();
  }
}

async function save(file: string, results: (Survivor | LeftOut)[], output: Output): Promise<void> {
  const survivors = results.filter((result) => 'header' in result);
  const leftOut = results.filter((result) => 'reason' in result);
  for (const { address, reason } of leftOut) writeError(`no data from ${address}: ${reason}`);
  if (survivors.length === 0) {
    const advice = `start the surviving nodes, or stop one, and ${folderAdvice}`;
    throw new FencepostError('NO_REPLY', `no node has provided its data; ${advice}`);
  }
  const combination = combine(survivors);
  const { pieces, isComplete, createdAtMs, sources } = combination;
  const newer = leftOut.filter(({ mayBeNewer }) => mayBeNewer).map(({ address }) => address);
  if (newer.length > 0 && !isComplete) {
    const others = quoteForShell(survivors.map(({ address }) => address).join());
    throw new FencepostError(
      'NO_REPLY',
      `saved nothing, because ${newer.join(' and ')} may have newer data. To save such a node's ` +
        `data, stop it, and ${folderAdvice}. To save the others' data, name only --node ${others}`,
    );
  }
  const earlier = await findEarlier(file);
  if (earlier !== undefined && !isComplete && isAhead(earlier, survivors)) {
    const advice = 'restore that file, or choose another name';
    throw new FencepostError(
      'BAD_OPTION',
      `${file} is more recent than these nodes' data; ${advice}`,
    );
  }
  const kept = await saveBackup(file, pieces);
  const report = describe(survivors, combination);
  if (file === '-') return void process.stderr.write(`${report}\n`);
  const { size: bytes } = fs.statSync(file);
  const time = new Date(createdAtMs).toISOString();
  const advice = isComplete ? '' : restoreAdvice(file);
  output.print(
    { file, bytes, kept, complete: isComplete, time, sources, leftOut },
    `saved ${bytes} bytes to ${file}${describeKept(kept)}\n${report}${advice}`,
  );
}

async function ask(node: Candidate & Choice, timeoutMs?: number): Promise<Survivor | LeftOut> {
  const { address, login, chosen, failures } = node;
  try {
    if (chosen === undefined) throw failures[0]?.failure;
    const pieces = download(chosen, timeoutMs ?? pieceMsDefault, 'STALE');
    return await readSurvivor(address, pieces);
  } catch (failure) {
    const hasAnswered = chosen !== undefined || failure instanceof ReplyError || isMistake(failure);
    // An empty node may reject the login only because it has no users.
    const accepted = chosen ? login : { ...login, username: undefined, password: undefined };
    if (hasAnswered && (await isEmpty({ address, login: accepted })))
      return { address, reason: "it hasn't received a cluster's data", mayBeNewer: false };
    const mayBeNewer = hasAnswered && messageOf(failure) !== DIVERGED.text;
    return { address, reason: reasonOf(failure), mayBeNewer };
  }
}

/** Only a node without a cluster has no status. A replica without data knows no voters. */
async function isEmpty(node: Candidate): Promise<boolean> {
  const connection = (await chooseNode([node], connectMsDefault)).chosen?.connection;
  if (connection === undefined) return false;
  const timer = closeAfter(connection, connectMsDefault);
  try {
    const { partitions } = clusterStatusOf(await connection.send(['FENCEPOST', 'STATUS']));
    return partitions.some(({ voters }) => voters === '');
  } catch (failure) {
    return failure instanceof ClusterDownError;
  } finally {
    clearTimeout(timer);
    connection.close();
  }
}

/** An interrupted restore may already have emptied the node that this file came from. */
async function findEarlier(file: string): Promise<Survivor | undefined> {
  try {
    if (!fs.statSync(file).isFile()) return undefined;
    await verifyBackup(file);
    const stream = fs.createReadStream(file);
    return await readSurvivor(file, stream.iterator()).finally(() => stream.destroy());
  } catch {
    return undefined;
  }
}

function reasonOf(failure: unknown): string {
  const isOld = failure instanceof ReplyError && failure.message === SYNTAX_ERROR.text;
  if (isOld) return 'its release lacks this option; stop the node, and install this release there';
  return withLoginHint(messageOf(failure));
}

function describe(survivors: readonly Survivor[], combination: Combination): string {
  const { isComplete, createdAtMs, sources } = combination;
  if (isComplete) return 'The cluster still has a majority, so nothing is missing.';
  const lines = survivors.map(({ address, header }) => {
    const count = sources.filter((source) => source === address).length;
    const share = count === sources.length ? 'used' : 'used for some partitions';
    const use = count === 0 ? 'not needed' : share;
    return `${address}: last changed at ${new Date(header.createdAtMs).toISOString()}, ${use}`;
  });
  const time = new Date(createdAtMs).toISOString();
  return [
    ...lines,
    'Locks and other changes that reached only the other nodes are missing.',
    `That includes every change after ${time}.`,
  ].join('\n');
}
