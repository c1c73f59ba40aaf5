import fs from 'node:fs';
import { expect, onTestFinished, test, vi } from 'vitest';
import { nodeDisk } from '../../src/store/platform.ts';

test('the free space is counted in blocks, although a file system prefers larger writes', () => {
  const stats = { ...fs.statfsSync('.'), bavail: 10, bsize: 1024 * 1024, frsize: 4096 };
  const statfs = vi.spyOn(fs, 'statfsSync').mockReturnValue(stats);
  onTestFinished(() => statfs.mockRestore());
  expect(nodeDisk.freeBytesSync('.')).toBe(40_960);
});
