import fs from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { onTestFinished } from 'vitest';

/** Returns the path of a new folder, which is deleted after the current test. */
export function temporaryFolder(): string {
  const parent = fs.mkdtempSync(path.join(os.tmpdir(), 'fencepost-store-'));
  onTestFinished(() => fs.rmSync(parent, { recursive: true, force: true }));
  return path.join(parent, 'data');
}
