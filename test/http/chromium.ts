import { spawnSync } from 'node:child_process';
import { launch } from 'puppeteer-core';
import { onTestFinished } from 'vitest';
import { lacks } from '../harness/requirements.ts';
import { HttpServer } from './http-client.ts';

/** The browser for the tests of the dashboard. Empty if none is installed. */
export const [executablePath = ''] = spawnSync('which', ['chromium', 'google-chrome'], {
  encoding: 'utf8',
})
  .stdout.trim()
  .split('\n');

export function lacksChromium(): boolean {
  return lacks('chromium', () => (executablePath ? undefined : 'no browser (Debian: chromium)'));
}

/** Starts a server and a browser with an empty page. Both stop when the test finishes. */
export async function startServerAndBrowser() {
  const http = await HttpServer.start();
  onTestFinished(async () => void (await http.stop()));
  const browser = await launch({ executablePath, args: ['--no-sandbox'] });
  onTestFinished(() => browser.close());
  const page = await browser.newPage();
  const texts = (selector: string) =>
    page.$$eval(selector, (all) => all.map((each) => each.textContent));
  return { http, page, texts };
}
