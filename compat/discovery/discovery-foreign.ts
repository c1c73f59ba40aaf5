import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { describe, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../test/harness/connection.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { canCutLinks } from '../../test/harness/loopback.ts';
import { type NodeFault, NodeGroup } from '../../test/harness/node-group.ts';
import { expectRealTimeBelow } from '../../test/harness/real-time.ts';
import type { Requirement } from '../../test/harness/requirements.ts';
import { startServer } from '../../test/harness/server-process.ts';
import { buildDriver } from '../driver-build.ts';
import { targetKind } from '../target.ts';

/*
 * Tests that libraries find a healthy node when theirs fails, as Sentinel and as cluster clients.
 *
 * A worker gets the mode (`sentinel` or `cluster`), a list of addresses and the name of a master.
 * It logs in to the master as `worker`, and acquires and releases locks until its input ends. After
 * each pair it prints `ok`, the Unix time in ms at which the pair started and the key, which is new
 * each time. Otherwise, it prints `failed` and why.
 */

type Mode = 'sentinel' | 'cluster';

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
const user = ['ACL', 'SETUSER', 'worker', 'on', '>secret', '+@lock', '~*', '&*'];
/** redis-py can only find the names in the setting. The others use a name that isn't there. */
const listedName = 'listed';
const settings = ['--sentinel-masters', `other,${listedName}`];
const recoverMsMax = 45_000;
const testMsMax = 240_000;

const libraries = buildLibraries();

describe.skipIf(targetKind !== 'fencepost' || !canCutLinks)('finding a healthy node', () => {
  test('Sentinel clients work with a single node', { timeout: testMsMax }, async () => {
    const server = await startServer({ args: settings });
    onTestFinished(async () => void (await server.stop()));
    const connection = await Connection.open(server.port);
    await connection.send(...user);
    connection.close();
    const workers = await startWorkers('sentinel', [server.port]);
    expect(workers.flatMap(({ failures }) => failures)).toEqual([]);
  });

  test.for([
    { mode: 'sentinel', port: 'client', partitionCount: 1, node: 'leader', fault: 'killed' },
    { mode: 'sentinel', port: 'client', partitionCount: 1, node: 'leader', fault: 'cut off' },
    { mode: 'sentinel', port: 'Sentinel', partitionCount: 4, node: 'leader', fault: 'killed' },
    { mode: 'sentinel', port: 'Sentinel', partitionCount: 1, node: 'leader', fault: 'frozen' },
    { mode: 'cluster', port: 'client', partitionCount: 1, node: 'leader', fault: 'cut off' },
    { mode: 'cluster', port: 'client', partitionCount: 1, node: 'follower', fault: 'cut off' },
    { mode: 'cluster', port: 'client', partitionCount: 4, node: 'leader', fault: 'cut off' },
    { mode: 'cluster', port: 'client', partitionCount: 1, node: 'leader', fault: 'killed' },
    { mode: 'cluster', port: 'client', partitionCount: 1, node: 'leader', fault: 'frozen' },
  ] as const)(
    '$mode clients on the $port port recover if a $node is $fault ($partitionCount partitions)',
    { timeout: testMsMax },
    async ({ mode, port, partitionCount, node, fault }) => {
      const flagsOf = (spare: number) => [...settings, '--sentinel-port', String(spare)];
      const group = await NodeGroup.start({ isCuttable: true, partitionCount, flagsOf });
      onTestFinished(() => group.stop());
      await group.ask(1, ...user);
      for (const id of group.ids) {
        await expect.poll(() => group.ask(id, 'ACL', 'USERS')).toContain('worker');
      }
      // Libraries prefer the first address, so the first node is the one that fails.
      const moveLeader = () =>
        group.ask(1, 'FENCEPOST', 'TRANSFER', '1', node === 'leader' ? '1' : '2');
      await moveLeader();
      const portOf = (id: number) => (port === 'client' ? group.portOf(id) : group.sparePortOf(id));
      const workers = await startWorkers(mode, group.ids.map(portOf), fault);
      // The start of the workers may have caused an election.
      await moveLeader();
      await untilWorking(workers, Date.now());
      await group.inject(fault, 1);
      const faultMs = Date.now();
      await untilWorking(workers, faultMs);
      const gaps = workers.map((each) => `${each.name} ${each.longestGapMs(faultMs)} ms`);
      console.log(`longest gaps: ${gaps.join(', ')}`);
      for (const worker of workers)
        expectRealTimeBelow(worker.longestGapMs(faultMs), worker.gapMsMax);
      const released = new Set(workers.flatMap(({ releasedKeys }) => releasedKeys));
      // One EXISTS can't name the keys of several partitions.
      const held = (await group.ask(2, 'KEYS', '*')) as string[];
      const lost = held.filter((key) => released.has(key));
      expect(lost).toEqual([]);
    },
  );
});

async function startWorkers(
  mode: Mode,
  ports: readonly number[],
  fault?: NodeFault,
): Promise<readonly Worker[]> {
  const addresses = ports.map((port) => `127.0.0.1:${port}`).join();
  const workers: Worker[] = [];
  for (const library of libraries) {
    const { name, modes, misses } = library;
    if (!modes.includes(mode) || misses?.[mode]?.some((each) => each === fault)) continue;
    const masterName = name === 'redis-py' ? listedName : `master-${workers.length}`;
    const worker = new Worker(library, [mode, addresses, masterName]);
    onTestFinished(() => worker.stop());
    workers.push(worker);
  }
  await untilWorking(workers, 0, 1);
  return workers;
}

/** Waits for a series of successes. A single one may have used a partition that kept its leader. */
async function untilWorking(
  workers: readonly Worker[],
  sinceMs: number,
  count = 20,
): Promise<void> {
  const stuck = () => workers.filter((each) => each.seriesSince(sinceMs) < count);
  try {
    await eventually(
      'all workers get locks',
      recoverMsMax,
      () => stuck().length === 0 || undefined,
    );
  } catch {
    const reports = stuck().map(({ name, failures, log }) => `${name} ${failures.at(-1)}\n${log}`);
    expect.fail(`no locks for ${reports.join('\n')}`);
  }
}

class Worker {
  readonly name: string;
  readonly gapMsMax: number;
  readonly failures: string[] = [];
  readonly releasedKeys: string[] = [];
  /** The end of its standard error. */
  log = '';
  readonly #process: ChildProcessWithoutNullStreams;
  readonly #successes: { readonly startMs: number; readonly endMs: number }[] = [];
  #seriesStart = 0;

  constructor({ name, command, gapMsMax = 10_000 }: Library, workerArgs: readonly string[]) {
    const [program = '', ...args] = [...command, ...workerArgs];
    this.name = name;
    this.gapMsMax = gapMsMax;
    this.#process = spawn(program, args, { cwd: folder });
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

  stop(): void {
    this.#process.kill('SIGKILL');
  }
}

/** Returns the libraries whose tools and packages are available. */
function buildLibraries(): readonly Library[] {
  const both = ['sentinel', 'cluster'] as const;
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
    built.push({ name: 'redis-py', command, modes: both });
  }
  if (build('go', 'go -C ../go mod download', 'go -C ../go build -o bin/discovery ./discovery')) {
    built.push({ name: 'go-redis', command: ['../go/bin/discovery'], modes: ['sentinel'] });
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
      { name: 'Redisson', command: [...java, 'redisson'], modes, gapMsMax: 20_000 },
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
  const both = ['sentinel', 'cluster'] as const;
  const cluster = ['cluster'] as const;
  const frozen = ['frozen'] as const;
  const glide = '@valkey/valkey-glide';
  const slow = { gapMsMax: 20_000 };
  const variants: readonly Omit<Library, 'command'>[] = [
    { name: 'ioredis6', modes: both, misses: { cluster: frozen } },
    { name: 'redis5', modes: ['sentinel'], misses: { sentinel: frozen } },
    { name: 'redis6', modes: both, misses: { cluster: frozen, sentinel: frozen }, ...slow },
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
