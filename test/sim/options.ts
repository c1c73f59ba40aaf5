import { parseArgs } from 'node:util';
import { type Focus, focuses, needsPeers, type ProfileOptions } from './profile.ts';

export interface SimOptions {
  /** The first seed to run. */
  readonly seed: number;
  readonly seeds: number;
  readonly seconds: number;
  /** The number of nodes; undefined to choose it at random for each seed. */
  readonly nodes: number | undefined;
  /** See `ProfileOptions.isLong`. */
  readonly long: boolean;
  readonly focus: Focus | undefined;
  /** Whether `Cover` chooses the seeds, from `seed` upwards. */
  readonly cover: boolean;
  /** Whether the search fails if no seed could have violated one of the invariants. */
  readonly everyInvariant: boolean;
  /** The number of threads that run seeds. */
  readonly jobs: number;
  /** Whether to continue after a violation. */
  readonly keepGoing: boolean;
  readonly verbose: boolean;
  readonly trace: boolean;
  /** If set, measures latency and failover time at these round-trip times instead. */
  readonly roundTripsMs: readonly number[] | undefined;
}

export const usage = `usage: npm run sim -- [options]
  --seed N      run this seed; with --seeds or --seconds the first of them (random by default)
  --seeds N     how many seeds to run, one after the other
  --seconds S   start no further seed after this time (60 without --seed or --seeds)
  --nodes N     the number of nodes: 1, 3 or 5 (by default each seed draws it)
  --long        minutes of faults for each seed, instead of 12 to 30 seconds
  --redlock     almost all requests come from Redlock clients
  --careless    almost all requests come from careless lock clients, and correct look-alikes
  --partial     one disk or link at a time is sick, and no holder may lose its lock
  --clock-tokens every seed has clock-based tokens
  --late-locks  almost all requests come from a lock client whose node is delayed
  --async-waits most requests come from clients that wait with ASYNC
  --queues      most requests come from callers that use QUEUE and FINAL through pools
  --client      all requests come from applications with the real FencepostClient
  --cover       run a few seeds from --seed on, until every kind of fault and client occurred
  --every-invariant fail if there is an invariant that no seed could have violated
  --jobs N      run seeds on N threads
  --keep-going  print each violation, and continue
  --verbose     one line for each seed
  --trace       one line for each change of state
  --latency A,B measure latency and failover time with these round trips between nodes, in ms
                (20 seeds, 3 nodes)
`;

/** Without `--seed`, the first seed is a random number below this. */
const seedsDrawnFrom = 2 ** 31;
/** Practically unlimited. */
const unlimited = Number.MAX_SAFE_INTEGER;

export function parseOptions(args: readonly string[]): SimOptions {
  const { values } = parseArgs({
    args: [...args],
    options: {
      seed: { type: 'string' },
      seeds: { type: 'string' },
      seconds: { type: 'string' },
      nodes: { type: 'string' },
      long: { type: 'boolean', default: false },
      redlock: { type: 'boolean', default: false },
      careless: { type: 'boolean', default: false },
      partial: { type: 'boolean', default: false },
      'clock-tokens': { type: 'boolean', default: false },
      'late-locks': { type: 'boolean', default: false },
      'async-waits': { type: 'boolean', default: false },
      queues: { type: 'boolean', default: false },
      client: { type: 'boolean', default: false },
      cover: { type: 'boolean', default: false },
      'every-invariant': { type: 'boolean', default: false },
      jobs: { type: 'string' },
      'keep-going': { type: 'boolean', default: false },
      verbose: { type: 'boolean', default: false },
      latency: { type: 'string' },
      trace: { type: 'boolean', default: false },
    },
  });
  const seed = numberOf(values.seed, 'seed');
  const roundTripsMs = values.latency?.split(',').map((text) => numberOf(text, 'latency') ?? 0);
  const seeds = numberOf(values.seeds, 'seeds') ?? (roundTripsMs && 20);
  if (roundTripsMs && (values.nodes === '1' || seeds === 0)) {
    throw new RangeError('--latency needs 3 or 5 nodes, and at least one seed');
  }
  const [focus, otherFocus] = focuses.filter((name) => values[name]);
  if (otherFocus !== undefined) throw new RangeError(`--${focus} excludes --${otherFocus}`);
  const nodes = numberOf(values.nodes, 'nodes');
  if (nodes !== undefined && ![1, 3, 5].includes(nodes))
    throw new RangeError('--nodes is 1, 3 or 5');
  if (nodes === 1 && needsPeers(focus)) throw new RangeError(`--${focus} needs 3 or 5 nodes`);
  const seconds = numberOf(values.seconds, 'seconds');
  const isUnbounded = seeds === undefined && seconds === undefined;
  if (values.cover && !isUnbounded) throw new RangeError('--cover decides how many seeds run');
  const one = seed !== undefined && isUnbounded && !values.cover;
  return {
    seed: seed ?? Math.floor(Math.random() * seedsDrawnFrom),
    seeds: seeds ?? (one ? 1 : unlimited),
    seconds: seconds ?? (seed === undefined && seeds === undefined ? 60 : unlimited),
    nodes,
    long: values.long,
    focus,
    cover: values.cover,
    everyInvariant: values['every-invariant'],
    jobs: Math.max(1, numberOf(values.jobs, 'jobs') ?? 1),
    keepGoing: values['keep-going'],
    verbose: values.verbose,
    trace: values.trace,
    roundTripsMs,
  };
}

export function profileOptionsOf({ nodes, long, focus }: SimOptions): ProfileOptions {
  return { nodeCount: nodes, isLong: long, focus };
}

/** Returns the command that runs one seed of a search again. */
export function commandOf(seed: number, { nodes, long, focus }: SimOptions): string {
  const flags = [
    `--seed ${seed}`,
    nodes && `--nodes ${nodes}`,
    long && '--long',
    focus && `--${focus}`,
  ];
  return `npm run sim -- ${flags.filter(Boolean).join(' ')}`;
}

function numberOf(text: string | undefined, name: string): number | undefined {
  if (text === undefined) return undefined;
  const value = Number(text);
  if (!Number.isSafeInteger(value) || value < 0) throw new RangeError(`--${name} must be a number`);
  return value;
}
