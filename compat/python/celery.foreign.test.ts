import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import {
  describeFramework,
  expectClearingIsNamed,
  expectNothingSerious,
  longSeconds,
} from '../suites/framework-suite.ts';
import { prepareEnvironment } from './environment.ts';

/* Tests celery-once, and the lock that `cache.add` and `cache.delete` make in Django. */

const driver = fileURLToPath(new URL('./celery_driver.py', import.meta.url));
const environment = prepareEnvironment('celery', { protocol: 3 });

if (environment !== undefined) {
  describeFramework('Celery with Django', [environment.python, driver], (deploy) => {
    test('cache.clear() is named if it ends a lock', async () =>
      expectClearingIsNamed(await deploy()));

    test("after a lost job, cache.touch still extends another machine's lock", async () => {
      const application = await deploy();
      const { start, expire, observer } = application;
      const [lost, worker, web] = [await start(2), await start(2), await start(3)];
      expect(await lost('lock', 1)).toBe(true);
      await expire();
      expect(await web('lock', longSeconds)).toBe(true);
      expect(await worker('touch', 2 * longSeconds)).toBe(true);
      expect(await observer.call('TTL', ':1:report-lock')).toBeGreaterThan(longSeconds);
      await worker('unlock');
      await expectNothingSerious(application);
    });
  });
}
