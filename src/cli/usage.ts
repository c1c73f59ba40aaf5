import { type Command, CommanderError } from 'commander';
import { FencepostError } from '../base/errors.ts';
import {
  type Argument,
  findOption,
  findSubcommand,
  flagOf,
  isOption,
  redisFlags,
  splitArguments,
} from './command-words.ts';
import { serverFlags } from './connection-options.ts';
import { refuseLostValues } from './option-values.ts';
import { asksForHelp } from './redis-options.ts';

/*
 * Explains an argument that is in the wrong place, or that has another name here. Commander would
 * only call it unknown. Commander still reports everything else, such as a typing error.
 */

/**
 * The words of other tools, and the commands that do the same here. They are only suggested: a word
 * such as `release` can mean two commands, and scripts shouldn't depend on a guess.
 */
const likelyWords: readonly (readonly [words: string, ...commands: string[]])[] = [
  ['status info health', 'cluster status', 'get NAME'],
  ['nodes members', 'cluster status'],
  ['list ls ps keys', 'locks'],
  ['show inspect describe who', 'get NAME'],
  ['acquire take', 'lock NAME'],
  ['release free', 'unlock NAME OWNER', 'force NAME'],
  ['rm del delete break kill', 'force NAME'],
  ['renew refresh', 'extend NAME OWNER'],
  ['exec flock', 'run NAME -- COMMAND'],
  ['log logs events', 'history NAME', 'watch'],
  ['tail monitor', 'watch'],
  ['start server', 'serve'],
  ['ping', 'call PING'],
  ['version', '--version'],
];

/**
 * Rejects the first argument for which there is better advice than "unknown".
 *
 * @throws FencepostError `BAD_OPTION`
 */
export function checkUsage(program: Command, args: readonly string[]): void {
  const problem = findCommandProblem(program, program, args);
  if (problem !== undefined) throw new FencepostError('BAD_OPTION', problem);
}

/**
 * Runs the command that the arguments select.
 *
 * @param given the arguments before redis-cli's options were moved and translated
 * @throws FencepostError `BAD_OPTION` if the command is one of the server, if an option is empty
 * or repeated, or if `-h` has shown the help but may have lost its host
 */
export async function runProgram(
  program: Command,
  { args, given }: { args: readonly string[]; given: readonly string[] },
): Promise<void> {
  await suggestCall(program, args[0] ?? '');
  for (const command of leavesOf(program)) refuseLostValues(command);
  hideShortHelp(program);
  try {
    await program.parseAsync(args, { from: 'user' });
  } catch (failure) {
    const showedHelp =
      failure instanceof CommanderError && failure.code === 'commander.helpDisplayed';
    if (!showedHelp || asksForHelp(program, given)) throw failure;
    const advice = 'write --host HOST for a server, or --help for the help';
    throw new FencepostError('BAD_OPTION', `option '-h' has no host, so nothing ran: ${advice}`);
  }
}

/** `-h` names a host, so the help must not offer it as a short form of `--help`. */
function hideShortHelp(command: Command): void {
  command.configureHelp({
    ...command.configureHelp(),
    optionTerm: ({ long, flags }) => (long === '--help' ? long : flags),
  });
  for (const each of command.commands) hideShortHelp(each);
}

/** redis-cli needs no `call` before a command of the server. */
async function suggestCall(program: Command, word: string): Promise<void> {
  const isUnknown = /^\w+$/.test(word) && word !== 'help' && !findSubcommand(program, word);
  if (!isUnknown || !findSubcommand(program, 'call')) return;
  const { findArity } = await import('./operate/call.ts');
  if ((await findArity(word)) === undefined) return;
  const problem = `unknown command '${word}': did you mean 'fencepost call ${word}'?`;
  throw new FencepostError('BAD_OPTION', problem);
}

function findCommandProblem(
  program: Command,
  command: Command,
  args: readonly string[],
): string | undefined {
  if (command.commands.length === 0) return findOptionProblem(program, command, args);
  const [word = '', ...rest] = args;
  const subcommand = findSubcommand(command, word);
  if (subcommand !== undefined) return findCommandProblem(program, subcommand, rest);
  if (!isOption(word)) {
    const unknown = word === 'help' ? (rest[0] ?? '') : word;
    return findSubcommand(command, unknown) ? undefined : suggestCommand(program, unknown);
  }
  if (args.some(isHelp) || findOption(command, flagOf(word))) return undefined;
  return explainEarlyOption(program, command, args);
}

function suggestCommand(program: Command, word: string): string | undefined {
  const [, ...listed] = likelyWords.find(([words]) => words.split(' ').includes(word)) ?? [];
  const named = leavesOf(program).filter((leaf) => leaf.name() === word);
  // The interactive shell has only some of the commands.
  const meant = [...new Set([...named.map(pathOf), ...listed])].filter((line) => {
    const [first = ''] = line.split(' ');
    return findSubcommand(program, first) ?? findOption(program, first);
  });
  if (meant.length === 0) return undefined;
  const isInShell = findSubcommand(program, 'shell') === undefined;
  const lines = meant.map((line) => `'${isInShell ? '' : 'fencepost '}${line}'`);
  return `unknown command '${word}': did you mean ${lines.join(' or ')}?`;
}

/** Explains an option that precedes the subcommand, or that has no subcommand. */
function explainEarlyOption(
  program: Command,
  group: Command,
  args: readonly string[],
): string | undefined {
  const flag = flagOf(args[0] ?? '');
  const command = args.reduce((found, word) => findSubcommand(found, word) ?? found, group);
  if (isRedisDatabase(args) && ownersOf(command, '--db').length > 0) return NOT_A_DATABASE;
  if (command.commands.length === 0) {
    if (findOption(command, flag) === undefined) return explainOwners(program, command, flag);
    return `option '${flag}' precedes the command: write it after '${pathOf(command)}'`;
  }
  const owners = ownersOf(command, flag);
  if (owners.length === 0) return undefined;
  // Other servers start without a subcommand.
  if (owners.includes('serve')) {
    return `unknown option '${flag}': did you mean 'fencepost serve ${flag}'?`;
  }
  return `option '${flag}' needs a command before it: ${listOf(owners, 'or')}`;
}

function findOptionProblem(
  program: Command,
  command: Command,
  args: readonly string[],
): string | undefined {
  const own = splitArguments(command, args);
  const misplaced = own.find((each) => each.isInJob && looksLikeOption(each));
  if (misplaced !== undefined) {
    // An option that only the job knows may be a secret.
    const { flag = '' } = misplaced;
    const isOwn = findOption(command, flag) !== undefined || redisFlags.has(flag);
    return `${isOwn ? `option '${flag}'` : 'an option'} follows the command: ${SEPARATE_JOB}`;
  }
  const wantsHelp = own.some(({ words }) => isHelp(words[0] ?? ''));
  const unknown = wantsHelp ? [] : own.flatMap((each) => (each.isUnknown ? [each.lastFlag] : []));
  if (!wantsHelp && meansDatabase(command, args)) return NOT_A_DATABASE;
  // Commander would take the end of `-nh HOST` for the help.
  if (unknown.includes('-h')) return "write option '-h' as a word of its own";
  if (unknown[0] !== undefined) return explainOwners(program, command, unknown[0]);
  if (command.name() === 'backup' && !wantsHelp) return explainUnusedServer(own);
  const job = args[wordCountOf(own) + 1] ?? '';
  const isFirstWord = !own.some(({ isInJob }) => isInJob);
  if (command.name() === 'run' && isOption(job) && isFirstWord && !wantsHelp)
    return `option '${flagOf(job)}' follows --: write the options of 'run' before the --`;
  return undefined;
}

const SEPARATE_JOB = "write -- before the command, and the options of 'run' before the --";

const NOT_A_DATABASE = "option '-n' doesn't choose a database: write --db NUMBER after the command";

/** `backup --check FILE --node HOST` would pass, without comparing the file with that server. */
function explainUnusedServer(own: readonly Argument[]): string | undefined {
  const flags = own.flatMap(({ flag }) => flag ?? []);
  const mode = flags.find((flag) => ['--check', '--users', '--from-folder'].includes(flag));
  const unused = flags.find((flag) => serverFlags.test(flag) || flag === '-a');
  if (mode === undefined || unused === undefined) return undefined;
  return `option '${mode}' reads only files, and connects to no server: remove '${unused}'`;
}

/** Returns whether the command can't run because of `-n 2`. In `lock -n 2`, 2 is the lock. */
function meansDatabase(command: Command, args: readonly string[]): boolean {
  const own = splitArguments(command, args);
  const hasNumber = args.some((_, at) => at < wordCountOf(own) && isRedisDatabase(args.slice(at)));
  if (!hasNumber || findOption(command, '--db') === undefined) return false;
  if (own.some(({ flag, isUnknown }) => flag === '-n' && isUnknown)) return true;
  const takesOneName =
    command.name() === 'lock' || (command.name() === 'run' && args.includes('--'));
  return takesOneName && own.filter(({ flag }) => flag === undefined).length > 1;
}

function wordCountOf(args: readonly Argument[]): number {
  return args.flatMap(({ words }) => words).length;
}

/** Returns whether the words start with redis-cli's option for the database. */
function isRedisDatabase([flag, value = '']: readonly string[]): boolean {
  return flag === '-n' && /^\d+$/.test(value);
}

/** Commander accepts `-5`, but would quote `-----BEGIN PRIVATE KEY…` as an unknown option. */
function looksLikeOption({ words: [word = ''] }: Argument): boolean {
  return /^-./s.test(word) && Number.isNaN(Number(word));
}

/** Names the commands that have an option which this one lacks. */
function explainOwners(program: Command, command: Command, flag: string): string | undefined {
  const unknown = `unknown option '${flag}' for '${pathOf(command)}'`;
  if (command.name() === 'run' && (flag === '-c' || flag === '--command')) {
    return `${unknown}: to run a line of shell code, write -- sh -c 'CODE'`;
  }
  // `--nodes` belongs to `dev`, but elsewhere it is a typing error for `--node`.
  const isTypo = command.options.some(({ long }) => flag === `${long}s` || long === `${flag}s`);
  const owners = ownersOf(program, flag);
  if (owners.length === 0 || isTypo) return undefined;
  return `${unknown}: it belongs to ${listOf(owners, 'and')}`;
}

function ownersOf(group: Command, flag: string): readonly string[] {
  return leavesOf(group)
    .filter((leaf) => findOption(leaf, flag))
    .map(pathOf);
}

const listedCountMax = 4;

function listOf(all: readonly string[], conjunction: 'and' | 'or'): string {
  const names = all.slice(0, listedCountMax).map((name) => `'${name}'`);
  if (all.length > names.length) names.push('others');
  const last = names.pop();
  return names.length === 0 ? `${last}` : `${names.join(', ')} ${conjunction} ${last}`;
}

function leavesOf(command: Command): readonly Command[] {
  return command.commands.length === 0 ? [command] : command.commands.flatMap(leavesOf);
}

/** Returns the words that select a command, such as `cluster status`. */
function pathOf(command: Command): string {
  return command.parent?.parent ? `${pathOf(command.parent)} ${command.name()}` : command.name();
}

function isHelp(word: string): boolean {
  return word === '--help' || word === '-h';
}
