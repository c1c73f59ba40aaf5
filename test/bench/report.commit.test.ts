import { describe, expect, test } from 'vitest';
import { median } from '../harness/statistics.ts';
import type { Measurement, Row } from './contender.ts';
import { intervalOfMedian } from './cpu-cost.ts';
import { parseOptions } from './options.ts';
import { ratiosOf, throughputTable } from './report.ts';
import { referenceName } from './throughput.ts';

const scenario = { name: '50 connections', connections: 50 };

function measured(pairsPerSecond: number): Measurement {
  const times = { p50Ms: 1, p99Ms: 2, p999Ms: 3, maxMs: 4 };
  return { pairCount: 1, pairsPerSecond, ...times, generatorCpu: 0.25, serverCpu: undefined };
}

function rowOf(contender: string, pairs: readonly number[]): Row {
  return { scenario, contender, median: measured(median(pairs)), rounds: pairs.map(measured) };
}

test('the median of an even number of values is the mean of the middle two', () => {
  expect(median([4, 1, 3, 2])).toBe(2.5);
  expect(median([5, 1, 3])).toBe(3);
});

test('the reported ratio is the median of the ratios of all rounds', () => {
  const rows = [rowOf('Fencepost', [100, 50, 30]), rowOf(referenceName, [100, 100, 10])];
  const [ratio] = ratiosOf(rows);
  expect(ratio).toMatchObject({ contender: 'Fencepost', pairs: 1, p99: 1 });
});

test('the table has no ratios if Redis was not measured', () => {
  const rows = [rowOf('Fencepost', [100])];
  expect(ratiosOf(rows)[0]?.pairs).toBeUndefined();
  expect(throughputTable(rows)).toMatch(/50 connections {2}Fencepost +100 +- /);
});

test('the error for an invalid option names the option', () => {
  expect(() => parseOptions(['--seconds', 'many'])).toThrow('invalid --seconds: many');
  expect(() => parseOptions(['--connections', '1,0'])).toThrow('invalid --connections: 0');
  expect(parseOptions(['--quick', '--rounds', '2'])).toMatchObject({ rounds: 2, seconds: 0.3 });
});

describe('the confidence interval of a median', () => {
  const noise = (centre: number): readonly number[] =>
    Array.from({ length: 31 }, (_, at) => centre + (((at * 7) % 31) - 15) / 500);

  test('contains the true value', () => {
    const { low, high } = intervalOfMedian(noise(1));
    expect(low).toBeLessThan(1);
    expect(high).toBeGreaterThan(1);
  });

  test('excludes 1 if all rounds show a regression', () => {
    expect(intervalOfMedian(noise(1.1)).low).toBeGreaterThan(1);
  });
});
