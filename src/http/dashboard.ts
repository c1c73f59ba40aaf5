import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { getMimeType } from 'hono/utils/mime';
import type { App } from './types.ts';

/** The modules of the page, which browsers load as they are. */
const root = fileURLToPath(new URL('../../dashboard', import.meta.url));

/** Files from npm packages that the page uses. */
const packageFiles = {
  'preact.js': 'preact',
  'htm.js': 'htm',
  'uplot.js': 'uplot/dist/uPlot.iife.min.js',
  'uplot.css': 'uplot/dist/uPlot.min.css',
};

/** The page contains text from clients, such as the names of locks. It must never run as code. */
const contentSecurityPolicy = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self'",
  "connect-src 'self'",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
].join('; ');

/** Adds the dashboard at `/`. Its files contain no data, so the page itself asks for the login. */
export function addDashboardRoutes(app: App): void {
  app.get('/', async (c, next) => {
    c.header('Content-Security-Policy', contentSecurityPolicy);
    c.header('Referrer-Policy', 'no-referrer');
    await next();
  });
  addFile(app, '/', join(root, 'index.html'));
  for (const name of existsSync(root) ? readdirSync(root) : []) {
    if (/^[a-z-]+\.(js|css|svg)$/.test(name)) addFile(app, `/${name}`, join(root, name));
  }
  for (const [name, file] of Object.entries(packageFiles)) {
    addFile(app, `/packages/${name}`, fileURLToPath(import.meta.resolve(file)));
  }
}

/**
 * Serves a file from memory. These requests need no login, so reading the file for each of them
 * would let anyone use up the descriptors and the thread pool that the store needs.
 */
function addFile(app: App, route: string, path: string): void {
  if (!existsSync(path)) return;
  const content = new Uint8Array(readFileSync(path));
  const headers = { 'Content-Type': getMimeType(path) ?? 'application/octet-stream' };
  app.get(route, (c) => c.body(content, 200, headers));
}
