import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';
import { addressOf } from '../../src/server/listener.ts';
import { RequestReader } from '../harness/request-reader.ts';

export interface Delay {
  readonly key: string;
  /** Selects the first or a later request that names the key, starting with 1. */
  readonly nth: number;
  readonly part: 'request' | 'reply';
}

/** A proxy that holds back one request or its reply, and all later data in that direction. */
export class DelayingProxy {
  readonly #server = createServer((client) => this.#accept(client));
  readonly #sockets = new Set<Socket>();
  readonly #serverPort: number;
  #delay: Delay | undefined;
  #matchCount = 0;
  /** The socket whose writes are held back. */
  #corked: Socket | undefined;

  private constructor(serverPort: number) {
    this.#serverPort = serverPort;
  }

  static async start(serverPort: number): Promise<DelayingProxy> {
    const proxy = new DelayingProxy(serverPort);
    await once(proxy.#server.listen(0, '127.0.0.1'), 'listening');
    return proxy;
  }

  get port(): number {
    return addressOf(this.#server).port;
  }

  get isHoldingData(): boolean {
    return (this.#corked?.writableLength ?? 0) > 0;
  }

  delay(delay: Delay): void {
    this.#delay = delay;
    this.#matchCount = 0;
  }

  resume(): void {
    this.#corked?.uncork();
    this.#corked = undefined;
    this.#delay = undefined;
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  #accept(client: Socket): void {
    const server = connect(this.#serverPort, '127.0.0.1');
    const reader = new RequestReader();
    client.on('data', (chunk: Buffer) => {
      for (const request of reader.read(chunk)) {
        const delay = this.#delay;
        if (delay === undefined || !request.map(String).includes(delay.key)) continue;
        this.#matchCount += 1;
        if (this.#matchCount !== delay.nth) continue;
        this.#corked = delay.part === 'request' ? server : client;
        this.#corked.cork();
      }
      server.write(chunk);
    });
    server.on('data', (chunk) => client.write(chunk));
    for (const socket of [client, server]) {
      this.#sockets.add(socket);
      socket.on('error', () => undefined);
      socket.on('close', () => {
        client.destroy();
        server.destroy();
      });
    }
  }
}
