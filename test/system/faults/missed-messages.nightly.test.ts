import { expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';

test('a node that catches up from a snapshot closes the connections that listen', async () => {
  const group = await NodeGroup.start({ partitionCount: 1 });
  onTestFinished(() => group.stop());
  const [, leader = 1] = await group.leaders();
  const frozen = (leader % 3) + 1;
  const [subscriber, tracker, other, writer] = [
    await group.connect(frozen),
    await group.connect(frozen),
    await group.connect(frozen),
    await group.connect(leader),
  ];
  await subscriber.send('SUBSCRIBE', 'released');
  await tracker.sendAllRaw([
    ['HELLO', '3'],
    ['CLIENT', 'TRACKING', 'ON'],
  ]);
  await group.inject('frozen', frozen);
  await expect.poll(() => group.server(leader).output).toContain('2 of 3 voters reachable');
  await writer.send('PUBLISH', 'released', 'report');
  const large = 'x'.repeat(100_000);
  for (let at = 0; at < 300; at += 1) await writer.send('SET', 'large', `${at}${large}`);
  // Only a leader keeps a long log for a follower that lags.
  const next = String((frozen % 3) + 1);
  expect(await writer.send('FENCEPOST', 'TRANSFER', '1', next)).toBe('OK');
  await group.heal();
  await expect.poll(() => group.server(frozen).output).toContain('installed a snapshot');
  await expect.poll(() => [subscriber.isOpen, tracker.isOpen]).toEqual([false, false]);
  expect(group.server(frozen).output).toContain('closing the subscribers that may have missed');
  expect(await other.send('PING')).toBe('PONG');
});
