import {
  type IncomingMessage,
  type RequestListener,
  Server,
  type ServerResponse,
  STATUS_CODES,
} from 'node:http';
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { getRequestListener } from '@hono/node-server';
import { limits } from '../base/limits.ts';
import { setReadDeadline } from '../dial/read-deadline.ts';
import { isAdmitted } from './admission.ts';
import type { App } from './types.ts';

/**
 * An HTTP server that accepts a new connection even if it has too many, so that health checks
 * always get a response. It closes the connection that has been idle the longest. The app limits
 * the requests in progress, so there is always an idle connection.
 */
export class HttpServer extends Server {
  /** Decides when a request starts. A node replaces it, because consensus needs the thread. */
  schedule = (start: () => void, _socket: Socket): void => start();
  /**
   * The latest responses on each connection. The least recently used connection comes first. Each
   * keeps its array, because V8 frees the former values of a busy map only in a full collection.
   */
  readonly #responses = new Map<Duplex, ServerResponse[]>();
  readonly #handle: RequestListener;

  constructor(app: App) {
    super({
      // After a pause, this timeout would close a connection before its release has been read.
      keepAliveTimeout: 0,
      headersTimeout: limits.httpHeadersMs,
      maxHeaderSize: limits.httpHeaderBytesMax,
      requestTimeout: limits.httpRequestMs,
      connectionsCheckingInterval: limits.httpHeadersMs / 2,
    });
    // HAProxy's health checks use HTTP/1.0, which needs no `Host`. Browsers always send one.
    this.#handle = getRequestListener(app.fetch, { hostname: 'localhost' });
    this.on('connection', (socket) => this.#add(socket));
    this.on('request', (request, response) => this.#receive(request, response));
    this.on('clientError', (failure, socket) => this.#refuse(failure, socket));
  }

  /** Also closes connections without a request, which browsers open in advance. */
  override closeIdleConnections(): void {
    super.closeIdleConnections();
    for (const [socket, responses] of this.#responses) {
      if (responses.length === 0) socket.destroy();
    }
  }

  #add(socket: Socket): void {
    if (this.#responses.size >= limits.httpConnectionCountMax && !this.closeIdlest()) {
      return void socket.destroy();
    }
    this.#responses.set(socket, []);
    socket.once('close', () => this.#responses.delete(socket));
    refuseBursts(socket);
  }

  /** Closes the connection that has been idle the longest. Returns false if none is idle. */
  closeIdlest(): boolean {
    for (const [socket, responses] of this.#responses) {
      // A client that sends its request slowly, waits for the reply to a wrong password, or doesn't
      // read the response counts as idle.
      if (socket.destroyed || responses.some(({ req }) => isAdmitted(req))) continue;
      this.#responses.delete(socket);
      socket.destroy();
      return true;
    }
    return false;
  }

  /**
   * Closes a connection that sends several requests before it has the response to the first one.
   * Without a limit, such requests could use all memory, and no usual client sends them.
   *
   * Two are allowed, because a client can receive the whole body of a file and send the next
   * request before the response has ended here.
   */
  #receive(request: IncomingMessage, response: ServerResponse): void {
    const { socket } = request;
    const current = this.#responses.get(socket) ?? [];
    if (current[1]?.writableEnded) current.pop();
    if (current[0]?.writableEnded) current.shift();
    if (current.length === 2) return void socket.destroy();
    this.#responses.delete(socket);
    this.#responses.set(socket, current);
    current.push(response);
    // Hono's adapter accepts only the shortest form of an IPv6 address.
    const { host } = request.headers;
    if (host?.startsWith('[')) request.headers.host = URL.parse(`http://${host}`)?.host ?? host;
    if (/[%\\]/.test(request.url ?? ''))
      request.url = request.url?.replace(lockPath, acceptableName);
    // A release also runs after its client has left. A closed socket keeps the addresses once read.
    const isRelease = request.method === 'DELETE' && socket.remoteAddress !== undefined;
    this.schedule(() => {
      // The app wouldn't notice that the client has disconnected while the request was queued.
      if (!socket.destroyed || isRelease) this.#handle(request, response);
    }, socket);
  }

  /** Answers a bad request as Node.js does, unless it has only timed out because of a pause. */
  #refuse({ code = '' }: NodeJS.ErrnoException, socket: Duplex): void {
    const status = statusByCode[code] ?? 400;
    const findLatest = (): ServerResponse | undefined => this.#responses.get(socket)?.at(-1);
    const close = (): void => {
      const latest = findLatest();
      const isResponding = latest?.headersSent === true && !latest.writableFinished;
      if (socket.writable && !isResponding) {
        socket.write(`HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\n\r\n`);
      }
      socket.destroy();
    };
    if (status !== 408) return close();
    const earlier = findLatest()?.req.complete === true ? findLatest() : undefined;
    setReadDeadline(0, () => {
      const latest = findLatest();
      if (latest === earlier || latest?.req.complete !== true) close();
    });
  }
}

const statusByCode: Readonly<Record<string, number>> = {
  ERR_HTTP_REQUEST_TIMEOUT: 408,
  HPE_CHUNK_EXTENSIONS_OVERFLOW: 413,
  HPE_HEADER_OVERFLOW: 431,
};

const lockPath = /^\/v1\/locks\/[^/?#]+/;

/** Hono's adapter refuses a backslash and `%2E` in a path, so they get their other spellings. */
function acceptableName(path: string): string {
  return path.replace(/%2e/gi, '.').replaceAll('\\', '%5C');
}

/**
 * Closes a connection that sends many requests at once. Node.js parses everything that it has read
 * in one go, and 64 KiB of short requests would block the event loop for tens of milliseconds.
 */
function refuseBursts(socket: Socket): void {
  // Runs before the parser, which rejects the zeros.
  socket.prependListener('data', (chunk: Buffer) => {
    let end = -1;
    for (let count = 0; count <= requestsPerChunkMax; count += 1) {
      end = chunk.indexOf(headersEnd, end + 1);
      if (end === -1) return;
    }
    chunk.fill(0);
  });
}

const headersEnd = Buffer.from('\r\n\r\n');

/** One would be enough, but the body of a request can contain empty lines too. */
const requestsPerChunkMax = 4;
