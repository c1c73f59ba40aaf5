import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { ByteWriter } from '../../src/base/byte-codec.ts';
import { FencepostError } from '../../src/base/errors.ts';
import { indexOf, termOf } from '../../src/raft/types.ts';
import { decodeItems, writePacket } from '../../src/transport/packet.ts';
import { anyMessage, anyPacket, runs } from './message-arbitrary.ts';
import { decodeMessage, encodeMessage } from './single-message.ts';

test('encoding and decoding a message returns the same message', async () => {
  await fc.assert(
    fc.property(anyMessage, (message) => {
      expect(decodeMessage(encodeMessage(message))).toEqual(message);
    }),
    runs,
  );
});

test('a heartbeat ends with the flag that nodes with protocol version 4 read', () => {
  const place = { commitIndex: indexOf(5), readId: 3 };
  const bytes = encodeMessage({ kind: 'heartbeat', term: termOf(2), ...place });
  expect([...bytes].slice(1)).toEqual([2, 5, 3, 0]);
});

test('a message with missing or extra bytes is invalid', async () => {
  await fc.assert(
    fc.property(anyMessage, fc.nat(), (message, at) => {
      const bytes = encodeMessage(message);
      expect(() => decodeMessage(bytes.subarray(0, at % bytes.length))).toThrow(FencepostError);
      expect(() => decodeMessage(Buffer.concat([bytes, Buffer.of(0)]))).toThrow(FencepostError);
    }),
    runs,
  );
});

test('a message with changed bytes is decoded or rejected, without other errors', async () => {
  await fc.assert(
    fc.property(anyMessage, fc.nat(), fc.nat({ max: 255 }), (message, at, byte) => {
      const bytes = encodeMessage(message);
      bytes[at % bytes.length] = byte;
      const decoded = decodedOrNone(() => decodeMessage(bytes));
      if (decoded !== undefined) expect(decodeMessage(encodeMessage(decoded))).toEqual(decoded);
    }),
    runs,
  );
});

test('a message does not share memory with the received data', async () => {
  await fc.assert(
    fc.property(anyMessage, (message) => {
      const bytes = encodeMessage(message);
      const decoded = decodeMessage(bytes);
      bytes.fill(0xff);
      expect(decoded).toEqual(message);
    }),
    runs,
  );
});

test('the packets in a frame are decoded in order', async () => {
  await fc.assert(
    fc.property(fc.array(anyPacket, { maxLength: 10 }), (packets) => {
      const writer = new ByteWriter(64);
      for (const packet of packets) writePacket(writer, packet);
      const items = decodeItems(writer.take());
      expect(items).toEqual(packets.map((packet) => ({ kind: 'packet', packet })));
    }),
    runs,
  );
});

test('random bytes are decoded or rejected, without other errors', async () => {
  const body = fc.uint8Array({ maxLength: 80 }).map((bytes) => Buffer.from(bytes));
  const likely = body.map((bytes) => {
    // Start with a valid item code, which random bytes rarely do.
    if (bytes.length > 0) bytes[0] = 1 + ((bytes[0] ?? 0) % 7);
    return bytes;
  });
  await fc.assert(
    fc.property(fc.oneof(body, likely), (bytes) => {
      decodedOrNone(() => decodeItems(bytes));
    }),
    runs,
  );
});

/** Returns undefined if the data is rejected. Any other exception fails the test. */
function decodedOrNone<Value>(decode: () => Value): Value | undefined {
  try {
    return decode();
  } catch (failure) {
    if (failure instanceof FencepostError) return undefined;
    throw failure;
  }
}
