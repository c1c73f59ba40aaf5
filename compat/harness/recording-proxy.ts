import { connect, createServer, type Server, type Socket } from 'node:net';
import type { Endpoint } from '../adapters/lock-client.ts';
import { type Request, RequestReader } from './request-reader.ts';

/*
 * A proxy that records a client's requests. It forwards all data unchanged before parsing it, so a
 * request that it can't parse doesn't affect the client.
 */

export interface RecordedRequest {
  readonly phase: string;
  /** The number of the connection, starting with 1. */
  readonly connection: number;
  readonly request: Request;
}

export interface RecordingProxy {
  readonly endpoint: Endpoint;
  /** Assigns all following requests to a new phase. */
  startPhase(name: string): void;
  recorded(): readonly RecordedRequest[];
  close(): Promise<void>;
}

export async function startRecordingProxy(upstream: Endpoint): Promise<RecordingProxy> {
  const recorded: RecordedRequest[] = [];
  const sockets = new Set<Socket>();
  let phase = 'connect';
  let connections = 0;
  const server = createServer((client) => {
    connections += 1;
    const connection = connections;
    const reader = new RequestReader();
    const upstreamSocket = connect({ host: upstream.host, port: upstream.port, noDelay: true });
    client.setNoDelay(true);
    joinSockets(client, upstreamSocket, sockets);
    client.on('data', (chunk: Buffer) => {
      upstreamSocket.write(chunk);
      for (const request of reader.read(chunk)) {
        recorded.push({ phase, connection, request });
      }
    });
    upstreamSocket.on('data', (chunk) => client.write(chunk));
  });
  const port = await listen(server);
  return {
    endpoint: { host: '127.0.0.1', port },
    startPhase: (name) => {
      phase = name;
    },
    recorded: () => recorded,
    close: () => closeAll(server, sockets),
  };
}

/** If one side closes its connection, closes the other one too. */
function joinSockets(client: Socket, upstreamSocket: Socket, sockets: Set<Socket>): void {
  for (const [one, other] of [
    [client, upstreamSocket],
    [upstreamSocket, client],
  ] as const) {
    sockets.add(one);
    one.on('end', () => other.end());
    one.on('error', () => other.destroy());
    one.on('close', () => {
      sockets.delete(one);
      other.destroy();
    });
  }
}

function listen(server: Server): Promise<number> {
  return new Promise((resolve, reject) => {
    server.once('error', reject);
    server.listen({ host: '127.0.0.1', port: 0 }, () => {
      const address = server.address();
      if (address === null || typeof address === 'string') {
        reject(new Error('the proxy has no port'));
        return;
      }
      resolve(address.port);
    });
  });
}

function closeAll(server: Server, sockets: ReadonlySet<Socket>): Promise<void> {
  return new Promise((resolve) => {
    server.close(() => resolve());
    for (const socket of sockets) {
      socket.destroy();
    }
  });
}
