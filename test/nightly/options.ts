import { parseArgs } from 'node:util';
import { parseExclusions } from '../harness/requirements.ts';
import { type Stage, type StageOptions, stages } from './stages.ts';

export interface ReleaseOptions extends StageOptions {
  readonly stages: readonly Stage[];
  /** The suites that this machine can't run, according to the caller. */
  readonly excluded: readonly string[];
}

const gate = stages.filter(({ isGate }) => isGate);
const searches = stages.filter(({ isGate }) => !isGate);

const listOf = (some: readonly Stage[]): string =>
  some.map(({ name, summary }) => `  ${name.padEnd(15)}${summary}`).join('\n');

export const usage = `usage: npm run test:nightly -- [stage ...] [options]
Runs the named stages in turn, or else all of them.
--gate runs the stages with fixed seeds and versions:
${listOf(gate)}
--search runs those that can fail on a commit that has passed before:
${listOf(searches)}
Options:
  --minutes M    scales the searches, except timing; some have a minimum length (1)
A missing tool fails its stage, unless the variable TEST_EXCLUDE names it.
`;

export function parseOptions(args: readonly string[]): ReleaseOptions {
  const { values, positionals } = parseArgs({
    args: [...args],
    allowPositionals: true,
    options: {
      gate: { type: 'boolean', default: false },
      search: { type: 'boolean', default: false },
      minutes: { type: 'string', default: '1' },
    },
  });
  const minutes = Number(values.minutes);
  if (!(minutes > 0 && Number.isFinite(minutes))) {
    throw new RangeError('--minutes must be a positive number');
  }
  const flagged = [...(values.gate ? gate : []), ...(values.search ? searches : [])];
  const unnamed = flagged.length > 0 ? flagged : stages;
  const chosen = positionals.length === 0 ? unnamed : positionals.map(getStage);
  const excluded = parseExclusions(process.env.TEST_EXCLUDE);
  return { stages: chosen, minutes, excluded };
}

function getStage(name: string): Stage {
  const stage = stages.find((each) => each.name === name);
  if (stage === undefined) throw new RangeError(`there is no stage '${name}'`);
  return stage;
}
