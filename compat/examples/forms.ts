import { readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { buildDriver } from '../adapters/driver-build.ts';
import { prepareEnvironment } from '../python/environment.ts';

/** One of the files in `examples`, or redis-py's own `Lock` with the settings of its guide. */
export interface Form {
  readonly title: string;
  readonly form: 'threads' | 'asyncio' | 'go' | 'java' | 'redis-py';
  readonly command: readonly string[];
}

export const pathOf = (relative: string): string =>
  fileURLToPath(new URL(relative, import.meta.url));

/** Returns the Python with redis-py and the linters; undefined if it can't be installed. */
export function preparePython(): string | undefined {
  return prepareEnvironment('examples', { protocol: 3 })?.python;
}

/** Returns the forms whose languages this machine has. */
export function prepareForms(): readonly Form[] {
  const python = preparePython();
  const command = [python ?? '', pathOf('driver.py')];
  const inPython: readonly Form[] = [
    { title: 'Python with threads', form: 'threads', command },
    { title: 'Python with asyncio', form: 'asyncio', command },
    { title: "redis-py's Lock", form: 'redis-py', command },
  ];
  return [...(python === undefined ? [] : inPython), ...prepareGo(), ...prepareJava()];
}

/**
 * Returns Go and Java with the oldest libraries that their files name, and with virtual threads.
 * go-redis 9.14.0 copies the first error of a pipeline to all its commands.
 */
export function prepareVariants(forms: readonly Form[]): readonly Form[] {
  return [
    ...prepareGo('9.8.0'),
    ...prepareGo('9.14.0'),
    ...prepareJava('5.0.0'),
    ...forms.filter(({ form }) => form === 'java').map(withVirtualThreads),
  ];
}

/** Builds the driver, by default with the go-redis of its `go.mod`. Returns no form without Go. */
export function prepareGo(version?: string): readonly Form[] {
  const title = version === undefined ? 'Go' : `Go with go-redis ${version}`;
  const program = `bin/driver${version === undefined ? '' : `-${version}`}`;
  const library = 'github.com/redis/go-redis/v9';
  const flag = `-modfile=${program}.mod`;
  const replace = `go mod edit ${flag} -replace=${library}=${library}@v${version}`;
  const steps = [
    `mkdir -p bin && cp go.mod ${program}.mod && cp go.sum ${program}.sum`,
    ...(version === undefined ? [] : [replace]),
    `go list -mod=mod ${flag} -deps .`,
  ];
  const fetch = ['sh', '-c', steps.join(' && ')];
  const build = ['go', 'build', flag, '-o', program, '.'];
  const source = { language: title, requirement: 'go', fetch, build } as const;
  if (!buildDriver(source, new URL('./go/', import.meta.url).href)) return [];
  return [{ title, form: 'go', command: [pathOf(`go/${program}`)] }];
}

/** Builds the driver, by default with the example's Jedis. Returns no form without Java. */
export function prepareJava(version?: string): readonly Form[] {
  const title = version === undefined ? 'Java' : `Java with Jedis ${version}`;
  const [example, target] = [pathOf('../../examples/java'), javaTarget(version)];
  const fetch = ['mvn', '-B', '-q', '-f', example, 'dependency:build-classpath'];
  fetch.push(`-Dmdep.outputFile=${target}/classpath`);
  if (version !== undefined) fetch.push(`-Djedis.version=${version}`);
  const files = ['Driver.java', `${example}/src/main/java/fencepost/Locks.java`];
  // Another test file may be loading the classes, so each one is replaced by a rename.
  const steps = [
    'new=$(mktemp -d "$0/new-XXXXXX") && javac --release 25 -cp "@$0/classpath" -d "$new" "$@"',
    'mkdir -p "$0/fencepost" && mv "$new"/fencepost/* "$0/fencepost" && mv "$new"/*.class "$0"',
    'rm -r "$new"',
  ];
  const build = ['sh', '-c', steps.join(' && '), target, ...files];
  const source = { language: title, requirement: 'java', fetch, build } as const;
  if (!buildDriver(source, new URL('./java/', import.meta.url).href)) return [];
  // The optimizing compiler would compete with the servers for CPU time.
  const flags = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC', '-cp', javaClasspath(version)];
  return [{ title, form: 'java', command: ['java', ...flags, 'Driver'] }];
}

/** Returns the class path with `Locks` and Jedis, which `prepareJava` has built. */
export function javaClasspath(version?: string): string {
  const target = javaTarget(version);
  return `${target}:${readFileSync(`${target}/classpath`, 'utf8').trim()}`;
}

function javaTarget(version = 'newest'): string {
  return pathOf(`java/target/${version}`);
}

function withVirtualThreads({ form, command }: Form): Form {
  const title = 'Java with virtual threads';
  return { title, form, command: command.toSpliced(1, 0, '-Dvirtual=true') };
}
