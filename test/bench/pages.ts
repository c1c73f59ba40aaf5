import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { repositoryFolder } from '../harness/product.ts';
import { median } from '../harness/statistics.ts';
import { type Bar, drawChart } from './chart.ts';
import { busyLock, type ClientResults, contendedJobs } from './client.ts';
import type { CollectionResults } from './collections.ts';
import type { FailoverResult } from './failover.ts';
import type { BenchOptions } from './options.ts';
import { failoverLines } from './report.ts';
import {
  type EntrantName,
  type Figure,
  findMedian,
  findRatio,
  type RowName,
  ratiosByRound,
  type Sample,
  type TargetResults,
} from './target-results.ts';
import { renewalsPerSecond } from './target-trials.ts';
import type { Comparison, ZooKeeperResults } from './zookeeper.ts';

/* `--report` writes saved results into the documentation. */

export interface Machine {
  readonly cores: number;
  readonly cpu: string;
  readonly node: string;
  readonly redis: string | null;
  readonly valkey: string | null;
  readonly etcd: string | null;
  readonly commit: string;
}

export interface Saved {
  readonly machine: Machine;
  readonly options: Pick<BenchOptions, 'rounds' | 'seconds' | 'warmupCount'>;
  readonly targets?: TargetResults;
  readonly failover?: readonly FailoverResult[];
  readonly zookeeper?: ZooKeeperResults;
  readonly collections?: CollectionResults;
  /** Replaces `options` for the collections, which `--docs` measures more briefly. */
  readonly collectionOptions?: Pick<BenchOptions, 'rounds' | 'seconds'>;
}

type Lines = readonly (readonly string[])[];

/** Rewrites the chart and the figures. A row in a later file replaces that of an earlier one. */
export async function writePages(files: readonly string[]): Promise<void> {
  const all: Saved[] = [];
  for (const file of files) {
    const saved: Saved = JSON.parse(await readFile(file, 'utf8'));
    if ((saved.targets ?? saved.failover ?? saved.collections ?? saved.zookeeper) === undefined) {
      throw new Error(
        `${file} has no results of --targets, --failover, --collections or --zookeeper`,
      );
    }
    all.push(saved);
  }
  const docs = join(repositoryFolder(), 'docs');
  const blocks: Record<string, string> = {};
  let targets: TargetResults | undefined;
  let failover: Saved['failover'];
  let last: Saved | undefined;
  for (const saved of all) {
    if (saved.collections) blocks.collections = collectionBlock(saved, saved.collections);
    if (saved.zookeeper) blocks.zookeeper = zooKeeperBlock(saved, saved.zookeeper);
    if (saved.failover?.length) failover = saved.failover;
    if (saved.targets === undefined) continue;
    const leases = saved.targets.rows.start ? saved.targets.leases : (targets?.leases ?? 0);
    targets = { leases, rows: { ...targets?.rows, ...saved.targets.rows } };
    last = saved;
  }
  if (targets !== undefined && last !== undefined) {
    blocks.machine = machineBlock(last, redisVersions(last.machine));
    blocks.pairs = targetBlock(targets, singlePairRows);
    blocks.clusterPairs = targetBlock(targets, clusterPairRows);
    blocks.targets = targetBlock(targets, otherRows(targets));
    blocks.nodes = nodeBlock(targets);
    blocks.load = loadBlock(targets);
    blocks.sizing = sizingBlock(targets);
    await writeFile(join(docs, 'benchmark.svg'), drawChart(barsOf(targets)));
  }
  if (failover !== undefined) blocks.failover = markdown(failoverLines(failover));
  for (const page of [join(docs, 'benchmark.md'), join(docs, 'operate', 'sizing.md')]) {
    await writeFile(page, replaceBlocks(await readFile(page, 'utf8'), blocks));
  }
  const readme = join(repositoryFolder(), 'README.md');
  const zookeeper = all.flatMap((saved) => saved.zookeeper ?? []).at(-1);
  if (zookeeper !== undefined) {
    await writeFile(readme, replaceZooKeeperHeadline(await readFile(readme, 'utf8'), zookeeper));
  }
  if (last === undefined || targets === undefined || failover === undefined) return;
  const text = replaceRedisHeadline(await readFile(readme, 'utf8'), last.machine, targets);
  await writeFile(readme, replaceLine(text, 'In a failover, ', failoverHeadline(failover)));
}

/** Replaces the README's line that begins with `start`. */
export function replaceLine(readme: string, start: string, line: string): string {
  const old = readme.split('\n').find((each) => each.startsWith(start));
  if (old === undefined) throw new Error(`the README has no line that starts with "${start}"`);
  return readme.replace(old, line);
}

/** Replaces the figures in a row of the README's table "Speed". */
function replaceRow(readme: string, label: string, cells: readonly string[]): string {
  return replaceLine(readme, `| ${label} |`, `| ${[label, ...cells].join(' | ')} |`);
}

export function replaceRedisHeadline(
  readme: string,
  { cores, node }: Pick<Machine, 'cores' | 'node'>,
  results: TargetResults,
): string {
  const rates = (name: RowName): string =>
    (['Fencepost', 'Redis'] as const)
      .map((entrant) => format(get(results, name, 'perSecond', entrant)))
      .join(' vs. ');
  const start = 'Locks that 50 clients acquire and release per second';
  const machine = `${cores} shared cores with Node.js ${Number.parseInt(node.slice(1), 10)}`;
  const text = replaceLine(readme, start, `${start}, on ${machine}:`);
  return replaceRow(text, 'Redis that syncs every write', [
    rates('release'),
    `${rates('cluster')} with Redlock`,
  ]);
}

export function replaceZooKeeperHeadline(readme: string, results: ZooKeeperResults): string {
  const rates = ({ fencepost, zookeepers }: Comparison): string =>
    [fencepost, zookeepers[0]?.samples]
      .map((samples) => format(findMedian(samples, 'perSecond') ?? Number.NaN))
      .join(' vs. ');
  return replaceRow(readme, 'ZooKeeper', [results.single, results.cluster].map(rates));
}

/** Replaces the text between `<!-- generated: NAME -->` and `<!-- end -->`. */
export function replaceBlocks(page: string, blocks: Readonly<Record<string, string>>): string {
  return page.replace(/<!-- generated: (\w+) -->\n.*?<!-- end -->/gs, (old, name: string) =>
    name in blocks ? `<!-- generated: ${name} -->\n${blocks[name]}\n<!-- end -->` : old,
  );
}

/** A row that is compared with Redis, and the figure that its table and the chart show. */
type ComparedRow = readonly [RowName, label: string, Figure];

const singlePairRows: readonly ComparedRow[] = [
  ['release', 'SET NX and release script', 'perSecond'],
  ['klock', 'KLOCK and KUNLOCK', 'perSecond'],
  ['redlock', 'node-redlock', 'perSecond'],
  ['redisson', "Redisson's lock", 'perSecond'],
  ['http', 'HTTP', 'perSecond'],
];

const clusterPairRows: readonly ComparedRow[] = [
  ['cluster', '3 servers: SET NX, one address', 'perSecond'],
  ['address', '3 servers: node-redlock, one address', 'perSecond'],
  ['databases', '3 servers: node-redlock, databases', 'perSecond'],
  ['list', '3 servers: node-redlock, list', 'perSecond'],
  ['cluster-http', '3 servers: HTTP, one address', 'perSecond'],
];

function otherRows({ leases }: TargetResults): readonly ComparedRow[] {
  const { ordinary, peak } = renewalsPerSecond;
  return [
    ['set', 'SET NX PX', 'perSecond'],
    ['pipelined', 'SET NX PX, pipelined', 'perSecond'],
    ['script', 'lock script, pipelined', 'perSecond'],
    ['handovers', 'handovers', 'perSecond'],
    ['set', 'SET NX PX, p99 latency', 'p99Ms'],
    ['ordinary-renewals', `${format(ordinary)} renewals/s, p99 latency`, 'p99Ms'],
    ['renewals', `${format(peak)} renewals/s, p99 latency`, 'p99Ms'],
    ['start', `start with ${format(leases)} leases, CPU time`, 'cpuMicros'],
  ];
}

function barsOf(results: TargetResults): readonly Bar[] {
  return [...singlePairRows, ...clusterPairRows, ...otherRows(results)].map(
    ([name, label, figure]) => ({
      label,
      ratio: getRatio(results, name, figure),
      isHigherBetter: figure === 'perSecond',
    }),
  );
}

function machineBlock({ machine, options }: Saved, versions: string): string {
  const { commit, cores, cpu, node } = machine;
  const { rounds, seconds, warmupCount } = options;
  const flags = `--rounds ${rounds} --seconds ${seconds} --warmup ${warmupCount}`;
  return (
    `Measured on commit ${commit} with \`${flags}\`: ` +
    `${cores} cores (${cpu.trim()}), Node.js ${node.slice(1)},\n${versions}.`
  );
}

function redisVersions({ redis, valkey }: Machine): string {
  return `Redis ${redis}${valkey ? `, Valkey ${valkey}` : ''}`;
}

export function failoverHeadline(results: readonly FailoverResult[]): string {
  const own = results.filter(({ contender }) => contender === 'Fencepost');
  const causes = { kill: 'the leader was killed', freeze: 'the leader froze' };
  const waits = own.map(({ fault, samples }) => {
    const medianMs = Math.round(median(samples.map(({ gapMs }) => gapMs)));
    return `${format(medianMs)} ms if ${causes[fault]}`;
  });
  const all = own.flatMap(({ samples }) => samples);
  const errorCount = all.reduce((sum, sample) => sum + sample.errorCount, 0);
  const errors = errorCount === 1 ? 'one error' : `${errorCount || 'no'} errors`;
  return (
    `In a failover, clients wait a median of ${waits.join(', and ')}. ` +
    `They saw ${errors} in ${all.length} such failovers.`
  );
}

function targetBlock(results: TargetResults, rows: readonly ComparedRow[]): string {
  const others: EntrantName[] = results.rows.set?.Valkey ? ['Redis', 'Valkey'] : ['Redis'];
  const names: readonly EntrantName[] = ['Fencepost', ...others];
  const lines = rows.map(([name, label, figure]) => {
    const text = (entrant: EntrantName): string => {
      const value = get(results, name, figure, entrant);
      if (figure === 'perSecond') return `${format(value)}/s`;
      return figure === 'p99Ms'
        ? `${format(value)} ms`
        : `${format((value * results.leases) / 1e6)} s`;
    };
    const isRepeated = name === 'set' && figure === 'p99Ms';
    return [
      label,
      `${results.rows[name]?.Fencepost?.length}`,
      ...names.map(text),
      getRatio(results, name, figure).toFixed(2),
      ...names.map((each) => (isRepeated ? '' : format(get(results, name, 'cpuMicros', each)))),
    ];
  });
  const cpu = names.map((name) => `CPU µs, ${name}`);
  return markdown([['load', 'rounds', ...names, 'ratio to Redis', ...cpu], ...lines]);
}

function nodeBlock(results: TargetResults): string {
  const figures = ['perSecond', 'leaderMicros', 'followerMicros', 'forwarderMicros'] as const;
  const placements = [
    ['cluster', 'all nodes'],
    ['leader', 'the leader'],
    ['follower', 'one follower'],
  ] as const;
  const lines = placements.map(([name, label]) => {
    const samples = results.rows[name]?.Fencepost;
    const values = figures.map((figure) => findMedian(samples, figure));
    return [label, `${samples?.length}`, ...values.map((each) => (each ? format(each) : ''))];
  });
  const roles = ['leader', 'follower without clients', 'follower that forwards'];
  const header = ['clients on', 'rounds', 'pairs/s', ...roles.map((role) => `${role}, µs`)];
  return markdown([header, ...lines]);
}

function loadBlock(results: TargetResults): string {
  const lines = (['Fencepost', 'Redis'] as const).map((name) => [
    name === 'Redis' ? 'Redlock' : name,
    `${Math.round(100 * get(results, 'cluster', 'loadCores', name))} % of a core`,
    format(get(results, 'cluster', 'loadMicros', name)),
  ]);
  return markdown([['clients of', 'busiest load process', 'CPU µs of the load'], ...lines]);
}

/** Gives half of each measured rate, rounded down to one digit. */
function sizingBlock(results: TargetResults): string {
  const layouts = [
    ['set', 'one node'],
    ['leader', 'three nodes, clients on the leader'],
    ['cluster', 'three nodes, clients on all nodes'],
    ['list', 'three nodes, a Redlock list'],
  ] as const;
  const lines = layouts.map(([name, label]) => {
    const commandsPerOperation = name === 'set' ? 1 : 2;
    const half = (commandsPerOperation * get(results, name, 'perSecond')) / 2;
    const unit = 10 ** Math.floor(Math.log10(half));
    return [label, format(Math.floor(half / unit) * unit)];
  });
  return markdown([['layout', 'commands per second to plan with'], ...lines]);
}

function collectionBlock(saved: Saved, results: CollectionResults): string {
  const options = saved.collectionOptions ?? saved.options;
  const flags = `--collections --rounds ${options.rounds} --seconds ${options.seconds}`;
  const source = `\`npm run bench -- ${flags}\`, on commit ${saved.machine.commit}.`;
  return [source, markdown(results.changes), markdown(results.others)].join('\n\n');
}

function zooKeeperBlock(saved: Saved, results: ZooKeeperResults): string {
  return `${machineBlock(saved, results.versions)}\n\n${markdown(zooKeeperLines(results))}`;
}

export function zooKeeperLines({ single, cluster }: ZooKeeperResults): Lines {
  const figures = ['perSecond', 'p99Ms', 'cpuMicros', 'loadMicros', 'residentMib'] as const;
  const headings = ['pairs/s', 'p99 ms', 'CPU µs', 'CPU µs of the load', 'MiB per node'];
  const cellsOf = (samples: readonly Sample[]) =>
    figures.map((figure) => format(findMedian(samples, figure) ?? Number.NaN));
  const lines = [single, cluster].flatMap(({ nodeCount, fencepost, zookeepers }) => [
    [`${nodeCount} × Fencepost`, ...cellsOf(fencepost), ''],
    ...zookeepers.map(({ heapMibMax, samples }) => {
      const ratios = ratiosByRound({ samples: fencepost, controls: samples }, 'perSecond');
      const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
      const name = `${nodeCount} × ZooKeeper, -Xmx${heapMibMax}m`;
      return [name, ...cellsOf(samples), `${median(ratios).toFixed(2)} (${range})`];
    }),
  ]);
  return [['servers', ...headings, 'ratio'], ...lines];
}

export function clientLines({ heldLocks, rows }: ClientResults): Lines {
  const { callers, locks, ms } = contendedJobs;
  const jobs = `${format(callers)} jobs of ${ms} ms on ${locks} locks, over TLS`;
  const handovers = `handovers of one lock among ${busyLock.callers} callers`;
  const redlock = 'node-redlock';
  const shown = [
    [rows.free, "the application's CPU time for a free lock", redlock, 'cpuMicros', ' µs'],
    [rows.jobs, `time for ${jobs}`, redlock, 'elapsedMs', ' ms'],
    [rows.held, `peak memory with ${format(heldLocks)} held locks`, redlock, 'residentMib', ' MiB'],
    [rows.handovers, handovers, '`KLOCK … WAIT` on bare sockets', 'perSecond', '/s'],
    [rows.cluster, 'free locks on three servers', `${redlock} on Redis`, 'perSecond', '/s'],
  ] as const;
  const lines = shown.map(([row, label, alternative, figure, unit]) => [
    label,
    alternative,
    medianText(row?.samples, figure, unit),
    medianText(row?.controls, figure, unit),
    row === undefined ? '' : ratioText(ratiosByRound(row, figure)),
  ]);
  return [['figure', 'compared with', 'FencepostClient', 'the other', 'ratio'], ...lines];
}

function medianText(samples: readonly Sample[] | undefined, figure: Figure, unit = ''): string {
  const value = findMedian(samples, figure);
  return value === undefined ? 'not measured' : `${format(value)}${unit}`;
}

/** Returns the median and the range. */
function ratioText(ratios: readonly number[]): string {
  const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
  return `${median(ratios).toFixed(2)} (${range})`;
}

function get(
  { rows }: TargetResults,
  name: RowName,
  figure: Figure,
  entrant: EntrantName = 'Fencepost',
): number {
  const value = findMedian(rows[name]?.[entrant], figure);
  if (value === undefined) throw new Error(`the results lack the row ${name} for ${entrant}`);
  return value;
}

function getRatio({ rows }: TargetResults, name: RowName, figure: Figure): number {
  const ratio = findRatio(rows[name] ?? {}, 'Fencepost', figure);
  if (ratio === undefined) throw new Error(`the results lack the row ${name} for Redis`);
  return ratio;
}

function format(value: number): string {
  return value.toLocaleString('en-US', { maximumSignificantDigits: 3 });
}

function markdown([header = [], ...lines]: Lines): string {
  const rule = header.map((_, column) => (column === 0 ? '---' : '---:'));
  const cellsOf = (line: readonly string[]) => header.map((_, column) => line[column] ?? '');
  return [header, rule, ...lines].map((line) => `| ${cellsOf(line).join(' | ')} |`).join('\n');
}
