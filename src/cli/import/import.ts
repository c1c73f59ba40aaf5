import { FencepostError } from '../../base/errors.ts';
import { readArgument } from '../arguments.ts';
import { clientOptions } from '../connection-options.ts';
import { exitCodes, reportFailure, writeError } from '../exit-codes.ts';
import {
  addressOf,
  databasesOf,
  parseRedisAddress,
  RedisFailure,
  redisServerOf,
} from '../operate/redis-servers.ts';
import { Output } from '../output.ts';
import type { ImportFlags } from './import-command.ts';
import { confirmMasters, listMasters, type Master } from './masters.ts';
import { Report } from './report.ts';
import { Source } from './source.ts';
import { Target } from './target.ts';

interface Job {
  readonly patterns: readonly string[];
  /** The database in Redis. */
  readonly database: number;
  readonly target: Target;
  readonly report: Report;
}

const recordsWarning =
  "Warning: Fencepost's user may not record the imported keys, so a later import can bring back " +
  'keys that were deleted or lowered. Allow it KREAD, KWRITE and PEXPIRETIME, and end its key ' +
  'patterns with *.';

/**
 * `fencepost import`: copies the matching keys of Redis, which it only reads. It can be interrupted
 * and repeated at any time; `merge-script.ts` has the rules for keys that already exist.
 *
 * @returns the exit code
 * @throws FencepostError if the URL or an option is invalid
 */
export async function importKeys(url: string, flags: ImportFlags): Promise<number> {
  const patterns = [...new Set(flags.match.map((pattern) => readArgument(pattern)))];
  if (patterns.includes('')) throw new FencepostError('BAD_OPTION', '--match is empty');
  const given = redisServerOf(url, {
    user: flags.sourceUser,
    requirepassFile: flags.sourcePasswordFile,
    cacert: flags.sourceCacert,
    cert: flags.sourceCert,
    key: flags.sourceKey,
    timeout: flags.timeout ?? '30s',
  });
  const { database = 0 } = parseRedisAddress(url);
  const isDryRun = flags.dryRun === true;
  const target = new Target(clientOptions(flags), database, isDryRun);
  const output = new Output(process.stdout, flags.json === true);
  const report = new Report(output, { isDryRun, database: target.database });
  try {
    const masters = await listMasters(given);
    await target.confirmFencepost();
    noteOtherDatabases(masters, database, report);
    const unmatched = new Set(patterns);
    for (const master of masters) {
      const matched = await copyFrom(master, { patterns, database, target, report });
      for (const pattern of matched) unmatched.delete(pattern);
    }
    if (target.lacksRecords) report.note(recordsWarning);
    await confirmMasters(masters);
    return report.finish([...unmatched]) ? exitCodes.done : exitCodes.incomplete;
  } catch (failure) {
    report.abort();
    if (!(failure instanceof RedisFailure)) return reportFailure(failure);
    writeError(`can't import from Redis: ${failure.message}`);
    return failure.exitCode;
  } finally {
    target.close();
  }
}

function noteOtherDatabases(masters: readonly Master[], database: number, report: Report): void {
  const all = masters.flatMap(({ info }) => databasesOf(info).map((each) => each.database));
  const others = [...new Set(all)].filter((each) => each !== database);
  if (others.length === 0) return;
  const advice = `To import one, end the URL with its number, such as /${others[0]}.`;
  report.note(`Other databases of Redis have keys too: ${others.join(', ')}. ${advice}`);
}

/** @returns the patterns that have matched a key */
async function copyFrom({ server, info }: Master, job: Job): Promise<ReadonlySet<string>> {
  const { patterns, database, target, report } = job;
  const keyCount = databasesOf(info).find((each) => each.database === database)?.keys ?? 0;
  report.showProgress(
    `scanning ${keyCount} key(s) in database ${database} of ${addressOf(server)}`,
  );
  const source = new Source({ ...server, login: { ...server.login, database } }, info);
  try {
    for await (const group of source.read(patterns)) {
      await Promise.all(
        group.map(async (found) => {
          if (found.kind !== 'copy') report.add(found);
          else report.add(await target.write(found), found);
        }),
      );
      report.showCounts();
    }
    return source.matched;
  } finally {
    source.close();
  }
}
