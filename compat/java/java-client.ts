import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { canDescribe } from '../adapters/driver-build.ts';
import type { LockClient } from '../adapters/lock-client.ts';
import { drivenClient } from '../adapters/lock-driver.ts';

export interface JavaLibrary extends Omit<LockClient, 'version' | 'open'> {
  /** The name in Library.java. */
  readonly id: string;
  /** The name of its package without the group. */
  readonly artifact: string;
  /** Further options for Java. */
  readonly options?: readonly string[];
}

/** Turns off the optimizing compiler, so that it doesn't compete with the servers for CPU time. */
const quickStart = '-XX:TieredStopAtLevel=1';

const folder = fileURLToPath(new URL('.', import.meta.url));
export const classpathFile = `${folder}target/classpath`;
/** The same packages, but with Redisson 3, whose watchdog stops after the first error. */
export const redisson3ClasspathFile = `${folder}target/classpath-redisson-3`;
/** With Redisson 3.17, which throws unless `WAIT` counts every replica that it knows. */
export const redisson317ClasspathFile = `${folder}target/classpath-redisson-3.17`;

/** Compiles the driver program, and returns whether it can run. */
export function buildJavaDriver(): boolean {
  return canDescribe('the Java clients', 'java', build);
}

export function javaClient(
  { id, artifact, options = [], ...client }: JavaLibrary,
  file = classpathFile,
): LockClient {
  return drivenClient({
    ...client,
    version: new RegExp(`/${artifact}-(\\d[^/]*)\\.jar`).exec(classpath(file))?.[1] ?? 'unknown',
    command: ['java', quickStart, ...options, ...javaArgs(file), 'fencepost.LockDriver', id],
  });
}

export function javaArgs(file = classpathFile): readonly string[] {
  const classes = [`${folder}target/classes`, `${folder}target/test-classes`, classpath(file)];
  const quiet = '-Dorg.slf4j.simpleLogger.defaultLogLevel=error';
  return ['-XX:+UseSerialGC', quiet, '-cp', classes.join(':')];
}

function classpath(file: string): string {
  return readFileSync(file, 'utf8').trim();
}

/** Compiles the project. Returns a reason if Java, Maven or a package is not available. */
function build(): string | undefined {
  const missing = ['java', 'mvn'].filter((tool) => spawnSync(tool, ['-version']).status !== 0);
  if (missing.length > 0) return `${missing.join(' and ')} is not installed`;
  const listTo = (file: string) => ['dependency:build-classpath', `-Dmdep.outputFile=${file}`];
  return (
    runMaven(['test-compile', ...listTo(classpathFile)]) ??
    runMaven(['-Dredisson.version=3.27.2', ...listTo(redisson3ClasspathFile)]) ??
    runMaven(['-Dredisson.version=3.17.1', ...listTo(redisson317ClasspathFile)])
  );
}

/** Returns a reason if a package is not available. */
function runMaven(goals: readonly string[]): string | undefined {
  const { status, stdout } = spawnSync('mvn', ['--batch-mode', '--quiet', ...goals], {
    cwd: folder,
    encoding: 'utf8',
  });
  if (status === 0) return undefined;
  const unavailable = /Could not (?:find|resolve|transfer) .*/.exec(stdout)?.[0];
  if (unavailable === undefined) throw new Error(`the Java project does not build:\n${stdout}`);
  return unavailable;
}
