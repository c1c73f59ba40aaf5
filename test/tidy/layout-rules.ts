import {
  type Finding,
  findingAt,
  isNode,
  lineOf,
  nameOf,
  type Rule,
  type SyntaxNode,
  walk,
} from './source-file.ts';

const functionLinesMax = 70;

/** A line has at most 100 columns. Biome's formatter doesn't wrap comments and strings. */
export const shortLines = forbidText(/^.{101}/, 'more than 100 columns');

export const noTodoComments = forbidText(/\b(TO[D]O|FIX[M]E|X[X]X|HA[C]K)\b/, 'unfinished work');

/** Forbids `!` in declarations. Biome only finds it in expressions. */
export const noDefiniteAssignments = forbidText(/\w[!]: /, 'a definite assignment');

/** Forbids the ways to skip or single out tests that Biome doesn't know. */
export const everyTestRuns = forbidText(
  /\b(test|it|describe)(\.\w+)*\.(todo|fails|skip\.\w+|\w+\.only)\b/,
  'a skipped or exclusive test',
);

const vagueName = /\/(utils?|helpers?|common|misc|shared)[./]/;

export const descriptiveNames: Rule = ({ path }) =>
  vagueName.test(path) ? [{ path, line: 1, detail: 'a vague name' }] : [];

/**
 * Limits the length of functions in test files. Biome checks all other files, but can't exempt the
 * callback of `describe`.
 */
export const shortTests: Rule = (file) => {
  if (!file.path.endsWith('.test.ts')) return [];
  const findings: Finding[] = [];
  walk(file.tree, (node, parent) => {
    if (!/Function(Declaration|Expression)$/.test(node.type) || isDescribe(parent)) return;
    const count = lineOf(file, node.end) - lineOf(file, node.start) + 1;
    if (count > functionLinesMax) findings.push(findingAt(file, node, `${count} lines`));
  });
  return findings;
};

/** Also recognizes chains such as `describe.each(table)('…', () => …)`. */
function isDescribe(node: SyntaxNode | undefined): boolean {
  const inner = node?.callee ?? node?.object;
  return nameOf(node) === 'describe' || (isNode(inner) && isDescribe(inner));
}

function forbidText(pattern: RegExp, detail: string): Rule {
  return ({ path, lines }) =>
    lines.flatMap((text, at) => (pattern.test(text) ? [{ path, line: at + 1, detail }] : []));
}
