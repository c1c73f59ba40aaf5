import { posix } from 'node:path';
import { type Finding, findingAt, isNode, nameOf, type Rule, walk } from './source-file.ts';

/** Only tests with real processes may wait for real time. */
const realClockFolders = ['bench', 'chaos', 'faults', 'fuzz', 'harness', 'system'].map(
  (name) => `test/${name}/`,
);

/** Tests wait for events or use a virtual clock, but never sleep (CONTRIBUTING.md, Tests). */
export const noSleeps: Rule = (file) => {
  const usesRealClock = realClockFolders.some((folder) => file.path.startsWith(folder));
  if (usesRealClock || !file.path.startsWith('test/')) return [];
  const findings: Finding[] = [];
  walk(file.tree, (node, parent) => {
    if (node.type === 'ImportDeclaration' && isNode(node.source)) {
      const name = String(node.source.value);
      if (name === 'node:timers/promises' || name.endsWith('/harness/elapse.ts')) {
        findings.push(findingAt(file, node, 'imports timers that are awaited'));
      }
    }
    if (node.type !== 'CallExpression' || nameOf(node.callee) !== 'setTimeout') return;
    const [first] = Array.isArray(node.arguments) ? node.arguments : [];
    const isPromiseBody = parent?.type === 'ArrowFunctionExpression' && nameOf(first) !== undefined;
    if (isPromiseBody) findings.push(findingAt(file, node, 'sleeps'));
  });
  return findings;
};

/** Finds tests in a folder of `test` that has no counterpart in `src`. */
export function testsWithoutSource(
  testPaths: readonly string[],
  sourceFolders: readonly string[],
  ownFolders: readonly string[],
): readonly Finding[] {
  const known = new Set([...sourceFolders, ...ownFolders]);
  return testPaths
    .filter((path) => path.endsWith('.test.ts') && posix.dirname(path) !== 'test')
    .filter((path) => !known.has(path.split('/')[1] ?? ''))
    .map((path) => ({ path, line: 1, detail: 'has no matching folder in src' }));
}

/** Randomized tests take their seed from `test/seed.ts`, so that results repeat. */
export const seededRandomness: Rule = (file) => {
  if (!file.path.endsWith('.test.ts')) return [];
  const hasSeed = /\b(seed|seedOf|runs)\b/.test(file.text);
  const findings: Finding[] = [];
  walk(file.tree, (node) => {
    if (node.type !== 'MemberExpression') return;
    const name = `${nameOf(node.object)}.${nameOf(node.property)}`;
    const isUnseeded = name === 'Math.random' || (name === 'fc.assert' && !hasSeed);
    if (isUnseeded) findings.push(findingAt(file, node, `uses ${name} without a seed`));
  });
  return findings;
};
