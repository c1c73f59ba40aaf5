import { afterEach, expect, test } from 'vitest';
import { ByteWriter } from '../../src/base/byte-codec.ts';
import { limits } from '../../src/base/limits.ts';
import { decodeItems, writePacket, writeReceived } from '../../src/transport/packet.ts';
import { Acceptor } from './acceptor.ts';
import { heartbeat, opaque, TransportNode } from './transport-node.ts';

const closing: (() => Promise<void>)[] = [];

afterEach(async () => {
  await Promise.all(closing.splice(0).map((close) => close()));
});

/** Connects a node to a peer that does only what the test requests. */
async function openDialler(
  changes: Parameters<typeof TransportNode.open>[1],
  { handshakes } = { handshakes: true },
): Promise<readonly [TransportNode, Acceptor]> {
  const acceptor = await Acceptor.open({ handshakes });
  const node = await TransportNode.open(1, changes);
  closing.push(
    () => node.close(),
    () => acceptor.close(),
  );
  node.transport.setPeers([{ nodeId: 2, address: acceptor.address }]);
  if (handshakes) await node.untilText('link', '2 up');
  return [node, acceptor];
}

test('a peer that accepts a connection but sends nothing is dialled again', async () => {
  const timings = { handshakeMs: 50, backoffMsMin: 1, backoffMsMax: 1 };
  const [node, acceptor] = await openDialler({ timings }, { handshakes: false });
  await acceptor.until(() => acceptor.connectionCount >= 3);
  expect(node.texts('link')).toEqual([]);
});

test('a server with another protocol is rejected', async () => {
  const [node, acceptor] = await openDialler({}, { handshakes: false });
  await acceptor.until(() => acceptor.connectionCount === 1);
  acceptor.write('-ERR Protocol error\r\n');
  await node.until(() => node.texts('log').some((text) => text.includes('is down')));
  expect(node.texts('link')).toEqual([]);
});

test('a link that is up again is logged immediately, but only if its failure was', async () => {
  const [node, acceptor] = await openDialler({ timings: { backoffMsMin: 1, backoffMsMax: 1 } });
  for (const upCount of [2, 3]) {
    acceptor.write('-ERR Protocol error\r\n');
    await node.until(() => node.texts('link').filter((text) => text === '2 up').length === upCount);
  }
  const states = node.texts('log').map((text) => /link to a peer is (up|down)/.exec(text)?.[1]);
  expect(states).toEqual(['up', 'down', 'up']);
});

test('a link goes down if nothing is received', async () => {
  const [node] = await openDialler({ timings: { silenceMs: 100 } });
  await node.untilText('link', '2 down');
  expect(node.transport.send(2, heartbeat(0, 1))).toBe(false);
});

test('after a timeout with much data in flight, the peer may be silent for longer', async () => {
  let leaptMs = 0;
  const monotonicMs = () => performance.now() + leaptMs;
  const timings = { silenceMs: 100, deadlineMsMax: 3_600_000 };
  const [node] = await openDialler({ monotonicMs, timings });
  const reasons = () => node.texts('log').filter((text) => text.includes('no data received'));
  for (const count of [1, 2, 3]) {
    await node.until(() => node.transport.isUp(2));
    if (count < 3) node.transport.send(2, { kind: 'request', body: Buffer.alloc(400_000) });
    node.transport.flush();
    await node.until(() => reasons().length === count && !node.transport.isUp(2));
    // The log would suppress the next line.
    leaptMs += 2 * limits.logIntervalMs;
  }
  expect(reasons().map((text) => /for (\d+) ms/.exec(text)?.[1])).toEqual(['100', '200', '100']);
});

test('a link stays up after a pause of the process', async () => {
  let pausedMs = 0;
  const monotonicMs = () => performance.now() + pausedMs;
  const [node, acceptor] = await openDialler({ monotonicMs, timings: { silenceMs: 5_000 } });
  pausedMs = 60_000;
  // The sweeps that detect timeouts also send the pings.
  const known = acceptor.bodies.length;
  await acceptor.until(() => acceptor.bodies.length > known);
  acceptor.sendFrame(Buffer.alloc(0));
  await acceptor.until(() => acceptor.bodies.length > known + 2);
  expect(node.texts('link')).toEqual(['2 up']);
});

test('a full window stops all packets except Raft messages', async () => {
  const [node, acceptor] = await openDialler({});
  const requestBytes = 50_000;
  for (let count = 0; count < 100; count += 1) {
    node.transport.send(2, { kind: 'request', body: Buffer.alloc(requestBytes, 'r') });
  }
  node.transport.flush();
  node.transport.flush();
  node.transport.send(2, heartbeat(3, 1));
  node.transport.flush();
  const packets = () =>
    acceptor.bodies.flatMap(decodeItems).filter((item) => item.kind === 'packet');
  const isRaft = (item: ReturnType<typeof packets>[number]) =>
    item.kind === 'packet' && item.packet.kind === 'raft';
  await acceptor.until(() => packets().some(isRaft));
  expect(acceptor.bodyBytes).toBeLessThan(limits.peerWindowBytes + 2 * requestBytes);
  expect(packets().findIndex(isRaft)).toBe(packets().length - 1);

  const before = packets().length - 1;
  const writer = new ByteWriter();
  writeReceived(writer, { ordered: before * requestBytes, bulk: 0 });
  acceptor.sendFrame(writer.take());
  await acceptor.until(() => packets().length > before + 5);
});

test('acknowledging data that was never sent closes the link', async () => {
  const [node, acceptor] = await openDialler({});
  const writer = new ByteWriter();
  writeReceived(writer, { ordered: 1, bulk: 0 });
  acceptor.sendFrame(writer.take());
  await node.untilText('link', '2 down');
});

test('a link closes if the dialled peer sends packets on it', async () => {
  const [node, acceptor] = await openDialler({});
  const writer = new ByteWriter();
  writePacket(writer, opaque('request', 'backwards'));
  acceptor.sendFrame(writer.take());
  await node.untilText('link', '2 down');
  expect(node.packets()).toEqual([]);
});
