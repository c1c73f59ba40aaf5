import { parseArgs } from 'node:util';
import { runProgram } from '../harness/program.ts';
import { compare, type RunResult } from './run.ts';
import { SeparateServers } from './servers.ts';
import type { Timeline } from './timeline.ts';

const usage = `usage: npm run comparison -- [options]
  --seed N     run this seed; with --seeds or --seconds the first of them (random by default)
  --seeds N    how many seeds to run
  --seconds S  start no further seed after this time (60 without --seed or --seeds)
  --nodes N    3 or 5 (by default each seed draws it)
  --client C   only the clients whose name contains C, such as "delayed", "pooled" or "stale"
  --separate   run against separate servers instead of the cluster, to test the checker
  --split      spread each pool over the nodes, which must leave locks
  --trace      print the faults, and the requests for each key with a violation
`;

function parseOptions(args: readonly string[]) {
  const [text, flag] = [{ type: 'string' }, { type: 'boolean' }] as const;
  const numbers = { seed: text, seeds: text, seconds: text, nodes: text };
  const options = { ...numbers, client: text, separate: flag, split: flag, trace: flag };
  const { values } = parseArgs({ args: [...args], options });
  const numberOf = (name: keyof typeof numbers): number | undefined => {
    const value = values[name];
    if (value !== undefined && !/^\d+$/.test(value)) throw new RangeError(`--${name} is a number`);
    return value === undefined ? undefined : Number(value);
  };
  const [seed, seeds, seconds] = [numberOf('seed'), numberOf('seeds'), numberOf('seconds')];
  const nodeCount = numberOf('nodes');
  if (![undefined, 3, 5].includes(nodeCount)) throw new RangeError('--nodes must be 3 or 5');
  return {
    ...values,
    nodeCount,
    splitsPools: values.split,
    seed: seed ?? Math.floor(Math.random() * 2 ** 31),
    seeds: seeds ?? (seed !== undefined && seconds === undefined ? 1 : Infinity),
    seconds: seconds ?? (seeds === undefined ? 60 : Infinity),
  };
}

async function run(options: ReturnType<typeof parseOptions>): Promise<boolean> {
  const endMs = performance.now() + options.seconds * 1_000;
  const createServers = (timeline: Timeline) => new SeparateServers(timeline);
  const totals = new Map<string, number>();
  const failedSeeds = new Map<string, number[]>();
  console.log(`first seed: ${options.seed}`);
  for (let at = 0; at < options.seeds && performance.now() < endMs; at += 1) {
    const seed = options.seed + at;
    const result = await compare({ ...options, seed, ...(options.separate && { createServers }) });
    if (options.trace) printTrace(result);
    const own = [
      ['seeds', 1],
      ['simulated seconds', result.simulatedMs / 1_000],
    ] as const;
    for (const [name, count] of [...own, ...result.counts]) {
      totals.set(name, (totals.get(name) ?? 0) + count);
    }
    for (const { kind, client, message } of result.violations) {
      const name = `${kind}: ${client}`;
      const seeds = failedSeeds.get(name) ?? [];
      if (seeds.length === 0) console.log(`seed ${seed}, ${name}: ${message}`);
      failedSeeds.set(name, [...seeds, seed]);
    }
  }
  for (const [name, count] of totals) console.log(`${`${Math.round(count)}`.padStart(9)} ${name}`);
  for (const [name, seeds] of [...failedSeeds].sort()) {
    const shown = [...new Set(seeds)].slice(0, 5).join(', ');
    console.log(`${`${seeds.length}`.padStart(9)} VIOLATIONS, ${name} (seeds ${shown})`);
  }
  return failedSeeds.size === 0;
}

function printTrace({ trace, violations }: RunResult): void {
  if (violations.length === 0) for (const { text } of trace) console.log(text);
  for (const failed of new Set(violations.map(({ key }) => key))) {
    const lines = trace.filter(({ key }) => key === undefined || key === failed);
    console.log(`${lines.map(({ text }) => text).join('\n')}\n`);
  }
}

await runProgram({ name: 'comparison', usage, parseOptions, run });
