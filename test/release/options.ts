import { parseArgs } from 'node:util';
import { type Stage, type StageOptions, stages } from './stages.ts';

export interface ReleaseOptions extends StageOptions {
  readonly stages: readonly Stage[];
}

export const usage = `usage: npm run test:release -- [stage ...] [options]
Without a stage, all of them run:
${stages.map(({ name, summary }) => `  ${name.padEnd(15)}${summary}`).join('\n')}
Options:
  --minutes M    the length of the stages sim, chaos and porcupine (30)
  --node FOLDER  test the node program in this folder, instead of installing versions
                 from conda-forge with micromamba; can be repeated
`;

export function parseOptions(args: readonly string[]): ReleaseOptions {
  const { values, positionals } = parseArgs({
    args: [...args],
    allowPositionals: true,
    options: {
      minutes: { type: 'string', default: '30' },
      node: { type: 'string', multiple: true, default: [] },
    },
  });
  const minutes = Number(values.minutes);
  if (!(minutes > 0 && Number.isFinite(minutes))) {
    throw new RangeError('--minutes must be a positive number');
  }
  const chosen = positionals.length === 0 ? stages : positionals.map(getStage);
  return { stages: chosen, minutes, nodeFolders: values.node };
}

function getStage(name: string): Stage {
  const stage = stages.find((each) => each.name === name);
  if (stage === undefined) throw new RangeError(`there is no stage '${name}'`);
  return stage;
}
