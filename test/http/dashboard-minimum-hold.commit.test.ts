import { expect, test } from 'vitest';
import { runFencepost } from '../harness/run-command.ts';
import { lacksChromium, startServerAndBrowser } from './chromium.ts';

test.skipIf(lacksChromium())(
  'the dashboard distinguishes a minimum hold from an abandoned lock',
  { tags: 'nightly', timeout: 120_000 },
  async () => {
    const { http, page, texts } = await startServerAndBrowser({ args: ['--lease-guard', '50'] });
    const env = { FENCEPOST_PORT: String(http.process.port) };
    const fencepost = (line: string) => runFencepost(line.split(' '), { env });

    // The guard delays the expiry by more than the five seconds that a late extension may add.
    await fencepost('run ended --hold-at-least 12s -- true');
    await page.goto(http.url);
    const askForBoth = async () => {
      await fencepost('run kept --hold-at-least 1h -- true');
      await fencepost('lock abandoned --ttl 1h');
      return await texts('.attention a.name');
    };
    await expect.poll(askForBoth, { timeout: 60_000 }).toEqual(['abandoned']);
    expect(await askForBoth()).toEqual(['abandoned']);
    expect(await texts('.troubled a.name')).not.toContain('kept');
    await page.locator('::-p-text(kept on purpose)').wait();

    const url: string = await page.$eval('.attention a.name', (link) => Object(link).href);
    await page.goto(url.replace('abandoned', 'ended'));
    await page.locator('.grant.kept').wait();
  },
);
