import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { isStale } from './fresh-build.ts';

const inputs = ['src/a/a.ts', 'bin/tools/build.js', 'package-lock.json'];

test.each(inputs)('a build is stale if it is missing, or older than %s', async (input) => {
  const root = mkdtempSync(join(tmpdir(), 'fencepost-build-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  for (const path of ['src/a', 'bin/tools', 'dist/library'])
    mkdirSync(join(root, path), { recursive: true });
  for (const path of inputs) writeFileSync(join(root, path), '');
  expect(isStale(root)).toBe(true);
  writeFileSync(join(root, 'dist/library/package.json'), '');
  expect(isStale(root)).toBe(false);
  // The file system's clock advances in steps.
  const isStaleAfterEdit = () => {
    writeFileSync(join(root, input), 'edited');
    return isStale(root);
  };
  await expect.poll(isStaleAfterEdit).toBe(true);
});
