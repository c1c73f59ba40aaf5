import { expect, onTestFinished, test } from 'vitest';
import { NodeGroup } from '../harness/node-group.ts';

test('CONFIG SET reaches all nodes, and one that restarts without the value is named', async () => {
  const group = await NodeGroup.start({ partitionCount: 1 });
  onTestFinished(() => group.stop());
  const [, leader = 1] = await group.leaders();
  const follower = (leader % 3) + 1;
  expect(await group.ask(follower, 'CONFIG', 'SET', 'MAX-TTL', '60')).toBe('OK');
  for (const id of group.ids) {
    expect(await group.ask(id, 'CONFIG', 'GET', 'max-ttl')).toEqual(['max-ttl', '60']);
  }
  await group.end(follower, 'SIGTERM');
  await group.start(follower);
  const warning = new RegExp(`max-ttl differs: .*"0" on node ${follower}`);
  await expect.poll(() => group.server(leader).output).toMatch(warning);
  await expect
    .poll(() => group.runClusterCommand(leader, 'status'))
    .toMatchObject({ code: 0, stdout: expect.stringMatching(warning) });
});
