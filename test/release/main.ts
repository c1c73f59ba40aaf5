import { runProgram } from '../harness/program.ts';
import { parseOptions, usage } from './options.ts';
import { runStages } from './run.ts';

/* `test:release` runs the fixed stages, `test:search` the searches, and `test:nightly` both. */

await runProgram({
  name: 'test:nightly',
  usage,
  parseOptions,
  run: (options) => runStages(options, (line) => process.stdout.write(`${line}\n`)),
});
