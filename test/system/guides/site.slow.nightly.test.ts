import { appendFileSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { serve } from '@hono/node-server';
import { serveStatic } from '@hono/node-server/serve-static';
import { Hono } from 'hono';
import { launch } from 'puppeteer-core';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { copyWorkingTree, shell } from '../../harness/clone.ts';
import { executablePath, lacksChromium } from '../../http/chromium.ts';

/* Builds the manual's site in a new clone, for a subfolder of its host, as on GitHub Pages. */
vi.setConfig({ testTimeout: 900_000, hookTimeout: 900_000 });

const base = '/dist';
let clone: string;

beforeAll(async () => {
  clone = mkdtempSync(join(tmpdir(), 'fencepost-site-'));
  await copyWorkingTree(clone);
  await shell(clone, 'npm run docs', { DOCS_BASE: base });
});

afterAll(() => rmSync(clone, { recursive: true, force: true }));

function serveSite(): Promise<string> {
  const { fetch } = new Hono().use(serveStatic({ root: join(clone, 'docs/.vitepress') }));
  return new Promise((resolve) => {
    const server = serve({ fetch, hostname: '127.0.0.1', port: 0 }, ({ port }) =>
      resolve(`http://127.0.0.1:${port}${base}/`),
    );
    onTestFinished(() => void server.close());
  });
}

test.skipIf(lacksChromium())(
  'a phone shows and searches the site without other hosts',
  async () => {
    const url = await serveSite();
    const browser = await launch({ executablePath, args: ['--no-sandbox'], timeout: 120_000 });
    onTestFinished(() => browser.close());
    const page = await browser.newPage();
    page.setDefaultTimeout(120_000);
    const problems: string[] = [];
    page.on('pageerror', (error) => problems.push(String(error)));
    page.on('response', (reply) => reply.status() >= 400 && problems.push(reply.url()));
    page.on('request', (request) => {
      const target = request.url();
      if (!target.startsWith(url) && !target.startsWith('data:')) problems.push(target);
    });
    await page.setViewport({ width: 375, height: 700 });
    for (const path of ['docs/reference/benchmark.html', 'docs/reference/libraries.html', '']) {
      await page.goto(url + path, { waitUntil: 'networkidle0' });
      expect(await page.evaluate('document.documentElement.scrollWidth'), path).toBe(375);
    }
    await page.locator('#local-search button').click();
    await page.locator('#localsearch-input').fill('majority lost');
    await page.locator('a.result[href$="recover.html#a-majority-is-lost-for-good"]').click();
    await page.locator('main h1#recover').wait();
    expect(problems).toEqual([]);
  },
);

test("the package has the manual's pages and images, but nothing of the site", async () => {
  expect(readdirSync(join(clone, 'docs'))).toContain('node_modules');
  // Some versions of npm run `prepare` despite `--ignore-scripts`.
  const packed = await shell(clone, 'npm pkg delete scripts && npm pack --dry-run --json');
  const pages = packed.match(/(?<="path": ")docs\/[^"]+/g) ?? [];
  expect(pages).toEqual(expect.arrayContaining(['docs/use/cron.md', 'docs/operate/dashboard.png']));
  expect(pages.filter((path) => /node_modules|vitepress|\.json$|npmrc/.test(path))).toEqual([]);
});

test('a link to a missing page, anchor or file fails the build', async () => {
  appendFileSync(
    join(clone, 'docs/use/start.md'),
    '\n[a](lost.md) [b](why.md#lost) [c](../../lost.sh)\n',
  );
  await expect(shell(clone, 'npm --prefix docs run build')).rejects.toThrow(
    /dead links:\n.*lost\.html\n.*why\.html#lost\n.*lost\.sh/,
  );
});
