import type { Command, Option } from 'commander';

/* Divides the arguments of a command as Commander will, for the checks that run before it. */

/** An operand, or an option with its value. */
export interface Argument {
  readonly words: readonly string[];
  /** Undefined for an operand. */
  readonly flag: string | undefined;
  /** The flag that may have a value. It differs from `flag` in a group such as `-nw`. */
  readonly lastFlag: string | undefined;
  /** Whether the command lacks `lastFlag`. */
  readonly isUnknown: boolean;
  /** Whether it is a part of the job of `run`, or follows that job. */
  readonly isInJob: boolean;
}

/** Returns the arguments before `--`. Those of `call` end before the command that it sends. */
export function splitArguments(command: Command, args: readonly string[]): readonly Argument[] {
  const result: Argument[] = [];
  let operandCount = 0;
  for (let at = 0; at < args.length && args[at] !== '--';) {
    const word = args[at] ?? '';
    if (!isOption(word) && command.name() === 'call') break;
    if (!isOption(word)) operandCount += 1;
    const isInJob = command.name() === 'run' && operandCount > 1;
    const flag = isOption(word) ? flagOf(word) : undefined;
    const last = flag && lastOptionOf(command, word);
    const lastFlag = last && flagOf(last);
    const option = findOption(command, lastFlag ?? '');
    const takesNext = option?.required === true && last === lastFlag;
    const hasValue = takesNext || (redisFlags.has(word) && isValue(word, args[at + 1]));
    const words = args.slice(at, at + (hasValue ? 2 : 1));
    result.push({ words, flag, lastFlag, isUnknown: flag !== undefined && !option, isInJob });
    at += words.length;
  }
  return result;
}

/** The options of redis-cli, and the flags for which they stand. */
export const redisFlags: ReadonlyMap<string, string> = new Map([
  ['-h', '--host'],
  ['-p', '--port'],
  ['-u', '--url'],
  ['-a', '-a'],
]);

/** Returns whether the word after such an option is its value. Without one, `-h` is the help. */
export function isValue(flag: string, word: string | undefined): word is string {
  return word !== undefined && (flag === '-a' || !word.startsWith('-'));
}

export function findSubcommand({ commands }: Command, word: string): Command | undefined {
  return commands.find((command) => command.name() === word);
}

export function findOption({ options }: Command, flag: string): Option | undefined {
  return options.find(({ short, long }) => flag === short || flag === long);
}

/** Omits the option's value, which may be a password. */
export function flagOf(word: string): string {
  return word.startsWith('--') ? word.replace(/=.*/s, '') : word.slice(0, 2);
}

export function isOption(word: string): boolean {
  return /^--?[a-z]/i.test(word);
}

/** Drops the flags that take no value from the start of a group: `-nqw5` becomes `-w5`. */
function lastOptionOf(command: Command, word: string): string {
  const option = findOption(command, flagOf(word));
  const isGroup = /^-[^-]./.test(word);
  const isLast = !isGroup || option === undefined || option.required;
  return isLast ? word : lastOptionOf(command, `-${word.slice(2)}`);
}
