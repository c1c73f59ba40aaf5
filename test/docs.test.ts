import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { posix } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';

const root = fileURLToPath(new URL('..', import.meta.url));
const folders = [
  '.',
  'docs',
  'docs/design',
  'docs/operate',
  'docs/reference',
  'docs/use',
  'test',
  'compat',
];
const pages = new Map(
  folders
    .flatMap((folder) => readdirSync(`${root}/${folder}`).map((name) => posix.join(folder, name)))
    .filter((path) => path.endsWith('.md'))
    .map((path) => [path, readFileSync(`${root}/${path}`, 'utf8')]),
);

const isFile = (path: string): boolean => existsSync(`${root}/${path}`);

/** Returns the links to files or headings that don't exist, as `page: link`. */
function brokenLinks(texts: ReadonlyMap<string, string>): readonly string[] {
  return [...texts].flatMap(([path, text]) =>
    linksOf(text)
      .filter((link) => !/^[a-z]+:/.test(link))
      .filter((link) => {
        const [file = '', heading] = link.split('#');
        const target = file === '' ? path : posix.join(posix.dirname(path), file);
        if (heading === undefined) return !isFile(target);
        return !anchorsOf(texts.get(target) ?? '').includes(heading);
      })
      .map((link) => `${path}: ${link}`),
  );
}

function linksOf(text: string): readonly string[] {
  const links = withoutCode(text).matchAll(/\]\(([^)\s]+)\)|^\[[^\]]+\]: (\S+)/gm);
  return [...links].map(([, inline, reference]) => inline ?? reference ?? '');
}

/** Returns the anchors that GitHub generates for headings. No page here uses a heading twice. */
function anchorsOf(text: string): readonly string[] {
  return [...withoutCode(text).matchAll(/^#+ (.+)$/gm)].map(([, heading = '']) =>
    heading
      .toLowerCase()
      .replaceAll(/[^\w\- ]/g, '')
      .replaceAll(' ', '-'),
  );
}

function withoutCode(text: string): string {
  return text.replaceAll(/^ *```.*?^ *```$/gms, '');
}

test('every link between pages leads to an existing file and heading', () => {
  expect(pages.size).toBeGreaterThan(20);
  expect(brokenLinks(pages)).toEqual([]);
});

test('links to missing files or headings are detected', () => {
  const text = '[a](README.md) [b](lost.md) [c](#here) [d](#lost)\n\n## Here\n';
  expect(brokenLinks(new Map([['a.md', text]]))).toEqual(['a.md: lost.md', 'a.md: #lost']);
});

test('every page of docs can be reached from the README', () => {
  const reached = new Set(['README.md']);
  for (const path of reached) {
    for (const link of linksOf(pages.get(path) ?? '')) {
      const target = posix.join(posix.dirname(path), link.replace(/#.*/, ''));
      if (pages.has(target)) reached.add(target);
    }
  }
  const inDocs = [...pages.keys()].filter((path) => path.startsWith('docs/'));
  expect(inDocs.filter((path) => !reached.has(path))).toEqual([]);
});

test('the README fits on a few screens', () => {
  expect(pages.get('README.md')?.split('\n').length).toBeLessThanOrEqual(120);
});
