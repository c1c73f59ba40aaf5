import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { describe, expect, onTestFinished, test } from 'vitest';
import type { TransportOptions } from '../../src/transport/types.ts';
import { NameServer } from '../dial/name-server.ts';
import { findFreePort } from '../harness/free-port.ts';
import { Stranger } from './stranger.ts';
import { TransportNode } from './transport-node.ts';

async function open(id: number, changes: Partial<TransportOptions> = {}): Promise<TransportNode> {
  const node = await TransportNode.open(id, changes);
  onTestFinished(() => node.close());
  return node;
}

const untilLogged = (node: TransportNode, pattern: RegExp): Promise<void> =>
  node.until(() => node.texts('log').some((text) => pattern.test(text)));

const untilUp = (node: TransportNode, count: number): Promise<void> =>
  node.until(() => node.texts('link').filter((text) => text === '2 up').length >= count);

describe('a peer with a host name', () => {
  /** Node 1 dials node 2 as `two.test`. */
  async function openPair(names: NameServer, changes: Partial<TransportOptions> = {}) {
    const port = await findFreePort();
    const one = await open(1, { hostNames: names.hostNames, ...changes });
    const start = (host = '127.0.0.1') => open(2, { listen: { host, port }, ...changes });
    const two = await start();
    one.transport.setPeers([{ nodeId: 2, address: `two.test:${port}` }]);
    return { one, two, start };
  }

  const known = (): NameServer => new NameServer().set('two.test', ['127.0.0.1']);

  test('is reached after one slow lookup, which the log names', async () => {
    const names = new NameServer();
    const { one } = await openPair(names, { timings: { redialMs: 10, handshakeMs: 20 } });
    await untilLogged(one, /^warn the DNS lookup .* is slow .*no answer for two.test/);
    expect(names.asked).toEqual(['two.test']);
    expect(one.texts('log')).toHaveLength(1);
    names.set('two.test', ['127.0.0.1']);
    await untilUp(one, 1);
  });

  test.each([undefined, 'EAI_AGAIN', 'ENOTFOUND'] as const)(
    'is reported when it crashes, and reached at its last address, if lookups yield %s',
    async (answer) => {
      const names = known();
      const { one, two, start } = await openPair(names);
      await untilUp(one, 1);
      names.set('two.test', answer);
      await two.close();
      await one.untilText('crashed', '2');
      await start();
      await untilUp(one, 2);
    },
  );

  test('is found at a new address, also if another node has the old one', async () => {
    const names = known();
    const { one, two, start } = await openPair(names);
    await untilUp(one, 1);
    names.set('two.test', 'ENOTFOUND');
    await two.close();
    await open(3, { listen: two.transport.address });
    await untilLogged(one, /other-node/);
    expect(one.refusals()).toEqual([]);
    await start('127.0.0.2');
    names.set('two.test', ['127.0.0.2']);
    await untilUp(one, 2);
  });

  test('is reached at the one of its addresses that works', async () => {
    const names = new NameServer().set('two.test', ['::1', '127.0.0.3', '127.0.0.1']);
    await untilUp((await openPair(names)).one, 1);
  });

  test('is reached at the address that it dials from, if its name gets no answer', async () => {
    const { one, two } = await openPair(new NameServer());
    two.dial(one);
    await untilUp(one, 1);
  });

  test('is not dialled on another machine without a secret', async () => {
    // No connection can be made to this address, even if the rule were broken.
    const names = new NameServer().set('two.test', ['255.255.255.255']);
    const { one } = await openPair(names, { secret: undefined });
    await untilLogged(one, /255.255.255.255 on another machine needs a cluster secret/);
  });
});

describe('a slow path', () => {
  /** Accepts connections, and forwards one only when the test calls its function. */
  async function holdingProxy(one: TransportNode, two: TransportNode): Promise<(() => void)[]> {
    const held: (() => void)[] = [];
    const sockets: Socket[] = [];
    const server = createServer((near) => {
      sockets.push(near.on('error', () => {}));
      held.push(() => {
        const far = connect(two.transport.address).on('error', () => {});
        sockets.push(far);
        near.pipe(far).pipe(near);
      });
    });
    const port = await findFreePort();
    await once(server.listen(port, '127.0.0.1'), 'listening');
    onTestFinished(() => {
      for (const socket of sockets) socket.destroy();
      server.close();
    });
    one.transport.setPeers([{ nodeId: 2, address: `127.0.0.1:${port}` }]);
    return held;
  }

  test('keeps its first attempt while further ones are made, and is logged', async () => {
    const one = await open(1, { timings: { redialMs: 10, handshakeMs: 3_600_000 } });
    const held = await holdingProxy(one, await open(2));
    await expect.poll(() => held.length).toBeGreaterThan(3);
    await untilLogged(one, /connecting to a peer is slow .*no (handshake|TCP connection)/);
    held[0]?.();
    await untilUp(one, 1);
  });

  test('is used as soon as it is repaired, whatever became of the first attempt', async () => {
    const one = await open(1, { timings: { handshakeMs: 3_600_000 } });
    const held = await holdingProxy(one, await open(2));
    await expect.poll(() => held.length).toBeGreaterThan(0);
    const isUp = (): boolean => {
      for (const forward of held.splice(1)) forward();
      return one.transport.isUp(2);
    };
    await expect.poll(isUp).toBe(true);
  });

  /** After a leap, the log no longer suppresses a repeated line. */
  function leapingClock(): { monotonicMs(): number; leap(): void } {
    let leaptMs = 0;
    return {
      monotonicMs: () => performance.now() + leaptMs,
      leap: () => {
        leaptMs += 20_000;
      },
    };
  }

  const timings = { handshakeMs: 50, deadlineMsMax: 3_600_000, redialMs: 3_600_000 };

  test('gets a longer deadline from the dialler after a timeout', async () => {
    const { monotonicMs, leap } = leapingClock();
    const one = await open(1, { monotonicMs, timings });
    await holdingProxy(one, await open(2));
    await untilLogged(one, /is down .*within 50 ms/);
    leap();
    await untilLogged(one, /is down .*within [1248]00 ms/);
  });

  test('gets a longer deadline from the acceptor after a timeout', async () => {
    const { monotonicMs, leap } = leapingClock();
    const two = await open(2, { monotonicMs, timings });
    for (const deadlineMs of [50, 100]) {
      await (await Stranger.connect(two.transport.address)).ended();
      expect(two.texts('log').at(-1)).toContain(`no handshake within ${deadlineMs} ms`);
      leap();
    }
  });
});
