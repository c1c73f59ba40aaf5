import { FencepostError } from '../../base/errors.ts';
import { limits } from '../../base/limits.ts';
import { type ClientFlags, listedNodes } from '../connection-options.ts';
import { exitCodes, writeError } from '../exit-codes.ts';
import { formatTable, type Output } from '../output.ts';
import { type Assessment, assess, type Finding, typedName, usagesOf } from './command-usage.ts';
import { caveatsOf, findGap, notesOf } from './evidence.ts';
import { describeOtherUse, type OtherUse, otherUsesOf } from './other-uses.ts';
import {
  askInfo,
  askMasters,
  databasesOf,
  type Info,
  isClusterNode,
  RedisFailure,
  type RedisServer,
  redisServerOf,
} from './redis-servers.ts';

interface Report extends Assessment {
  /** The databases that have keys, but that Fencepost lacks. */
  readonly missingDatabases: readonly number[];
  readonly otherUses: readonly OtherUse[];
  /** The reasons to check again later. The notes include them. */
  readonly caveats: readonly string[];
  readonly notes: readonly string[];
}

/**
 * `fencepost check`: reads the command statistics of a Redis server, and prints whether its clients
 * can switch to Fencepost. Apart from the login, it sends only `INFO` and, to Redis Cluster,
 * `CLUSTER SLOTS` and `CLUSTER NODES`.
 *
 * @returns the exit code
 * @throws FencepostError if the URL or an option is invalid
 */
export async function check(
  url: string | undefined,
  flags: ClientFlags,
  output: Output,
): Promise<number> {
  const { infos, gap } = await survey(serverOf(url, flags));
  const databases = new Set(infos.flatMap(databasesOf).map(({ database }) => database));
  const missingDatabases = [...databases].filter((database) => database >= limits.databaseCount);
  const assessment = {
    ...assess(usagesOf(infos)),
    otherUses: otherUsesOf(infos),
    missingDatabases,
  };
  if (missingDatabases.length > 0) assessment.verdict = 'blocked';
  // Partial statistics can prove a blocker, but not that there is none.
  if (assessment.verdict === 'unknown' || (gap !== undefined && assessment.verdict !== 'blocked')) {
    const reason = gap ?? NO_WORK;
    output.print({ ...assessment, verdict: 'unknown', caveats: [], notes: [], reason });
    writeError(`can't check: ${reason}`);
    return exitCodes.unchecked;
  }
  const caveats = gap === undefined ? caveatsOf(infos) : [`There may be more blockers: ${gap}.`];
  const report = { ...assessment, caveats, notes: [...caveats, ...notesOf(infos)] };
  output.print(report, formatReport(report, output));
  return assessment.verdict === 'blocked' ? exitCodes.blocked : exitCodes.done;
}

const NO_WORK =
  'the statistics show no command that uses a key. Redis resets them at a restart and with ' +
  'CONFIG RESETSTAT. Let the application run, and check the server that it writes to';

/** The statistics cover all databases, so the database is irrelevant. */
function serverOf(argument: string | undefined, flags: ClientFlags): RedisServer {
  const [given, other] = [...listedNodes(flags), ...(argument === undefined ? [] : [argument])];
  if (other !== undefined || (given ?? flags.host ?? flags.port) === undefined) {
    throw new FencepostError(
      'BAD_OPTION',
      'check needs one server: give its URL, or --host and --port',
    );
  }
  return redisServerOf(given, flags);
}

/** Returns the INFO of a server or of all masters of its cluster, and why that isn't enough. */
async function survey(
  server: RedisServer,
): Promise<{ readonly infos: readonly Info[]; readonly gap: string | undefined }> {
  let infos: readonly Info[] = [];
  try {
    const info = await askInfo(server);
    infos = [info];
    if (isClusterNode(info)) {
      infos = await Promise.all((await askMasters(server, info)).map(askInfo));
    }
    return { infos, gap: infos.map(findGap).find((gap) => gap !== undefined) };
  } catch (failure) {
    if (!(failure instanceof RedisFailure)) throw failure;
    const context = infos.length === 0 ? '' : 'not every master of Redis Cluster can be read: ';
    return { infos, gap: context + failure.message };
  }
}

const sections = [
  ['missing', 'Missing in Fencepost'],
  ['unsafe', 'Warning: unsafe for locks in a cluster'],
  ['needsCluster', 'Warning: needs a cluster'],
  ['lasting', 'Warning: state that outlives a lock. Copy it with fencepost import'],
  ['different', 'Different in Fencepost'],
  ['administrative', 'Administration, replication and monitoring (no blockers)'],
] as const;

function formatReport(report: Report, output: Output): string {
  const tables = sections
    .filter(([group]) => report[group].length > 0)
    .map(([group, title]) => `${output.paint('bold', title)}\n${tableOf(report[group])}`);
  const { unsafe, needsCluster, lasting, otherUses, caveats, notes } = report;
  const isClear =
    report.verdict !== 'blocked' &&
    [unsafe, needsCluster, lasting, otherUses, caveats].every(({ length }) => length === 0);
  const verdict = output.paint(isClear ? 'green' : 'yellow', verdictOf(report));
  const advice =
    'Changing only the address in a rolling deployment is unsafe: see docs/use/migrate.md.';
  return [
    ...tables,
    ...otherUses.map(describeOtherUse),
    `${[...notes, advice].join('\n')}\n`,
    verdict,
  ].join('\n');
}

function tableOf(findings: readonly Finding[]): string {
  const rows = findings.map(({ command, calls, rejectedCalls, difference }) => [
    typedName(command),
    rejectedCalls === 0 ? calls : `${calls} (+${rejectedCalls} rejected)`,
    difference,
  ]);
  return formatTable(['COMMAND', 'CALLS', 'DIFFERENCE'], rows);
}

function verdictOf(report: Report): string {
  const { missing, unsafe, needsCluster, lasting, otherUses, different, supported, caveats } =
    report;
  const used = [...missing, ...unsafe, ...needsCluster, ...different, ...supported];
  const callCount = used.reduce((sum, { calls }) => sum + calls, 0);
  const inUse = `commands in use (${callCount} calls)`;
  const blockers: string[] = [];
  if (missing.length > 0) {
    const advice = 'Clients that need them must stay on Redis.';
    blockers.push(`Fencepost lacks ${missing.length} of the ${used.length} ${inUse}. ${advice}`);
  }
  if (report.missingDatabases.length > 0) {
    const names = report.missingDatabases.map((database) => `db${database}`).join(', ');
    const lack = `Fencepost has only the databases 0 to ${limits.databaseCount - 1}`;
    blockers.push(`Redis has keys in ${names}, but ${lack}. Give their clients one of those.`);
  }
  if (blockers.length > 0) return blockers.map((text) => `Blocked: ${text}`).join('\n');
  const conditions = [
    needsCluster.length > 0 ? ', provided that you run a cluster' : '',
    lasting.length > 0 ? ', provided that you import your counters' : '',
    unsafe.length > 0 ? ', unless a lock counts subscribers' : '',
    otherUses.length > 0 ? ', if you move only the locks' : '',
  ].join('');
  const finding = `${conditions}: none of the ${used.length} ${inUse} is a blocker.`;
  if (caveats.length === 0) return `You can switch${finding}`;
  return `No blocker so far${finding} Check again after your rare jobs have run.`;
}
