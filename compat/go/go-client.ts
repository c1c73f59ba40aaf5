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

/** Compiles the driver program with another redislock. Returns undefined if it can't run. */
export function buildRedislock(version: string): LockClient | undefined {
  const [path, library] = [`${program}-redislock-${version}`, 'github.com/bsm/redislock'];
  const steps = [
    'mkdir -p bin && cp go.mod "$0.mod" && cp go.sum "$0.sum"',
    `go get -modfile="$0.mod" ${library}@v${version}`,
  ];
  const fetch = ['sh', '-c', steps.join(' && '), path];
  const build = ['go', 'build', `-modfile=${path}.mod`, '-o', path, '.'];
  const source = { language: `redislock ${version}`, requirement: 'go', fetch, build } as const;
  if (!buildDriver(source, import.meta.url)) return undefined;
  return drivenClient({ name: 'redislock', version, protocol: 3, command: [path, 'redislock'] });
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
