import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { buildDriver } from '../adapters/driver-build.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { drivenClient } from '../adapters/lock-driver.ts';

const program = fileURLToPath(new URL('./bin/driver', import.meta.url));
const manifest = readFileSync(new URL('./go.mod', import.meta.url), 'utf8');

/** Compiles the driver program, and returns whether it can run. */
export function buildGoDriver(): boolean {
  const build = ['go', 'build', '-o', program, '.'];
  const fetch = ['go', 'mod', 'download'];
  return buildDriver({ language: 'Go', requirement: 'go', fetch, build }, import.meta.url);
}

/** @param name the name of the library in main.go */
export function goClient(
  name: string,
  module: string,
  options: Partial<LockClient> = {},
): LockClient {
  const version = new RegExp(`${module} v(\\S+)`).exec(manifest)?.[1] ?? 'unknown';
  return drivenClient({ name, version, protocol: 3, command: [program, name], ...options });
}

export function inClusterMode(client: LockClient): LockClient {
  const command = [program, client.name, '--cluster'];
  return drivenClient({ ...client, name: `${client.name} (cluster)`, command });
}
