import fs from 'node:fs';
import { join } from 'node:path';

/** The code of one source file, within the file of the build that contains it. */
export interface BuiltModule {
  /** For example `src/raft/log.ts`. */
  readonly source: string;
  readonly path: string;
  readonly code: string;
}

/** Returns the modules in a checkout's `dist`. Rolldown starts each with its path in a comment. */
export function readBuiltModules(checkout: string): readonly BuiltModule[] {
  const dist = join(checkout, 'dist');
  const names = fs.readdirSync(dist, { recursive: true, encoding: 'utf8' });
  return names
    .filter((name) => name.endsWith('.js') && !name.startsWith('library'))
    .flatMap((name) => {
      const path = join(dist, name);
      const parts = fs.readFileSync(path, 'utf8').split(/^(?=\/\/ \S+\.\w+$)/m);
      // Code without such a comment counts as that of the file itself.
      const own = `src/${name.replaceAll('\\', '/').replace(/\.js$/, '.ts')}`;
      return parts.map((code) => ({ source: /^\/\/ (\S+)\n/.exec(code)?.[1] ?? own, path, code }));
    });
}

/** Returns the module that has a source file's code, and not the one that re-exports it. */
export function getBuiltModule(modules: readonly BuiltModule[], source: string): BuiltModule {
  const found = modules.find(({ code }) => code.startsWith(`// ${source}\n`));
  if (found === undefined) throw new RangeError(`the build doesn't contain ${source}`);
  return found;
}

/** Changes the code of one source file in a copy of the build. */
export function changeBuild(
  { checkout, source }: { readonly checkout: string; readonly source: string },
  change: (code: string) => string,
): void {
  const { path, code } = getBuiltModule(readBuiltModules(checkout), source);
  fs.writeFileSync(path, fs.readFileSync(path, 'utf8').split(code).join(change(code)));
}
