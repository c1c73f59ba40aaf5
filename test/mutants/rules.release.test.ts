import { execFileSync, spawnSync } from 'node:child_process';
import { beforeAll, expect, test } from 'vitest';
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

test.each(coreMutants)(
  'random tests of the Raft core catch $name: $breaks',
  ({ name }) => {
    const args = [program, '--only', name, '--catcher', 'core', '--seeds', '10000'];
    const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
    console.log(stdout, stderr);
    expect(stdout).toMatch(/: caught by the core at seed \d+: .+/);
    expect(status).toBe(0);
  },
  600_000,
);

test.each(otherMutants)(
  'random runs catch $name: $breaks',
  ({ name }) => {
    const args = [program, '--only', name, '--seeds', '200'];
    const { status, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
    console.log(stdout, stderr);
    expect(status).toBe(0);
  },
  600_000,
);
