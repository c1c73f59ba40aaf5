import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { messageOf } from '../../src/base/errors.ts';
import { monotonicMs } from '../harness/elapse.ts';
import { reservePorts } from '../harness/free-port.ts';
import { Prng } from '../harness/prng.ts';
import { repositoryFolder } from '../harness/product.ts';
import { runProgram } from '../harness/program.ts';
import { checkGrants } from './checker.ts';
import { Clients } from './clients.ts';
import { FaultCounts } from './faults.ts';
import { portCount, World, type WorldOptions } from './machines.ts';
import { buildMutant, mutants } from './mutants.ts';
import { Operator, openings } from './steps.ts';

/*
 * `npm run operator` plays a careless operator (`steps`) on real folders and processes
 * (`machines`), while `clients` hold locks. `checker` compares their grants, and excuses only the
 * cases in `model`. A seed fixes the operator's choices, but real processes don't always react in
 * the same way.
 */

const usage = `usage: npm run operator -- [options]
  --seed N               the first seed (random)
  --seconds S            continue with the next seeds for this long (0: one seed)
  --steps N              the random steps of a seed, after its first slip (3)
  --opening NAME         the first slip, such as "changed files" (random)
  --clock-tokens on|off  off gives the servers --tokens-above 0 (on for odd seeds)
  --wrong-clocks on|off  whether wall clocks jump (on for every third seed)
  --build FOLDER         test the build of another checkout
  --keep                 keep the steps and the logs of a seed that passes
  --mutant NAME          break the build, and succeed only if a seed fails:
    ${Object.keys(mutants).join(', ')}
`;

type Options = ReturnType<typeof parseOptions>;

const print = (text: string): void => void process.stdout.write(`${text}\n`);

function parseOptions(args: readonly string[]) {
  const text = { type: 'string' } as const;
  const numbers = { seed: text, seconds: text, steps: text };
  const options = { ...numbers, build: text, mutant: text, opening: text };
  const switches = { 'clock-tokens': text, 'wrong-clocks': text };
  const keep = { type: 'boolean' } as const;
  const { values } = parseArgs({ args: [...args], options: { ...options, ...switches, keep } });
  const findSwitch = (name: keyof typeof switches): boolean | undefined => {
    const value = values[name];
    if (value === undefined) return undefined;
    if (value !== 'on' && value !== 'off') throw new Error(`--${name} must be on or off`);
    return value === 'on';
  };
  const numberOf = (name: keyof typeof values, fallback: number): number => {
    const value = Number(values[name] ?? fallback);
    if (!Number.isSafeInteger(value) || value < 0) throw new Error(`--${name} must be a number`);
    return value;
  };
  const mutant = values.mutant === undefined ? undefined : mutants[values.mutant];
  if (values.mutant !== undefined && mutant === undefined) throw new Error('unknown mutant');
  const opening = openings.find((each) => each === values.opening);
  if (opening !== values.opening)
    throw new Error(`--opening must be one of: ${openings.join(', ')}`);
  return {
    seed: numberOf('seed', Math.floor(Math.random() * 2 ** 32)),
    seconds: numberOf('seconds', 0),
    stepCount: numberOf('steps', 3),
    build: values.build ?? repositoryFolder(),
    mutant,
    hasClockTokens:
      findSwitch('clock-tokens') ?? (mutant ? mutant.hasClockTokens === true : undefined),
    opening: opening ?? mutant?.opening,
    hasWrongClocks: findSwitch('wrong-clocks') ?? (mutant ? false : undefined),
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
  const faults = new FaultCounts();
  for (let { seed } = options; ; seed += 1) {
    const hasPassed = await runSeed({ ...options, seed }, { firstPort, faults });
    if (hasPassed && monotonicMs() < endMs) continue;
    print(faults.describe());
    if (hasPassed) print(`verdict: ${seed - options.seed + 1} seeds passed`);
    return hasPassed;
  }
}

async function runSeed(
  options: Options,
  { firstPort, faults }: Pick<WorldOptions, 'firstPort' | 'faults'>,
): Promise<boolean> {
  const { seed, build, stepCount, keepsLogs } = options;
  const { hasClockTokens = seed % 2 === 1, hasWrongClocks = seed % 3 === 0 } = options;
  const random = new Prng(seed);
  const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-operator-'));
  const lines: string[] = [];
  const file = join(tmpdir(), `fencepost-operator-${seed}-${process.pid}.log`);
  const world = new World({
    build,
    folder,
    firstPort,
    faults,
    hasClockTokens,
    hasWrongClocks,
    // The number of starts depends on timing, so they mustn't draw from the operator's stream.
    random: new Prng(random.u32()),
    trace: (line) => lines.push(line),
  });
  const clients = new Clients(world);
  try {
    await new Operator(world, random).work(stepCount, options.opening);
  } catch (failure) {
    throw new Error(`seed ${seed}: ${messageOf(failure)}; see ${file}`, { cause: failure });
  } finally {
    await clients.stop();
    await world.stop(world.machines);
    fs.rmSync(folder, { recursive: true, force: true });
    const records = [...world.losses, ...world.wrongClocks, ...clients.grants];
    fs.writeFileSync(file, [...lines, ...records.map((it) => JSON.stringify(it))].join('\n'));
  }
  const { violations: found, excuses } = checkGrants(clients.grants, world);
  const violations = [...world.violations, ...found];
  const steps = lines.flatMap((line) => /^\d+ ms: STEP (.*)/.exec(line)?.[1] ?? []);
  const figures = `${Math.round(world.nowMs / 1_000)} s, ${clients.grants.length} grants`;
  const name = `seed ${seed}${hasClockTokens ? ' with clock tokens' : ''}`;
  print(`${name}: ${figures}, excused [${[...excuses].join(', ')}]: ${steps.join(' > ')}`);
  for (const { kind, text } of violations) print(`VIOLATION, ${kind}: ${text}`);
  if (keepsLogs || violations.length > 0)
    print(`the steps and the logs of the nodes are in ${file}`);
  else fs.rmSync(file);
  return violations.length === 0;
}

await runProgram({ name: 'operator', usage, parseOptions, run });
