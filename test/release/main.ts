import { runProgram } from '../harness/program.ts';
import { parseOptions, usage } from './options.ts';
import { runStages } from './run.ts';

/* `npm run test:release` runs the checks that a release needs in addition to `.ci/run`. */

await runProgram({
  name: 'test:release',
  usage,
  parseOptions,
  run: async (options) => runStages(options, '.', (line) => process.stdout.write(`${line}\n`)),
});
