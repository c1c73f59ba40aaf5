import { afterAll, beforeAll, expect, test } from 'vitest';
import { NodeGroup } from '../../harness/node-group.ts';
import { sha1Hex } from '../../harness/request.ts';

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1 });
  for (const partition of [0, 1]) {
    await group.ask(1, 'FENCEPOST', 'TRANSFER', `${partition}`, `${partition + 1}`);
  }
});

afterAll(() => group.stop());

test.each([1, 2, 3])('a pipeline on node %i keeps its order across partition 0', async (id) => {
  const client = await group.connect(id);
  const rounds = Array.from({ length: 10 }, (_, at) => `return ${at}`);
  const replies = await client.sendAll(
    rounds.flatMap((script) => [
      ['SCRIPT', 'LOAD', script],
      ['EVALSHA', sha1Hex(script), '0'],
      ['SCRIPT', 'FLUSH'],
    ]),
  );
  client.close();
  expect(replies).toEqual(rounds.flatMap((script, at) => [sha1Hex(script), at, 'OK']));
});

test.each([1, 2, 3])(
  'on node %i, SELECT in a watched EXEC applies to the next command',
  async (id) => {
    const client = await group.connect(id);
    const lines = ['WATCH w', 'MULTI', 'SELECT 1', 'SET t 1', 'EXEC', `SET after-${id} 1`];
    await client.sendAll(lines.map((line) => line.split(' ')));
    expect(await client.send('GET', `after-${id}`)).toBe('1');
    client.close();
    expect(await group.ask(id, 'GET', `after-${id}`)).toBeNull();
  },
);
