import { readFileSync } from 'node:fs';
import { isIP } from 'node:net';
import { FencepostError } from '../../base/errors.ts';
import { parseRedisUrl } from '../../client/redis-url.ts';
import { redisPort } from '../../client/settings.ts';
import { readPasswordFile } from '../../config/secret-files.ts';
import {
  type ClientFlags,
  callOptionsOf,
  listedNodes,
  readTlsFiles,
} from '../connection-options.ts';
import { exitCodes, writeError } from '../exit-codes.ts';
import { formatTable, type Output } from '../output.ts';
import { type CallOptions, sendCommand } from '../send-command.ts';
import {
  type Assessment,
  assess,
  type Finding,
  parseCommandStats,
  typedName,
  type Usage,
} from './command-usage.ts';

/**
 * `fencepost check`: reads the command statistics of a Redis server, and prints whether its clients
 * can switch to Fencepost. Apart from the login, it sends only `INFO commandstats`.
 *
 * @returns the exit code
 * @throws FencepostError if the URL or an option is invalid
 */
export async function check(
  url: string | undefined,
  flags: ClientFlags,
  output: Output,
): Promise<number> {
  const connection = connectionOf(url, flags);
  let failure = '';
  const answer = await sendCommand(['INFO', 'commandstats'], {
    ...connection,
    writeError: (line) => {
      failure = explainFailure(line, connection.nodes[0]?.login.password ?? '');
    },
  });
  const usages = answer.ok ? parseCommandStats(String(answer.reply)) : [];
  const assessment = assess(usages);
  if (assessment.verdict === 'unknown') {
    const reason = answer.ok ? NO_WORK : failure;
    output.print({ ...assessment, notes: [], reason });
    writeError(`can't check: ${reason}`);
    return exitCodes.unchecked;
  }
  const notes = notesFor(usages);
  output.print({ ...assessment, notes }, formatReport(assessment, notes, output));
  return assessment.verdict === 'blocked' ? exitCodes.blocked : exitCodes.done;
}

const NO_WORK =
  'the statistics show no command that uses a key. Redis resets them at a restart and with ' +
  'CONFIG RESETSTAT. Let the application run, and check the server that it writes to';

/** Options override the URL. The statistics cover all databases, so the database is irrelevant. */
function connectionOf(argument: string | undefined, flags: ClientFlags): CallOptions {
  const [given, other] = [...listedNodes(flags), ...(argument === undefined ? [] : [argument])];
  if (other !== undefined || (given ?? flags.host ?? flags.port) === undefined) {
    throw new FencepostError(
      'BAD_OPTION',
      'check needs one server: give its URL, or --host and --port',
    );
  }
  const isUrl = argument !== undefined || given?.includes('://');
  const url = given === undefined ? undefined : parseRedisUrl(isUrl ? given : `redis://${given}`);
  const {
    host = url?.host ?? '127.0.0.1',
    port = url?.port ?? redisPort,
    cacert,
    cert,
    key,
  } = flags;
  const needsTls =
    url?.usesTls || flags.tls || [cacert, cert, key].some((path) => path !== undefined);
  // Hosted services choose the database by the server name, which Node.js doesn't send by default.
  const serverName = isIP(host) === 0 && { servername: host };
  const options = {
    host,
    port,
    username: flags.user ?? url?.username,
    password: readPassword(flags) ?? url?.password ?? process.env.REDISCLI_AUTH,
    tls: needsTls ? { ...readTlsFiles({ cacert, cert, key }), ...serverName } : undefined,
  };
  return callOptionsOf(options, flags);
}

function readPassword({ requirepassFile: path }: ClientFlags): string | undefined {
  return path === undefined ? undefined : readPasswordFile(path, (file) => readFileSync(file));
}

/** A server that doesn't know AUTH quotes its arguments, or the beginning of them. */
function explainFailure(line: string, password: string): string {
  if (line.startsWith('NOAUTH')) {
    return 'Redis requires a password: use the URL, REDISCLI_AUTH or --requirepass-file';
  }
  const unquoted = line.replace(/, with args beginning with.*/s, '');
  const masked = password === '' ? unquoted : unquoted.replaceAll(password, '***');
  return line.startsWith('NOPERM') ? `${masked}. Log in as a user that may run INFO` : masked;
}

/** Returns what the statistics can't show. */
function notesFor(usages: readonly Usage[]): readonly string[] {
  const wasReset = usages.some(({ command, calls }) => command === 'config|resetstat' && calls > 0);
  return [
    wasReset
      ? 'CONFIG RESETSTAT has reset the statistics. They lack the commands that ran only before it.'
      : 'The statistics begin at the last restart or reset of Redis, and may lack rare commands.',
    'They cover all clients and scripts of this server, but not options, key sizes or run times.',
    'On Redis Cluster, each node has its own statistics: check every master.',
  ];
}

const sections = [
  ['missing', 'Missing in Fencepost'],
  ['unsafe', 'Warning: unsafe for locks in a cluster'],
  ['different', 'Different in Fencepost'],
  ['administrative', 'Administration, replication and monitoring (no blockers)'],
] as const;

function formatReport(assessment: Assessment, notes: readonly string[], output: Output): string {
  const tables = sections
    .filter(([group]) => assessment[group].length > 0)
    .map(([group, title]) => `${output.paint('bold', title)}\n${tableOf(assessment[group])}`);
  const isClear = assessment.verdict === 'can-switch' && assessment.unsafe.length === 0;
  const verdict = output.paint(isClear ? 'green' : 'yellow', verdictOf(assessment));
  return [...tables, `${notes.join('\n')}\n`, verdict].join('\n');
}

function tableOf(findings: readonly Finding[]): string {
  const rows = findings.map(({ command, calls, rejectedCalls, difference }) => [
    typedName(command),
    rejectedCalls === 0 ? calls : `${calls} (+${rejectedCalls} rejected)`,
    difference,
  ]);
  return formatTable(['COMMAND', 'CALLS', 'DIFFERENCE'], rows);
}

function verdictOf({ missing, unsafe, different, supported }: Assessment): string {
  const used = [...missing, ...unsafe, ...different, ...supported];
  const callCount = used.reduce((sum, { calls }) => sum + calls, 0);
  const inUse = `commands in use (${callCount} calls)`;
  if (missing.length > 0) {
    const advice = 'Clients that need them must stay on Redis.';
    return `Blocked: Fencepost lacks ${missing.length} of the ${used.length} ${inUse}. ${advice}`;
  }
  const condition = unsafe.length > 0 ? ', unless a lock counts subscribers' : '';
  return `You can switch${condition}: none of the ${used.length} ${inUse} is a blocker.`;
}
