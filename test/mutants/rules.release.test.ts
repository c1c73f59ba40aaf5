import { execFile, execFileSync } from 'node:child_process';
import { promisify } from 'node:util';
import { beforeAll, test } from 'vitest';
import { mutants } from './all-mutants.ts';

const program = 'test/dist/test/mutants/main.js';

/**
 * The mutants of the Raft core that random tests of the core alone must catch. B32 is excluded,
 * because replicas never lose their disks in these tests. A rule whose violation they rarely catch
 * has a unit test instead of a mutant, such as AppendEntries 5 in Figure 3.1.
 */
const coreMutants = mutants
  .filter(({ edits }) => edits.every(({ file }) => file.startsWith('src/raft/')))
  .filter(({ name }) => name !== 'B32');

/** The mutants that neither these tests nor `npm run mutants` search for. */
const otherMutants = mutants.filter(
  (each) => each.classId === undefined && !coreMutants.includes(each),
);

beforeAll(() => {
  execFileSync('npx', ['tsc', '-p', 'test'], { stdio: 'inherit' });
});

/** Fails if the program does. */
async function search(...args: readonly string[]): Promise<string> {
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [program, ...args]);
  console.log(stdout, stderr);
  return stdout;
}

test.concurrent.for(coreMutants)(
  'random tests of the Raft core catch $name: $breaks',
  { timeout: 600_000 },
  async ({ name }, { expect }) => {
    const output = await search('--only', name, '--catcher', 'core', '--seeds', '10000');
    expect(output).toMatch(/: caught by the core at seed \d+: .+/);
  },
);

test.concurrent.for(otherMutants)(
  'random runs catch $name: $breaks',
  { timeout: 600_000 },
  async ({ name }, { expect }) => {
    expect(await search('--only', name, '--seeds', '200')).toContain(': caught by ');
  },
);
