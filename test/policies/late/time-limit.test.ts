import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { type Answer, plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';
import { LATE, setNx, start } from './delays.ts';

/* A client sends a release through a delayed node, and leaves its connection open. */

describe.each(['clients', 'peers'])('a paused node that first reads its %s', (first) => {
  test.each([
    { pauseMs: 650, reply: 1, holder: null },
    { pauseMs: 950, reply: LATE, holder: 'a' },
    { pauseMs: 1_000, reply: LATE, holder: 'a' },
    { pauseMs: 3_000, reply: LATE, holder: 'a' },
  ])('leaves the holder $holder after $pauseMs ms', ({ pauseMs, reply, holder }) => {
    const { cluster, ask } = start();
    const client = cluster.node(3).open();
    cluster.run(100).freeze(3);
    cluster.run(pauseMs);
    expect(ask(setNx)).toBe('OK');
    const released = cluster.resume(3, () => {
      if (first === 'peers') while (cluster.deliver(2, 3));
      return client.run('DEL', 'k');
    });
    cluster.run(1_500);
    expect([plainReply(released), ask('GET k')]).toEqual([reply, holder]);
  });
});

test.each([950, 1_000, 1_050, 1_500])(
  'a release at the end of a long pipeline ends no lease that began %d ms into a pause',
  (pauseMs) => {
    const { cluster, ask } = start();
    const client = cluster.node(3).open();
    expect(ask('SET other 1')).toBe('OK');
    cluster.run(100).freeze(3);
    cluster.run(pauseMs);
    expect(ask(setNx)).toBe('OK');
    // The node dispatches the release only after it has learned of the new lease.
    cluster.resume(3, () => {
      for (let count = 0; count <= limits.shareCountMax; count += 1) client.run('EXISTS', 'k');
      client.run('DEL', 'k');
    });
    cluster.run(1_500);
    expect(ask('GET k')).toBe('a');
  },
);

test('a release that arrives after a pause is late if the settling keeps it for a second', () => {
  const { cluster, ask } = start();
  const node = cluster.node(3);
  const client = node.open();
  cluster.run(100).freeze(3);
  cluster.run(2_000);
  for (const id of [1, 2]) cluster.link(id, 3).packets.length = 0;
  // In each pass, the node ticks, reads its peers, and accepts one connection of its backlog.
  let released: Answer | undefined;
  for (let pass = 0; pass < 24; pass += 1) {
    cluster.run(50);
    node.runPass(() => {
      node.tick();
      node.open();
      for (const id of [1, 2]) while (SmallCluster.prototype.deliver.call(cluster, id, 3));
      if (pass === 3) released = client.run('DEL', 'k');
    });
  }
  expect(released?.isDone).toBe(false);
  expect(ask(setNx)).toBe('OK');
  cluster.resume(3, () => undefined);
  cluster.run(1_000);
  expect([released && plainReply(released), ask('GET k')]).toEqual([LATE, 'a']);
});

test('a node that has no leader for 0.7 s gives no error, even just after a pause', () => {
  const { cluster, ask } = start();
  const client = cluster.node(3).open();
  cluster.run(100).freeze(3);
  cluster.run(2_000).resume(3, () => undefined);
  cluster.run(500).isolate(3);
  const released = client.say('DEL k');
  cluster.run(700);
  expect(ask(setNx)).toBe('OK');
  cluster.heal();
  cluster.run(1_000);
  expect(plainReply(released)).toBe(1);
});

test('a throttled node gives no error, although it keeps a command for over 0.9 s', () => {
  const { cluster, ask } = start();
  const client = cluster.node(3).open();
  const throttle = <Result>(readSockets: () => Result): Result => {
    cluster.run(50).freeze(3);
    cluster.run(500);
    expect(ask('SET k other')).toBe('OK');
    return cluster.resume(3, readSockets);
  };
  const written = throttle(() => client.run('SET', 'k', 'v'));
  for (let count = 0; count < 3; count += 1) throttle(() => undefined);
  expect(written.isDone).toBe(false);
  cluster.run(1_000);
  expect(plainReply(written)).toBe('OK');
});
