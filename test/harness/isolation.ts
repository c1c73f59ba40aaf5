import { readdirSync, readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { repositoryFolder } from './product.ts';

/** Code that takes too long for `npm test`, or can't share a process with other test files. */
const signs: readonly RegExp[] = [
  // Starts processes.
  /from 'node:child_process'/,
  // Uses real sockets or runs a real node, whose timers could fire during a later file.
  /^import (?!type )[^;]* from 'node:(net|tls|https?)';/m,
  /\bnew (Node|TransportNode)\(/,
  // Needs the packages in `compat`, which CI installs after `npm test`.
  /\.\.\/compat\//,
  // Replaces modules.
  /\bvi\.(mock|doMock|resetModules)\(/,
  // Measures the heap, which the garbage of other files would change.
  /\b(collectGarbage|memoryUsage)\(/,
  // Leaves state in the modules that resolve host names or warn once.
  /\b(setProcessKind|FencepostClient)\(/,
];

const localImport = /^import (?!type )[^;]*?'(\.[^']+)';$/gm;

/** Returns the paths of the test files that `needsIsolation` selects. */
export function findTestsThatNeedIsolation(): string[] {
  return findTestsThatLoad(signs);
}

/** Returns the test files that contain one of the patterns, or load a test module that does. */
export function findTestsThatLoad(patterns: readonly RegExp[]): string[] {
  const root = repositoryFolder();
  const sources = new Map<string, string>();
  const read = (folder: string): void => {
    for (const entry of readdirSync(join(root, folder), { withFileTypes: true })) {
      const path = `${folder}/${entry.name}`;
      if (entry.isDirectory() && entry.name !== 'dist') read(path);
      else if (path.endsWith('.ts')) sources.set(path, readFileSync(join(root, path), 'utf8'));
    }
  };
  read('test');
  return [...sources.keys()].filter(
    (path) => path.endsWith('.test.ts') && loadsAny(path, sources, patterns),
  );
}

/** Returns whether a file has one of the `signs`, or loads one of `sources` that does. */
export function needsIsolation(path: string, sources: ReadonlyMap<string, string>): boolean {
  return loadsAny(path, sources, signs);
}

function loadsAny(
  path: string,
  sources: ReadonlyMap<string, string>,
  patterns: readonly RegExp[],
): boolean {
  const loaded = new Set([path]);
  for (const file of loaded) {
    const text = sources.get(file) ?? '';
    if (patterns.some((pattern) => pattern.test(text))) return true;
    for (const [, target = ''] of text.matchAll(localImport)) {
      loaded.add(posix.join(posix.dirname(file), target));
    }
  }
  return false;
}
