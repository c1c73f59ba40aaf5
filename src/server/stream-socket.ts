import type { Duplex } from 'node:stream';
import type { ByteString } from '../base/byte-string.ts';
import { Connection, type ConnectionOrigin } from '../connection/connection.ts';
import type { Socket } from '../connection/replies.ts';
import type { ConnectionServices } from '../connection/services.ts';
import type { ClientEnd } from '../http/connection.ts';

/**
 * Creates the connection for a TCP, TLS or in-memory stream.
 *
 * @param onTraffic see `KeepAlive.follow`
 */
export function connectStream(
  stream: Duplex,
  origin: ConnectionOrigin,
  services: ConnectionServices,
  onTraffic: () => void = () => undefined,
): Connection {
  const connection = new Connection(new StreamSocket(stream, onTraffic), origin, services);
  stream.on('data', (chunk: Buffer) => {
    onTraffic();
    connection.read(chunk, chunk.length);
  });
  stream.on('end', () => connection.endInput());
  stream.on('drain', () => connection.drained());
  stream.on('error', () => connection.loseSocket('connection error'));
  stream.on('close', () => connection.loseSocket('closed by the client'));
  return connection;
}

/** Implements `ConnectionServices.delay`. */
export function delay(ms: number, action: () => void): () => void {
  const timer = setTimeout(action, ms);
  return () => clearTimeout(timer);
}

class StreamSocket implements Socket {
  readonly #stream: Duplex;
  readonly #onWrite: () => void;

  constructor(stream: Duplex, onWrite: () => void) {
    this.#onWrite = onWrite;
    this.#stream = stream;
  }

  get unsentBytes(): number {
    return this.#stream.writableLength;
  }

  write(text: ByteString): boolean {
    this.#onWrite();
    this.#stream.write(text, 'latin1');
    return !this.#stream.writableNeedDrain;
  }

  pause(): void {
    this.#stream.pause();
  }

  resume(): void {
    this.#stream.resume();
  }

  end(onSent: () => void): void {
    this.#stream.end(onSent);
  }

  destroy(): void {
    this.#stream.destroy();
  }
}

/** Writes to a client in this process, which reads at once, and sends few requests at a time. */
export class InternalSocket implements Socket {
  readonly unsentBytes = 0;
  #client: ClientEnd | undefined;

  constructor(client: ClientEnd) {
    this.#client = client;
  }

  write(text: ByteString): boolean {
    this.#client?.receive(text);
    return true;
  }

  pause(): void {}

  resume(): void {}

  end(onSent: () => void): void {
    queueMicrotask(onSent);
  }

  destroy(): void {
    this.#client?.close();
    // V8 frees a closed session late, and the whole HTTP request would stay with it.
    this.#client = undefined;
  }
}
