import { fileURLToPath } from 'node:url';
import { expect, test } from 'vitest';
import {
  type Application,
  describeFramework,
  expectClearingIsNamed,
  expectNothingSerious,
} from '../suites/framework-suite.ts';
import { describePhp } from './php-client.ts';

/* Tests Laravel's `ShouldBeUnique` jobs, its login throttle, and `forceRelease`. */

const driver = fileURLToPath(new URL('./laravel_driver.php', import.meta.url));

describePhp({ name: 'The Laravel framework', debianPackages: ['php-laravel-framework'] }, () => {
  describeFramework('Laravel', ['php', driver], (deploy) => {
    test('clearing the cache is named if it ends a lock', async () =>
      expectClearingIsNamed(await deploy()));

    test('a login clears a throttle that another machine has started', async () => {
      const application = await deploy();
      await logIn(application, { isPersistent: false });
      await expectNothingSerious(application);
    });

    // The last request has the connection of the expired timer.
    test('so does a login through a persistent connection', async () => {
      const application = await deploy();
      await logIn(application, { isPersistent: true });
      await expectNothingSerious(application);
    });
  });
});

/** Sends a wrong password, another to the other machine after the window, then the right one. */
async function logIn(
  { start, expire }: Application,
  { isPersistent }: { readonly isPersistent: boolean },
): Promise<void> {
  const [first, second] = [await start(2), await start(3)];
  const third = isPersistent ? first : await start(2);
  expect(await first('login', false)).toBe(true);
  await expire();
  expect(await second('login', false)).toBe(true);
  expect(await third('login', true)).toBe(true);
}
