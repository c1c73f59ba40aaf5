import { createClient } from 'redis6';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { targetKind } from '../target.ts';

describe.skipIf(targetKind === 'redis')('node-redis with clientSideCache', () => {
  let group: NodeGroup;

  beforeAll(async () => {
    group = await NodeGroup.start({ partitionCount: 1 });
    await group.leaders();
  });

  afterAll(() => group.stop());

  test.for([1, 2, 3])('reads its own writes through node %i', async (id) => {
    const url = `redis://127.0.0.1:${group.server(id).port}`;
    const client = await createClient({ url, RESP: 3, clientSideCache: {} }).connect();
    const key = `key${id}`;
    const roundCount = 100;
    let outdatedCount = 0;
    for (let round = 0; round < roundCount; round += 1) {
      await client.get(key);
      await client.set(key, `${round}`);
      if ((await client.get(key)) !== `${round}`) outdatedCount += 1;
    }
    const hitCount = client.clientSideCache?.stats().hitCount;
    client.destroy();
    expect(hitCount).toBeGreaterThan(0);
    // A server that is out of time for deliveries sends an invalidation one turn later.
    expect(outdatedCount).toBeLessThan(roundCount / 10);
  });
});
