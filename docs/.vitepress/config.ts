import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { defineConfig } from 'vitepress';
import { adaptLinks, anchorOf, checkLinks, copyLinkedFiles } from './links.ts';
import { termsOf } from './search.ts';
import { sidebarOf } from './sidebar.ts';

const root = fileURLToPath(new URL('../..', import.meta.url));

/*
 * The site has the layout of the repository, because the manual links to pages outside `docs`. A
 * path in a message, such as docs/operate/recover.md, thus differs only in its extension.
 */
export default defineConfig({
  title: 'Fencepost',
  description: 'A lock server that speaks the Redis protocol and gives every lock a fencing token',
  base: `${process.env.DOCS_BASE ?? ''}/`,
  srcDir: root,
  srcExclude: [
    '!(docs|compat|test)/*.md',
    '!(docs|test|clients)/*/**',
    'test/!(bench)/**/*.md',
    'clients/*/*/**',
  ],
  rewrites: { 'README.md': 'index.md' },
  // `checkLinks` replaces this check, which ignores anchors and links to files other than pages.
  ignoreDeadLinks: true,
  head: [['link', { rel: 'icon', href: 'data:,' }]],
  markdown: {
    anchor: { slugify: anchorOf },
    // Braces are hash tags here, and not attributes.
    attrs: { disable: true },
    languages: ['sh'],
    languageAlias: { crontab: 'sh' },
    config: (markdown) => adaptLinks(markdown, root),
  },
  vite: {
    // The search index is one chunk, which the browser loads only for a search.
    build: { chunkSizeWarningLimit: 2_000 },
    plugins: [
      {
        // Vite can't find Vue from the pages outside `docs`. Node.js can, when it renders them.
        name: 'external-vue',
        enforce: 'pre',
        resolveId: (id, _importer, { ssr }) =>
          ssr && /^vue(\/|$)/.test(id) ? { id, external: true } : undefined,
      },
    ],
  },
  themeConfig: {
    nav: [{ text: 'All pages', link: '/docs/README' }],
    sidebar: sidebarOf(readFileSync(join(root, 'docs/README.md'), 'utf8')),
    outline: [2, 3],
    search: {
      provider: 'local',
      options: {
        detailedView: true,
        // VitePress sends these functions to the browser as text, so they can't use outer names.
        miniSearch: {
          options: { processTerm: termsOf },
          searchOptions: {
            // With one letter changed, a short word is usually another word.
            fuzzy: (term) => (term.length > 4 ? 0.2 : false),
            // Users' pages come before the history and the contributors' pages.
            boostDocument: (id) =>
              /\/(design\/|test\/|CHANGELOG|CONTRIBUTING|DESIGN)/.test(id) ? 0.4 : 1,
          },
        },
      },
    },
  },
  buildEnd({ outDir, site }) {
    copyLinkedFiles({ root, outDir });
    checkLinks({ outDir, base: site.base });
  },
});
