import type { Server, Socket } from 'node:net';
import { limits } from '../base/limits.ts';
import { takeBuffered } from './buffered-bytes.ts';

/**
 * A listening socket that stays open while the process changes the code that serves it, as when a
 * node enters its cluster. Programs take an open port for a started server, so it must not close
 * again. Connections that arrive in between wait for the next call of `serve`.
 */
export class OpenPort {
  readonly server: Server;
  #onConnection: ((socket: Socket) => void) | undefined;
  /** The waiting connections, each with the function that ends its wait. */
  readonly #held = new Map<Socket, () => void>();

  constructor(server: Server) {
    this.server = server;
    server.on('connection', (socket) => {
      if (this.#onConnection === undefined) this.#hold(socket);
      else this.#onConnection(socket);
    });
  }

  serve(onConnection: (socket: Socket) => void): void {
    this.#onConnection = onConnection;
    for (const [socket, release] of this.#held) {
      release();
      if (!socket.destroyed) onConnection(socket);
    }
  }

  pause(): void {
    this.#onConnection = undefined;
  }

  /** Resolves once all connections have closed. */
  close(): Promise<void> {
    this.serve((socket) => socket.destroy());
    return new Promise((resolve) => this.server.close(() => resolve()));
  }

  /**
   * The rule for late commands doesn't see this wait. So the connection closes before its requests
   * would be late: if its client hangs up, or the time is over.
   */
  #hold(socket: Socket): void {
    if (this.#held.size >= limits.heldConnectionCountMax) return void socket.destroy();
    let bytes = Buffer.alloc(0);
    const read = (): void => {
      bytes = Buffer.concat([bytes, takeBuffered(socket)]);
      if (bytes.length > limits.readAheadBytesMax) drop();
    };
    const drop = (): void => {
      clearTimeout(timer);
      this.#held.delete(socket);
      socket.destroy();
    };
    const timer = setTimeout(drop, limits.leaderWaitMs);
    socket.on('readable', read).on('end', drop).on('error', drop);
    this.#held.set(socket, () => {
      clearTimeout(timer);
      this.#held.delete(socket);
      socket.off('readable', read).off('end', drop).off('error', drop);
      if (bytes.length > 0) socket.unshift(bytes);
    });
  }
}
