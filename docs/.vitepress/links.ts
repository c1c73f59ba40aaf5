import { cpSync, existsSync, readdirSync, readFileSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import type { MarkdownRenderer } from 'vitepress';

/* Makes the links that work in the repository work on the site too. */

/** The files other than pages that the manual links to, such as deploy/haproxy.cfg. */
const linkedFiles = new Set<string>();

/** Returns the anchor that GitHub gives a heading. Links and the product's messages use those. */
export function anchorOf(heading: string): string {
  return heading
    .toLowerCase()
    .replaceAll(/[^\w\- ]/g, '')
    .replaceAll(' ', '-');
}

/** Points links to the README at the home page, and links to source files at their copies. */
export function adaptLinks(markdown: MarkdownRenderer, root: string): void {
  markdown.core.ruler.push('repository-links', ({ tokens, env }) => {
    for (const token of tokens.flatMap(({ children }) => children ?? [])) {
      const href = token.attrGet('href');
      if (href === null || /^([a-z]+:|#)/.test(href)) continue;
      const [path = ''] = href.split('#');
      const target = relative(root, join(dirname(env.path), path));
      if (target === 'README.md') token.attrSet('href', href.replace('README.md', 'index.md'));
      if (target.endsWith('.md')) continue;
      linkedFiles.add(target);
      token.attrSet('href', `${path}.txt`);
    }
  });
}

/** Adds `.txt` to each name, so that browsers show the file. `checkLinks` reports missing ones. */
export function copyLinkedFiles({ root, outDir }: { root: string; outDir: string }): void {
  for (const path of linkedFiles) {
    if (existsSync(join(root, path))) cpSync(join(root, path), join(outDir, `${path}.txt`));
  }
}

/** @throws Error if a link of the built site leads to a missing file or anchor */
export function checkLinks({ outDir, base }: { outDir: string; base: string }): void {
  const pages = new Map(
    readdirSync(outDir, { recursive: true, encoding: 'utf8' })
      .filter((path) => path.endsWith('.html'))
      .map((path) => [path, readFileSync(join(outDir, path), 'utf8')]),
  );
  const isDead = (page: string, href: string): boolean => {
    const { pathname, hash } = new URL(href, `file://${base}${page}`);
    const target = pathname.replace(/\/$/, '/index.html').slice(base.length);
    if (hash === '') return !existsSync(join(outDir, target));
    return !pages.get(target)?.includes(` id="${hash.slice(1)}"`);
  };
  const dead = [...pages].flatMap(([page, html]) =>
    [...html.matchAll(/<a [^>]*?href="(?![a-z]+:)([^"]+)"/g)]
      .filter(([, href = '']) => isDead(page, href))
      .map(([, href]) => `${page}: ${href}`),
  );
  if (dead.length > 0) throw new Error(`the manual has dead links:\n${dead.join('\n')}`);
}
