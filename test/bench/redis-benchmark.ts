import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

export interface RedisBenchmarkJob {
  readonly port: number;
  readonly requestCount: number;
  /** The number of requests that each of the 50 connections sends in one write. */
  readonly depth: number;
  /** `__rand_int__` in the command is replaced with a random number below this. */
  readonly keyCount: number;
  readonly command: readonly string[];
}

export interface RedisBenchmarkResult {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly maxMs: number;
}

/** @throws Error if redis-benchmark is not installed, or the server replies with an error */
export async function runRedisBenchmark(job: RedisBenchmarkJob): Promise<RedisBenchmarkResult> {
  const flags = { p: job.port, c: 50, n: job.requestCount, P: job.depth, r: job.keyCount };
  const args = Object.entries(flags).flatMap(([name, value]) => [`-${name}`, `${value}`]);
  const all = ['-h', '127.0.0.1', ...args, '--csv', ...job.command];
  const { stdout } = await promisify(execFile)('redis-benchmark', all);
  return parseRedisBenchmark(stdout);
}

/** Parses the output of `--csv`: a header, and one line of quoted values. */
export function parseRedisBenchmark(output: string): RedisBenchmarkResult {
  const lines = output.trim().split('\n').slice(-2);
  const [names = [], values = []] = lines.map((line) => line.slice(1, -1).split('","'));
  const get = (name: string): number => {
    const value = Number(values[names.indexOf(name)]);
    if (!Number.isFinite(value)) throw new Error(`redis-benchmark reported no ${name}: ${output}`);
    return value;
  };
  return {
    perSecond: get('rps'),
    p50Ms: get('p50_latency_ms'),
    p99Ms: get('p99_latency_ms'),
    maxMs: get('max_latency_ms'),
  };
}
