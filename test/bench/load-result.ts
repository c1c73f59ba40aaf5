import type { Histogram } from './histogram.ts';

/** The result of a measurement. Latencies are per command, from write to reply. */
export interface LoadResult {
  readonly pairCount: number;
  readonly pairsPerSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  readonly maxMs: number;
  /** CPU use of the load process in cores. Near 1, it is the bottleneck. */
  readonly generatorCpu: number;
}

/** Starts a measurement, discarding earlier samples. Returns the function that ends it. */
export function beginMeasuring(latencies: Histogram): () => LoadResult {
  latencies.clear();
  const cpuAtStart = process.cpuUsage();
  const startedAtMs = performance.now();
  return () => {
    const elapsedMs = performance.now() - startedAtMs;
    const { user, system } = process.cpuUsage(cpuAtStart);
    return {
      pairCount: latencies.count / 2,
      pairsPerSecond: (latencies.count / 2 / elapsedMs) * 1_000,
      p50Ms: latencies.percentile(0.5) / 1_000,
      p99Ms: latencies.percentile(0.99) / 1_000,
      p999Ms: latencies.percentile(0.999) / 1_000,
      maxMs: latencies.maxMicros / 1_000,
      generatorCpu: (user + system) / 1_000 / elapsedMs,
    };
  };
}
