import { median as medianOf } from '../harness/statistics.ts';
import { table } from '../harness/text-table.ts';
import type { Measurement, Row } from './contender.ts';
import type { CostResult } from './cpu-cost.ts';
import type { FailoverResult } from './failover.ts';
import type { IdleResult } from './idle.ts';
import type { RecoveryResult } from './recovery.ts';
import { ratioOf, referenceName } from './throughput.ts';

export interface Ratios {
  readonly scenario: string;
  readonly contender: string;
  /** Throughput relative to the baseline in the same rounds. Above 1 means faster. */
  readonly pairs: number | undefined;
  /** Latencies relative to the baseline. Above 1 means slower. */
  readonly p50: number | undefined;
  readonly p99: number | undefined;
  readonly p999: number | undefined;
}

export function ratiosOf(rows: readonly Row[], reference = referenceName): readonly Ratios[] {
  return rows
    .filter(({ contender }) => contender !== reference)
    .map((row) => {
      const ratio = (numberOf: (one: Measurement) => number): number | undefined =>
        ratioOf(rows, row, numberOf, reference);
      return {
        scenario: row.scenario.name,
        contender: row.contender,
        pairs: ratio((one) => one.pairsPerSecond),
        p50: ratio((one) => one.p50Ms),
        p99: ratio((one) => one.p99Ms),
        p999: ratio((one) => one.p999Ms),
      };
    });
}

/** Formats the results as a table. */
export function throughputTable(rows: readonly Row[], reference = referenceName): string {
  const ratios = ratiosOf(rows, reference);
  const header = [
    'scenario',
    'server',
    'pairs/s',
    'ratio',
    'p50 ms',
    'p99 ms',
    'p99 ratio',
    'p99.9 ms',
    'server CPU',
    'load CPU',
  ];
  const lines = rows.map((row) => {
    const ratio = ratios.find(
      ({ scenario, contender }) => scenario === row.scenario.name && contender === row.contender,
    );
    const { median } = row;
    return [
      row.scenario.name,
      row.contender,
      String(Math.round(median.pairsPerSecond)),
      ratioText(row, ratio?.pairs, reference),
      median.p50Ms.toFixed(3),
      median.p99Ms.toFixed(3),
      ratioText(row, ratio?.p99, reference),
      median.p999Ms.toFixed(3),
      percentText(median.serverCpu),
      percentText(median.generatorCpu),
    ];
  });
  return table([header, ...lines]);
}

export function recoveryTable(result: RecoveryResult): string {
  const ms = (value: number): string => `${Math.round(value)} ms`;
  const bytes = (value: number): string => `${Math.round(value)} bytes`;
  return table([
    ['start and memory', `${result.leases} leases`],
    ['cold start on an empty folder', ms(result.coldStartMs)],
    ['start after kill -9', ms(result.afterKillMs)],
    ['start after SIGTERM', ms(result.afterStopMs)],
    ['time to acquire them', `${result.fillSeconds.toFixed(1)} s`],
    ['live heap per lease, granted', bytes(result.heapBytesPerLease)],
    ['live heap per lease, recovered', bytes(result.recoveredHeapBytesPerLease)],
    ['resident memory per lease, granted', bytes(result.residentBytesPerLease)],
    ['resident memory per lease, recovered', bytes(result.recoveredResidentBytesPerLease)],
  ]);
}

export function failoverTable(results: readonly FailoverResult[]): string {
  return table(failoverLines(results));
}

/** Returns a header, and one line for each contender and kind of fault. */
export function failoverLines(results: readonly FailoverResult[]): readonly (readonly string[])[] {
  const gapHeadings = ['gap: median ms', 'p95 ms', 'max ms'];
  const rows = results.map(({ contender, fault, samples }) => {
    const gaps = samples.map(({ gapMs }) => gapMs).sort((a, b) => a - b);
    const p95 = gaps[Math.ceil(0.95 * gaps.length) - 1] ?? Number.NaN;
    const total = (name: 'errorCount' | 'leftCount'): number =>
      samples.reduce((sum, sample) => sum + sample[name], 0);
    const numbers = [
      medianOf(gaps),
      p95,
      Math.max(...gaps),
      total('errorCount'),
      total('leftCount'),
    ];
    const cells = numbers.map((each) => Math.round(each).toLocaleString('en-US'));
    return [contender, `${samples.length} × ${fault}`, ...cells];
  });
  return [['servers', 'faults', ...gapHeadings, 'errors', 'locks left behind'], ...rows];
}

export function idleTable(idle: IdleResult): string {
  const { partitions, leases, seconds, nodeCpuFirst, nodeCpu } = idle;
  const nodes = nodeCpu.map((share, place) => [
    `node ${place + 1}`,
    coreText(nodeCpuFirst[place]),
    coreText(share),
  ]);
  const label = `idle: ${partitions} partitions, ${leases} leases held`;
  return table([[label, `${seconds} s after the load`, `${seconds} s later`], ...nodes]);
}

export function costTable(costs: readonly CostResult[]): string {
  const header = ['server CPU time per pair', 'old µs', 'new µs', 'new / old', '95 % interval'];
  const rows = costs.map(({ dialect, pairMicros, ratio, interval: { low, high }, pairBytes }) => [
    dialect,
    ...pairMicros.map((micros) => micros.toFixed(1)),
    ratio.toFixed(3),
    `${low.toFixed(3)} to ${high.toFixed(3)}`,
    ...(pairBytes ?? []).map((bytes) => bytes.toFixed(1)),
  ]);
  if (costs[0]?.pairBytes !== undefined) header.push('old log bytes', 'new log bytes');
  return table([header, ...rows]);
}

function coreText(share: number | undefined): string {
  return share === undefined ? '-' : `${(share * 100).toFixed(2)} % of a core`;
}

function ratioText(row: Row, ratio: number | undefined, reference: string): string {
  if (row.contender === reference) return '1';
  return ratio === undefined ? '-' : ratio.toFixed(2);
}

function percentText(share: number | undefined): string {
  return share === undefined ? '-' : `${Math.round(share * 100)} %`;
}
