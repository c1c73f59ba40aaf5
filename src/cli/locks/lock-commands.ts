import { type Command, InvalidArgumentError, Option } from 'commander';
import { FencepostError } from '../../base/errors.ts';
import { LockTimeoutError } from '../../client/errors.ts';
import { lockSorts } from '../../inspection/lock-details.ts';
import { quotedInputOption, readArgument, readName } from '../arguments.ts';
import {
  type ClientFlags,
  clientOptions,
  serverSuffixOf,
  withClientOptions,
} from '../connection-options.ts';
import { parseDuration, parsePeriod, parseSeconds, parseTtl, ttlMsDefault } from '../duration.ts';
import { exitCodes, reportFailure, writeUsageError } from '../exit-codes.ts';
import { Output } from '../output.ts';
import type { Action, LockOptions, Shell } from './action.ts';

type ActionName = keyof typeof import('./lock-actions.ts') | 'run' | 'force' | 'locks' | 'watch';

/**
 * Adds the commands for locks to the `fencepost` command or to its interactive shell.
 *
 * @param exit called with the exit code
 */
export function addLockCommands(
  program: Command,
  exit: (code: number) => void,
  shell?: Shell,
): void {
  const add = (name: ActionName, args: string, summary: string): Command => {
    const command = program.command(`${name} ${args}`).description(summary);
    command.configureOutput({ outputError: (text) => writeUsageError(withHint(name, text)) });
    return command.action(async () => {
      exit(await runAction(await loadAction(name, command.opts()), command, shell));
    });
  };
  // The shell remembers the owners.
  const owner = shell === undefined ? '<owner>' : '[owner]';
  program.commandsGroup('Hold a lock:');
  if (shell === undefined) {
    const run = add('run', '<name> <command...>', 'Run a command while holding a lock.')
      .usage('[options] <name> -- <command...>')
      .addOption(ttlOption())
      .addOption(holdOption())
      .addOption(holdLimitOption())
      .option(
        '--allow-daemons',
        'release the lock when the command exits, even if it has left processes running',
      );
    withModeOptions(run);
    const summary = 'exit with this code instead of 75 if others hold the lock';
    run.option('-E, --conflict-exit-code <code>', summary, parseExitCode);
  }
  withModeOptions(
    add('lock', '<name>', 'Acquire a lock, and print its owner and token.')
      .addOption(ttlOption())
      .option('--owner <owner>', 'use this owner instead of a random one'),
  );
  // A default could shorten the lock.
  add('extend', `<name> ${owner}`, 'Extend a lock.').addOption(
    ttlOption().default(undefined).makeOptionMandatory(),
  );
  add('unlock', `<name> ${owner}`, 'Release a lock.');
  program.commandsGroup('Find and free a lock:');
  const get = add(
    'get',
    '<name>',
    'Show who holds a lock, whether the holder is alive, and who is blocked.',
  );
  if (shell !== undefined) get.addOption(new Option('--table').hideHelp());
  add('locks', '[pattern]', 'List all locks, or those that match a pattern like `report:*`.')
    .option('--no-expiry', 'list only locks that never expire')
    .addOption(
      new Option(
        '--sort <order>',
        'sort the locks of all databases; `blocked` helps to find a stuck lock',
      ).choices(lockSorts),
    )
    .option('--count <n>', 'show this many locks of a sorted list instead of 50', parseCount);
  add('waiters', '<name>', 'List the clients that are waiting for a lock, in order.');
  add('history', '<name>', 'Show the latest events of a lock.');
  add('force', '[name]', 'Release a lock that another client holds.')
    .option(
      '--token <token>',
      'release the lock only if it still has this token; repeat it for copies in databases',
      addToken,
    )
    .option('--owner <owner>', 'release the lock only if this owner still holds it')
    .addOption(
      new Option(
        '--match <pattern>',
        'release all matching locks, after showing them and asking',
      ).conflicts(['token', 'owner']),
    )
    .option('--yes', 'release the matching locks without asking')
    .option('--reason <text>', 'record this reason in the history of the lock');
  add('watch', '[pattern]', 'Print the events of locks as they happen.');
  if (shell !== undefined) return;
  for (const command of program.commands) {
    withClientOptions(command).addOption(quotedInputOption());
  }
}

/** The options that `runAction` handles for all actions. */
interface CommandFlags {
  readonly quotedInput?: boolean;
  /** The value of `-w`, in milliseconds. */
  readonly w?: number;
  readonly conflictExitCode?: number;
}

/** Runs an action with the command's arguments and a new client, and returns its exit code. */
export async function runAction(action: Action, command: Command, shell?: Shell): Promise<number> {
  const flags = command.opts<LockOptions & ClientFlags & CommandFlags>();
  const isQuoted = shell?.isQuoted ?? flags.quotedInput === true;
  const args = readArguments(command.name(), command.args, isQuoted);
  const { owner, reason, match } = flags;
  const options = {
    ...flags,
    ...(flags.w !== undefined && { wait: flags.w }),
    ...(owner !== undefined && { owner: readArgument(owner, isQuoted) }),
    ...(match !== undefined && { match: readName(match, isQuoted) }),
    ...(reason !== undefined && { reason: readArgument(reason, isQuoted) }),
  };
  const { FencepostClient } = await import('../../client/client.ts');
  const common = shell ?? {
    connection: clientOptions(flags),
    isJson: flags.json === true,
    isQuoted,
    serverSuffix: serverSuffixOf(command),
  };
  const client = new FencepostClient(common.connection);
  const output = new Output(process.stdout, common.isJson);
  try {
    return await action({ ...common, client, output }, args, options);
  } catch (failure) {
    if (!(failure instanceof LockTimeoutError)) throw failure;
    if (!flags.quiet) reportFailure(failure);
    return flags.conflictExitCode ?? exitCodes.busy;
  } finally {
    // This also stops extending a lock, so it expires unless the user extends or releases it.
    await client.close();
  }
}

async function loadAction(name: ActionName, options: LockOptions): Promise<Action> {
  if (name === 'run') return (await import('../run/run.ts')).prepareRun(options);
  if (name === 'force') return (await import('./force.ts')).force;
  if (name === 'locks') return (await import('./lock-list.ts')).locks;
  if (name === 'watch') return (await import('./watch.ts')).watch;
  return (await import('./lock-actions.ts'))[name];
}

/** Explains a missing argument. */
function withHint(name: ActionName, text: string): string {
  return name === 'run' ? text.replace(/missing required argument \S+/, `$&: ${runUsage}`) : text;
}

const runUsage = 'write the name of one lock, then --, then the command';

/**
 * Returns the arguments of a command. `run $LOCK -- nice ls` may have no name at all, and would
 * otherwise take the lock `nice`.
 *
 * @throws FencepostError
 */
function readArguments(command: string, args: readonly string[], isQuoted: boolean): string[] {
  // Commander removes the separator.
  const separator = command === 'run' ? process.argv.indexOf('--') : -1;
  const nameCount = args.length - (process.argv.length - separator - 1);
  if (separator !== -1 && nameCount !== 1) throw new FencepostError('BAD_OPTION', runUsage);
  return args.map((arg, at) => {
    if (at === 0) return readName(arg, isQuoted);
    return command === 'run' ? arg : readArgument(arg, isQuoted);
  });
}

function ttlOption(): Option {
  const summary = 'the lock expires after this time unless it is extended';
  return new Option('--ttl <duration>', summary).argParser(parseTtl).default(ttlMsDefault, '30s');
}

function holdOption(): Option {
  const summary =
    'keep the lock for this long after acquiring it, even if the command ends earlier';
  return new Option('--hold-at-least <duration>', summary).argParser(parseDuration);
}

function holdLimitOption(): Option {
  const summary = 'stop the command, and fail, once it has held the lock for this long';
  return new Option('--hold-at-most <duration>', summary).argParser(parsePeriod);
}

/** Adds the options for acquiring a lock. The short ones are those of flock, except for `-q`. */
function withModeOptions(command: Command): void {
  command
    .option('--wait <duration>', 'how long to wait while others hold the lock', parseDuration, 0)
    .addOption(
      new Option('-w <seconds>', 'wait this many seconds for the lock, as flock does')
        .argParser(parseSeconds)
        .conflicts('wait'),
    )
    .addOption(
      new Option('-n, --nonblock', "don't wait for the lock, which is the default").conflicts([
        'wait',
        'w',
      ]),
    )
    .option('-s, --shared', 'share the lock with other clients that use this option')
    .addOption(
      new Option('-x, --exclusive', "don't share the lock, which is the default").conflicts([
        'shared',
        'limit',
      ]),
    )
    .addOption(
      new Option('--limit <n>', 'how many clients may hold the lock at the same time')
        .argParser(parseCount)
        .conflicts('shared'),
    )
    .addOption(
      new Option('-q, --quiet', 'print nothing if the lock is acquired or busy').conflicts('json'),
    );
}

function addToken(text: string, earlier: readonly number[] = []): readonly number[] {
  if (/^\d+$/.test(text) && Number.isSafeInteger(Number(text))) return [...earlier, Number(text)];
  throw new InvalidArgumentError('It must be a token, as `fencepost get` shows it.');
}

function parseExitCode(text: string): number {
  if (/^\d+$/.test(text) && Number(text) <= 255) return Number(text);
  throw new InvalidArgumentError('It must be a number from 0 to 255.');
}

function parseCount(text: string): number {
  if (/^[1-9]\d{0,8}$/.test(text)) return Number(text);
  throw new InvalidArgumentError('It must be a positive number.');
}
