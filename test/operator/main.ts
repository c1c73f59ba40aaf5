import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { messageOf } from '../../src/base/errors.ts';
import { Prng } from '../../src/base/prng.ts';
import { monotonicMs } from '../harness/elapse.ts';
import { reservePorts } from '../harness/free-port.ts';
import { repositoryFolder } from '../harness/product.ts';
import { runProgram } from '../harness/program.ts';
import { checkGrants } from './checker.ts';
import { Clients } from './clients.ts';
import { portCount, World } from './machines.ts';
import { buildMutant, mutants } from './mutants.ts';
import { Operator } from './steps.ts';

/*
 * `npm run operator` plays a careless operator (`steps`) on real folders and processes
 * (`machines`), while `clients` hold locks. `checker` compares their grants, and excuses only the
 * cases in `model`. A seed fixes the operator's choices, but real processes don't always react in
 * the same way.
 */

const usage = `usage: npm run operator -- [options]
  --seed N        the first seed (random)
  --seconds S     continue with the next seeds for this long (0: one seed)
  --steps N       the random steps of a seed, after its first slip (3)
  --build FOLDER  test the build of another checkout
  --keep          keep the steps and the logs of a seed that passes
  --mutant NAME   break the build, and succeed only if a seed fails:
                  ${Object.keys(mutants).join(', ')}
`;

type Options = ReturnType<typeof parseOptions>;

const print = (text: string): void => void process.stdout.write(`${text}\n`);

function parseOptions(args: readonly string[]) {
  const text = { type: 'string' } as const;
  const options = { seed: text, seconds: text, steps: text, build: text, mutant: text };
  const keep = { type: 'boolean' } as const;
  const { values } = parseArgs({ args: [...args], options: { ...options, keep } });
  const numberOf = (name: keyof typeof values, fallback: number): number => {
    const value = Number(values[name] ?? fallback);
    if (!Number.isSafeInteger(value) || value < 0) throw new Error(`--${name} must be a number`);
    return value;
  };
  const mutant = values.mutant === undefined ? undefined : mutants[values.mutant];
  if (values.mutant !== undefined && mutant === undefined) throw new Error('unknown mutant');
  return {
    seed: numberOf('seed', Math.floor(Math.random() * 2 ** 32)),
    seconds: numberOf('seconds', 0),
    stepCount: numberOf('steps', 3),
    build: values.build ?? repositoryFolder(),
    mutant,
    keepsLogs: values.keep === true,
  };
}

async function run(options: Options): Promise<boolean> {
  const { mutant, build } = options;
  if (mutant === undefined) return await runSeeds(options);
  const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-mutant-'));
  try {
    buildMutant(mutant, { build, folder });
    const hasSurvived = await runSeeds({ ...options, build: folder });
    print(hasSurvived ? 'the mutant survived' : 'the mutant was caught');
    return !hasSurvived;
  } finally {
    fs.rmSync(folder, { recursive: true, force: true });
  }
}

/** Returns false at the first seed that fails. */
async function runSeeds(options: Options): Promise<boolean> {
  const firstPort = await reservePorts(portCount);
  const endMs = monotonicMs() + 1_000 * options.seconds;
  for (let { seed } = options; ; seed += 1) {
    if (!(await runSeed({ ...options, seed }, firstPort))) return false;
    if (monotonicMs() < endMs) continue;
    print(`verdict: ${seed - options.seed + 1} seeds passed`);
    return true;
  }
}

async function runSeed(options: Options, firstPort: number): Promise<boolean> {
  const { seed, build, stepCount, keepsLogs } = options;
  const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-operator-'));
  const lines: string[] = [];
  const file = join(tmpdir(), `fencepost-operator-${seed}-${process.pid}.log`);
  const world = new World({ build, folder, firstPort, trace: (line) => lines.push(line) });
  const clients = new Clients(world);
  try {
    await new Operator(world, new Prng(seed)).work(stepCount);
  } catch (failure) {
    throw new Error(`seed ${seed}: ${messageOf(failure)}; see ${file}`, { cause: failure });
  } finally {
    await clients.stop();
    await world.stop(world.machines);
    fs.rmSync(folder, { recursive: true, force: true });
    fs.writeFileSync(file, [...lines, ...world.losses.map((it) => JSON.stringify(it))].join('\n'));
  }
  const { violations: found, excuses } = checkGrants(clients.grants, world.losses);
  const violations = [...world.violations, ...found];
  const steps = lines.flatMap((line) => /^\d+ ms: STEP (.*)/.exec(line)?.[1] ?? []);
  const figures = `${Math.round(world.nowMs / 1_000)} s, ${clients.grants.length} grants`;
  print(`seed ${seed}: ${figures}, excused [${[...excuses]}]: ${steps.join(' > ')}`);
  for (const { kind, text } of violations) print(`VIOLATION, ${kind}: ${text}`);
  if (keepsLogs || violations.length > 0)
    print(`the steps and the logs of the nodes are in ${file}`);
  else fs.rmSync(file);
  return violations.length === 0;
}

await runProgram({ name: 'operator', usage, parseOptions, run });
