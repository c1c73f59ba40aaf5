import { fileURLToPath } from 'node:url';
import { buildDriver } from '../adapters/driver-build.ts';
import { prepareEnvironment } from '../python/environment.ts';

/** One of the files in `examples`, or redis-py's own `Lock` with the settings of its guide. */
export interface Form {
  readonly title: string;
  readonly form: 'threads' | 'asyncio' | 'go' | 'redis-py';
  readonly command: readonly string[];
}

export const pathOf = (relative: string): string =>
  fileURLToPath(new URL(relative, import.meta.url));

/** Returns the Python with redis-py and the linters; undefined if it can't be installed. */
export function preparePython(): string | undefined {
  return prepareEnvironment('examples', { protocol: 3 })?.python;
}

export function buildGo(): boolean {
  const build = ['go', 'build', '-o', 'bin/driver', '.'];
  const fetch = ['go', 'mod', 'download'];
  const source = { language: 'Go', requirement: 'go', fetch, build } as const;
  return buildDriver(source, new URL('./go/', import.meta.url).href);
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
  const inGo: Form = { title: 'Go', form: 'go', command: [pathOf('go/bin/driver')] };
  return [...(python === undefined ? [] : inPython), ...(buildGo() ? [inGo] : [])];
}
