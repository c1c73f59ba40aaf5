import { median } from '../harness/statistics.ts';
import { table } from '../harness/text-table.ts';

/* The results of `--targets`, as they are saved with `--json`. */

export const rowNames = [
  'release',
  'klock',
  'redlock',
  'redisson',
  'http',
  'leader',
  'cluster',
  'redlock-leader',
  'address',
  'databases',
  'list',
  'shared',
  'slow-leader',
  'slow-shared',
  'pipelined',
  'ordinary-renewals',
  'renewals',
  'reconnects',
  'reconnects-tls',
] as const;
export type RowName = (typeof rowNames)[number];

/** `before` is the build that `--compare` names. */
export type EntrantName = 'Fencepost' | 'before' | 'Redis' | 'Valkey';

/** One measurement. An operation is one pair, one command or one handover. */
export interface Sample {
  readonly perSecond: number;
  /** CPU time per operation: of all server processes, or for `--client` of the application. */
  readonly cpuMicros: number;
  readonly p50Ms?: number;
  readonly p99Ms?: number;
  readonly maxMs?: number;
  /** CPU time of one node per operation of the whole cluster. */
  readonly leaderMicros?: number;
  readonly followerMicros?: number;
  /** CPU time of all load processes per operation, and the CPU use of the busiest one in cores. */
  readonly loadMicros?: number;
  readonly loadCores?: number;
  readonly elapsedMs?: number;
  /** The connections that reconnecting clients have opened. */
  readonly attemptCount?: number;
  /** The servers' mean resident memory after the measurement. */
  readonly residentMib?: number;
  /** What held locks add to the application's heap and buffers, without garbage. */
  readonly liveMib?: number;
  /** The CPU use of a JVM's compilers. */
  readonly compilerCores?: number;
}
export type Figure = keyof Sample;

/** The samples of each entrant, one per round. */
export type RowResult = Readonly<Partial<Record<EntrantName, readonly Sample[]>>>;

export interface TargetResults {
  readonly rows: Readonly<Partial<Record<RowName, RowResult>>>;
}

export function findMedian(
  samples: readonly Sample[] | undefined,
  figure: Figure,
): number | undefined {
  const values = (samples ?? []).flatMap((sample) => sample[figure] ?? []);
  return values.length === 0 ? undefined : median(values);
}

/** Returns the median of the ratios to Redis, each taken within one round. */
export function findRatio(row: RowResult, name: EntrantName, figure: Figure): number | undefined {
  const ratios = ratiosByRound({ samples: row[name], controls: row.Redis }, figure);
  return ratios.length === 0 ? undefined : median(ratios);
}

/** The samples of two sides that took turns. A side that wasn't measured has none. */
export type Sides = Readonly<Record<'samples' | 'controls', readonly Sample[] | undefined>>;

/** Divides each sample by the control of the same round. */
export function ratiosByRound(
  { samples = [], controls = [] }: Sides,
  figure: Figure,
): readonly number[] {
  return samples.flatMap((sample, round) => {
    const [own, control] = [sample[figure], controls[round]?.[figure]];
    return own === undefined || !control ? [] : [own / control];
  });
}

/** Compares a row's rate with its target. Returns undefined if Redis wasn't measured. */
export function findVerdict(row: RowResult, ratioMin: number): string | undefined {
  const ratio = findRatio(row, 'Fencepost', 'perSecond');
  if (ratio === undefined) return undefined;
  const verdict = ratio >= ratioMin ? 'meets' : 'MISSES';
  return `${ratio.toFixed(3)} of Redis' rate ${verdict} the target of ${ratioMin}`;
}

export const missing = 'not measured';

export function medianText(samples: Sides['samples'], figure: Figure, unit = ''): string {
  const value = findMedian(samples, figure);
  return value === undefined ? missing : `${format(value)}${unit}`;
}

/** Returns the median and the range of the rounds' ratios. */
export function ratioText(sides: Sides, figure: Figure): string {
  const ratios = ratiosByRound(sides, figure);
  if (ratios.length === 0) return '';
  const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
  return `${median(ratios).toFixed(2)} (${range})`;
}

export function format(value: number): string {
  return value.toLocaleString('en-US', { maximumSignificantDigits: 3 });
}

const columns: readonly (readonly [Figure, heading: string, digits: number, hasRatio?: true])[] = [
  ['perSecond', 'per second', 0, true],
  ['cpuMicros', 'CPU µs', 2, true],
  ['elapsedMs', 'elapsed ms', 0, true],
  ['attemptCount', 'attempts', 0],
  ['p50Ms', 'p50 ms', 2],
  ['p99Ms', 'p99 ms', 2, true],
  ['maxMs', 'max ms', 0],
  ['leaderMicros', 'leader µs', 1],
  ['followerMicros', 'follower µs', 1],
  ['loadMicros', 'load µs', 1],
  ['loadCores', 'load cores', 2],
];

/** Formats the medians of one row for the terminal. */
export function rowTable(rowName: RowName, row: RowResult): string {
  const shown = columns.filter(([figure]) => findMedian(row.Fencepost, figure) !== undefined);
  const header = shown.flatMap(([, heading, , hasRatio]) => [
    heading,
    ...(hasRatio ? ['ratio'] : []),
  ]);
  // `as`: Object.keys loses the type of the keys.
  const lines = (Object.keys(row) as EntrantName[]).map((name) => [
    name,
    `${row[name]?.length}`,
    ...shown.flatMap(([figure, , digits, hasRatio]) => [
      findMedian(row[name], figure)?.toFixed(digits) ?? '-',
      ...(hasRatio ? [findRatio(row, name, figure)?.toFixed(2) ?? '-'] : []),
    ]),
  ]);
  return table([[rowName, 'rounds', ...header], ...lines]);
}
