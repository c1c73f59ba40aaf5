import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { posix } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import { termsOf } from '../docs/.vitepress/search.ts';
import { sidebarOf } from '../docs/.vitepress/sidebar.ts';
import { layers } from './tidy/layer-rules.ts';

const root = fileURLToPath(new URL('..', import.meta.url));
const folders = [
  '.',
  'docs',
  'docs/design',
  'docs/operate',
  'docs/reference',
  'docs/use',
  'test',
  'test/bench',
  'compat',
  ...['python', 'go', 'java', 'dotnet'].map((language) => `clients/${language}`),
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

/** Returns explicit anchors, and those that GitHub gives headings. No page repeats a heading. */
function anchorsOf(text: string): readonly string[] {
  return [...withoutCode(text).matchAll(/^#+ (.+)$|<a id="(.+?)">/gm)].map(([, heading, id]) =>
    (heading ?? id ?? '')
      .toLowerCase()
      .replaceAll(/[^\w\- ]/g, '')
      .replaceAll(' ', '-'),
  );
}

function withoutCode(text: string): string {
  return text.replaceAll(/^ *```.*?^ *```$/gms, '');
}

/** Returns the paths of all files and folders in a folder. */
function pathsIn(folder: string): readonly string[] {
  return readdirSync(`${root}/${folder}`, { withFileTypes: true })
    .filter(({ name }) => name !== 'node_modules' && !name.startsWith('.'))
    .flatMap((entry) => {
      const path = `${folder}/${entry.name}`;
      return entry.isDirectory() ? [`${path}/`, ...pathsIn(path)] : [path];
    });
}

const paths = [...pathsIn('src'), ...pathsIn('test'), ...readdirSync(root)];

function foldersIn(parent: string): readonly string[] {
  return paths
    .filter((path) => path.startsWith(`${parent}/`) && path.endsWith('/'))
    .map((path) => path.slice(parent.length + 1, -1));
}

/**
 * Returns the paths in backticks that don't exist, as `page: path`. A path starts at the root of
 * the repository, or is the end of a TypeScript file's path. `*` matches any part of a name.
 */
function missingPaths(texts: ReadonlyMap<string, string>): readonly string[] {
  return [...texts].flatMap(([page, text]) =>
    [...withoutCode(text).matchAll(/`([^`]+)`/g)]
      .flatMap(([, code = '']) => code.split(/\s+/))
      .filter((word) => /^[\w.*/-]+$/.test(word) && isMissing(word))
      .map((word) => `${page}: ${word}`),
  );
}

function isMissing(word: string): boolean {
  const isFromRoot = /^(src|test|compat|clients|docs|deploy|dashboard|bin|\.ci)\//.test(word);
  if (!isFromRoot && !word.endsWith('.ts')) return false;
  const name = word.replaceAll('.', '\\.').replaceAll('*', '[^/]*');
  const pattern = new RegExp(`${isFromRoot ? '^' : '(^|/)'}${name}$`);
  return !isFile(word) && !paths.some((path) => pattern.test(path));
}

/** Returns the imports that the rules allow, but that the diagram of the folders rules out. */
function importsAgainst(diagram: string): readonly string[] {
  const places = new Map(
    diagram.split('\n').flatMap((text, line) => {
      const boxes = text.split('│').slice(1, -1);
      return boxes.flatMap((names, box) => {
        const place = { line, box: boxes.length > 1 ? box : undefined };
        return (names.match(/\w+/g) ?? []).map((name) => [name, place] as const);
      });
    }),
  );
  return Object.entries(layers).flatMap(([folder, { mayImport }]) =>
    mayImport
      .filter((target) => {
        const [from, to] = [places.get(folder), places.get(target.replace(/\/.*/, ''))];
        if (from === undefined || to === undefined) return true;
        const isSideways = from.box !== undefined && to.box !== undefined && from.box !== to.box;
        return isSideways || to.line <= from.line;
      })
      .map((target) => `${folder} imports ${target}`),
  );
}

const design = pages.get('DESIGN.md') ?? '';
const [diagram = ''] = /┌.*┘/s.exec(design) ?? [];

test('every link between pages leads to an existing file and heading', () => {
  expect(pages.size).toBeGreaterThan(20);
  expect(brokenLinks(pages)).toEqual([]);
});

test('links to missing files or headings are detected', () => {
  const text = '[a](README.md) [b](lost.md) [c](#here) [d](#lost)\n\n## Here\n';
  expect(brokenLinks(new Map([['a.md', text]]))).toEqual(['a.md: lost.md', 'a.md: #lost']);
});

/** Returns the pages and headings that a message or a comment names, but that don't exist. */
function brokenMentions(text: string): readonly string[] {
  const links = text.match(/\bdocs\/[\w/-]+\.md(#[\w-]+)?/g) ?? [];
  const asPage = links.map((link) => `[page](${link})`).join('\n');
  return brokenLinks(new Map([...pages, ['mention', asPage]])).filter((it) =>
    it.startsWith('mention'),
  );
}

test('every page that a message, an alert or a deployment file names exists', () => {
  const files = ['src', 'deploy', 'dashboard'].flatMap(pathsIn).filter((it) => !it.endsWith('/'));
  const text = files.map((path) => readFileSync(`${root}/${path}`, 'utf8')).join('\n');
  expect(text).toContain('see docs/operate/');
  expect(brokenMentions(text)).toEqual([]);
});

test('every page but the index is in a folder of docs', () => {
  const loose = [...pages.keys()].filter((path) => posix.dirname(path) === 'docs');
  expect(loose).toEqual(['docs/README.md']);
});

test('a message that names a missing page or heading is detected', () => {
  expect(brokenMentions('see docs/use/start.md, docs/lost.md or docs/use/start.md#lost.')).toEqual([
    'mention: docs/lost.md',
    'mention: docs/use/start.md#lost',
  ]);
});

test('every path in backticks exists', () => {
  expect(missingPaths(pages)).toEqual([]);
});

test('paths that do not exist are detected', () => {
  const found = [
    'src/raft',
    'test/mutants/*-mutants.ts',
    'raft/log.ts',
    'log.ts',
    'a/b',
    '.ci/run',
  ];
  const lost = ['src/lost', 'test/lost/*.ts', 'test/log.ts', 'store/raft.ts', 'lost.ts', 'og.ts'];
  const text = [...found, ...lost, 'npx vitest run test/lost.test.ts'].map((code) => `\`${code}\``);
  expect(missingPaths(new Map([['a.md', text.join(' ')]]))).toEqual(
    [...lost, 'test/lost.test.ts'].map((path) => `a.md: ${path}`),
  );
});

test('DESIGN.md gives every folder of src one job and a file to start with', () => {
  const rows = [...design.matchAll(/^\| `([\w/-]+)` \| (.+) \| `(.+)` \|$/gm)];
  expect(rows.map(([, folder]) => folder).sort()).toEqual([...foldersIn('src')].sort());
  for (const [, folder, job, file] of rows) {
    expect(job).not.toMatch(/\band\b|[.;] /);
    expect(paths).toContain(`src/${folder}/${file}`);
  }
});

test('the diagram in DESIGN.md agrees with the rules for imports', () => {
  expect(importsAgainst(diagram)).toEqual([]);
});

test('a diagram with a folder in the wrong line or box is detected', () => {
  const swap = (one: string, other: string): string =>
    diagram.replace(/\w+/g, (name) => ({ [one]: other, [other]: one })[name] ?? name);
  expect(importsAgainst(swap('cli', 'server'))).toContain('cli imports server');
  expect(importsAgainst(swap('routing', 'http'))).toContain('http imports client');
});

test('test/README.md lists every folder of test that mirrors none of src', () => {
  const listed = pages.get('test/README.md')?.match(/^\| `test\/[^|]+/gm) ?? [];
  const own = foldersIn('test').filter((name) => !name.includes('/') && !isFile(`src/${name}`));
  expect(own.filter((name) => !listed.join().includes(`\`test/${name}\``))).toEqual([]);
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

const sidebar = sidebarOf(pages.get('docs/README.md') ?? '');

test('the sidebar lists every page of docs once', () => {
  const listed = sidebar
    .flatMap(({ items = [] }) => items.flatMap((item) => item.items ?? item))
    .map(({ link = '' }) => link.slice(1));
  const inDocs = (all: readonly string[]) => all.filter((path) => path.startsWith('docs/')).sort();
  expect(inDocs(['docs/README.md', ...listed])).toEqual(inDocs([...pages.keys()]));
});

test('the sidebar starts with a path of at most ten pages and 12,000 words', () => {
  const texts = sidebar[0]?.items?.map(({ link = '' }) => pages.get(link.slice(1))) ?? [];
  expect(texts).toContain(pages.get('docs/operate/production.md'));
  expect(texts.length).toBeLessThanOrEqual(10);
  expect(texts.join(' ').split(/\s+/).length).toBeLessThanOrEqual(12_000);
});

test.each([
  ['crashes', 'crashed'],
  ['expiring', 'expire'],
  ['retry', 'retries'],
  ['addresses', 'address'],
  ['leader', 'FencepostNoLeader'],
  ['fencepostnoleader', 'FencepostNoLeader'],
])('a search for %s finds %s', (query, word) => {
  expect(termsOf(word, 'title')).toContain(termsOf(query)[0]);
});

test("the site's lock file names no registry", () => {
  expect(readFileSync(`${root}/docs/package-lock.json`, 'utf8')).not.toContain('"resolved"');
});
