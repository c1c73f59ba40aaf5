import { expect, test } from 'vitest';
import { findTestsThatNeedIsolation, needsIsolation } from './isolation.ts';

const sources = new Map([
  ['test/harness/start.ts', "import { spawn } from 'node:child_process';"],
  ['test/a/setup.ts', "import {\n  start,\n} from '../harness/start.ts';"],
  ['test/a/direct.test.ts', "import '../harness/start.ts';"],
  ['test/a/indirect.test.ts', "import { a } from './a.ts';\nimport { b } from './setup.ts';"],
  ['test/a/types.test.ts', "import type { Start } from '../harness/start.ts';"],
  ['test/a/cycle.test.ts', "import { a } from './a.ts';"],
  ['test/a/a.ts', "import { b } from './cycle.test.ts';"],
]);

test('a test needs isolation if any file that it loads starts a process', () => {
  const tests = [...sources.keys()].filter((path) => path.endsWith('.test.ts'));
  expect(tests.filter((path) => needsIsolation(path, sources))).toEqual([
    'test/a/direct.test.ts',
    'test/a/indirect.test.ts',
  ]);
});

test('tests with real servers need isolation, and those in memory do not', () => {
  const found = findTestsThatNeedIsolation();
  expect(found).toContain('test/http/locks.commit.test.ts');
  expect(found).not.toContain('test/routing/router.test.ts');
});

test('a file that needs its own process has the suffix of a level', () => {
  // These clean up, and let `npm test` take locks on a real server.
  expect(findTestsThatNeedIsolation().filter((path) => !/\.\w+\.test\.ts$/.test(path))).toEqual([
    'test/server/libraries.test.ts',
    'test/server/lock-inspection.test.ts',
    'test/server/waiting.test.ts',
  ]);
});
