import { type Command, Option } from 'commander';
import { quotedInputOption } from '../arguments.ts';
import { withClientOptions } from '../connection-options.ts';
import { parseDuration, parseExpires } from '../duration.ts';
import { Output } from '../output.ts';
import type { KahunaFlags } from './actions.ts';

/* The command line of Kahuna, in which a flag chooses the action: `fencepost --lock NAME`. */

/** The flags, with the subcommand that each one stands for. */
const actions = [
  ['lock', 'lock'],
  ['extend-lock', 'extend'],
  ['get-lock', 'get'],
  ['unlock', 'unlock'],
  ['unlock-lock', 'unlock'],
] as const;

export const kahunaHelp = `
Advanced: the flags of Kahuna (see fencepost --lock NAME --help):
  ${actions.map(([flag]) => `--${flag} NAME`).join(', ')}`;

/** Returns whether the arguments have one of Kahuna's actions instead of a subcommand. */
export function isKahunaStyle(args: readonly string[]): boolean {
  const hasAction = actions.some(([flag]) => findValue(args, flag) !== undefined);
  return hasAction && args[0]?.startsWith('-') === true;
}

export function addKahunaFlags(program: Command, exit: (code: number) => void): void {
  const options = actions.map(([flag, command]) => {
    const option = new Option(`--${flag} <name>`, `like 'fencepost ${command}'`);
    return { command, option };
  });
  for (const { option } of options) {
    const others = options.filter((other) => other.option !== option);
    program.addOption(option.conflicts(others.map((other) => other.option.attributeName())));
  }
  const withoutTtl = ['getLock', 'unlock', 'unlockLock'];
  withClientOptions(program)
    .option('--owner <owner>', 'default: a random one, or the one that --lock has remembered')
    .addOption(
      new Option('--expires <ms>', 'the time to live (default for --lock: 30000)')
        .argParser(parseExpires)
        .conflicts(withoutTtl),
    )
    .addOption(
      new Option('--wait <duration>', 'how long --lock waits while others hold the lock')
        .argParser(parseDuration)
        .conflicts([...withoutTtl, 'extendLock']),
    )
    .addOption(new Option('--format <format>', 'the output format').choices(['console', 'json']))
    .addOption(quotedInputOption())
    .action(async (flags: KahunaFlags) => {
      const { runKahunaAction } = await import('./actions.ts');
      for (const { command, option } of options) {
        const name: string | undefined = program.getOptionValue(option.attributeName());
        if (name !== undefined) exit(await runKahunaAction(command, name, flags));
      }
    });
}

/**
 * Prints the result of `--lock` or `lock --json` after a failure, even if the arguments are
 * invalid. A script that compares `isAcquired` with `false` would take silence for success.
 */
export function printNotAcquired(args: readonly string[]): void {
  const isJson = args.includes('--json') || (findValue(args, 'format') ?? 'console') !== 'console';
  const output = new Output(process.stdout, isJson);
  const name = isKahunaStyle(args) ? findValue(args, 'lock') : undefined;
  // If the name is missing, the next argument may be a URL with a password.
  const shown = name?.startsWith('--') ? undefined : name;
  if (name !== undefined) output.print({ name: shown, isAcquired: false }, 'f0 not acquired');
  else if (args[0] === 'lock') output.print({ isAcquired: false });
}

/** Returns the value of a flag; an empty text if the flag is the last argument. */
function findValue(args: readonly string[], flag: string): string | undefined {
  const at = args.findLastIndex((arg) => arg === `--${flag}` || arg.startsWith(`--${flag}=`));
  if (at === -1) return undefined;
  return args[at] === `--${flag}` ? (args[at + 1] ?? '') : args[at]?.slice(`--${flag}=`.length);
}
