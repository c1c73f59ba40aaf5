/*
 * Builds the program from `src` into `dist`. It doesn't check types; `npm run check` does.
 *
 * Loading a module costs Node.js more than running it, so the modules and packages that the common
 * commands need are joined into a few files in `dist/chunks`. Every module also keeps its own path
 * in `dist`, as a file that re-exports it, because the test image and the tests import those paths.
 */
import fs from 'node:fs';
import { dirname, join, posix, relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { rolldown } from 'rolldown';
import { noticesOf } from './notices.js';

/** @import { ChunkingContext, CodeSplittingGroup, Plugin } from 'rolldown' */

const root = fileURLToPath(new URL('../..', import.meta.url));
const source = join(root, 'src');
const dist = join(root, 'dist');

/** The modules that each kind of start loads. Modules that the same starts need share a chunk. */
const starts = {
  main: ['cli/main.ts'],
  get: ['cli/locks/lock-actions.ts', 'client/client.ts'],
  run: ['cli/run/run.ts'],
  server: ['cli/operate/serve.ts'],
  http: ['http/app.ts', 'http/http-server.ts'],
  guard: ['cli/run/job-processes.ts'],
};

/** The installer runs this program without the rest of `dist`, so it can't share a chunk. */
const check = 'cli/setup/machine-check.ts';

// The files directly in `src` are the package's exports, which `tsc` compiles into `dist/library`.
const modules = filesIn(source).filter((path) => /\/[^.]+\.ts$/.test(path) && path !== check);
const build = await rolldown({
  cwd: root,
  input: Object.fromEntries(modules.map((path) => [path.slice(0, -3), join(source, path)])),
  platform: 'node',
  transform: { target: 'node26' },
  // `level` has native code. `debug` uses `supports-color` only if that happens to be installed.
  external: ['level', 'supports-color'],
  preserveEntrySignatures: 'strict',
  plugins: [ownUrls(), withoutLocales()],
  checks: { pluginTimings: false },
  onLog: (level, log, handle) => handle(level === 'warn' ? 'error' : level, log),
});
const { output } = await build.generate({
  dir: dist,
  chunkFileNames: 'chunks/[name].js',
  codeSplitting: { groups: chunkGroups() },
  minify: false,
  minifyInternalExports: false,
  comments: { legal: true, annotation: false, jsdoc: false },
  sourcemap: true,
  sourcemapExcludeSources: true,
});
const files = new Map(
  output.map((file) => [file.fileName, file.type === 'chunk' ? file.code : String(file.source)]),
);
const checkBuild = await rolldown({ cwd: root, input: join(source, check), platform: 'node' });
files.set(
  check.replace(/ts$/, 'js'),
  (await checkBuild.generate({ minify: false })).output[0].code,
);
const bundled = output.flatMap((file) => (file.type === 'chunk' ? file.moduleIds : []));
files.set('LICENSES.txt', noticesOf(bundled));
replaceBuild(files);

/** @returns {CodeSplittingGroup[]} */
function chunkGroups() {
  /** @type {{ name: string, ids: Set<string> }[] | undefined} */
  let loaded;
  /** @type {(id: string, graph: ChunkingContext) => string[]} */
  const startsOf = (id, graph) => {
    loaded ??= Object.entries(starts).map(([name, paths]) => {
      const ids = new Set(paths.map((path) => join(source, path)));
      for (const each of ids) {
        for (const imported of graph.getModuleInfo(each)?.importedIds ?? []) ids.add(imported);
      }
      return { name, ids };
    });
    return loaded.flatMap(({ name, ids }) => (ids.has(id) ? name : []));
  };
  // A chunk also takes the imports of its modules, so the most widely shared chunks choose first.
  /** @type {CodeSplittingGroup[]} */
  const groups = Object.keys(starts).map((_, index) => ({
    priority: index,
    name(id, graph) {
      const names = startsOf(id, graph);
      if (names.length !== index + 1) return null;
      return names.join('-');
    },
  }));
  // Every command loads all of `main`, so splitting it would only add files.
  groups.push({
    priority: groups.length,
    name: (id, graph) => (startsOf(id, graph).includes('main') ? 'main' : null),
  });
  return groups;
}

/**
 * Makes `import.meta.url` the module's own path in `dist`, whichever chunk has its code.
 *
 * @returns {Plugin}
 */
function ownUrls() {
  const mark = '<path to dist>';
  return {
    name: 'own-urls',
    transform: {
      filter: { code: 'import.meta.url', id: /\.ts$/ },
      handler(code, id) {
        const path = relative(source, id).replaceAll(sep, '/').replace(/\.ts$/, '.js');
        const url = `new URL('${mark}/${path}', import.meta.url).href`;
        return { code: code.replaceAll('import.meta.url', url), map: null };
      },
    },
    renderChunk: {
      filter: { code: mark },
      handler(code, { fileName }) {
        const up = posix.relative(posix.dirname(fileName), '.');
        return { code: code.replaceAll(mark, up), map: null };
      },
    },
  };
}

/**
 * Leaves out the translations of zod's messages, which are a third of the HTTP port's code.
 *
 * @returns {Plugin}
 */
function withoutLocales() {
  return {
    name: 'without-locales',
    load: { filter: { id: /\/zod\/v4\/locales\/index\.js$/ }, handler: () => 'export {};' },
  };
}

/**
 * Writes only the files that differ, because running programs may be loading the others.
 *
 * @param {Map<string, string>} files the contents, by path in `dist`
 */
function replaceBuild(files) {
  for (const [name, content] of files) {
    const path = join(dist, name);
    if (fs.existsSync(path) && fs.readFileSync(path, 'utf8') === content) continue;
    fs.mkdirSync(dirname(path), { recursive: true });
    fs.writeFileSync(path, content);
  }
  for (const name of filesIn(dist)) {
    if (!files.has(name) && !name.startsWith('library/')) fs.rmSync(join(dist, name));
  }
}

/**
 * @param {string} folder
 * @returns {string[]} relative paths, with forward slashes
 */
function filesIn(folder) {
  return fs
    .readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((path) => fs.statSync(join(folder, path)).isFile())
    .map((path) => path.replaceAll(sep, '/'))
    .sort();
}
