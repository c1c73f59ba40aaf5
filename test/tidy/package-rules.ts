import { importsOf, type SourceFile } from './source-file.ts';

/** The parts of `package.json` that the rules use. */
export interface PackageManifest {
  readonly dependencies?: Readonly<Record<string, string>>;
  readonly devDependencies?: Readonly<Record<string, string>>;
}

/** Tools run by scripts in `package.json`. No file imports them. */
const toolPackages = new Set(['@biomejs/biome', '@vitest/coverage-v8', 'typescript']);

/** Returns direct dependencies that no file imports, except tools and type declarations. */
export function unusedDependencies(
  manifest: PackageManifest,
  files: readonly SourceFile[],
): readonly string[] {
  const imported = new Set(files.flatMap(importsOf).map(({ specifier }) => packageOf(specifier)));
  return Object.keys({ ...manifest.dependencies, ...manifest.devDependencies })
    .filter((name) => !toolPackages.has(name) && !name.startsWith('@types/'))
    .filter((name) => !imported.has(name));
}

function packageOf(specifier: string): string {
  const [scope = '', name] = specifier.split('/');
  return scope.startsWith('@') && name !== undefined ? `${scope}/${name}` : scope;
}

/** Returns limits in `base/limits.ts` that no other file in `src` uses. */
export function unreadLimits(
  names: readonly string[],
  files: readonly SourceFile[],
): readonly string[] {
  const uses = files
    .filter(({ path }) => path.startsWith('src/') && path !== 'src/base/limits.ts')
    .flatMap(({ text }) => text.match(/limits\.\w+/g) ?? []);
  return names.filter((name) => !uses.includes(`limits.${name}`));
}
