import { test } from 'vitest';
import { checksRealTime } from '../../test/harness/real-time.ts';
import { targetAndControl, withServer } from '../harness/target.ts';
import { buildJavaDriver } from './java-client.ts';
import { junitMsMax, runJunit } from './junit.ts';

/*
 * On a slow machine, this many waiters exceed Redisson's default timeouts, so only the stage
 * `timing` keeps those. All waiters must join before the first one gives up, so the test has a file
 * of its own, which `compat/vitest.config.ts` runs alone.
 */

if (buildJavaDriver()) {
  test.each(targetAndControl())(
    "Redisson's fair lock serves 2,000 waiters on %s in order, except those that time out",
    (kind) =>
      withServer({ kind }, ({ port }) =>
        runJunit('RedissonScaleTest#fairLockServesWaitersInOrder', {
          ports: port,
          patient: !checksRealTime,
        }),
      ),
    junitMsMax,
  );
}
