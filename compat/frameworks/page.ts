import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';

/** The part of docs/use/frameworks.md about one framework. */
export interface Section {
  readonly heading: string;
  /** The folder of the application, with a slash at its end. */
  readonly folder: string;
  readonly guardPatterns: readonly string[];
}

const page = readFileSync(new URL('../../docs/use/frameworks.md', import.meta.url), 'utf8');

/** Writes a section's code blocks into its application's folder: `dist/1.php`, `dist/2.php`, … */
export function extractSection(heading: string): Section {
  const text = page.split(/^## /m).find((section) => section.startsWith(`${heading}\n`));
  if (text === undefined) throw new Error(`docs/use/frameworks.md has no section ${heading}`);
  const [name] = heading.toLowerCase().split(' ');
  const folder = fileURLToPath(new URL(`${name}/`, import.meta.url));
  rmSync(`${folder}dist`, { recursive: true, force: true });
  mkdirSync(`${folder}dist`);
  const blocks = [...text.matchAll(/^```(\w+)\n(.*?)^```$/gms)];
  for (const [at, [, language, code = '']] of blocks.entries()) {
    writeFileSync(`${folder}dist/${at + 1}.${language}`, code);
  }
  const flags = text.matchAll(/--guard-locks '(.+?)'/g);
  return { heading, folder, guardPatterns: Array.from(flags, ([, pattern = '']) => pattern) };
}
