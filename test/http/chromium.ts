import { spawnSync } from 'node:child_process';
import { launch, type Page } from 'puppeteer-core';
import { onTestFinished } from 'vitest';
import { Connection } from '../harness/connection.ts';
import { lacks } from '../harness/requirements.ts';
import type { ServerOptions } from '../harness/server-process.ts';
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
export async function startServerAndBrowser(options?: ServerOptions) {
  const http = await HttpServer.start(options);
  onTestFinished(async () => void (await http.stop()));
  const connect = async (name: string): Promise<Connection> => {
    const connection = await Connection.open(http.process.port);
    onTestFinished(() => connection.close());
    await connection.send('CLIENT', 'SETNAME', name);
    return connection;
  };
  return { http, connect, ...(await startBrowser()) };
}

/** The test fails if a script of the page throws. */
export async function startBrowser(args: readonly string[] = []) {
  const browser = await launch({ executablePath, args: ['--no-sandbox', ...args] });
  const page = await browser.newPage();
  const failures: unknown[] = [];
  page.on('pageerror', (failure) => failures.push(failure));
  onTestFinished(async () => {
    await browser.close();
    if (failures.length > 0) throw failures[0];
  });
  /** Unlike `$$eval`, reads all texts in one call, so that they are of one refresh. */
  const texts = async (selector: string): Promise<string[]> => {
    const all = `document.querySelectorAll(${JSON.stringify(selector)})`;
    const found = await page.evaluate(`Array.from(${all}, (each) => each.textContent)`);
    return [found].flat().map((text) => String(text).replace(/\s+/g, ' ').trim());
  };
  /** Waits until the page contains the text. */
  const see = async (text: string) => void (await page.locator(`::-p-text(${text})`).wait());
  return { page, texts, see };
}

/** Fills in and submits the form. */
export async function logIn(page: Page, user: string, password: string): Promise<void> {
  await page.locator('#username').fill(user);
  await page.locator('#password').fill(password);
  await page.keyboard.press('Enter');
}

/** Releases the first holder's lease, or that of the dialog that is open. */
export async function forceRelease(page: Page, reason: string): Promise<void> {
  if ((await page.$('dialog')) === null) await page.locator('.lease button.danger').click();
  await page.locator('dialog input').fill(reason);
  await page.locator('dialog button.danger').click({ count: 2 });
}
