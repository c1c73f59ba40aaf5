import { expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../harness/connection.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';
import { startServer } from '../../harness/server-process.ts';
import { lacksChromium, startBrowser } from '../../http/chromium.ts';

test.skipIf(lacksRelease(lastRelease) || lacksChromium())(
  'an open dashboard asks for a reload while the last release responds, and then recovers',
  { timeout: 300_000 },
  async () => {
    const build = await buildRelease(lastRelease);
    const port = await findFreePort();
    const start = async (options = {}) => {
      const server = await startServer({ args: ['--http-port', `${port}`], ...options });
      onTestFinished(async () => void (await server.stop()));
      return server;
    };
    const first = await start();
    const { page, see, texts } = await startBrowser();
    await page.goto(`http://127.0.0.1:${port}/`);
    await see('The service is working');

    await first.stop();
    const old = await start({ build });
    const holder = await Connection.open(old.port);
    onTestFinished(() => holder.close());
    await holder.send('KLOCK', 'report', 'ann', '600000');
    await see('Node 1 runs an older version of Fencepost. Reload the page.');
    await page.locator('a[href$="/locks/report"]').click();
    await expect.poll(() => texts('main [role=alert]')).toHaveLength(1);

    await old.stop();
    await start();
    await see('The service is working');
  },
);
