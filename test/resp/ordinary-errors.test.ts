import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import {
  isNode,
  literalOf,
  nameOf,
  readSourceFiles,
  type SourceFile,
  sourceFileOf,
  walk,
} from '../tidy/source-file.ts';

/** Enough to identify an error. */
const shownLengthMax = 70;

/** Returns the start of the source text of each error reply that `ownError` doesn't create. */
function ordinaryErrorsIn(file: SourceFile): readonly string[] {
  const found: unknown[] = [];
  walk(file.tree, (node) => {
    const { arguments: args, properties } = node;
    if (nameOf(node.callee) === 'error' && Array.isArray(args)) found.push(args[0]);
    if (node.type !== 'ObjectExpression' || !Array.isArray(properties)) return;
    const isError = properties.some(
      ({ key, value }) => nameOf(key) === 'kind' && literalOf(value) === 'error',
    );
    if (isError) found.push(node);
  });
  return found.filter(isNode).map(({ start, end }) => {
    const source = file.text.slice(start, end).replace(/\s+/g, ' ');
    return `${file.path} ${source.slice(0, shownLengthMax).trimEnd()}`;
  });
}

test('every error is either reported, or listed as ordinary', () => {
  const root = fileURLToPath(new URL('../..', import.meta.url));
  const found = readSourceFiles(root, ['src']).flatMap(ordinaryErrorsIn);
  const listed = readFileSync(new URL('ordinary-errors.txt', import.meta.url), 'utf8')
    .split('\n')
    .filter((line) => line !== '' && !line.startsWith('#'));
  const advice = 'create these errors with ownError, or add them to ordinary-errors.txt';
  expect(
    found.filter((line) => !listed.includes(line)),
    advice,
  ).toEqual([]);
  expect(listed.filter((line) => !found.includes(line))).toEqual([]);
});

test('finds the error of a new limit, unless it has a reason', () => {
  const text = "error('ERR a'); ownError('size', 'ERR b'); send({ kind: 'error', text });";
  expect(ordinaryErrorsIn(sourceFileOf('new.ts', text))).toEqual([
    "new.ts 'ERR a'",
    "new.ts { kind: 'error', text }",
  ]);
});
