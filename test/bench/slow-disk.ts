import { execFileSync } from 'node:child_process';
import { join } from 'node:path';
import { Connection } from '../harness/connection.ts';
import { repositoryFolder } from '../harness/product.ts';
import type { Target } from './target.ts';

export const syncDelayMs = 2;

/** Returns the environment in which a server's syncs take longer. Its library is in `folder`. */
export function buildSlowDisk(folder: string): Readonly<Record<string, string>> {
  const library = join(folder, 'slow-disk.so');
  const source = join(repositoryFolder(), 'test/bench/slow-disk.c');
  const flags = ['-shared', '-fPIC', '-Wall', '-Wextra', '-Werror', `-DDELAY_MS=${syncDelayMs}`];
  execFileSync('cc', [...flags, '-o', library, source]);
  return { LD_PRELOAD: library };
}

/** @throws Error if a server replies to a write too soon, because it bypasses the library */
export async function checkSlowDisk(servers: readonly Target[]): Promise<void> {
  for (const { port } of servers) {
    const connection = await Connection.open(port);
    try {
      // The first writes are slow on any disk.
      for (let count = 0; count < 50; count += 1) {
        const sentAtMs = performance.now();
        const reply = await connection.send('SET', 'slow-disk', `${count}`, 'PX', '1000');
        if (reply !== 'OK') throw new Error(`SET replied ${reply}`);
        if (performance.now() - sentAtMs < syncDelayMs) {
          throw new Error(`the syncs of the server on port ${port} are not delayed`);
        }
      }
    } finally {
      connection.close();
    }
  }
}
