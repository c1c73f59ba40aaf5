import { spawnSync } from 'node:child_process';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { cpus, tmpdir } from 'node:os';
import { join } from 'node:path';
import { messageOf } from '../../src/base/errors.ts';
import { repositoryFolder } from '../harness/product.ts';
import { runProgram } from '../harness/program.ts';
import { buildRelease, lastRelease } from '../harness/release-build.ts';
import { findRedisVersion } from '../harness/requirements.ts';
import { table } from '../harness/text-table.ts';
import { hasAllRows, measureClient } from './client.ts';
import { runClusterParts, runFailoverPart } from './cluster-parts.ts';
import { findEtcdVersion } from './cluster-target.ts';
import type { Row } from './contender.ts';
import { measureCpuCost } from './cpu-cost.ts';
import { measureDistance } from './distance.ts';
import { measureDoctorMemory } from './doctor-memory.ts';
import { javaLines, measureJava } from './java.ts';
import { measureLateHolders } from './late-holders.ts';
import { lightLoadLines, measureLightLoad } from './light-load.ts';
import { LoadClient } from './load-client.ts';
import { type BenchOptions, parseOptions, releaseName, usage } from './options.ts';
import {
  busyLockLines,
  changeLines,
  clientLines,
  type Machine,
  type Saved,
  writePages,
  zooKeeperLines,
} from './pages.ts';
import { measureQueue } from './queue.ts';
import { measureRecovery, type RecoveryResult } from './recovery.ts';
import { costTable, ratiosOf, recoveryTable, throughputTable } from './report.ts';
import { measureSettings } from './settings.ts';
import { findValkeyVersion, measureTargets } from './targets.ts';
import { measureThroughput } from './throughput.ts';
import { measureWaits } from './waits.ts';
import { measureZooKeeper } from './zookeeper.ts';
import { findZooKeeperProblem } from './zookeeper-target.ts';

/*
 * `npm run bench` compares Fencepost with Redis, and three-node clusters with Redlock and etcd, all
 * on this machine. The servers and the load generator run in separate processes; this one only
 * waits.
 */

const print = (text: string): void => {
  process.stdout.write(`${text}\n`);
};
const progress = (line: string): void => {
  process.stderr.write(`${line}\n`);
};

async function run(given: BenchOptions): Promise<boolean> {
  const options = await withRelease(given);
  if (options.reportFiles !== undefined) {
    await writePages(options.reportFiles);
    return true;
  }
  if (options.parts === 'distance') {
    print(`\n${table(await measureDistance(options))}\n`);
    return true;
  }
  if (options.parts === 'queue') {
    print(`\n${table(await measureQueue(options, progress))}\n`);
    return true;
  }
  if (options.parts === 'doctor') return await runDoctorPart(options);
  const machine = describeMachine(options.compared?.[1] ?? repositoryFolder());
  const redisVersion = findRedisVersion();
  if (redisVersion === undefined) progress('redis-server is not installed, so it is not measured');
  const folder = await mkdtemp(join(tmpdir(), 'fencepost-bench-'));
  const client = new LoadClient();
  let saved: Saved = { machine, options };
  const save = async (results: object): Promise<void> => {
    saved = { ...saved, ...results };
    if (options.jsonFile === undefined) return;
    await writeFile(options.jsonFile, `${JSON.stringify(saved, null, 2)}\n`);
  };
  try {
    if (options.parts === 'docs') return await runDocsPart(options, machine, folder);
    const runPart = docsParts[options.parts];
    if (runPart !== undefined) {
      const isComplete = await runPart(options, folder, save);
      const changes = changeLines(saved);
      if (changes.length > 1) print(`\n${table(changes)}\n`);
      return isComplete;
    }
    if (options.compared !== undefined) {
      const costOptions = { ...options, builds: options.compared, folder };
      const costs = await measureCpuCost(costOptions, client, progress);
      print(`\n${costTable(costs)}\n`);
      return true;
    }
    const single =
      options.parts === 'cluster'
        ? { rows: [], recovery: undefined }
        : await runSingleParts(options, { folder, redisVersion, client });
    const cluster =
      options.parts === 'single'
        ? undefined
        : await runClusterParts(options, { folder, client, print, progress });
    await save({ ratios: ratiosOf(single.rows), ...single, cluster });
    return true;
  } finally {
    client.close();
    await rm(folder, { recursive: true, force: true });
  }
}

async function withRelease(options: BenchOptions): Promise<BenchOptions> {
  if (options.compared?.[0] !== releaseName) return options;
  return { ...options, compared: [await buildRelease(lastRelease), options.compared[1]] };
}

type Save = (results: Partial<Saved>) => Promise<void>;
/** Returns false if its results are incomplete. */
type Part = (options: BenchOptions, folder: string, save: Save) => Promise<boolean>;

/** The parts whose results `--report` writes into the documentation. */
const docsParts: Readonly<Partial<Record<BenchOptions['parts'], Part>>> = {
  client: runClientPart,
  targets: (options, folder, save) => {
    const context = { folder, hasRedis: findRedisVersion() !== undefined, print };
    return measureTargets(options, { ...context, save: (targets) => save({ targets }) });
  },
  zookeeper: runZooKeeperPart,
  java: runJavaPart,
  light: runLightPart,
  failover: async (options, folder, save) => {
    await save({ failover: await runFailoverPart(options, { folder, print, progress }) });
    return true;
  },
  waits: async (options, _, save) => {
    const waits = await measureWaits(options, progress);
    await save({ waits });
    print(`\n${table(waits)}\n`);
    return true;
  },
  settings: async (options, folder, save) => {
    const settings = await measureSettings(options, { folder, progress });
    await save({ settings });
    print(`\n${table(settings)}\n`);
    return true;
  },
};

/** Saves after every step, and continues after a failure, so that `--report` can complete a run. */
async function runDocsPart(
  options: BenchOptions,
  machine: Machine,
  folder: string,
): Promise<boolean> {
  if (machine.redis === null) throw new Error('--docs needs redis-server');
  if (machine.etcd === null) throw new Error('--docs needs etcd');
  const problem = findZooKeeperProblem();
  if (problem !== undefined) throw new Error(`--docs needs ZooKeeper and Java: ${problem}`);
  const file = options.jsonFile ?? join(folder, 'results.json');
  let saved: Saved = { machine, options };
  const save: Save = async (results) => {
    saved = { ...saved, ...results };
    await writeFile(file, JSON.stringify(saved));
  };
  const failed: string[] = [];
  for (const [name, runPart] of Object.entries(docsParts)) {
    const isComplete = await runPart(options, folder, save).catch((failure) =>
      progress(messageOf(failure)),
    );
    if (!isComplete) failed.push(`--${name}`);
  }
  await writePages([file]);
  if (failed.length > 0) progress(`incomplete: repeat ${failed.join(', ')}, and use --report`);
  return failed.length === 0;
}

async function runClientPart(options: BenchOptions, folder: string, save: Save): Promise<boolean> {
  const client = await measureClient(options, { folder, progress });
  await save({ client });
  print(`\n${table(clientLines(client))}\n`);
  return hasAllRows(client);
}

async function runZooKeeperPart(
  options: BenchOptions,
  folder: string,
  save: Save,
): Promise<boolean> {
  if (lacksZooKeeper('--zookeeper')) return false;
  const zookeeper = await measureZooKeeper(options, { folder, progress });
  await save({ zookeeper });
  print(`\n${table(zooKeeperLines(zookeeper))}\n\n${table(busyLockLines(zookeeper))}\n`);
  return true;
}

async function runJavaPart(options: BenchOptions, folder: string, save: Save): Promise<boolean> {
  if (lacksZooKeeper('--java')) return false;
  const java = await measureJava(options, { folder, progress });
  await save({ java });
  print(`\n${table(javaLines(java))}\n`);
  return true;
}

async function runLightPart(options: BenchOptions, folder: string, save: Save): Promise<boolean> {
  if (lacksZooKeeper('--light')) return false;
  const light = await measureLightLoad(options, { folder, progress });
  await save({ light });
  print(`\n${table(lightLoadLines(light))}\n`);
  return true;
}

function lacksZooKeeper(flag: string): boolean {
  const problem = findZooKeeperProblem();
  if (problem === undefined) return false;
  progress(`fencepost bench: ${flag} needs ZooKeeper and Java: ${problem}`);
  return true;
}

async function runDoctorPart({ holds, leases, compared }: BenchOptions): Promise<boolean> {
  if (holds > 0) print(`\n${table(await measureLateHolders(holds))}\n`);
  const builds = compared ?? [repositoryFolder()];
  if (leases > 0) print(`\n${table(await measureDoctorMemory(leases, builds))}\n`);
  return true;
}

/** Compares a single server with Redis, and measures how long it takes to restart. */
async function runSingleParts(
  options: BenchOptions,
  place: {
    readonly folder: string;
    readonly redisVersion: string | undefined;
    readonly client: LoadClient;
  },
): Promise<{ readonly rows: readonly Row[]; readonly recovery: RecoveryResult | undefined }> {
  const { folder, redisVersion, client } = place;
  const hasRedis = redisVersion !== undefined;
  const rows = options.recoveryOnly
    ? []
    : await measureThroughput(options, { folder, hasRedis }, client, progress);
  if (rows.length > 0) print(`\n${heading(options, redisVersion)}\n\n${throughputTable(rows)}\n`);
  const { leases } = options;
  const recovery =
    leases === 0 ? undefined : await measureRecovery(leases, folder, client, progress);
  if (recovery !== undefined) print(`\n${recoveryTable(recovery)}\n`);
  return { rows, recovery };
}

function heading(options: BenchOptions, redisVersion: string | undefined): string {
  const { rounds, seconds } = options;
  const compared = redisVersion === undefined ? '' : ` and Redis ${redisVersion}`;
  return (
    `Fencepost${compared}: pairs of acquire and release, medians of ${rounds} rounds of ` +
    `${seconds} s,\nNode.js ${process.version}, ${cpus().length} cores; ` +
    'ratios to Redis with appendfsync always in the same round; latencies of single commands'
  );
}

function describeMachine(cwd: string): Machine {
  const git = spawnSync('git', ['rev-parse', '--short=8', 'HEAD'], { cwd, encoding: 'utf8' });
  return {
    commit: git.stdout?.trim() || 'unknown',
    cores: cpus().length,
    cpu: cpus()[0]?.model ?? 'unknown',
    node: process.version,
    redis: findRedisVersion() ?? null,
    valkey: findValkeyVersion() ?? null,
    etcd: findEtcdVersion() ?? null,
  };
}

await runProgram({ name: 'bench', usage, parseOptions, run });
