import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { repositoryFolder } from '../harness/product.ts';
import { median } from '../harness/statistics.ts';
import { type Bar, drawChart } from './chart.ts';
import { type ClientResults, contendedJobs } from './client.ts';
import type { FailoverResult } from './failover.ts';
import { type JavaResults, javaLines } from './java.ts';
import { type LightRow, lightLoadLines } from './light-load.ts';
import type { BenchOptions } from './options.ts';
import { reconnectCounts } from './reconnects.ts';
import { failoverLines } from './report.ts';
import { syncDelayMs } from './slow-disk.ts';
import { busyLock, sharedConnections, type Use } from './target-pairs.ts';
import {
  type EntrantName,
  type Figure,
  findMedian,
  findRatio,
  format,
  medianText,
  missing,
  type RowName,
  ratiosByRound,
  ratioText,
  type Sides,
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
  readonly options: Pick<BenchOptions, 'rounds' | 'seconds' | 'warmupCount' | 'scale'>;
  readonly targets?: TargetResults;
  readonly failover?: readonly FailoverResult[];
  readonly zookeeper?: ZooKeeperResults;
  readonly light?: readonly LightRow[];
  readonly client?: ClientResults;
  readonly java?: JavaResults;
  readonly waits?: Lines;
  readonly settings?: Lines;
}

type Lines = readonly (readonly string[])[];

const slowDisk = `syncs ${syncDelayMs} ms slower`;

/** Rewrites the chart and the figures. A row in a later file replaces that of an earlier one. */
export async function writePages(files: readonly string[]): Promise<void> {
  const all: Saved[] = [];
  for (const file of files) {
    const saved: Saved = JSON.parse(await readFile(file, 'utf8'));
    if (saved.options.scale !== 1) throw new Error(`${file} was measured with --scale`);
    if (Object.keys(blocksOf(saved)).length === 1) {
      throw new Error(`${file} has no results of a part of --docs`);
    }
    all.push(saved);
  }
  const saved = all.reduce(combine);
  const commit = [...new Set([all[0], all.at(-1)].map((each) => each?.machine.commit))].join(
    ' to ',
  );
  const blocks = blocksOf({ ...saved, machine: { ...saved.machine, commit } });
  for (const page of pages) {
    const path = join(repositoryFolder(), page);
    await writeFile(path, replaceBlocks(await readFile(path, 'utf8'), blocks));
  }
  if (saved.targets === undefined) return;
  const chart = drawChart(barsOf(saved.targets));
  await writeFile(join(repositoryFolder(), 'docs/reference/benchmark.svg'), chart);
}

export const pages = [
  'README.md',
  'docs/reference/benchmark.md',
  'docs/operate/sizing.md',
  'test/bench/README.md',
];

/** Keeps the machine and the options of the earlier run, which the later one only completes. */
function combine(earlier: Saved, later: Saved): Saved {
  const { machine, options } = earlier;
  const { targets, client } = later;
  return {
    ...earlier,
    ...later,
    machine,
    options,
    ...(targets && { targets: { rows: { ...earlier.targets?.rows, ...targets.rows } } }),
    ...(client && { client: { ...client, rows: { ...earlier.client?.rows, ...client.rows } } }),
  };
}

/** Returns the text of each block for which there are results. */
export function blocksOf(saved: Saved): Readonly<Record<string, string>> {
  const { targets, client, zookeeper, light, java, waits, settings, failover = [] } = saved;
  return {
    machine: machineBlock(saved),
    ...(client && { client: markdown(clientLines(client), 2) }),
    ...(targets && {
      pairs: targetBlock(targets, singlePairRows),
      clusterPairs: targetBlock(targets, clusterPairRows),
      sharedPairs: targetBlock(targets, sharedPairRows),
      slowPairs: targetBlock(targets, slowPairRows),
      targets: targetBlock(targets, otherRows),
      reconnects: reconnectBlock(targets),
      nodes: nodeBlock(targets),
      sizing: sizingBlock(targets),
    }),
    ...(zookeeper && {
      zookeeper: markdown(zooKeeperLines(zookeeper), 2),
      busyLock: markdown(busyLockLines(zookeeper), 2),
    }),
    ...(light && { light: markdown(lightLoadLines(light), 2) }),
    ...(java && { java: markdown(javaLines(java), 2) }),
    ...(waits && { waits: markdown(waits, 0) }),
    ...(settings && { settings: markdown(settings, 2) }),
    ...(targets && zookeeper && { speed: speedBlock(saved.machine, targets, zookeeper) }),
    ...(failover.length > 0 && {
      failover: markdown(failoverLines(failover)),
      failoverHeadline: failoverHeadline(failover),
    }),
  };
}

/** Returns the README's table. */
function speedBlock(
  { cores, node }: Machine,
  { rows }: TargetResults,
  { comparisons }: ZooKeeperResults,
): string {
  const comparedWith = (name: string, wanted: Use): Sides => {
    const { servers = [] } =
      comparisons.find(({ nodeCount, use }) => nodeCount === 3 && use === wanted) ?? {};
    const controls = servers.find((each) => each.name === name)?.samples;
    return { samples: servers[0]?.samples, controls };
  };
  const row = (name: RowName): Sides => ({
    samples: rows[name]?.Fencepost,
    controls: rows[name]?.Redis,
  });
  const { callers, connections } = sharedConnections;
  const [own, shared] = [
    '50, one connection each',
    `${format(callers)} on ${connections} connections`,
  ];
  const compared = [
    [own, 'one Redis that syncs every write', row('release')],
    [own, 'Redlock on three such servers', row('leader')],
    [own, `Redlock, with all ${slowDisk}`, row('slow-leader')],
    [own, 'three ZooKeeper nodes', comparedWith('ZooKeeper', 'leader')],
    [own, 'three etcd nodes', comparedWith('etcd', 'leader')],
    [shared, 'Redlock on three servers', row('shared')],
    [shared, 'three ZooKeeper nodes', comparedWith('ZooKeeper', 'shared')],
  ] as const;
  const lines = compared.map(([load, label, sides]) => [
    load,
    label,
    ...[sides.samples, sides.controls].map((samples) => medianText(samples, 'perSecond')),
    ratioText(sides, 'perSecond'),
  ]);
  const machine = `${cores} shared cores with Node.js ${Number.parseInt(node.slice(1), 10)}`;
  const header = ['callers', 'compared with', 'Fencepost', 'the other', 'ratio (range)'];
  const figures = markdown([header, ...lines], 2);
  return `Locks acquired and released per second, on ${machine}:\n\n${figures}`;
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
  ['leader', '3 servers: SET NX, leader', 'perSecond'],
  ['cluster', '3 servers: SET NX, any node', 'perSecond'],
  ['redlock-leader', '3 servers: node-redlock, leader', 'perSecond'],
  ['address', '3 servers: node-redlock, any node', 'perSecond'],
  ['databases', '3 servers: node-redlock, databases', 'perSecond'],
  ['list', '3 servers: node-redlock, list', 'perSecond'],
];

const sharedPairRows: readonly ComparedRow[] = [
  ['shared', '3 servers: shared connections', 'perSecond'],
];

const slowPairRows: readonly ComparedRow[] = [
  ['slow-leader', 'slow disk: SET NX, leader', 'perSecond'],
  ['slow-shared', 'slow disk: shared connections', 'perSecond'],
];

const reconnectRows: readonly ComparedRow[] = [
  ['reconnects', `${format(reconnectCounts.plain)} reconnects`, 'elapsedMs'],
  ['reconnects-tls', `${format(reconnectCounts.tls)} reconnects with TLS`, 'elapsedMs'],
];

const otherRows: readonly ComparedRow[] = [
  ['pipelined', 'SET NX PX, pipelined', 'perSecond'],
  ['ordinary-renewals', `${format(renewalsPerSecond.ordinary)} renewals/s, p99 latency`, 'p99Ms'],
  ['renewals', `${format(renewalsPerSecond.peak)} renewals/s, p99 latency`, 'p99Ms'],
];

const allRows = [
  ...[...singlePairRows, ...clusterPairRows, ...sharedPairRows, ...slowPairRows],
  ...[...otherRows, ...reconnectRows],
];

function barsOf({ rows }: TargetResults): readonly Bar[] {
  return allRows.flatMap(([name, label, figure]) => {
    const ratio = findRatio(rows[name] ?? {}, 'Fencepost', figure);
    return ratio === undefined ? [] : [{ label, ratio, isHigherBetter: figure === 'perSecond' }];
  });
}

function machineBlock({ machine, options, zookeeper }: Saved): string {
  const { commit, cores, cpu, node, redis, valkey, etcd } = machine;
  const { rounds, seconds, warmupCount } = options;
  const flags = `--rounds ${rounds} --seconds ${seconds} --warmup ${warmupCount}`;
  const versions = [
    redis && `Redis ${redis}`,
    valkey && `Valkey ${valkey}`,
    etcd && `etcd ${etcd}`,
    zookeeper?.versions,
  ].filter(Boolean);
  return (
    `Measured on ${commit} with \`${flags}\`: ` +
    `${cores} cores (${cpu.trim()}), Node.js ${node.slice(1)},\n${versions.join(', ')}.`
  );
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
    "In a failover, the benchmark's own clients, which use only the followers, " +
    `wait a median of ${waits.join(', and ')}. ` +
    `They saw ${errors} in ${all.length} such failovers.`
  );
}

function targetBlock(results: TargetResults, rows: readonly ComparedRow[]): string {
  const others: EntrantName[] = results.rows.release?.Valkey ? ['Redis', 'Valkey'] : ['Redis'];
  const names: readonly EntrantName[] = ['Fencepost', ...others];
  const lines = rows.map(([name, label, figure]) => {
    const row = results.rows[name] ?? {};
    return [
      label,
      ...names.map((each) => medianText(row[each], figure, figure === 'p99Ms' ? ' ms' : '/s')),
      ratioText({ samples: row.Fencepost, controls: row.Redis }, figure),
      ...names.map((each) => medianText(row[each], 'cpuMicros')),
    ];
  });
  const cpu = names.map((name) => `CPU µs, ${name}`);
  return markdown([['load', ...names, 'ratio to Redis', ...cpu], ...lines]);
}

/** Leaves out the CPU time, most of which is that of the load that saturates the server. */
function reconnectBlock({ rows }: TargetResults): string {
  const lines = reconnectRows.map(([name, label, figure]) => {
    const { Fencepost: samples, Redis: controls } = rows[name] ?? {};
    const times = [samples, controls].map((each) => medianText(each, figure, ' ms'));
    return [label, ...times, ratioText({ samples, controls }, figure)];
  });
  return markdown([['load', 'Fencepost', 'Redis', 'ratio to Redis'], ...lines]);
}

function nodeBlock({ rows }: TargetResults): string {
  const shown = [
    ['Fencepost, clients on the leader', rows.leader?.Fencepost],
    ['Fencepost, clients on all nodes', rows.cluster?.Fencepost],
    ['Redlock on Redis', rows.cluster?.Redis],
  ] as const;
  const figures = ['leaderMicros', 'followerMicros', 'loadMicros', 'loadCores'] as const;
  const lines = shown.map(([label, samples]) => [
    label,
    ...figures.map((each) => medianText(samples, each).replace(missing, '')),
  ]);
  const headings = ['leader, µs', 'each follower, µs', 'load, µs', 'busiest load process, cores'];
  return markdown([['servers', ...headings], ...lines]);
}

/** Gives half of each measured rate, rounded down to one digit. */
function sizingBlock({ rows }: TargetResults): string {
  const layouts = [
    ['release', 'one node'],
    ['leader', 'three nodes, clients on the leader'],
    ['cluster', 'three nodes, clients on all nodes'],
    ['list', 'three nodes, a Redlock list'],
  ] as const;
  const lines = layouts.map(([name, label]) => {
    // A pair has two commands, so the rate of pairs is half the rate of commands.
    const half = findMedian(rows[name]?.Fencepost, 'perSecond');
    if (half === undefined) return [label, missing];
    const unit = 10 ** Math.floor(Math.log10(half));
    return [label, format(Math.floor(half / unit) * unit)];
  });
  return markdown([['layout', 'commands per second to plan with'], ...lines]);
}

export function zooKeeperLines({ comparisons }: ZooKeeperResults): Lines {
  const figures = ['perSecond', 'p99Ms', 'cpuMicros', 'loadMicros', 'residentMib'] as const;
  const headings = ['pairs/s', 'p99 ms', 'CPU µs', 'CPU µs of the load', 'MiB per node'];
  const free = comparisons.filter(({ use }) => use !== 'busy');
  return [['servers', 'clients on', ...headings, 'ratio'], ...comparisonLines(free, figures)];
}

export function busyLockLines({ comparisons }: ZooKeeperResults): Lines {
  const figures = ['perSecond', 'cpuMicros', 'loadMicros'] as const;
  const headings = ['handovers/s', 'CPU µs', 'CPU µs of the load'];
  const busy = comparisons.filter(({ use }) => use === 'busy');
  return [['servers', 'clients on', ...headings, 'ratio'], ...comparisonLines(busy, figures)];
}

function comparisonLines(comparisons: readonly Comparison[], figures: readonly Figure[]): Lines {
  const places: Record<Use, string> = {
    leader: 'the leader',
    all: 'all nodes',
    shared: 'the leader, shared connections',
    busy: 'the leader',
  };
  return comparisons.flatMap(({ nodeCount, use, servers }) =>
    servers.map(({ name, samples }, at) => [
      `${nodeCount} × ${name}`,
      nodeCount === 1 ? 'the node' : places[use],
      ...figures.map((figure) => medianText(samples, figure)),
      at === 0 ? '' : ratioText({ samples: servers[0]?.samples, controls: samples }, 'perSecond'),
    ]),
  );
}

function clientRowsOf({ heldLocks, rows }: ClientResults) {
  const { callers, locks, ms } = contendedJobs;
  const jobs = `${format(callers)} jobs of ${ms} ms on ${locks} locks, over TLS`;
  const handovers = `handovers of one lock among ${busyLock.callers} callers`;
  const redlock = 'node-redlock';
  const cluster = 'free locks on three servers';
  return [
    [rows.free, "the application's CPU time for a free lock", redlock, 'cpuMicros', ' µs'],
    [rows.jobs, `time for ${jobs}`, redlock, 'elapsedMs', ' ms'],
    [rows.held, `live heap for ${format(heldLocks)} held locks`, redlock, 'liveMib', ' MiB'],
    [rows.handovers, handovers, '`KLOCK … WAIT` on bare sockets', 'perSecond', '/s'],
    [rows.cluster, cluster, `${redlock} on Redis`, 'perSecond', '/s'],
    [rows['slow-cluster'], `${cluster}, ${slowDisk}`, `${redlock} on Redis`, 'perSecond', '/s'],
  ] as const;
}

export function clientLines(results: ClientResults): Lines {
  const lines = clientRowsOf(results).map(([row, label, alternative, figure, unit]) => [
    label,
    alternative,
    medianText(row?.samples, figure, unit),
    medianText(row?.controls, figure, unit),
    row === undefined ? '' : ratioText(row, figure),
  ]);
  return [['figure', 'compared with', 'FencepostClient', 'the other', 'ratio'], ...lines];
}

/** The share by which a figure may be worse than that of the build that `--compare` names. */
const lossMax = 0.1;

/** Compares each row with the build that `--compare` names, and marks the rows that lose. */
export function changeLines({ targets, client }: Pick<Saved, 'targets' | 'client'>): Lines {
  const serverRows = allRows.flatMap(([name, label, own]) => {
    const { Fencepost: samples, before: controls } = targets?.rows[name] ?? {};
    const figures: readonly Figure[] = own === 'elapsedMs' ? [own] : [own, 'cpuMicros'];
    return figures.map((figure) => ({ label, figure, samples, controls }));
  });
  const clientRows = (client ? clientRowsOf(client) : []).map(([row, label, , figure]) => {
    return { label, figure, samples: row?.samples, controls: row?.before };
  });
  const lines = [...serverRows, ...clientRows].flatMap(({ label, figure, ...sides }) => {
    if (sides.controls === undefined) return [];
    const ratio = median(ratiosByRound(sides, figure));
    const loss = figure === 'perSecond' ? 1 - ratio : ratio - 1;
    const medians = [sides.controls, sides.samples].map((each) => medianText(each, figure));
    return [[label, figure, ...medians, ratioText(sides, figure), loss > lossMax ? 'LOSES' : '']];
  });
  return [['row', 'figure', 'before', 'now', 'now ÷ before', 'by more than a tenth'], ...lines];
}

function markdown([header = [], ...lines]: Lines, textColumns = 1): string {
  const rule = header.map((_, column) => (column < textColumns ? '---' : '---:'));
  const cellsOf = (line: readonly string[]) => header.map((_, column) => line[column] ?? '');
  return [header, rule, ...lines].map((line) => `| ${cellsOf(line).join(' | ')} |`).join('\n');
}
