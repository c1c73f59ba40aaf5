import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { expect, onTestFinished, test } from 'vitest';
import { Nodes } from '../../src/client/routing/nodes.ts';
import { array, bulk, encodeReply, integer, OK, type Reply } from '../../src/resp/reply.ts';
import { addressOf } from '../../src/server/listener.ts';

/** A node that announces a leader for all slots, and counts what it receives. */
class FakeNode {
  leader: FakeNode = this;
  isSilent = false;
  connectionCount = 0;
  getCount = 0;
  readonly #server = createServer((socket) => this.#accept(socket));

  static async open(): Promise<FakeNode> {
    const node = new FakeNode();
    await once(node.#server.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void node.#server.close());
    return node;
  }

  get port(): number {
    return addressOf(this.#server).port;
  }

  #accept(socket: Socket): void {
    this.connectionCount += 1;
    socket.on('error', () => {});
    socket.on('data', (bytes) => {
      if (this.isSilent) return;
      for (const [, name] of String(bytes).matchAll(/\*\d+\r\n\$\d+\r\n(\w+)/g)) {
        socket.write(encodeReply(this.#replyTo(String(name).toUpperCase()), 2));
      }
    });
  }

  #replyTo(name: string): Reply {
    if (name === 'GET') this.getCount += 1;
    if (name !== 'CLUSTER') return OK;
    const leader = array([bulk('127.0.0.1'), integer(this.leader.port)]);
    return array([array([integer(0), integer(16_383), leader])]);
  }
}

async function openPair() {
  const [configured, announced] = [await FakeNode.open(), await FakeNode.open()];
  configured.leader = announced;
  const nodes = new Nodes([`127.0.0.1:${configured.port}`], {});
  onTestFinished(() => nodes.close());
  const options = { key: 'k', limitMs: 60_000, patienceMs: 10_000 };
  return { configured, announced, get: () => nodes.request(['GET', 'k'], options) };
}

test('no command waits for an announced address that never replies', async () => {
  const { configured, announced, get } = await openPair();
  announced.isSilent = true;
  await get();
  await expect.poll(() => announced.connectionCount).toBe(1);
  for (let count = 0; count < 3; count += 1) expect((await get()).isRepeated).toBe(false);
  expect(configured.getCount).toBe(4);
});

test('commands go to the announced leader once it has replied', async () => {
  const { announced, get } = await openPair();
  await expect.poll(() => get().then(() => announced.getCount)).toBeGreaterThan(0);
  expect(announced.connectionCount).toBe(1);
});
