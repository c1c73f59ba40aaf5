import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { describe, expect, onTestFinished, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { CrashDetector } from '../../src/transport/crash-detector.ts';
import { TransportNode } from './transport-node.ts';

describe('a peer', () => {
  class Bench {
    nowMs = 0;
    reportCount = 0;
    readonly detector = new CrashDetector({
      monotonicMs: () => this.nowMs,
      onCrashed: () => {
        this.reportCount += 1;
      },
    });

    connect(instance = 'first'): this {
      this.detector.linkUp(2, instance, 'dialled');
      this.detector.linkUp(2, instance, 'incoming');
      return this;
    }

    /** Returns whether the outage is reported. */
    vanishAfter(ms: number): boolean {
      const { detector, reportCount } = this;
      this.nowMs += ms;
      detector.incomingDown(2);
      detector.dialFailed(2, true);
      return this.reportCount > reportCount;
    }
  }

  test('is reported once, when its connection is closed and its port refuses', () => {
    const bench = new Bench().connect();
    bench.detector.dialFailed(2, true);
    expect(bench.reportCount).toBe(0);
    bench.detector.incomingDown(2);
    bench.detector.dialFailed(2, true);
    expect(bench.reportCount).toBe(1);
  });

  test('is not reported if it answers but the handshake fails, or if it was never linked', () => {
    const bench = new Bench().connect();
    bench.detector.incomingDown(2);
    bench.detector.dialFailed(2, false);
    bench.detector.dialFailed(3, true);
    expect(bench.reportCount).toBe(0);
  });

  test('whose links flap is reported only once, until they have been stable for a while', () => {
    const bench = new Bench();
    const flaps = Array.from({ length: 10 }, () => {
      return bench.connect().vanishAfter(limits.falseAlarmMs - 1);
    });
    expect(flaps).toEqual([true, ...Array(9).fill(false)]);
    expect(bench.connect().vanishAfter(limits.falseAlarmMs)).toBe(true);
  });

  test('that crashes again and again is reported each time', () => {
    const bench = new Bench();
    const reports = ['a', 'b', 'c'].map((instance) => bench.connect(instance).vanishAfter(1));
    expect(reports).toEqual([true, true, true]);
  });
});

/** Forwards connections to a node's peer port. It accepts them even if the node is down. */
async function proxyTo({ transport }: TransportNode) {
  const sockets = new Set<Socket>();
  const server = createServer((near) => {
    const far = connect(transport.address);
    for (const [from, to] of [[near, far] as const, [far, near] as const]) {
      sockets.add(from);
      from.on('error', () => undefined).on('close', () => to.destroy());
      from.pipe(to);
    }
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const reset = (): void => {
    for (const socket of sockets) socket.destroy();
  };
  onTestFinished(() => {
    reset();
    server.close();
  });
  const address = server.address();
  return { address: `127.0.0.1:${typeof address === 'object' && address?.port}`, reset };
}

describe('the transport', () => {
  async function openPair(): Promise<readonly [TransportNode, TransportNode]> {
    const pair = [await TransportNode.open(1), await TransportNode.open(2)] as const;
    for (const node of pair) onTestFinished(() => node.close());
    return pair;
  }

  async function untilLinked(node: TransportNode, count: number): Promise<void> {
    const upCount = (what: 'link' | 'incoming'): number =>
      node.texts(what).filter((text) => text.endsWith('up')).length;
    await node.until(() => upCount('link') >= count && upCount('incoming') >= count);
  }

  test('reports a peer that has closed its connections and its port', async () => {
    const [one, two] = await openPair();
    one.dial(two);
    two.dial(one);
    await untilLinked(one, 1);
    await two.close();
    await one.untilText('crashed', '2');
    expect(one.texts('crashed')).toEqual(['2']);
  });

  test('reports a peer behind a proxy when it ends, but not when links are reset', async () => {
    const [one, two] = await openPair();
    const [toOne, toTwo] = [await proxyTo(one), await proxyTo(two)];
    one.transport.setPeers([{ nodeId: 2, address: toTwo.address }]);
    two.transport.setPeers([{ nodeId: 1, address: toOne.address }]);
    for (let count = 1; count <= 5; count += 1) {
      await Promise.all([untilLinked(one, count), untilLinked(two, count)]);
      toOne.reset();
      toTwo.reset();
    }
    await untilLinked(one, 6);
    expect(one.texts('crashed')).toEqual([]);
    await two.close();
    await one.untilText('crashed', '2');
  });
});
