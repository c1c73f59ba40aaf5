import { mkdirSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { isStale } from './fresh-build.ts';

test('a build is stale if it is missing, or older than the source', () => {
  const root = mkdtempSync(join(tmpdir(), 'fencepost-build-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  for (const path of ['src/a', 'dist/library']) mkdirSync(join(root, path), { recursive: true });
  writeFileSync(join(root, 'src/a/a.ts'), '');
  expect(isStale(root)).toBe(true);
  const built = join(root, 'dist/library/package.json');
  writeFileSync(built, '');
  expect(isStale(root)).toBe(false);
  utimesSync(built, 1, 1);
  expect(isStale(root)).toBe(true);
});
