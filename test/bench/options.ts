import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { repositoryFolder } from '../harness/product.ts';
import { type RowName, rowNames } from './target-results.ts';

export interface BenchOptions {
  /** The length of each measurement. Outside `--targets`, a warm-up takes a fifth of it. */
  readonly seconds: number;
  /** The number of operations that warm up a server for the parts of `--docs`. */
  readonly warmupCount: number;
  readonly connections: readonly number[];
  readonly rounds: number;
  /** Number of leases in the recovery measurement; 0 skips it. */
  readonly leases: number;
  /** How often each worker of `--doctor` holds a lock; 0 skips the workers. */
  readonly holds: number;
  /** How many locks an application of `--client` holds at once, and their time to live. */
  readonly heldLocks: number;
  readonly heldTtlMs: number;
  /** The number of waits in each row of `--waits`. */
  readonly waitCounts: readonly number[];
  /** Multiplies the size of the rows of `--targets`. */
  readonly scale: number;
  /** Where to write the results as JSON, if anywhere. */
  readonly jsonFile: string | undefined;
  /** If set, nothing is measured, and the results in these files go into the documentation. */
  readonly reportFiles: readonly string[] | undefined;
  /** Skips the throughput measurement. */
  readonly recoveryOnly: boolean;
  /** Measures a single server, clusters of three, or both; or only one of the other parts. */
  readonly parts:
    | 'both'
    | 'single'
    | 'cluster'
    | 'failover'
    | 'distance'
    | 'waits'
    | 'queue'
    | 'settings'
    | 'java'
    | 'doctor'
    | 'docs'
    | 'zookeeper'
    | 'light'
    | 'client'
    | 'targets';
  /** The rows that `--targets` measures. */
  readonly rows: readonly RowName[];
  /** Number of leaders that are killed, and frozen, in the failover measurement. */
  readonly kills: number;
  readonly freezes: number;
  /** How long to measure an idle cluster; 0 skips it. */
  readonly idleSeconds: number;
  /** Two checkouts. If set, the benchmark compares only the CPU time of their builds. */
  readonly compared: readonly [old: string, new: string] | undefined;
  /** Whether the clients of the second checkout use TLS. */
  readonly usesTls: boolean;
  readonly hasClockTokens: boolean;
  /** Whether the comparison uses clusters of three, with the clients on the followers. */
  readonly isForwarded: boolean;
}

/** The value of `--compare` that stands for a build of the last release. */
export const releaseName = 'release';

export const usage = `npm run bench -- [options]

  --seconds N          length of each measurement (3; in the parts of --docs, 2)
  --connections A,B,…  connections with one request in flight each (1,50,200)
  --rounds N           number of rounds; results are medians (5; with --docs, --targets,
                       --client, --zookeeper, --java or --settings, 9)
  --warmup N           operations before each row of the parts of --docs (45000)
  --leases N           leases in the recovery measurement, 0 skips it (1000000)
  --json FILE          write all results to a file
  --docs               measure --targets, --client, --zookeeper, --java, --light, --failover,
                       --waits and --settings, and rewrite their figures in docs and the README
                       (--kills 10 --idle 10)
  --report A,B,…       rewrite the chart and the tables in docs from these JSON files
  --targets            measure only the loads in which the server is the bottleneck;
                       with --compare OLD, also for that build
  --scale N            multiply the callers, reconnects and renewals of --targets by N (1)
  --rows A,B,…         only these rows of --targets:
                       ${rowNames.join(',').replace(/.{60,}?,/g, `$&\n${' '.repeat(23)}`)}
  --zookeeper          compare only with ZooKeeper, and with etcd if it is installed
  --light              measure only single locks and idle CPU time on three nodes, with
                       ZooKeeper and Redlock; with --compare OLD, also for that build
  --client             compare only FencepostClient with node-redlock and bare sockets;
                       with --compare OLD, also with that build's client and server
  --java               compare only the Java package with Curator and Redisson
  --settings           measure only what TLS and idle partitions cost
  --recovery           run only the recovery measurement
  --single             compare only single servers
  --cluster            measure only clusters of three: throughput, failover and idle cost
  --distance           measure only locks in a cluster with one distant node, with and without
                       --preferred-leaders (Linux only)
  --waits              measure only the idle cost and a failover with up to 64,000 waits
  --queue              measure only what QUEUE and FINAL cost, and print their targets
                       (--seconds 5; Linux only)
  --doctor             measure only workers that release late, with and without the guard,
                       and the memory for --leases expired keys; with --compare, for both builds
  --holds N            holds of each of these workers, 0 skips them (40)
  --failover           measure only errors and gaps between replies while leaders fail;
                       with --compare, for both builds
  --kills N            leaders killed in the failover measurement (30)
  --freezes N          leaders frozen in the failover measurement (as many as --kills)
  --idle N             seconds to measure an idle cluster, 0 skips it (20)
  --compare OLD,NEW    compare only the CPU time per pair of the builds in two checkouts;
                       NEW defaults to this checkout, and the OLD '${releaseName}' builds the last
                       release (30 rounds)
  --forwarded          with --compare: CPU time and log bytes of three nodes, with the
                       clients on the followers (8 rounds of 1.5 s)
  --tls                compare the CPU time per pair with and without TLS
  --clock-tokens       compare --tokens-above 0 with the default; also with --forwarded
  --quick              a short run to check that everything works; ignore its numbers
`;

const flags = {
  seconds: { type: 'string' },
  connections: { type: 'string' },
  rounds: { type: 'string' },
  warmup: { type: 'string' },
  leases: { type: 'string' },
  json: { type: 'string' },
  targets: { type: 'boolean', default: false },
  docs: { type: 'boolean', default: false },
  zookeeper: { type: 'boolean', default: false },
  light: { type: 'boolean', default: false },
  client: { type: 'boolean', default: false },
  report: { type: 'string' },
  rows: { type: 'string' },
  recovery: { type: 'boolean', default: false },
  single: { type: 'boolean', default: false },
  cluster: { type: 'boolean', default: false },
  failover: { type: 'boolean', default: false },
  distance: { type: 'boolean', default: false },
  waits: { type: 'boolean', default: false },
  queue: { type: 'boolean', default: false },
  settings: { type: 'boolean', default: false },
  java: { type: 'boolean', default: false },
  scale: { type: 'string' },
  doctor: { type: 'boolean', default: false },
  holds: { type: 'string' },
  forwarded: { type: 'boolean', default: false },
  kills: { type: 'string' },
  freezes: { type: 'string' },
  idle: { type: 'string' },
  compare: { type: 'string' },
  tls: { type: 'boolean', default: false },
  'clock-tokens': { type: 'boolean', default: false },
  quick: { type: 'boolean', default: false },
} as const;

/** @throws Error if an option is invalid */
export function parseOptions(args: readonly string[]): BenchOptions {
  const { values } = parseArgs({ args: [...args], options: flags });
  const hasClockTokens = values['clock-tokens'];
  const compare = values.compare ?? (values.tls || hasClockTokens ? repositoryFolder() : undefined);
  if (values.forwarded && (compare === undefined || values.tls)) {
    throw new Error('--forwarded needs --compare, and excludes --tls');
  }
  if (values.docs && (values.zookeeper || (values.rows ?? values.compare) !== undefined)) {
    throw new Error('--docs measures everything, and excludes --rows, --compare and --zookeeper');
  }
  if (values.zookeeper && (values.rows ?? compare) !== undefined) {
    throw new Error('--zookeeper excludes --rows, --compare, --tls and --clock-tokens');
  }
  const parts = values.rows === undefined ? partsOf(values) : 'targets';
  if (values.scale !== undefined && parts !== 'targets') {
    throw new Error('--scale needs --targets or --rows');
  }
  const fallback = fallbackOf(values, parts);
  const kills = numberOf('kills', values.kills, fallback.kills, 0);
  const rounds = parts === 'light' ? fallback.rounds : roundsOf(fallback, compare);
  return {
    seconds: numberOf('seconds', values.seconds, fallback.seconds, 0.1),
    connections: (values.connections ?? fallback.connections)
      .split(',')
      .map((text) => numberOf('connections', text, 0, 1)),
    rounds: numberOf('rounds', values.rounds, rounds, 1),
    warmupCount: numberOf('warmup', values.warmup, fallback.warmupCount, 0),
    leases: numberOf('leases', values.leases, fallback.leases, 0),
    holds: numberOf('holds', values.holds, fallback.holds, 0),
    heldLocks: fallback.heldLocks,
    heldTtlMs: fallback.heldTtlMs,
    waitCounts: fallback.waitCounts,
    scale: numberOf('scale', values.scale, 1, 0.001),
    jsonFile: values.json,
    reportFiles: values.report?.split(','),
    recoveryOnly: values.recovery,
    parts,
    rows: values.rows?.split(',').map(rowNameOf) ?? rowNames,
    kills,
    freezes: numberOf('freezes', values.freezes, kills, 0),
    idleSeconds: numberOf('idle', values.idle, fallback.idleSeconds, 0),
    compared: compare === undefined ? undefined : checkoutsOf(compare),
    usesTls: values.tls,
    hasClockTokens,
    isForwarded: values.forwarded,
  };
}

function fallbackOf(
  values: Readonly<Record<'quick' | 'forwarded', boolean>>,
  parts: BenchOptions['parts'],
): typeof full {
  if (values.quick) return quick;
  if (['docs', 'targets', 'zookeeper', 'client', 'java', 'settings'].includes(parts)) return docs;
  if (parts === 'waits') return waits;
  return values.forwarded ? forwarded : full;
}

function partsOf(
  values: Readonly<Record<Exclude<BenchOptions['parts'], 'both'> | 'recovery', boolean>>,
): BenchOptions['parts'] {
  if (values.docs) return 'docs';
  if (values.zookeeper) return 'zookeeper';
  if (values.light) return 'light';
  if (values.client) return 'client';
  if (values.targets) return 'targets';
  if (values.failover) return 'failover';
  if (values.distance) return 'distance';
  if (values.waits) return 'waits';
  if (values.queue) return 'queue';
  if (values.settings) return 'settings';
  if (values.java) return 'java';
  if (values.doctor) return 'doctor';
  if (values.single || values.recovery) return 'single';
  return values.cluster ? 'cluster' : 'both';
}

function rowNameOf(text: string): RowName {
  const name = rowNames.find((each) => each === text);
  if (name === undefined) throw new Error(`invalid --rows: there is no row '${text}'`);
  return name;
}

/** A confidence interval needs more rounds than a median. */
function roundsOf(fallback: typeof full, compare: string | undefined): number {
  return compare !== undefined && fallback === full ? 30 : fallback.rounds;
}

function checkoutsOf(text: string): readonly [string, string] {
  const [oldBuild = '', newBuild = repositoryFolder()] = text.split(',');
  return [oldBuild === releaseName ? oldBuild : resolve(oldBuild), resolve(newBuild)];
}

const full = {
  seconds: 3,
  connections: '1,50,200',
  rounds: 5,
  warmupCount: 45_000,
  leases: 1_000_000,
  holds: 40,
  heldLocks: 20_000,
  heldTtlMs: 10_000,
  waitCounts: [0, 1_000, 10_000, 32_000, 64_000],
  kills: 30,
  idleSeconds: 20,
};
const forwarded = { ...full, seconds: 1.5, rounds: 8 };
/** Linux counts CPU time in steps of 10 ms, which is 0.2 % of five seconds. */
const waits = { ...full, seconds: 5 };
/** Many short rounds repeat better than a few long ones, if the machine's speed varies. */
const docs = { ...full, seconds: 2, rounds: 9, kills: 10, idleSeconds: 10 };
const quick = {
  seconds: 0.3,
  connections: '1,50',
  rounds: 1,
  warmupCount: 1,
  leases: 10_000,
  holds: 2,
  heldLocks: 100,
  heldTtlMs: 3_000,
  waitCounts: [0, 50],
  kills: 1,
  idleSeconds: 1,
};

function numberOf(name: string, text: string | undefined, fallback: number, min: number): number {
  if (text === undefined) return fallback;
  const value = Number(text);
  if (!Number.isFinite(value) || value < min) throw new Error(`invalid --${name}: ${text}`);
  return value;
}
