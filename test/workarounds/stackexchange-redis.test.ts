import { expect, test } from 'vitest';
import { peersOf } from '../../src/server/discovery.ts';
import {
  announceDelaysMs,
  PeerLossAnnouncer,
  unusedMs,
} from '../../src/workarounds/stackexchange-redis.ts';
import { ClusterServer, groupsOf, nodeOf, viewOf } from '../commands/server/cluster-server.ts';
import type { TestClient } from '../server/test-server.ts';

const library = 'CLIENT SETINFO lib-name SE.Redis';
const channel = '__Booksleeve_MasterChanged';

/** Node 1 of a cluster that loses node 2, in virtual time. */
class Observed {
  readonly #server = new ClusterServer(viewOf(groupsOf([2, 2])));
  readonly #announcer = new PeerLossAnnouncer();
  readonly #clients: TestClient[] = [];

  async connect(...lines: readonly string[]): Promise<void> {
    const client = this.#server.connect();
    this.#clients.push(client);
    await exchange(client, lines);
  }

  /** Returns the role that each connection but the first reports. */
  async roles(): Promise<readonly unknown[]> {
    const texts = this.#clients.slice(1).map((client) => exchange(client, ['INFO replication']));
    return (await Promise.all(texts)).map((text) => /role:(\w+)/.exec(text)?.[1]);
  }

  /** Returns the channels on which each client gets a message. */
  check(nowMs: number, leader: number, isLost = true): Promise<readonly (readonly string[])[]> {
    const nodes = [nodeOf(1), nodeOf(2, { state: isLost ? 'down' : 'up' }), nodeOf(3)];
    const sessions = this.#clients.map(({ session }) => session);
    const wallMicros = (sessions[0]?.connection.context.server.wallMicros() ?? 0) + 1_000 * nowMs;
    const now = { monotonicMs: nowMs, wallMicros };
    this.#announcer.check(peersOf(viewOf(groupsOf([leader, leader]), { nodes })), sessions, now);
    const channelsOf = async (client: TestClient): Promise<readonly string[]> =>
      (await exchange(client, [])).match(/(?<=message\r\n\$\d+\r\n).*/g) ?? [];
    return Promise.all(this.#clients.map(channelsOf));
  }
}

/** Not `ask`, because subscribers can't send ECHO with RESP2. */
function exchange(client: TestClient, lines: readonly string[]): Promise<string> {
  client.send([...lines, 'PING end', ''].join('\r\n'));
  return client.readUntil((text) => text.endsWith('end\r\n'));
}

test('a loss is announced once there is a leader, and repeated a few times', async () => {
  const node = new Observed();
  await node.connect(`SUBSCRIBE ${channel}`);
  expect(await node.check(0, 2, false)).toEqual([[]]);
  expect(await node.check(0, 2)).toEqual([[]]);
  expect(await node.check(0, 0)).toEqual([[]]);
  for (const delayMs of announceDelaysMs) {
    expect(await node.check(delayMs, 3)).toEqual([[channel]]);
    expect(await node.check(delayMs + 1, 3)).toEqual([[]]);
  }
  expect(await node.check(3_600_000, 3)).toEqual([[]]);
});

test('only the connections of StackExchange.Redis that accept messages get it', async () => {
  const node = new Observed();
  await node.connect('HELLO 3', library);
  await node.connect(library, `SUBSCRIBE app:${channel}`);
  await node.connect(library);
  await node.connect('HELLO 3');
  await node.check(0, 3, false);
  expect(await node.check(0, 3)).toEqual([[channel], [channel, `app:${channel}`], [], []]);
});

test('an unused connection of 2.8.58 is a replica for one check, and then a master', async () => {
  const affected = [library, 'CLIENT SETINFO lib-ver 2.8.58.30888'];
  const node = new Observed();
  await node.connect(...affected, `SUBSCRIBE ${channel}`);
  await node.connect(...affected, 'GET __Booksleeve_TieBreak');
  await node.connect(...affected, 'GET lock');
  await node.connect(library, 'CLIENT SETINFO lib-ver 2.9.24.1');
  await node.check(0, 3, false);
  expect((await node.check(0, 3))[0]).toEqual([channel]);
  expect((await node.check(100, 3))[0]).toEqual([]);
  expect(await node.roles()).toEqual(['slave', 'master', 'master']);
  expect((await node.check(200, 3))[0]).toEqual([channel]);
  expect(await node.roles()).toEqual(['master', 'master', 'master']);
  expect((await node.check(300, 3))[0]).toEqual([]);
  await node.check(2 * unusedMs, 3);
  expect(await node.roles()).toEqual(['slave', 'slave', 'master']);
});

test('that role is only for a client that listens, and only for a few seconds', async () => {
  const affected = [library, 'CLIENT SETINFO lib-ver 2.8.58.30888'];
  const node = new Observed();
  await node.connect(...affected, 'CLIENT SETNAME listens', `SUBSCRIBE ${channel}`);
  await node.connect(...affected, 'CLIENT SETNAME deaf');
  await node.connect(...affected, 'CLIENT SETNAME listens');
  await node.check(0, 3, false);
  await node.check(0, 3);
  expect(await node.roles()).toEqual(['master', 'slave']);
  await node.roles();
  for (const nowMs of [30_000, 60_000]) await node.check(nowMs, 3);
  expect(await node.roles()).toEqual(['master', 'master']);
});
