import fs from 'node:fs';
import { FencepostError, messageOf } from '../../base/errors.ts';
import { ClusterDownError, ReplyError } from '../../client/errors.ts';
import { type ClientOptions, readSettings } from '../../client/settings.ts';
import { SYNTAX_ERROR } from '../../commands/arguments.ts';
import {
  type Combination,
  combine,
  isAhead,
  readSurvivor,
  type Survivor,
} from '../../recovery/survivors.ts';
import { type Candidate, chooseNode } from '../choose-node.ts';
import { withLoginHint, writeError } from '../exit-codes.ts';
import type { Output } from '../output.ts';
import { download, pieceMsDefault, restoreAdvice, saveBackup } from './backup.ts';

/** Most of the listed machines are expected to be silent. */
const connectMsDefault = 10_000;

/**
 * `fencepost backup FILE --from-survivors`: saves the most recent data, even without a majority.
 */
export async function backUpSurvivors(
  file: string,
  options: ClientOptions,
  output: Output,
): Promise<void> {
  const { addresses, loginOf, timeoutMs } = readSettings(options, 'fencepost-backup');
  const results = await Promise.all(
    addresses.map((address) =>
      fetchSurvivor({ address, login: loginOf(address) }, timeoutMs).catch((failure: unknown) => ({
        address,
        reason: reasonOf(failure),
      })),
    ),
  );
  const survivors = results.filter((result) => 'header' in result);
  const leftOut = results.filter((result) => 'reason' in result);
  for (const { address, reason } of leftOut) writeError(`no data from ${address}: ${reason}`);
  if (survivors.length === 0) {
    const advice =
      'start the surviving nodes, or stop one, and use ' +
      '"--from-folder /var/lib/fencepost" on its machine';
    throw new FencepostError('NO_REPLY', `no node has provided its data; ${advice}`);
  }
  const combination = combine(survivors);
  const { pieces, isComplete, createdAtMs, sources } = combination;
  const earlier = findEarlier(file);
  if (earlier !== undefined && !isComplete && isAhead(earlier, survivors)) {
    const advice = 'restore that file, or choose another name';
    throw new FencepostError(
      'BAD_OPTION',
      `${file} is more recent than these nodes' data; ${advice}`,
    );
  }
  await saveBackup(file, pieces);
  const report = describe(survivors, combination);
  if (file === '-') return void process.stderr.write(`${report}\n`);
  const bytes = pieces.reduce((total, piece) => total + piece.length, 0);
  const time = new Date(createdAtMs).toISOString();
  output.print(
    { file, bytes, complete: isComplete, time, sources, leftOut },
    `saved ${bytes} bytes to ${file}\n${report}${isComplete ? '' : restoreAdvice(file)}`,
  );
}

async function fetchSurvivor(node: Candidate, timeoutMs: number | undefined): Promise<Survivor> {
  const { chosen, failures } = await chooseNode([node], timeoutMs ?? connectMsDefault);
  if (chosen === undefined) throw failures[0]?.failure;
  const { address, connection } = chosen;
  try {
    const pieces: Buffer[] = [];
    for await (const piece of download(connection, timeoutMs ?? pieceMsDefault, 'STALE'))
      pieces.push(piece);
    return readSurvivor(address, Buffer.concat(pieces));
  } finally {
    connection.close();
  }
}

/** An interrupted restore may already have emptied the node that this file came from. */
function findEarlier(file: string): Survivor | undefined {
  try {
    return fs.statSync(file).isFile() ? readSurvivor(file, fs.readFileSync(file)) : undefined;
  } catch {
    return undefined;
  }
}

function reasonOf(failure: unknown): string {
  const isOld = failure instanceof ReplyError && failure.message === SYNTAX_ERROR.text;
  if (isOld) return 'its release lacks this option; stop the node, and install this release there';
  // The advice of an empty node, after the semicolon, is meant for a new cluster.
  if (failure instanceof ClusterDownError) return failure.message.replace(/;.*/, '');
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
