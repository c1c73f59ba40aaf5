import { beforeEach, describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import {
  decodeItems,
  type Item,
  type OpaqueKind,
  type Packet,
} from '../../src/transport/packet.ts';
import { frameHeaderBytes, PacketPieces } from '../../src/transport/peer-connection.ts';
import { SendQueue } from '../../src/transport/send-queue.ts';
import { collectGarbage } from '../harness/garbage.ts';
import { append, heartbeat, opaque } from './transport-node.ts';

/** Collects frames. While `stuck` is set, they count as waiting to be sent. */
class Sink {
  readonly frames: Buffer[] = [];
  stuck = false;
  waitingBytes = 0;

  sendFrame(frame: Buffer): void {
    this.frames.push(frame);
    if (this.stuck) this.waitingBytes += frame.length;
  }

  items(): Item[] {
    return this.frames.flatMap((frame) => decodeItems(frame.subarray(frameHeaderBytes)));
  }

  /** Returns all packets in the frames, with large ones reassembled from their pieces. */
  packets(): Packet[] {
    const pieces = new PacketPieces();
    return this.items().flatMap((item) => {
      if (item.kind === 'packet') return [item.packet];
      const whole = item.kind === 'piece' ? pieces.add(item) : undefined;
      return whole === undefined ? [] : [whole];
    });
  }
}

let sink: Sink;
let queue: SendQueue;

beforeEach(() => {
  sink = new Sink();
  queue = new SendQueue(sink);
});

/** Acknowledges all bytes in the frames, counted for each lane as the receiver does. */
function confirmAll(): void {
  const byteCounts = { ordered: 0, bulk: 0 };
  for (const item of sink.items()) {
    if (item.kind === 'piece') byteCounts[item.lane] += item.bytes.length;
    if (item.kind !== 'packet' || item.packet.kind === 'raft') continue;
    const lane = item.packet.kind === 'snapshot' ? 'bulk' : 'ordered';
    byteCounts[lane] += item.packet.body.length;
  }
  expect(queue.acknowledge(byteCounts)).toBe(true);
}

/** Acknowledges and flushes until the queue is empty. */
function drain(): void {
  let frameCount = -1;
  while (frameCount !== sink.frames.length) {
    frameCount = sink.frames.length;
    confirmAll();
    queue.flush();
  }
}

describe('a queue', () => {
  test('sends 64 small packets in one frame', () => {
    for (let partition = 0; partition < 64; partition += 1) queue.offer(heartbeat(partition, 1));
    queue.flush();
    expect(sink.frames).toHaveLength(1);
    expect(sink.packets()).toHaveLength(64);
  });

  test('sends nothing if it is empty', () => {
    queue.flush();
    expect(sink.frames).toEqual([]);
  });

  test('never exceeds the maximum frame size', () => {
    for (let at = 0; at < 40; at += 1) {
      queue.offer(append(1, at + 1, Buffer.alloc(100_000)));
      queue.offer({ kind: 'request', body: Buffer.alloc(120_000) });
      queue.offer({ kind: 'snapshot', body: Buffer.alloc(100_000) });
    }
    drain();
    expect(sink.packets()).toHaveLength(120);
    for (const { length } of sink.frames) {
      expect(length - frameHeaderBytes).toBeLessThanOrEqual(limits.peerFrameBytesMax);
    }
  });

  test('drops Raft messages while the socket is stuck', () => {
    sink.stuck = true;
    const packet = append(1, 1, Buffer.alloc(100_000));
    let count = 0;
    while (queue.offer(packet)) count += 1;
    expect(count * 100_000).toBeLessThanOrEqual(limits.peerRaftQueueBytesMax);
    expect(count * 100_000).toBeGreaterThan(limits.peerRaftQueueBytesMax / 2);
    queue.flush();
    sink.stuck = false;
    sink.waitingBytes = 0;
    expect(queue.offer(packet)).toBe(true);
  });

  test.each<readonly [OpaqueKind, number]>([
    ['request', limits.peerRequestQueueBytesMax],
    ['snapshot', limits.peerSnapshotQueueBytesMax],
  ])('accepts each %s up to its limit, and reports when half of it is free', (kind, bytesMax) => {
    const packet: Packet = { kind, body: Buffer.alloc(100_000) };
    let count = 0;
    while (queue.offer(packet)) count += 1;
    expect(count * 100_000).toBeLessThanOrEqual(bytesMax);
    expect(count * 100_000).toBeGreaterThan(bytesMax * 0.9);
    queue.flush();
    expect(queue.takeWritable()).toBe(false);
    drain();
    expect(queue.takeWritable()).toBe(true);
    expect(queue.takeWritable()).toBe(false);
    expect(sink.packets()).toHaveLength(count);
  });

  test('limits the number of empty packets as well', { tags: 'nightly' }, () => {
    let count = 0;
    while (queue.offer(opaque('request', ''))) count += 1;
    expect(count).toBeLessThan(1_000_000);
    drain();
    expect(sink.packets()).toHaveLength(count);
  });

  test('accepts an oversized packet if the queue is empty, and sends it in pieces', () => {
    const body = Buffer.alloc(limits.peerSnapshotQueueBytesMax + 1_000_000, 's');
    expect(queue.offer({ kind: 'snapshot', body })).toBe(true);
    expect(queue.offer(opaque('snapshot', 'next'))).toBe(false);
    drain();
    const [packet, ...rest] = sink.packets();
    expect(packet?.kind === 'snapshot' && packet.body.equals(body)).toBe(true);
    expect(rest).toEqual([]);
  });

  test('accepts replies while it rejects requests', () => {
    while (queue.offer({ kind: 'request', body: Buffer.alloc(1_000_000) }));
    expect(queue.offer(opaque('reply', 'for a client that waits'))).toBe(true);
  });

  test('rejects acknowledgements that decrease or exceed the sent data', () => {
    queue.offer(opaque('request', '12345'));
    expect(queue.acknowledge({ ordered: 5, bulk: 0 })).toBe(false);
    queue.flush();
    expect(queue.acknowledge({ ordered: 5, bulk: 0 })).toBe(true);
    expect(queue.acknowledge({ ordered: 4, bulk: 0 })).toBe(false);
  });

  test('lets other groups overtake large entries, but keeps the order within a group', () => {
    const packets = [
      append(1, 1, Buffer.alloc(limits.peerWindowBytes, 'l')),
      append(1, 2, Buffer.from('own')),
      append(2, 1, Buffer.from('other')),
    ];
    for (const packet of packets) queue.offer(packet);
    drain();
    const places = sink.packets().map((packet) => {
      if (packet.kind !== 'raft' || packet.message.kind !== 'append-entries') return packet.kind;
      return `${packet.partition}:${packet.message.entries[0]?.index}`;
    });
    expect(places).toEqual(['2:1', '1:1', '1:2']);
  });
});

test('few large replies wait for the window, and small ones still join them', () => {
  const accepted = [1e6, 1e6, 10].map((bytes) =>
    queue.offer({ kind: 'reply', body: Buffer.alloc(bytes) }),
  );
  expect(accepted).toEqual([true, false, true]);
});

test('a packet that was sent is forgotten, although later ones still wait', async () => {
  const [first] = [1e5, 1e6].map((bytes) => {
    const body = Buffer.alloc(bytes);
    queue.offer({ kind: 'request', body });
    return new WeakRef(body);
  });
  queue.flush();
  await new Promise((resolve) => setImmediate(resolve));
  collectGarbage();
  expect(first?.deref() === undefined).toBe(true);
});
