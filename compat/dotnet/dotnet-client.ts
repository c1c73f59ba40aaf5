import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import type { LockClient } from '../adapters/lock-client.ts';
import { drivenClient } from '../adapters/lock-driver.ts';
import type { ListOptions } from '../suites/redlock-list-suite.ts';

export interface DotnetLibrary {
  /** The name of the library in LockDriver.csproj. */
  readonly id: string;
  readonly packageName: string;
  /** The protocol version that the library uses by default. */
  readonly protocol: 2 | 3;
  /** Another protocol version that it supports. */
  readonly otherProtocol?: 2 | 3;
  /** Set if its lock commands depend on the `redis_version` of the server. */
  readonly dependsOnVersion?: boolean;
  /** Set if it can send any command and has a cluster mode. */
  readonly isConnection?: boolean;
  readonly extendsAutomatically?: boolean;
  /** Set for a Redlock library. */
  readonly list?: ListOptions;
  storedKey?(name: string): string;
}

const folder = fileURLToPath(new URL('.', import.meta.url));
/** The driver program uses C# 12. */
const sdkVersionMin = 8;

/**
 * Builds the driver program for a library. Returns a reason if the SDK or a package is missing.
 *
 * @throws Error if the program doesn't compile
 */
export function buildDotnet({ id }: DotnetLibrary): string | undefined {
  const sdk = spawnSync('dotnet', ['--version'], { encoding: 'utf8', cwd: folder });
  if (sdk.error !== undefined) return 'the dotnet command is not installed';
  if (sdk.status !== 0 || Number.parseInt(sdk.stdout, 10) < sdkVersionMin) {
    return `dotnet has no SDK of version ${sdkVersionMin} or later`;
  }
  const args = ['build', folder, '--nologo', '-v', 'q', `-p:LockLibrary=${id}`];
  const build = spawnSync('dotnet', args, { encoding: 'utf8' });
  if (build.status === 0) return undefined;
  const missing = /error (NU\d+: .*?)(?: \[|\r?\n)/.exec(build.stdout)?.[1];
  if (missing === undefined) throw new Error(`${id} does not build:\n${build.stdout}`);
  return `NuGet cannot restore the packages of ${id}: ${missing}`;
}

/** @param resp the protocol version, unless it is the default one */
export function dotnetClient(library: DotnetLibrary, resp?: 2 | 3): LockClient {
  const { protocol, extendsAutomatically = false, storedKey } = library;
  return drivenClient({
    ...dotnetProgram(library, resp),
    hasRacingThreads: true,
    protocol: resp ?? protocol,
    extendsAutomatically,
    ...(storedKey === undefined ? {} : { storedKey }),
  });
}

export function dotnetProgram({ id, packageName }: DotnetLibrary, resp?: 2 | 3) {
  const program = `${folder}bin/${id}/LockDriver`;
  const manifest = readFileSync(`${program}.deps.json`, 'utf8');
  return {
    command: ['dotnet', `${program}.dll`, ...(resp === undefined ? [] : [`protocol=resp${resp}`])],
    name: resp === undefined ? packageName : `${packageName} over RESP${resp},`,
    version: new RegExp(`"${packageName}/([^"]+)"`).exec(manifest)?.[1] ?? 'unknown',
  };
}
