import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { runProgram } from '../harness/program.ts';
import { describeTrials, findHarm } from './isolation.ts';
import {
  type ChaosOptions,
  type HostileOptions,
  type Options,
  parseOptions,
  type SoakOptions,
  usage,
} from './options.ts';
import { runChaos, runHostile, runPorcupineChaos, runSoak } from './run.ts';
import { describeSoak, findGrowth } from './soak.ts';
import { concludeFrom, describeVerdict } from './verdict.ts';

/*
 * `npm run chaos` injects faults into real processes, and checks what their clients observe.
 * `cluster` gives each node of a `NodeGroup` its own clock, disk (`volume`) and, if the machine
 * permits it, network (`namespaces`). `faults` and `partial-faults` define the faults.
 * `campaign` runs the rounds, and `workload` the clients of each round (`lane`). `checker` checks
 * their history with the lease model in `checker`, and with `lateness`, `density` and
 * `leadership-book`; `verdict` summarises the result. The same seed always makes the same choices,
 * but real processes don't always react in the same way.
 *
 * With `--hostile`, `isolation` measures how the clients in `attacks` affect other clients. With
 * `--soak`, `soak` monitors memory, open files and disk use.
 */

const tell = (line: string): void => void process.stderr.write(`${line}\n`);
const print = (text: string): void => void process.stdout.write(`${text}\n`);

async function run({ kind, options }: Options): Promise<boolean> {
  switch (kind) {
    case 'faults':
      return await causeFaults(options);
    case 'porcupine':
      return await runPorcupineChaos(options, print);
    case 'hostile':
      return await compareHostile(options);
    case 'soak':
      return await watchGrowth(options);
  }
}

async function causeFaults(options: ChaosOptions): Promise<boolean> {
  const verdict = await runChaos(options, tell);
  print(describeVerdict(verdict));
  if (verdict.logs !== '') await keepLogs(verdict.logs, options.seed);
  if (concludeFrom(verdict) === 'passed') return true;
  const names = options.faults.map(({ name }) => name).join(',');
  const { nodes, partitions, seed } = options;
  const again = `--nodes ${nodes} --partitions ${partitions} --seed ${seed}`;
  print(`to repeat: npm run chaos -- ${again} --faults ${names}`);
  return false;
}

/** Writes the logs to a file that isn't deleted after the run. */
async function keepLogs(logs: string, seed: number): Promise<void> {
  const file = join(tmpdir(), `fencepost-chaos-${seed}-${process.pid}.log`);
  await writeFile(file, logs);
  print(`logs of the last round: ${file}`);
}

async function compareHostile(options: HostileOptions): Promise<boolean> {
  const trials = await runHostile(options, tell);
  const harm = trials.flatMap(findHarm);
  print(`\n${describeTrials(trials)}\n`);
  for (const line of harm) print(`HARM: ${line}`);
  print(harm.length === 0 ? 'verdict: no harm to other clients' : 'verdict: failed');
  return harm.length === 0;
}

async function watchGrowth(options: SoakOptions): Promise<boolean> {
  const result = await runSoak(options, tell);
  print(`\n${describeSoak(result)}`);
  const grown = [...result.samples].flatMap(([nodeId, samples]) => findGrowth(nodeId, samples));
  for (const line of grown) print(`GROWTH: ${line}`);
  print(grown.length === 0 ? 'verdict: flat' : 'verdict: failed');
  return grown.length === 0;
}

await runProgram({
  name: 'chaos',
  usage,
  parseOptions: (args) => parseOptions(args, Math.floor(Math.random() * 2 ** 32)),
  run,
});
