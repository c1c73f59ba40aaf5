import { expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../src/client/client.ts';
import { lacksChromium, startServerAndBrowser } from './chromium.ts';

test.skipIf(lacksChromium())(
  "the dashboard distinguishes an election's standby from a blocked client",
  { tags: 'nightly', timeout: 120_000 },
  async () => {
    const { http, page, texts } = await startServerAndBrowser();
    const client = new FencepostClient({ nodes: [`127.0.0.1:${http.process.port}`] });
    const elections = [1, 2].map(() => client.elect('scheduler', { onElected: () => undefined }));
    await expect.poll(async () => (await client.get('scheduler'))?.waiters).toBe(1);
    await client.acquire('report', { ttlMs: 30_000 });
    const wait = client.tryAcquire('report', { ttlMs: 30_000, waitMs: 120_000 });
    onTestFinished(async () => {
      await Promise.allSettled([client.close(), wait, ...elections]);
    });

    await page.goto(http.url);
    await expect.poll(() => texts('.attention a.name'), { timeout: 60_000 }).toEqual(['report']);
    expect(await texts('a.name')).toContain('scheduler');
    expect(await texts('.troubled a.name')).not.toContain('scheduler');
  },
);
