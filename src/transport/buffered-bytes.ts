import type { Readable } from 'node:stream';

/** Takes all bytes that a stream has buffered. One `read()` returns only a chunk. */
export function takeBuffered(stream: Readable): Buffer {
  const chunks: Buffer[] = [];
  for (let chunk = stream.read(); chunk !== null; chunk = stream.read()) chunks.push(chunk);
  return Buffer.concat(chunks);
}
