import type { Command } from 'commander';
import { FencepostError } from '../base/errors.ts';
import { findSubcommand, isValue, redisFlags, splitArguments } from './command-words.ts';
import { writeError } from './exit-codes.ts';

/*
 * Accepts `-h HOST`, `-p`, `-a` and `-u` as redis-cli does. Commander can't: it would take `-h` for
 * the help and exit with 0, and it wants the options of a subcommand after its name.
 */

/**
 * Moves those options after the subcommand, if they precede it.
 *
 * @throws FencepostError `BAD_OPTION` if no command follows them
 */
export function moveRedisOptions(group: Command, args: readonly string[]): readonly string[] {
  if (group.commands.length === 0) return args;
  const options = args.slice(0, countLeading(group, args));
  const [word, ...rest] = args.slice(options.length);
  if (word === undefined && options.length > 0) {
    const advice = "such as 'fencepost shell' or 'fencepost call PING'";
    throw new FencepostError('BAD_OPTION', `option '${args[0]}' needs a command, ${advice}`);
  }
  if (word === undefined) return args;
  const subcommand = findSubcommand(group, word);
  // At the end, they don't hide the mistake that `checkUsage` will explain.
  if (subcommand === undefined) return [word, ...rest, ...options];
  return [word, ...moveRedisOptions(subcommand, [...options, ...rest])];
}

/**
 * Replaces those options with the command's own. The words of a job, or of the command that `call`
 * sends, stay as they are.
 *
 * @throws FencepostError `BAD_OPTION` if a value is empty, which is usually an unset variable, or
 * if that of `-p` isn't a port
 */
export function translateRedisOptions(command: Command, args: readonly string[]): string[] {
  const [name = '', ...rest] = args;
  const subcommand = findSubcommand(command, name);
  if (subcommand !== undefined) return [name, ...translateRedisOptions(subcommand, rest)];
  // These arguments name no command, so Commander must fail instead of finding a help among them.
  if (command.commands.length > 0)
    return args.map((word, at) => (word === '-h' && at > 0 && args.length > 2 ? '--host' : word));
  const translated = splitArguments(command, args).flatMap(({ words, lastFlag, isInJob }) => {
    const [flag = '', value] = words;
    const hasPassword = lastFlag === '-a' || (flag === '-u' && /@|password=/i.test(value ?? ''));
    if (hasPassword && !isInJob) writeError(UNSAFE_PASSWORD);
    const own = redisFlags.get(flag);
    if (own === undefined || value === undefined || isInJob) return words;
    if (value === '' && flag !== '-a')
      throw new FencepostError('BAD_OPTION', `option '${flag}' has an empty value`);
    if (flag === '-p' && !isPort(value)) throw new FencepostError('BAD_OPTION', NOT_A_PORT);
    return [own, value];
  });
  return [...translated, ...args.slice(translated.length)];
}

/**
 * Returns whether the user certainly wants the help. Unless it is the only argument, `-h`
 * may be the rest of `-h $HOST` with an unset variable.
 */
export function asksForHelp(program: Command, given: readonly string[]): boolean {
  return given.join() === '-h' || hasLongHelp(program, given);
}

/** Ignores a `--help` after `--`, or in the command that `call` sends. */
function hasLongHelp(command: Command, args: readonly string[]): boolean {
  const at = args.findIndex((word) => findSubcommand(command, word));
  const subcommand = findSubcommand(command, args[at] ?? '');
  const own = splitArguments(command, subcommand ? args.slice(0, at) : args);
  if (own.some(({ flag }) => flag === '--help')) return true;
  return subcommand !== undefined && hasLongHelp(subcommand, args.slice(at + 1));
}

const UNSAFE_PASSWORD =
  "warning: using a password with '-a' or '-u' on the command line may not be safe, because " +
  'other users can see it while the command starts; ' +
  'use --requirepass-file or FENCEPOST_REQUIREPASS';

/** In MySQL, `-p` is the password, and the errors of `--port` would quote it. */
const NOT_A_PORT =
  "option '-p' needs a port from 0 to 65535; " +
  'give a password with --requirepass-file or FENCEPOST_REQUIREPASS';

function isPort(text: string): boolean {
  const port = Number(text);
  return Number.isInteger(port) && port >= 0 && port <= 65_535;
}

/** Returns how many of the first words are those options and their values. */
function countLeading(group: Command, [flag = '', value, ...rest]: readonly string[]): number {
  if (!redisFlags.has(flag) || !isValue(flag, value)) return 0;
  // `-h lock` asks for help, but in `-h dev lock NAME`, the host happens to be called `dev`.
  const hasCommand = rest.some((word) => findSubcommand(group, word));
  const isHelp = flag === '-h' && findSubcommand(group, value) !== undefined && !hasCommand;
  return isHelp ? 0 : 2 + countLeading(group, rest);
}
