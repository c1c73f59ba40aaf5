import { expect, test } from 'vitest';
import { openSingle } from '../harness/small-cluster.ts';

const script = ['EVAL', "return redis.call('SET', 'a', 'me')", '0'];
const fencing =
  "redis.call('KLOCK', 'a', 'me', '9', 'EPHEMERAL') return redis.call('KFENCE', 'r', 7)";

test.each([
  ['KLOCK', ['KLOCK', 'a', 'me', '9'], false, true],
  ['KLOCK … EPHEMERAL', ['KLOCK', 'a', 'me', '9', 'EPHEMERAL'], true, true],
  ['KEXTEND … EPHEMERAL', ['KEXTEND', 'a', 'me', '9', 'EPHEMERAL'], true, true],
  ['KUNLOCK … EPHEMERAL', ['KUNLOCK', 'a', 'me', 'EPHEMERAL'], true, true],
  ['SET', ['SET', 'a', 'me', 'NX', 'PX', '9'], false, true],
  ['a script', script, false, true],
  ['GET', ['GET', 'a'], false, false],
  ['KFENCE', ['KFENCE', 'r', '7'], false, false],
  ['a script that calls KFENCE', ['EVAL', fencing, '0'], false, false],
  ['FLUSHALL', ['FLUSHALL'], false, false],
])('%s replies early: %j %s, with --durability ephemeral: %s', (_, args, explicit, byDefault) => {
  const isEarly = (settings: { readonly isEphemeral?: boolean }): boolean | undefined => {
    const client = openSingle({ server: settings });
    // The first run of a script waits until the script is stored.
    client.run(...args);
    client.node.cluster.settle();
    return client.run(...args).request?.isEarly;
  };
  expect([isEarly({}), isEarly({ isEphemeral: true })]).toEqual([explicit, byDefault]);
});

test('transactions never reply early', () => {
  const client = openSingle({ server: { isEphemeral: true } });
  expect(client.transaction('KLOCK a me 9 EPHEMERAL').request?.isEarly).toBe(false);
});
