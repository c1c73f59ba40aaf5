import { readdirSync, readFileSync } from 'node:fs';
import { relative } from 'node:path';
import { afterAll, expect, test } from 'vitest';
import { createVitest, parseCLI, type Vitest } from 'vitest/node';
import { parse } from 'yaml';
import { parseOptions } from './options.ts';
import type { Step } from './stages.ts';

/* Proves that no test is lost between the levels. Vitest itself says what a command selects. */

const defaultConfig = 'vitest.config.ts';
const testFiles = ['test', 'compat'].flatMap(findTestFiles);
const instances = new Map<string, Vitest>();

afterAll(() => Promise.all([...instances.values()].map((vitest) => vitest.close())));

test('the fixed stages run every test file, without filtering its tests', async () => {
  expect(await filesMissedBy(stepsOf('--gate'))).toEqual([]);
});

test('the fixed stages run no file twice', async () => {
  const files: string[] = [];
  for (const step of stepsOf('--gate')) files.push(...(await filesOf(step)));
  expect(files.filter((path, at) => files.indexOf(path) !== at)).toEqual([]);
});

test('the stage compat runs every client library under all faults', async () => {
  const missed = await filesMissedBy(stepsOf('compat'));
  expect(missed.filter((path) => path.startsWith('compat/'))).toEqual([]);
});

test('a search enforces the bounds on real time in every file that has one', async () => {
  const steps = stepsOf().filter(({ env }) => env?.FENCEPOST_REAL_TIME === '1');
  const isTimed = (path: string) =>
    /^import .*\/real-time\.ts';$/m.test(readFileSync(path, 'utf8'));
  expect((await filesMissedBy(steps)).filter(isTimed)).toEqual([]);
});

test('a search gives new seeds to every file of the stage tests that takes one', async () => {
  const isRandom = (path: string) => /^import .*\/seed\.ts';$/m.test(readFileSync(path, 'utf8'));
  const missedBy = async (stage: string) => (await filesMissedBy(stepsOf(stage))).filter(isRandom);
  expect(testFiles.filter(isRandom)).not.toEqual([]);
  expect(await missedBy('seeds')).toEqual(await missedBy('tests'));
});

test('files are reported if their stage is missing, or filters their tests', async () => {
  expect(await filesMissedBy(stepsOf('tests'))).toContain(
    'test/client/install.slow.nightly.test.ts',
  );
  expect(await filesMissedBy(stepsOf('slow'))).toEqual(
    testFiles.filter((path) => !path.includes('.slow.')),
  );
  for (const filter of ['--tags-filter=!nightly', '--testNamePattern=lock', '--shard=1/2']) {
    const command = ['npx', 'vitest', 'run', filter];
    expect(await filesMissedBy([{ command }])).toEqual(testFiles);
  }
});

test.for([
  ['nightly', 'every stage', []],
  ['release', 'each fixed stage, and for no search', ['--gate']],
] as const)('the %s workflow has a job for %s', ([workflow, , args]) => {
  const { jobs } = parse(readFileSync(`.github/workflows/${workflow}.yml`, 'utf8'));
  const names = parseOptions(args).stages.map(({ name }) => name);
  expect(jobs.stages.strategy.matrix.stage).toEqual(names);
});

test('each file is in one project, so no suffix is mistyped', async () => {
  const files = await filesOf({ command: ['npx', 'vitest', 'run'] });
  expect(files.sort()).toEqual(testFiles.filter((path) => !path.includes('.foreign.')).sort());
});

function stepsOf(...stageNames: readonly string[]): readonly Step[] {
  const options = parseOptions(stageNames);
  return options.stages.flatMap(({ steps }) => steps(options));
}

async function filesMissedBy(steps: readonly Step[]): Promise<readonly string[]> {
  const found = new Set<string>();
  for (const step of steps) for (const path of await filesOf(step)) found.add(path);
  return testFiles.filter((path) => !found.has(path));
}

/** Returns the files of which a step runs all tests. */
async function filesOf({ command }: Step): Promise<string[]> {
  if (command[1] !== 'vitest') return [];
  const { filter, options } = parseCLI(command.slice(1));
  if (options.tagsFilter ?? options.testNamePattern ?? options.shard) return [];
  const config = options.config || defaultConfig;
  const vitest = instances.get(config) ?? (await createVitest('test', { config, watch: false }));
  instances.set(config, vitest);
  const projects = [options.project ?? []].flat();
  return (await vitest.globTestSpecifications(filter))
    .filter(({ project }) => projects.length === 0 || projects.includes(project.name))
    .map(({ moduleId }) => relative('.', moduleId));
}

/** Also finds names that no configuration selects, such as `a.spec.ts` and `a-test.ts`. */
function findTestFiles(folder: string): string[] {
  return readdirSync(folder, { withFileTypes: true }).flatMap((entry) => {
    const path = `${folder}/${entry.name}`;
    if (!entry.isDirectory())
      return /([.-](test|spec)|-foreign)\.[cm]?[jt]s$/.test(path) ? path : [];
    const isGenerated = ['node_modules', 'dist', 'environments', 'target'].includes(entry.name);
    return isGenerated ? [] : findTestFiles(path);
  });
}
