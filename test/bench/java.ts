import { execFileSync, spawn } from 'node:child_process';
import { globSync, readFileSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { NodeGroup } from '../harness/node-group.ts';
import { repositoryFolder } from '../harness/product.ts';
import { measureInRotation } from './in-turns.ts';
import type { BenchOptions } from './options.ts';
import { startTarget } from './target.ts';
import { medianText, ratioText, type Sample } from './target-results.ts';
import { warmUp } from './warm-up.ts';
import { findLeaderPort, startZooKeeperGroup, usualHeapMib } from './zookeeper-target.ts';

/* `--java` compares the Java package with Curator and Redisson, each in a JVM of its own. */

/** For each load, the samples of applications that took turns. The package comes first. */
export type JavaResults = readonly {
  readonly load: string;
  readonly sides: readonly { readonly name: string; readonly samples: readonly Sample[] }[];
}[];

const loads = [
  { load: '200 threads, each with its own lock', threads: 200, locks: 200, clients: 1 },
  { load: 'one thread', threads: 1, locks: 1, clients: 1 },
  { load: 'one lock, 12 threads in four clients', threads: 12, locks: 1, clients: 4 },
] as const;
type Load = (typeof loads)[number];

/** A JVM is warm when its compilers use less than this share of a core. */
const compilerCoresMax = 0.05;
/** A further load runs mostly code that the first one has warmed up. */
const laterWarmupShare = 1 / 25;

export async function measureJava(
  { rounds, seconds, warmupCount }: BenchOptions,
  context: { readonly folder: string; readonly progress: (line: string) => void },
): Promise<JavaResults> {
  const folder = join(context.folder, 'java');
  await mkdir(folder, { recursive: true });
  const classPath = compile(folder);
  await using stack = new AsyncDisposableStack();
  const nodes = await NodeGroup.start({ partitionCount: 1, folder });
  stack.defer(() => nodes.stop());
  const ensemble = { folder: join(folder, 'zookeeper'), nodeCount: 3, heapMibMax: usualHeapMib };
  const zooKeeper = stack.adopt(await startZooKeeperGroup(ensemble), (each) => each.stop());
  const redis = await startTarget({ kind: 'redis-always', folder: join(folder, 'redis') });
  stack.defer(async () => void (await redis.end('SIGKILL')));
  const leaderPort = nodes.portOf(await nodes.leader());
  const sides = [
    ['our package', '3 × Fencepost', 'package', leaderPort],
    ['Curator', '3 × ZooKeeper', 'Curator', await findLeaderPort(zooKeeper)],
    ['Redisson', '3 × Fencepost', 'Redisson', leaderPort],
    ['Redisson', '1 × Redis', 'Redisson', redis.port],
  ] as const;
  const applications = sides.map(([title, servers, library, port]) =>
    stack.use(startApplication(`${title} on ${servers}`, classPath, [library, `${port}`])),
  );
  const stepMs = Math.round(seconds * 500);
  const results: JavaResults[number][] = [];
  for (const load of loads) {
    const count = Math.max(1, warmupCount * (load === loads[0] ? 1 : laterWarmupShare));
    const warming = applications.map(({ measure }) => ({
      measure: (ms: number) => measure(load, ms),
      count,
      isCompiling,
    }));
    await warmUp(warming, Math.min(2_000, Math.ceil(count)));
    const all = await measureInRotation(applications, rounds, (each) => each.measure(load, stepMs));
    const measured = applications.map(({ name }, at) => ({ name, samples: all[at] ?? [] }));
    // Rates that rise from round to round show that the warm-up was too short.
    for (const { name, samples } of measured) {
      const rates = samples.map(({ perSecond }) => Math.round(perSecond));
      context.progress(`${name}, ${load.load}: ${rates.join(', ')} pairs/s`);
    }
    results.push({ load: load.load, sides: measured });
  }
  return results;
}

export function javaLines(results: JavaResults): readonly (readonly string[])[] {
  const lines = results.flatMap(({ load, sides }) =>
    sides.map(({ name, samples }, at) => [
      at === 0 ? load : '',
      name,
      medianText(samples, 'perSecond'),
      medianText(samples, 'cpuMicros'),
      at === 0 ? '' : ratioText({ samples: sides[0]?.samples, controls: samples }, 'perSecond'),
    ]),
  );
  return [['load', 'library', 'pairs/s', 'CPU µs of the application', 'ratio'], ...lines];
}

function isCompiling({ compilerCores = 0 }: Sample): boolean {
  return compilerCores >= compilerCoresMax;
}

/** Compiles the package and the application into `folder`, and returns the class path. */
function compile(folder: string): string {
  const options = { cwd: repositoryFolder(), stdio: 'inherit' } as const;
  const file = join(folder, 'classpath');
  const goal = ['dependency:build-classpath', `-Dmdep.outputFile=${file}`];
  execFileSync('mvn', ['-B', '-q', '-f', 'test/bench/java', ...goal], options);
  const libraries = readFileSync(file, 'utf8').trim();
  const patterns = ['clients/java/src/main/java/fencepost/*.java', 'test/bench/java/bench/*.java'];
  const sources = globSync(patterns, { cwd: options.cwd });
  execFileSync('javac', ['-cp', libraries, '-d', folder, ...sources], options);
  return `${folder}:${libraries}`;
}

/** The application exits when its input ends, so it can't outlive this process. */
function startApplication(name: string, classPath: string, args: readonly string[]) {
  const flags = ['-Dorg.slf4j.simpleLogger.defaultLogLevel=error', '-cp', classPath];
  const child = spawn('java', [...flags, 'bench.Application', ...args], {
    stdio: ['pipe', 'pipe', 'inherit'],
  });
  // The end of its output reports an application that has exited.
  child.stdin.on('error', () => undefined);
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const measure = async ({ threads, locks, clients }: Load, ms: number): Promise<Sample> => {
    child.stdin.write(`${threads} ${locks} ${clients} ${ms}\n`);
    const { done, value } = await lines.next();
    if (done) throw new Error(`the application with ${name} exited`);
    return JSON.parse(value);
  };
  return { name, measure, [Symbol.dispose]: () => void child.kill('SIGKILL') };
}
