import { median } from '../harness/statistics.ts';
import { measureInRotation } from './in-turns.ts';
import type { LoadClient } from './load-client.ts';
import type { LoadRequest } from './load-process.ts';
import type { LoadResult } from './load-result.ts';
import type { BenchOptions } from './options.ts';
import type { Dialect } from './requests.ts';
import { cpuMsOf, type Target } from './target.ts';

/** A server or cluster to benchmark, and the load to generate in each scenario. */
export interface Contender {
  readonly name: string;
  readonly members: readonly Target[];
  readonly requestOf: (scenario: Scenario, times: Times) => Promise<LoadRequest> | LoadRequest;
}

/** Returns the ports across which the connections are spread. */
export type PortFinder = () => Promise<readonly number[]> | readonly number[];

export interface Times {
  readonly warmupMs: number;
  readonly measureMs: number;
}

export interface Scenario {
  readonly name: string;
  readonly connections: number;
}

export interface Measurement extends LoadResult {
  /** CPU use of the server in cores, if it can be measured. */
  readonly serverCpu: number | undefined;
}

/** The results of one contender in one scenario: all rounds, and the median of each value. */
export interface Row {
  readonly scenario: Scenario;
  readonly contender: string;
  readonly median: Measurement;
  readonly rounds: readonly Measurement[];
}

const warmupShare = 0.2;

/**
 * Creates a contender whose clients use one dialect. The ports are looked up before each
 * measurement, because leaders can change.
 */
export function pairContender(
  name: string,
  members: readonly Target[],
  { dialect, findPorts }: { readonly dialect: Dialect; readonly findPorts: PortFinder },
): Contender {
  return {
    name,
    members,
    requestOf: async ({ connections }, times) => {
      const ports = await findPorts();
      const job = { port: ports[0] ?? 0, ports, dialect, connections, ...times };
      return { kind: 'load', job };
    },
  };
}

/** Measures every contender once per round, in rotating order. */
export async function measureScenario(
  scenario: Scenario,
  contenders: readonly Contender[],
  options: BenchOptions,
  client: LoadClient,
): Promise<readonly Row[]> {
  const rounds = await measureInRotation(contenders, options.rounds, (contender) =>
    measureOnce(scenario, contender, options, client),
  );
  return contenders.map(({ name }, place) => {
    const measured = rounds[place] ?? [];
    return { scenario, contender: name, median: medianOf(measured), rounds: measured };
  });
}

async function measureOnce(
  scenario: Scenario,
  { members, requestOf }: Contender,
  { seconds }: BenchOptions,
  client: LoadClient,
): Promise<Measurement> {
  const measureMs = seconds * 1_000;
  const times = { measureMs, warmupMs: measureMs * warmupShare };
  const request = await requestOf(scenario, times);
  const cpuBefore = await cpuMsOfAll(members);
  const startedAtMs = performance.now();
  const result = await client.measure(request);
  const cpuAfter = await cpuMsOfAll(members);
  const known = cpuBefore !== undefined && cpuAfter !== undefined;
  const elapsedMs = performance.now() - startedAtMs;
  return { ...result, serverCpu: known ? (cpuAfter - cpuBefore) / elapsedMs : undefined };
}

/** Returns the CPU time of all members in ms; undefined without /proc. */
export async function cpuMsOfAll(members: readonly Target[]): Promise<number | undefined> {
  let sum = 0;
  for (const member of members) {
    const cpuMs = await cpuMsOf(member);
    if (cpuMs === undefined) return undefined;
    sum += cpuMs;
  }
  return sum;
}

function medianOf(rounds: readonly Measurement[]): Measurement {
  const of = (numberOf: (one: Measurement) => number): number => median(rounds.map(numberOf));
  const knowsCpu = rounds.every(({ serverCpu }) => serverCpu !== undefined);
  return {
    pairCount: of((one) => one.pairCount),
    pairsPerSecond: of((one) => one.pairsPerSecond),
    p50Ms: of((one) => one.p50Ms),
    p99Ms: of((one) => one.p99Ms),
    p999Ms: of((one) => one.p999Ms),
    maxMs: of((one) => one.maxMs),
    generatorCpu: of((one) => one.generatorCpu),
    serverCpu: knowsCpu ? of((one) => one.serverCpu ?? 0) : undefined,
  };
}
