import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { expect, onTestFinished } from 'vitest';
import { eventually } from '../../test/harness/eventually.ts';
import type { NodeFault, NodeGroup } from '../../test/harness/node-group.ts';
import type { Requirement } from '../../test/harness/requirements.ts';
import { buildDriver } from '../adapters/driver-build.ts';

/*
 * A worker is a process that gets the mode, a list of addresses, the name of a master, and
 * optionally a timeout in ms. It logs in as `worker`, and acquires and releases locks until its
 * input ends. After each pair it prints `ok`, the Unix time in ms at which the pair started and the
 * key, which is new each time and starts with its process ID. Otherwise, it prints `failed` and
 * the reason.
 */

export type Mode = 'balancer' | 'sentinel' | 'cluster';

interface Setup {
  readonly mode: Mode;
  readonly ports: readonly number[];
  readonly masterName: string;
  readonly timeoutMs?: number;
}

interface Library {
  readonly name: string;
  readonly command: readonly string[];
  readonly modes: readonly Mode[];
  /** Faults that the library doesn't notice, with Redis either. */
  readonly misses?: Partial<Record<Mode, readonly NodeFault[]>>;
  /** The longest gap between two locks on an idle machine; 10 s by default. */
  readonly gapMsMax?: number;
}

const folder = fileURLToPath(new URL('.', import.meta.url));
export const user = ['ACL', 'SETUSER', 'worker', 'on', '>secret', '+@lock', '~*', '&*'];
const allModes = ['balancer', 'sentinel', 'cluster'] as const;
const recoverMsMax = 45_000;
/** On a busy machine, a JVM can take a minute to get its first lock. */
const startMsMax = 120_000;

export async function addUser(group: NodeGroup): Promise<void> {
  await group.ask(1, ...user);
  for (const id of group.ids) {
    await expect.poll(() => group.ask(id, 'ACL', 'USERS')).toContain('worker');
  }
}

export async function untilStarted(workers: readonly Worker[]): Promise<void> {
  await untilWorking(workers, 0, { count: 1, waitMsMax: startMsMax });
}

/** Waits for a series of successes. A single one may have used a partition that kept its leader. */
export async function untilWorking(
  workers: readonly Worker[],
  sinceMs: number,
  { count = 20, waitMsMax = recoverMsMax } = {},
): Promise<void> {
  const stuck = () => workers.filter((each) => each.seriesSince(sinceMs) < count);
  try {
    await eventually('all workers get locks', waitMsMax, () => stuck().length === 0 || undefined);
  } catch {
    const reports = stuck().map(
      ({ name, mode, failures, log }) => `${name} (${mode}) ${failures.at(-1)}\n${log}`,
    );
    expect.fail(`no locks for ${reports.join('\n')}`);
  }
}

/** Runs until the end of the test. */
export class Worker {
  readonly name: string;
  readonly mode: Mode;
  readonly gapMsMax: number;
  readonly failures: string[] = [];
  readonly releasedKeys: string[] = [];
  /** The end of its standard error. */
  log = '';
  readonly #process: ChildProcessWithoutNullStreams;
  readonly #successes: { readonly startMs: number; readonly endMs: number }[] = [];
  #seriesStart = 0;

  constructor({ name, command, gapMsMax = 10_000 }: Library, setup: Setup) {
    const { mode, ports, masterName, timeoutMs } = setup;
    const addresses = ports.map((port) => `127.0.0.1:${port}`).join();
    const [program = '', ...args] = [...command, mode, addresses, masterName];
    if (timeoutMs !== undefined) args.push(String(timeoutMs));
    this.name = name;
    this.mode = mode;
    this.gapMsMax = gapMsMax;
    this.#process = spawn(program, args, { cwd: folder });
    onTestFinished(() => void this.#process.kill('SIGKILL'));
    this.#process.stderr.on('data', (bytes) => {
      this.log = `${this.log}${bytes}`.slice(-1_000);
    });
    createInterface({ input: this.#process.stdout }).on('line', (line) => {
      const [result, startMs, key] = line.split(' ');
      if (result === 'ok' && key !== undefined) {
        this.#successes.push({ startMs: Number(startMs), endMs: Date.now() });
        this.releasedKeys.push(key);
      }
      if (result !== 'failed') return;
      this.failures.push(line);
      this.#seriesStart = this.#successes.length;
    });
  }

  /** Counts the successes since the last failure that started after the given time. */
  seriesSince(sinceMs: number): number {
    const series = this.#successes.slice(this.#seriesStart);
    return series.filter(({ startMs }) => startMs > sinceMs).length;
  }

  longestGapMs(sinceMs: number): number {
    const ends = this.#successes.map(({ endMs }) => endMs).filter((endMs) => endMs > sinceMs);
    return Math.max(...ends.map((endMs, at) => endMs - (ends[at - 1] ?? sinceMs)));
  }

  owns(key: string): boolean {
    return key.startsWith(`${this.#process.pid}-`);
  }
}

/** Returns the libraries whose tools and packages are available. */
export function buildLibraries(): readonly Library[] {
  const built = [...nodeLibraries()];
  const build = (language: Requirement, fetch: string, compile: string): boolean =>
    buildDriver(
      { language, requirement: language, fetch: ['sh', '-c', fetch], build: ['sh', '-c', compile] },
      import.meta.url,
    );
  const venv = '../python/environments/discovery';
  const pip = `${venv}/bin/pip install --quiet --constraint ../python/redis-py-8.txt redis`;
  if (
    build('python', `python3 -m venv ${venv} && ${pip}`, `${venv}/bin/python -c 'import redis'`)
  ) {
    const command = [`${venv}/bin/python`, 'worker.py'];
    built.push({ name: 'redis-py', command, modes: allModes });
  }
  if (build('go', 'go -C ../go mod download', 'go -C ../go build -o bin/discovery ./discovery')) {
    const go = '../go/bin/discovery';
    built.push(
      { name: 'go-redis', command: [go, 'plain'], modes: ['balancer', 'sentinel'] },
      { name: 'go-redis FailoverCluster', command: [go, 'failover-cluster'], modes: ['sentinel'] },
    );
  }
  const target = '../java/target/discovery';
  const maven = 'mvn --batch-mode --quiet --file ../java dependency:build-classpath';
  const fetch = `${maven} -Dmdep.outputFile=target/discovery/classpath`;
  if (build('java', fetch, `javac -cp "$(cat ${target}/classpath)" -d ${target} Worker.java`)) {
    const classpath = `${target}:${readFileSync(`${folder}${target}/classpath`, 'utf8').trim()}`;
    const java = [
      'java',
      '-XX:+UseSerialGC',
      '-XX:TieredStopAtLevel=1',
      '-cp',
      classpath,
      'Worker',
    ];
    const modes = ['sentinel'] as const;
    built.push(
      // It asks a random Sentinel. If that one is frozen, Redisson learns of the new master after
      // about 9 s, and the command that it has sent meanwhile waits another 4 s.
      {
        name: 'Redisson',
        command: [...java, 'redisson'],
        modes: ['balancer', 'sentinel'],
        gapMsMax: 20_000,
      },
      // It reads the topology every 5 s, and first waits 3 s for the frozen leader. The command
      // that it has sent meanwhile waits another 3 s.
      { name: 'Redisson', command: [...java, 'redisson'], modes: ['cluster'], gapMsMax: 15_000 },
      // Without MasterReplica, Lettuce asks Sentinel only after its connection has closed.
      { name: 'Lettuce', command: [...java, 'lettuce'], modes, misses: { sentinel: ['frozen'] } },
      { name: 'Lettuce MasterReplica', command: [...java, 'lettuce-master-replica'], modes },
    );
  }
  return built;
}

function nodeLibraries(): readonly Library[] {
  const cluster = ['cluster'] as const;
  const frozen = ['frozen'] as const;
  const glide = '@valkey/valkey-glide';
  const slow = { gapMsMax: 20_000 };
  const variants: readonly Omit<Library, 'command'>[] = [
    { name: 'ioredis6', modes: allModes, misses: { cluster: frozen } },
    { name: 'redis5', modes: ['sentinel'] },
    { name: 'redis6', modes: allModes, misses: { cluster: frozen }, ...slow },
    { name: glide, modes: cluster, misses: { cluster: frozen }, ...slow },
    ...['ioredis6', glide].map((name) => ({ name: `${name}:remedy`, modes: cluster, ...slow })),
    // Each new client asks a random node first, and loses 5 s if that is the frozen one.
    ...[4, 5, 6].map((major) => ({
      name: `redis${major}:remedy`,
      modes: cluster,
      gapMsMax: 40_000,
    })),
  ];
  return variants.map((each) => ({ ...each, command: [process.execPath, 'worker.js', each.name] }));
}
