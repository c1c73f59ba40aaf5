import { fileURLToPath } from 'node:url';
import { serveStatic } from '@hono/node-server/serve-static';
import { findProblem } from './problem.ts';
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

/** Adds the dashboard at `/`. */
export function addDashboardRoutes(app: App): void {
  app.get('/', async (c, next) => {
    // If a password is needed, the browser asks for it, and sends it with all later requests.
    await c.var.call('PING').catch((failure) => {
      if (findProblem(failure)?.status === 401) throw failure;
    });
    c.header('Content-Security-Policy', contentSecurityPolicy);
    c.header('Referrer-Policy', 'no-referrer');
    await next();
  });
  app.get('/:file{([a-z-]+\\.(js|css|svg))?}', serveStatic({ root }));
  for (const [name, file] of Object.entries(packageFiles)) {
    const path = fileURLToPath(import.meta.resolve(file));
    app.get(`/packages/${name}`, serveStatic({ path }));
  }
}
