import { Cluster as Cluster5, Redis as Redis5 } from 'ioredis5';
import { Cluster as Cluster6, Redis as Redis6 } from 'ioredis6';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { FencepostClient, type IoredisConnection } from '../../src/index.ts';
import { type ServerProcess, startServer } from '../../test/harness/server-process.ts';
import { targetKind } from '../harness/target.ts';

const login = { password: 'secret', lazyConnect: true };

/** Creates connections without connecting them. */
const connections: Readonly<Record<string, (port: number) => IoredisConnection>> = {
  'Redis of ioredis 5': (port) => new Redis5(port, '127.0.0.1', login),
  'Redis of ioredis 5 with a URL': (port) => new Redis5(`redis://:secret@127.0.0.1:${port}`, login),
  'Cluster of ioredis 5': (port) => new Cluster5([{ port }], { ...login, redisOptions: login }),
  'Redis of ioredis 6': (port) => new Redis6(port, '127.0.0.1', login),
  'Cluster of ioredis 6': (port) =>
    new Cluster6([`127.0.0.1:${port}`], { ...login, redisOptions: login }),
};

describe.skipIf(targetKind !== 'fencepost')('FencepostClient copies the options', () => {
  let server: ServerProcess;

  beforeAll(async () => {
    server = await startServer({ args: ['--requirepass', 'secret'] });
  });

  afterAll(() => server.stop());

  test.for(Object.entries(connections))('of a %s', async ([name, open]) => {
    const client = new FencepostClient(open(server.port));
    const lock = await client.acquire(name, { ttlMs: 10_000 });
    expect(await client.get(name)).toMatchObject({ owner: lock.owner, token: lock.token });
    expect(await lock.release()).toBe(true);
    await client.close();
  });
});

test('FencepostClient rejects an object that is neither a connection nor options', () => {
  class OtherClient {
    readonly nodes = [];
    sendCommand(): void {}
  }
  expect(() => new FencepostClient(new OtherClient())).toThrow('needs options or an ioredis');
});
