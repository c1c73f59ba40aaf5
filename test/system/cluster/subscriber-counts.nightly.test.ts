import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1 });
});

afterAll(() => group?.stop());

async function subscribe(nodes: NodeGroup, channel: string): Promise<void> {
  for (const id of nodes.ids) {
    const subscriber = await nodes.connect(id);
    onTestFinished(() => subscriber.close());
    await subscriber.send('SUBSCRIBE', channel);
  }
}

test('PUBSUB NUMSUB counts the subscribers of all nodes by default', async () => {
  await subscribe(group, 'a');
  for (const id of group.ids) {
    expect(await group.ask(id, 'PUBSUB', 'NUMSUB', 'a', 'free')).toEqual(['a', 3, 'free', 0]);
  }
});

test('the count fails while a node is frozen, and its subscribers stay', async () => {
  await subscribe(group, 'b');
  await group.inject('frozen', 3);
  const reply = await group.ask(1, 'PUBSUB', 'NUMSUB', 'b').catch((error) => error);
  await group.heal();
  expect(String(reply)).toMatch(/CLUSTERDOWN can't count/);
  // Counts fail without a wait until node 3 has connected again.
  await expect.poll(() => group.ask(1, 'PUBSUB', 'NUMSUB', 'b')).toEqual(['b', 3]);
});

test('a killed node has no subscribers', async () => {
  await subscribe(group, 'c');
  await group.inject('killed', 3);
  expect(await group.ask(1, 'PUBSUB', 'NUMSUB', 'c')).toEqual(['c', 2]);
  await group.heal();
});

test('with cluster-enabled yes, each node counts its own subscribers', async () => {
  const nodes = await NodeGroup.start({ partitionCount: 1, args: ['--cluster-enabled', 'yes'] });
  onTestFinished(() => nodes.stop());
  await subscribe(nodes, 'd');
  expect(await nodes.ask(1, 'PUBSUB', 'NUMSUB', 'd')).toEqual(['d', 1]);
});
