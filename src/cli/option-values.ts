import type { Command } from 'commander';
import { FencepostError } from '../base/errors.ts';
import { redisFlags } from './command-words.ts';

/** The options for which an empty value has a meaning. */
const mayBeEmpty: readonly string[] = ['-a', '--config', '--reason', '--replaces'];

/**
 * Makes the command refuse an empty value, which is usually an unset variable, and a second value
 * that would replace the first: `--lock a --lock b` would succeed without the lock `a`.
 *
 * `serve` and the options of redis-cli follow Redis, where the last value applies.
 */
export function refuseLostValues(command: Command): void {
  if (command.name() === 'serve') return;
  for (const option of command.options) {
    const flag = option.long ?? option.short ?? '';
    const mayBeReplaced = [...redisFlags.values()].includes(flag);
    const values = new Set<unknown>();
    const refuse = (problem: string): never => {
      throw new FencepostError('BAD_OPTION', `option '${flag}' ${problem}`);
    };
    command.on(`option:${option.name()}`, (value: unknown) => {
      if (value === '' && !mayBeEmpty.includes(flag))
        refuse('is empty: give it a value, or leave it out');
      const isList = Array.isArray(command.getOptionValue(option.attributeName()));
      if (values.add(value).size > 1 && !isList && !mayBeReplaced)
        refuse('has two different values: write it only once');
    });
  }
}
