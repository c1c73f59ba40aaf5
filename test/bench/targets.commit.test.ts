import { readFileSync } from 'node:fs';
import { describe, expect, test, vi } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';
import { drawChart } from './chart.ts';
import { parseOptions } from './options.ts';
import {
  blocksOf,
  changeLines,
  failoverHeadline,
  pages,
  replaceBlocks,
  type Saved,
} from './pages.ts';
import { parseRedisBenchmark } from './redis-benchmark.ts';
import { findRatio, findVerdict } from './target-results.ts';
import { warmUp } from './warm-up.ts';

test('--rows selects rows of --targets, and rejects unknown ones', () => {
  const options = parseOptions(['--rows', 'leader,list', '--compare', 'old']);
  expect(options).toMatchObject({ parts: 'targets', rows: ['leader', 'list'], rounds: 9 });
  expect(() => parseOptions(['--rows', 'sett'])).toThrow("there is no row 'sett'");
});

test('--scale applies only to the rows of --targets', () => {
  expect(parseOptions(['--rows', 'shared', '--scale', '0.1']).scale).toBe(0.1);
  expect(() => parseOptions(['--docs', '--scale', '10'])).toThrow('--scale needs --targets');
});

test('a rate that falls, or a time that rises, by more than a tenth is marked as a loss', () => {
  const at = (perSecond: number, cpuMicros: number) => [{ perSecond, cpuMicros }];
  const before = at(100, 100);
  const rows = {
    release: { Fencepost: at(89, 80), before },
    klock: { Fencepost: at(120, 111), before },
    http: { Fencepost: at(91, 109), before },
    shared: { Fencepost: at(1, 1) },
  };
  const free = { samples: at(100, 120), controls: at(1, 500), before };
  const [, ...lines] = changeLines({ targets: { rows }, client: { heldLocks: 1, rows: { free } } });
  expect(lines.map((line) => line.at(-1))).toEqual(['LOSES', '', '', 'LOSES', '', '', 'LOSES']);
});

test('the output of redis-benchmark is read by column name', () => {
  const header = '"test","rps","p50_latency_ms","p95_latency_ms","p99_latency_ms","max_latency_ms"';
  const result = parseRedisBenchmark(`${header}\n"SET a,b","100.5","1","2","3","4"\n`);
  expect(result).toEqual({ perSecond: 100.5, p50Ms: 1, p99Ms: 3, maxMs: 4 });
  expect(() => parseRedisBenchmark(`${header}\n`)).toThrow('reported no rps');
});

test('ratios are taken within each round', () => {
  const samples = (...rates: number[]) => rates.map((perSecond) => ({ perSecond, cpuMicros: 1 }));
  const row = { Fencepost: samples(10, 20, 90), Redis: samples(20, 10, 30) };
  expect(findRatio(row, 'Fencepost', 'perSecond')).toBe(2);
  expect(findRatio({ Fencepost: row.Fencepost }, 'Fencepost', 'perSecond')).toBeUndefined();
});

test('a rate below its target is reported as a miss', () => {
  const at = (perSecond: number) => [{ perSecond, cpuMicros: 1 }];
  expect(findVerdict({ Fencepost: at(40), Redis: at(100) }, 0.4)).toContain('meets');
  expect(findVerdict({ Fencepost: at(39), Redis: at(100) }, 0.4)).toContain('MISSES');
  expect(findVerdict({ Fencepost: at(40) }, 0.4)).toBeUndefined();
});

test('a report replaces only the blocks for which it has results', () => {
  const block = (name: string, text: string) => `<!-- generated: ${name} -->\n${text}<!-- end -->`;
  const page = `${block('a', 'old\n')}\nprose\n${block('b', 'kept\n')}`;
  expect(replaceBlocks(page, { a: 'new' })).toBe(page.replace('old', 'new'));
});

test.each([
  [1_000, 6],
  [100, 60],
])('a warm-up of 3,000 operations at %i per second takes %i steps', async (perSecond, steps) => {
  const measure = vi.fn(async () => ({ perSecond, cpuMicros: 1 }));
  await warmUp([{ measure, count: 3_000 }], 500);
  expect(measure).toHaveBeenCalledTimes(steps);
});

test('a warm side takes short steps until the last one has finished compiling', async () => {
  const steps: string[] = [];
  const measureOf = (name: string) => async (ms: number) => {
    steps.push(`${name} ${ms}`);
    return { perSecond: 1_000, cpuMicros: 1 };
  };
  const quick = { measure: measureOf('quick'), count: 500 };
  await warmUp([quick, { measure: measureOf('slow'), count: 500, isCompiling: () => true }], 500);
  expect(steps.join()).toBe('quick 500,slow 500,quick 100,slow 500,quick 100,slow 500');
});

test("the README reports the gaps and errors of Fencepost's failovers only", () => {
  const headline = (errorCount: number) =>
    failoverHeadline([
      { contender: 'Fencepost', fault: 'kill', samples: [{ gapMs: 70, errorCount, leftCount: 0 }] },
      { contender: 'etcd', fault: 'kill', samples: [{ gapMs: 900, errorCount: 9, leftCount: 0 }] },
    ]);
  expect(headline(0)).toContain('of 70 ms if the leader was killed. They saw no errors in 1 ');
  expect(headline(0)).toContain('own clients, which use only the followers, wait');
  expect(headline(2)).toContain('They saw 2 errors');
});

test('--docs always measures every part', () => {
  expect(() => parseOptions(['--zookeeper', '--docs'])).toThrow('--docs measures everything');
  expect(() => parseOptions(['--zookeeper', '--rows', 'list'])).toThrow('--zookeeper excludes');
});

describe('a report', () => {
  const samples = (...rates: number[]) => rates.map((perSecond) => ({ perSecond, cpuMicros: 1 }));
  const servers = [
    { name: 'Fencepost', samples: samples(10, 40, 90) },
    { name: 'ZooKeeper', samples: samples(20, 20, 30) },
  ];
  const versions = { node: 'v24.1.0', redis: '7', valkey: null, etcd: '3' };
  const saved: Saved = {
    machine: { cores: 8, cpu: '', commit: '', ...versions },
    options: { rounds: 3, seconds: 1, warmupCount: 1, scale: 1 },
    targets: { rows: { leader: { Fencepost: samples(7), Redis: samples(9) } } },
    client: { heldLocks: 1, rows: { cluster: { samples: samples(3), controls: samples(2) } } },
    zookeeper: { versions: '', comparisons: [{ nodeCount: 3, use: 'leader', servers }] },
    light: [],
    java: [],
    waits: [],
    settings: [],
    failover: [{ contender: 'Fencepost', fault: 'kill', samples: [] }],
  };

  test('fills exactly the generated blocks of the pages', () => {
    const text = pages.map((page) => readFileSync(`${repositoryFolder()}/${page}`, 'utf8')).join();
    const names = [...text.matchAll(/<!-- generated: (\w+) -->/g)].map(([, name]) => name);
    expect(Object.keys(blocksOf(saved)).sort()).toEqual(names.sort());
  });

  test("divides Fencepost's figure by the other one", () => {
    const { zookeeper, client } = blocksOf(saved);
    expect(zookeeper).toContain('| 2.00 (0.50 to 3.00) |');
    expect(client).toContain('| 3/s | 2/s | 1.50 (1.50 to 1.50) |');
  });

  test('gives the README the range of each ratio, and marks the rows that are missing', () => {
    const { speed } = blocksOf(saved);
    expect(speed).toContain('on 8 shared cores with Node.js 24:');
    expect(speed).toContain('| Redlock on three such servers | 7 | 9 | 0.78 (0.78 to 0.78) |');
    expect(speed).toContain('| three ZooKeeper nodes | 40 | 20 | 2.00 (0.50 to 3.00) |');
    expect(speed).toContain('| three etcd nodes | 40 | not measured |');
  });
});

test('the length of a bar is proportional to its ratio', () => {
  const chart = drawChart([1, 2].map((ratio) => ({ label: 'a', ratio, isHigherBetter: true })));
  const widths = [...chart.matchAll(/class="bar".*? width="(\d+)"/g)].map(([, width]) => width);
  expect(widths).toEqual(['190', '380']);
});
