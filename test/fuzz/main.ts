import { randomInt } from 'node:crypto';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { Prng } from '../harness/prng.ts';
import { runProgram } from '../harness/program.ts';
import { fuzz } from './fuzz.ts';
import { targets } from './targets.ts';

const usage = `npm run fuzz -- [${Object.keys(targets).join(' ')}] [options]

  --seconds N   processor time for each parser (60)
  --seed N      by default a random one
`;

interface Options {
  readonly names: readonly string[];
  readonly seconds: number;
  readonly seed: number;
}

function parseOptions(args: readonly string[]): Options {
  const { values, positionals } = parseArgs({
    args: [...args],
    allowPositionals: true,
    options: { seconds: { type: 'string', default: '60' }, seed: { type: 'string' } },
  });
  const [seconds, seed] = [Number(values.seconds), Number(values.seed ?? randomInt(2 ** 31))];
  const isKnown = positionals.every((name) => name in targets);
  if (!isKnown || !(seconds > 0) || !Number.isInteger(seed)) throw new Error('invalid option');
  return { names: positionals.length > 0 ? positionals : Object.keys(targets), seconds, seed };
}

async function run({ names, seconds, seed }: Options): Promise<boolean> {
  const folder = await mkdtemp(join(tmpdir(), 'fencepost-fuzz-'));
  let hasFailed = false;
  for (const [name, create] of Object.entries(targets)) {
    if (!names.includes(name)) continue;
    const target = await create(new Prng(seed), folder);
    const before = process.cpuUsage();
    const { inputCount, acceptedCount, failures } = await fuzz(target, seed, (count) => {
      if (count % 100 !== 0) return false;
      const { user, system } = process.cpuUsage(before);
      return user + system >= seconds * 1e6;
    });
    const counts = `${inputCount} inputs, ${acceptedCount} accepted, ${failures.size} failures`;
    process.stdout.write(`${name}, seed ${seed}, ${seconds} s: ${counts}\n`);
    for (const [failure, input] of failures) process.stdout.write(`  ${failure}\n    ${input}\n`);
    hasFailed ||= failures.size > 0;
  }
  await rm(folder, { recursive: true });
  return !hasFailed;
}

await runProgram({ name: 'fuzz', usage, parseOptions, run });
