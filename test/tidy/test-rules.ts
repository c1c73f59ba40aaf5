import { posix } from 'node:path';
import { type Finding, findingAt, isNode, nameOf, type Rule, walk } from './source-file.ts';

/** Only tests with real processes may wait for real time. */
const realClockFolders = [
  'bench',
  'chaos',
  'faults',
  'fuzz',
  'guests',
  'harness',
  'operator',
  'system',
].map((name) => `test/${name}/`);

/** Tests wait for events or use a virtual clock, but never sleep (CONTRIBUTING.md, Rules). */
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

/** Finds tests in a folder or subfolder of `test` that has no counterpart in `src`. */
export function testsWithoutSource(
  paths: readonly string[],
  ownFolders: readonly string[],
): readonly string[] {
  const folders = new Set(paths.map((path) => posix.dirname(path)));
  return paths
    .filter((path) => path.startsWith('test/') && path.endsWith('.test.ts'))
    .filter((path) => !ownFolders.some((folder) => path.startsWith(`test/${folder}/`)))
    .filter((path) => !folders.has(posix.dirname(path).replace('test', 'src')));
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

/** A test that doesn't await `fc.assert` ends before its property has run. */
export const awaitedProperties: Rule = (file) => {
  const findings: Finding[] = [];
  walk(file.tree, (node) => {
    if (node.type !== 'ExpressionStatement' || !isNode(node.expression)) return;
    const { callee } = node.expression;
    if (isNode(callee) && nameOf(callee.object) === 'fc' && nameOf(callee.property) === 'assert') {
      findings.push(findingAt(file, node, "doesn't await fc.assert"));
    }
  });
  return findings;
};
