import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { canDescribe } from '../adapters/driver-build.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { drivenClient } from '../adapters/lock-driver.ts';

export interface PhpLibrary {
  readonly name: string;
  readonly debianPackages: readonly [library: string, ...others: readonly string[]];
}

/** A lock of the library and the connection library that it uses. */
export interface PhpLock extends Omit<LockClient, 'open' | 'version' | 'protocol'> {
  /** The name of the lock in lock_driver.php. */
  readonly id: string;
  readonly connection: 'phpredis' | 'predis';
  readonly isCluster?: boolean;
  /** Further arguments for lock_driver.php. */
  readonly args?: readonly string[];
}

const program = fileURLToPath(new URL('./lock_driver.php', import.meta.url));

/**
 * Calls `describeLocks` if Debian's packages of the library are installed.
 *
 * @param describeLocks gets a function that returns an adapter for a lock of the library
 */
export function describePhp(
  { name, debianPackages }: PhpLibrary,
  describeLocks: (clientOf: (lock: PhpLock) => LockClient) => void,
): void {
  const needed = [...debianPackages, 'php-cli', 'php-redis', 'php-predis'];
  const findProblem = (): string | undefined => {
    const missing = needed.filter((one) => findDebianVersion(one) === undefined);
    return missing.length === 0 ? undefined : `${name} lacks Debian's ${missing.join(' ')}`;
  };
  if (!canDescribe(name, 'php', findProblem)) return;
  const version = findDebianVersion(debianPackages[0]) ?? 'unknown';
  describeLocks(({ id, connection, isCluster = false, args = [], ...lock }) =>
    drivenClient({
      ...lock,
      name: `${lock.name} on ${connection}${isCluster ? ' (cluster)' : ''}`,
      version,
      protocol: 2,
      command: ['php', program, id, connection, ...(isCluster ? ['--cluster'] : []), ...args],
    }),
  );
}

/** Returns the version of an installed package without Debian's revision, such as 5.4.53. */
function findDebianVersion(name: string): string | undefined {
  const format = `-f=\${db:Status-Status} \${Version}`;
  const { stdout } = spawnSync('dpkg-query', ['-W', format, name], { encoding: 'utf8' });
  return /^installed (?:\d+:)?([\d.]+)/.exec(stdout ?? '')?.[1];
}
