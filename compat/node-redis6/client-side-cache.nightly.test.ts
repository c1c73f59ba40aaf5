import { createClient } from 'redis6';
import { expect, onTestFinished, test } from 'vitest';
import { startServer } from '../../test/harness/server-process.ts';
import { targetKind } from '../harness/target.ts';

test('node-redis with clientSideCache reads its own writes on a single node', async () => {
  const server = await startServer({ kind: targetKind });
  onTestFinished(async () => void (await server.stop()));
  const url = `redis://127.0.0.1:${server.port}`;
  const client = await createClient({ url, RESP: 3, clientSideCache: {} }).connect();
  const roundCount = 100;
  let outdatedCount = 0;
  for (let round = 0; round < roundCount; round += 1) {
    await client.get('key');
    await client.set('key', `${round}`);
    if ((await client.get('key')) !== `${round}`) outdatedCount += 1;
  }
  const hitCount = client.clientSideCache?.stats().hitCount;
  client.destroy();
  expect(hitCount).toBeGreaterThan(0);
  expect(outdatedCount).toBe(0);
});
