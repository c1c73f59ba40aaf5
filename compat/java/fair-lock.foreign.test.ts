import { test } from 'vitest';
import { targetAndControl, withServer } from '../harness/target.ts';
import { buildJavaDriver } from './java-client.ts';
import { junitMsMax, runJunit } from './junit.ts';

/*
 * Redisson keeps its default timeouts, which this many waiters exceed on a busy machine. So the
 * test has a file of its own, which `compat/vitest.config.ts` runs alone.
 */

if (buildJavaDriver()) {
  test.each(targetAndControl())(
    "Redisson's fair lock serves 2,000 waiters on %s in order, except those that time out",
    (kind) =>
      withServer({ kind }, ({ port }) =>
        runJunit('RedissonScaleTest#fairLockServesWaitersInOrder', { ports: port }),
      ),
    junitMsMax,
  );
}
