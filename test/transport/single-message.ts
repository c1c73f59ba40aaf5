import { ByteReader, ByteWriter } from '../../src/base/byte-codec.ts';
import { FencepostError } from '../../src/base/errors.ts';
import type { Message } from '../../src/raft/message.ts';
import { readMessage, writeMessage } from '../../src/transport/packet.ts';

/** Encodes a single message. */
export function encodeMessage(message: Message): Buffer {
  const writer = new ByteWriter();
  writeMessage(writer, message);
  return writer.take();
}

/**
 * Decodes a message that `encodeMessage` encoded.
 *
 * @throws FencepostError `DATA_DAMAGED` or `PEER_PROTOCOL`
 */
export function decodeMessage(bytes: Buffer): Message {
  const reader = new ByteReader(bytes);
  const message = readMessage(reader);
  if (!reader.done) throw new FencepostError('PEER_PROTOCOL', 'unexpected bytes after a message');
  return message;
}
