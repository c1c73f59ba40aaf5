import { parseArgs } from 'node:util';
import { type Catcher, catchers } from './mutant.ts';

export interface MutantOptions {
  /** The classes (`B4`) or mutants (`B4a`) to search for; empty for all. */
  readonly only: readonly string[];
  /** Whether to search for the mutants of single rules, instead of the classes of bugs. */
  readonly rules: boolean;
  /** Overrides the first seed of every mutant. */
  readonly seed: number | undefined;
  /** CPU time for each mutant. */
  readonly seconds: number;
  /** The number of seeds to try for each mutant. */
  readonly seeds: number;
  readonly jobs: number;
  /** Overrides the catcher of every mutant. */
  readonly catcher: Catcher | undefined;
}

export const usage = `usage: npm run mutants -- [options]
  --only B4,B7a  only these classes or mutants
  --rules        the mutants that break a single rule, instead of the classes of bugs
  --seed N       begin with this seed
  --seeds N      try this many seeds for each mutant
  --seconds S    processor time for each mutant (300 without --seeds)
  --catcher C    instead of its own: ${catchers.join(', ')}
  --jobs N       processes at a time (2)
`;

export function parseOptions(args: readonly string[]): MutantOptions {
  const { values } = parseArgs({
    args: [...args],
    options: {
      only: { type: 'string', default: '' },
      rules: { type: 'boolean', default: false },
      seed: { type: 'string' },
      seeds: { type: 'string' },
      seconds: { type: 'string' },
      jobs: { type: 'string', default: '2' },
      catcher: { type: 'string' },
    },
  });
  const only = values.only.split(',').filter((name) => name !== '');
  return {
    only,
    rules: values.rules,
    seed: values.seed === undefined ? undefined : numberOf(values.seed, 'seed'),
    seeds: numberOf(values.seeds ?? '100000', 'seeds'),
    seconds: numberOf(values.seconds ?? (values.seeds === undefined ? '300' : '36000'), 'seconds'),
    jobs: Math.max(1, numberOf(values.jobs, 'jobs')),
    catcher: catcherOf(values.catcher),
  };
}

function catcherOf(name: string | undefined): Catcher | undefined {
  const catcher = catchers.find((each) => each === name);
  if (name === undefined || catcher !== undefined) return catcher;
  throw new RangeError(`--catcher must be one of ${catchers.join(', ')}`);
}

function numberOf(text: string, name: string): number {
  const value = Number(text);
  if (!Number.isSafeInteger(value) || value < 0) throw new RangeError(`--${name} is a number`);
  return value;
}
