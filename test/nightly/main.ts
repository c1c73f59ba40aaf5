import { runProgram } from '../harness/program.ts';
import { parseOptions, usage } from './options.ts';
import { runStages } from './run.ts';

await runProgram({
  name: 'test:nightly',
  usage,
  parseOptions,
  run: (options) => runStages(options, (line) => process.stdout.write(`${line}\n`)),
});
