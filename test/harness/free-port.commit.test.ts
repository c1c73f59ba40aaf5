import { once } from 'node:events';
import { createServer } from 'node:net';
import { expect, test, vi } from 'vitest';
import { findFreePort, reservePorts } from './free-port.ts';

test('two processes never get the same port, or the HTTP port that belongs to it', async () => {
  vi.resetModules();
  // A second copy of the module shares nothing with the first, like another process.
  const other = await import('./free-port.ts');
  const ports: number[] = [];
  for (let count = 0; count < 400; count += 1) {
    ports.push(...(await Promise.all([findFreePort(), findFreePort(), other.findFreePort()])));
  }
  expect(new Set(ports.flatMap((port) => [port, port + 1_000])).size).toBe(2 * ports.length);
});

test('a port on which another program listens is skipped', async () => {
  vi.resetModules();
  const fresh = await import('./free-port.ts');
  const taken = (await fresh.findFreePort()) + 1;
  const program = createServer().listen(taken, '127.0.0.1');
  await once(program, 'listening');
  expect(await fresh.findFreePort()).not.toBe(taken);
  program.close();
});

test('more consecutive ports than a block holds are refused', async () => {
  await expect(reservePorts(100)).rejects.toThrow('at most 24 ports');
});
