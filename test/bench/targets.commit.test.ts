import { readFileSync } from 'node:fs';
import { expect, test, vi } from 'vitest';
import { repositoryFolder } from '../harness/product.ts';
import { drawChart } from './chart.ts';
import { parseOptions } from './options.ts';
import {
  failoverHeadline,
  replaceBlocks,
  replaceLine,
  replaceRedisHeadline,
  replaceZooKeeperHeadline,
  zooKeeperLines,
} from './pages.ts';
import { parseRedisBenchmark } from './redis-benchmark.ts';
import { findRatio, findVerdict } from './target-results.ts';
import { warmUp } from './targets.ts';

test('--rows selects rows of --targets, and rejects unknown ones', () => {
  const options = parseOptions(['--rows', 'set,start', '--compare', 'old']);
  expect(options).toMatchObject({ parts: 'targets', rows: ['set', 'start'], rounds: 5 });
  expect(() => parseOptions(['--rows', 'sett'])).toThrow("there is no row 'sett'");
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
  await warmUp({ measure }, { count: 3_000, stepMs: 500 });
  expect(measure).toHaveBeenCalledTimes(steps);
});

test("the README reports the gaps and errors of Fencepost's failovers only", () => {
  const headline = (errorCount: number) =>
    failoverHeadline([
      { contender: 'Fencepost', fault: 'kill', samples: [{ gapMs: 70, errorCount, leftCount: 0 }] },
      { contender: 'etcd', fault: 'kill', samples: [{ gapMs: 900, errorCount: 9, leftCount: 0 }] },
    ]);
  expect(headline(0)).toContain('of 70 ms if the leader was killed. They saw no errors in 1 ');
  expect(headline(2)).toContain('They saw 2 errors');
});

test("a report finds the README's figures", () => {
  const readme = readFileSync(`${repositoryFolder()}/README.md`, 'utf8');
  const row = (perSecond: number) => ({
    Fencepost: [{ perSecond, cpuMicros: 1 }],
    Redis: [{ perSecond: 9, cpuMicros: 1 }],
  });
  const results = { leases: 0, rows: { release: row(7), cluster: row(3) } };
  const written = replaceRedisHeadline(readme, { cores: 8, node: 'v24.1.0' }, results);
  expect(written).toContain('on 8 shared cores with Node.js 24:');
  expect(written).toContain('| 7 vs. 9 | 3 vs. 9 with Redlock |');
  expect(replaceLine(readme, 'In a failover, ', 'new')).toContain('\nnew\n');
});

test('--zookeeper --docs measures only the comparison with ZooKeeper', () => {
  const options = parseOptions(['--zookeeper', '--docs']);
  expect(options).toMatchObject({ parts: 'zookeeper', writesDocs: true });
  expect(() => parseOptions(['--zookeeper', '--rows', 'set'])).toThrow('--zookeeper excludes');
});

test("a report divides Fencepost's rate by ZooKeeper's, and gives the README both rates", () => {
  const samples = (...rates: number[]) => rates.map((perSecond) => ({ perSecond, cpuMicros: 1 }));
  const zookeepers = [{ heapMibMax: 64, samples: samples(20, 10, 30) }];
  const results = {
    versions: '',
    single: { nodeCount: 1, fencepost: samples(10, 20, 90), zookeepers },
    cluster: { nodeCount: 3, fencepost: samples(10, 5, 15), zookeepers },
  };
  expect(zooKeeperLines(results)[2]?.at(-1)).toBe('2.00 (0.50 to 3.00)');
  const readme = readFileSync(`${repositoryFolder()}/README.md`, 'utf8');
  const written = replaceZooKeeperHeadline(readme, results);
  expect(written).toContain('| ZooKeeper | 20 vs. 20 | 10 vs. 20 |');
  expect(() => replaceZooKeeperHeadline('', results)).toThrow('has no line');
});

test('the length of a bar is proportional to its ratio', () => {
  const chart = drawChart([1, 2].map((ratio) => ({ label: 'a', ratio, isHigherBetter: true })));
  const widths = [...chart.matchAll(/class="bar".*? width="(\d+)"/g)].map(([, width]) => width);
  expect(widths).toEqual(['190', '380']);
});
