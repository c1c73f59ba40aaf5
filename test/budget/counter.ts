import { Session } from 'node:inspector';
import { GCProfiler, getHeapStatistics } from 'node:v8';
import type { LoadPlan } from './loads.ts';
import type { Measure } from './quiet-loads.ts';

/* A child process of `main.ts`. It counts either blocks or bytes, and prints `Counts` as JSON. */

/** The cost of a load's unit. Blocks have a part for each file of `src`, and bytes only one. */
export type Parts = Readonly<Record<string, number>>;

export interface Counts {
  readonly loads: Readonly<Record<string, Parts>>;
  readonly control: Parts;
}

const countsBlocks = process.argv[2] === 'blocks';

/** Optimized code allocates much less, so bytes count only after V8 has compiled it. */
const warmupCount = countsBlocks ? 1 : 12;
/**
 * A round on one node does little work, so V8 needs more of them. After 12, it is still compiling,
 * and the count differs by 5 % between minor versions of Node.js.
 */
const singleNodeWarmupCount = countsBlocks ? 1 : 60;
const roundCount = countsBlocks ? 1 : 5;

const quietRunCount = countsBlocks ? 2 : 100;

const session = new Session();
if (countsBlocks) {
  session.connect();
  session.post('Profiler.enable');
  session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: true });
}
// V8 counts blocks only in code that it loads after the start of the coverage.
const { control, Load, pairsPerRound, plans } = await import('./loads.ts');
const { QuietLoad } = await import('./quiet-loads.ts');

const measure = countsBlocks ? countBlocks : countBytes;
const pairs = Object.entries(plans).map(([name, plan]) => [name, count(plan)] as const);
const controlParts = count({ ...plans[control.load], settings: control.settings });
const quiet = new QuietLoad();
const counts: Counts = {
  loads: {
    ...Object.fromEntries(pairs),
    'one commit, on the leader': countQuiet((each) => quiet.runPair(1, each)),
    'one commit, on a follower': countQuiet((each) => quiet.runPair(2, each)),
    'one idle second, on a node': countQuiet((each) => quiet.runIdle(each), 20),
  },
  control: controlParts,
};
process.stdout.write(JSON.stringify(counts));

function count(plan: LoadPlan): Parts {
  const load = new Load(plan);
  const warmupRoundCount = plan.nodeCount === 1 ? singleNodeWarmupCount : warmupCount;
  for (let round = 0; round < warmupRoundCount; round += 1) load.runRound(measure);
  const parts: Record<string, number> = {};
  for (let round = 0; round < roundCount; round += 1) {
    for (const [name, amount] of load.runRound(measure)) {
      parts[name] = (parts[name] ?? 0) + amount / (roundCount * pairsPerRound);
    }
  }
  return parts;
}

/** @param run returns the number of units that it has run */
function countQuiet(run: (measure: Measure) => number, runsPerWarmup = 200): Parts {
  for (let count = 0; count < warmupCount * runsPerWarmup; count += 1) run((work) => work());
  const sums = new Map<string, number>();
  const add: Measure = (work) => {
    for (const [name, amount] of measure(work)) sums.set(name, (sums.get(name) ?? 0) + amount);
  };
  let unitCount = 0;
  for (let count = 0; count < quietRunCount; count += 1) unitCount += run(add);
  return Object.fromEntries([...sums].map(([name, sum]) => [name, sum / unitCount]));
}

type Amounts = (readonly [part: string, amount: number])[];

function countBlocks(work: () => void): Amounts {
  const amounts: Amounts = [];
  const source = new URL('../../src/', import.meta.url).href;
  // Taking the counts resets them. A session in the same thread calls back before it returns.
  session.post('Profiler.takePreciseCoverage');
  work();
  session.post('Profiler.takePreciseCoverage', (failure, coverage) => {
    if (failure !== null) throw failure;
    for (const { url, functions } of coverage.result) {
      if (!url.startsWith(source)) continue;
      for (const range of functions.flatMap(({ ranges }) => ranges)) {
        amounts.push([url.slice(source.length), range.count]);
      }
    }
  });
  return amounts;
}

/** Adds the growth of the heap to the bytes that the garbage collector has freed meanwhile. */
function countBytes(work: () => void): Amounts {
  globalThis.gc?.({ type: 'minor' });
  const profiler = new GCProfiler();
  profiler.start();
  const before = getHeapStatistics().used_heap_size;
  work();
  let bytes = getHeapStatistics().used_heap_size - before;
  for (const { beforeGC, afterGC } of profiler.stop().statistics) {
    bytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize;
  }
  return [['heap', bytes]];
}
