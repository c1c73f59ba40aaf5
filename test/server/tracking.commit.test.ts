import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { get } from '../../src/commands/keys/strings.ts';
import { type TestClient, TestServer } from './test-server.ts';

const invalidation = (...keys: readonly string[]): string =>
  keys.map((key) => `>2\r\n$10\r\ninvalidate\r\n*1\r\n$${key.length}\r\n${key}\r\n`).join('');

describe('an invalidation', () => {
  /** Connects a client that uses RESP3. */
  async function connect(server: TestServer, mode: string): Promise<TestClient> {
    const client = server.connect();
    await client.ask('HELLO 3');
    expect(await client.ask(`CLIENT TRACKING ON ${mode}`.trim())).toBe('+OK\r\n');
    return client;
  }

  test('follows the reply to a read that is in flight', async () => {
    const server = new TestServer({ holdsWrites: true });
    const client = await connect(server, '');
    // The read waits for the commit of the write.
    client.send('SET other v\r\nGET k\r\n');
    while (server.tracking.keyCount === 0) await nextTurn();
    server.tracking.keyChanged('k', '');
    for (let turn = 0; turn < 3; turn += 1) await nextTurn();
    expect(client.received).toBe('');
    server.commit();
    const expected = `+OK\r\n_\r\n${invalidation('k')}`;
    expect(await client.read(expected)).toBe(expected);
  });

  test("of a client's own change is written together with the reply", async () => {
    const server = new TestServer({ holdsWrites: true });
    const client = await connect(server, '');
    client.send('GET k\r\nSET k v\r\n');
    while (server.tracking.keyCount === 0) await nextTurn();
    const expected = `_\r\n+OK\r\n${invalidation('k')}`;
    const chunks: string[] = [];
    client.stream.on('data', (chunk) => chunks.push(String(chunk)));
    // An earlier change is still queued, and other deliveries have used up this turn.
    server.tracking.keyChanged('k', '');
    server.turn.deliveries.charge(limits.deliveryMicrosMax);
    server.tracking.keyChanged('k', client.session.author);
    server.commit();
    await client.read(expected);
    expect(chunks).toEqual([expected]);
  });

  test('that is redirected also waits for the reply', async () => {
    const server = new TestServer({ holdsWrites: true });
    const receiver = server.connect();
    await receiver.ask('HELLO 3');
    const client = await connect(server, `REDIRECT ${receiver.session.id}`);
    // The read waits for the commit of the write.
    client.send('SET other v\r\nGET k\r\n');
    while (server.tracking.keyCount === 0) await nextTurn();
    server.tracking.keyChanged('k', '');
    for (let turn = 0; turn < 3; turn += 1) await nextTurn();
    expect(receiver.received).toBe('');
    server.commit();
    expect(await receiver.read(invalidation('k'))).toBe(invalidation('k'));
    expect(client.received).toBe('+OK\r\n_\r\n');
  });

  test('arrives even if CLIENT REPLY turned replies off', async () => {
    const server = new TestServer();
    const client = await connect(server, '');
    await client.ask('GET k');
    client.send('CLIENT REPLY off\r\n');
    while (client.session.replyMode !== 'off') await nextTurn();
    server.tracking.keyChanged('k', '');
    expect(await client.read(invalidation('k'))).toBe(invalidation('k'));
  });

  test("is suppressed by NOLOOP only if all changes are the client's own", async () => {
    const server = new TestServer();
    const [client, other] = [await connect(server, 'NOLOOP'), await connect(server, 'NOLOOP')];
    for (const key of 'abcd') await client.ask(`GET ${key}`);
    const { tracking } = server;
    const [own, foreign] = [client.session.author, other.session.author];
    expect(new Set([own, foreign, '']).size).toBe(3);
    tracking.keyChanged('a', own);
    tracking.keyChanged('b', foreign);
    tracking.keyChanged('c', own);
    tracking.keyChanged('c', foreign);
    tracking.keyChanged('d', `another process${own.slice(1)}`);
    expect(await client.read(invalidation('b', 'c', 'd'))).toBe(invalidation('b', 'c', 'd'));
    // The client may still cache `a`.
    tracking.keyChanged('a', foreign);
    expect(await client.read(invalidation('a'))).toBe(invalidation('a'));
  });

  test('is sent for the oldest keys if clients track too many', async () => {
    const server = new TestServer();
    const client = await connect(server, '');
    const key = (at: number): string => `${at}`.padStart(limits.keyBytesMax, 'k');
    const countMax = Math.floor(limits.trackedKeyBytesMax / limits.keyBytesMax);
    for (let at = 0; at < countMax; at += 1) {
      server.tracking.addReads(client.session, [{ command: get, args: ['GET', key(at)] }]);
    }
    await client.readUntil((text) => text.includes(invalidation(key(0))));
    expect(server.tracking.keyCount).toBeLessThan(countMax);
    expect(server.tracking.keyCount).toBeGreaterThan(countMax * 0.9);
  });

  test('is sent at once for a key that is too long to be tracked', async () => {
    const server = new TestServer();
    const client = await connect(server, '');
    const args = ['GET', 'k'.repeat(limits.keyBytesMax + 1)];
    server.tracking.addReads(client.session, [{ command: get, args }]);
    await client.readUntil((text) => text.endsWith('invalidate\r\n_\r\n'));
    expect(server.tracking.keyCount).toBe(0);
  });

  test('for many clients is sent in several turns', async () => {
    const server = new TestServer();
    const first = await connect(server, 'BCAST');
    const mode = first.session.tracking;
    const others = Array.from({ length: 4_500 }, () => server.connect());
    for (const { session } of others) {
      session.protocol = 3;
      server.tracking.setMode(session, mode);
    }
    const { turnCount } = server;
    server.tracking.keyChanged('k', '');
    for (const client of others) expect(await client.read(invalidation('k'))).not.toBe('');
    expect(server.turnCount).toBeGreaterThan(turnCount + 1);
  });

  test('does not wait for those of clients that use BCAST', async () => {
    const server = new TestServer();
    const { tracking } = server;
    const client = await connect(server, '');
    await client.ask('GET k');
    const first = await connect(server, 'BCAST');
    for (let count = 0; count < 1_100; count += 1) {
      const { session } = server.connect();
      session.protocol = 3;
      tracking.setMode(session, first.session.tracking);
    }
    for (let at = 0; at < 500; at += 1) tracking.keyChanged(`other${at}`, '');
    const { turnCount } = server;
    tracking.keyChanged('k', '');
    expect(await client.read(invalidation('k'))).toBe(invalidation('k'));
    expect(server.turnCount).toBeLessThanOrEqual(turnCount + 2);
  });

  test('of all keys replaces those that would need too much memory', async () => {
    const server = new TestServer();
    const { tracking } = server;
    const client = await connect(server, '');
    const sessions = [client.session];
    while (sessions.length < 1_100) {
      const { session } = server.connect();
      tracking.setMode(session, client.session.tracking);
      sessions.push(session);
    }
    const halfMax = limits.deliveryBytesMax / 2;
    const countMax = Math.ceil(halfMax / (itemBytesMin * sessions.length));
    for (const half of 'ab') {
      const keys = Array.from({ length: countMax }, (_, at) => `${half}${at}`);
      const reads = keys.map((key) => ({ command: get, args: ['GET', key] }));
      for (const session of sessions) tracking.addReads(session, reads);
      for (const key of keys) tracking.keyChanged(key, '');
    }
    const all = '>2\r\n$10\r\ninvalidate\r\n_\r\n';
    expect(await client.read(all)).toBe(all);
  });

  test('of all keys is sent even if others are being delivered', async () => {
    const server = new TestServer();
    const { tracking } = server;
    const client = await connect(server, '');
    const reads = [{ command: get, args: ['GET', 'k'] }];
    for (let count = 0; count < 1_100; count += 1) {
      const { session } = server.connect();
      tracking.setMode(session, client.session.tracking);
      tracking.addReads(session, reads);
    }
    tracking.keyChanged('k', '');
    const { turnCount } = server;
    while (server.turnCount === turnCount) await nextTurn();
    tracking.allChanged();
    const all = '>2\r\n$10\r\ninvalidate\r\n_\r\n';
    expect(await client.read(all)).toBe(all);
  });

  test('of all keys replaces the others', async () => {
    const server = new TestServer();
    const client = await connect(server, '');
    for (const key of 'ab') await client.ask(`GET ${key}`);
    server.tracking.keyChanged('a', '');
    for (let db = 0; db < 16; db += 1) server.tracking.allChanged();
    const all = '>2\r\n$10\r\ninvalidate\r\n_\r\n';
    expect(await client.read(all)).toBe(all);
    expect(await client.ask('PING')).toBe('+PONG\r\n');
    expect(server.tracking.itemCount).toBe(0);
  });
});

test('CLIENT TRACKING is rejected in a transaction', async () => {
  const client = new TestServer().connect();
  client.send('MULTI\r\nCLIENT TRACKING ON\r\n');
  const replies = '+OK\r\n-ERR Command not allowed inside a transaction\r\n';
  expect(await client.read(replies)).toBe(replies);
});

test('a client that disconnects is forgotten', async () => {
  const server = new TestServer();
  const client = server.connect();
  await client.ask('CLIENT TRACKING ON BCAST PREFIX a PREFIX bc');
  expect(server.tracking).toMatchObject({ isActive: true, clientCount: 1, prefixCount: 2 });
  client.stream.destroy();
  await client.readToEnd();
  expect(server.tracking).toMatchObject({ isActive: false, clientCount: 0, prefixCount: 0 });
});

/** The memory that `Tracking` counts for each reader of a key. */
const itemBytesMin = 40;

function nextTurn(): Promise<void> {
  return new Promise((resolve) => setImmediate(resolve));
}
