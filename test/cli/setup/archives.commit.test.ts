import { execSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { packFolder } from '../../../src/cli/setup/archives.ts';

test('a package of hard links, as pnpm installs it, is packed with all its files', () => {
  const root = fs.mkdtempSync(join(tmpdir(), 'fencepost-archives-'));
  onTestFinished(() => {
    vi.unstubAllEnvs();
    fs.rmSync(root, { recursive: true });
  });
  const sh = (script: string) => execSync(`set -e; ${script}`, { cwd: root, encoding: 'utf8' });
  sh(`mkdir -p store package/lib tmp; echo same > store/file
    echo '{ "name": "linked", "version": "1.0.0" }' > store/package.json
    ln store/package.json package; ln store/file package/a.js; ln store/file package/lib/b.js`);
  vi.stubEnv('TMPDIR', join(root, 'tmp'));

  packFolder(join(root, 'package'), { destination: root });

  // A link in the archive has no content.
  expect(sh('tar -xzOf linked-1.0.0.tgz package/a.js package/lib/b.js')).toBe('same\nsame\n');
  expect(sh('ls tmp')).not.toContain('fencepost');
});
