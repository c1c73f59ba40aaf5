import fs from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { startServer } from '../harness/server-process.ts';
import { temporaryFolder } from './temporary-folder.ts';

test.skipIf(process.platform === 'win32')(
  'other accounts can read nothing in a new or an existing data folder',
  async () => {
    const dataFolder = temporaryFolder();
    fs.mkdirSync(dataFolder);
    fs.chmodSync(dataFolder, 0o755);
    const exposedAfterStart = async (): Promise<readonly string[]> => {
      await (await startServer({ dataFolder })).stop();
      const isExposed = (name: string) => (fs.statSync(join(dataFolder, name)).mode & 0o077) !== 0;
      // That file contains only a time.
      return fs.readdirSync(dataFolder).filter((name) => name !== 'original' && isExposed(name));
    };
    expect(await exposedAfterStart()).toEqual([]);
    for (const name of ['damaged-1', 'notes']) fs.mkdirSync(join(dataFolder, name));
    for (const name of ['log', 'state', 'identity', 'damaged-1', 'notes']) {
      fs.chmodSync(join(dataFolder, name), 0o755);
    }
    expect(await exposedAfterStart()).toEqual(['notes']);
  },
);
