import type { Socket } from 'node:net';
import type { Logger } from 'pino';
import { isLoopbackAddress } from '../base/address.ts';
import { FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { LineLimiter } from '../base/line-limiter.ts';
import type { Config } from '../config/config.ts';
import type { HttpServer } from '../http/http-server.ts';
import type { Backend } from '../http/types.ts';
import { encodeReply, error } from '../resp/reply.ts';
import type { Turn } from '../scheduler/turn.ts';
import type { InfoSources } from '../telemetry/info.ts';
import { fencepostVersion } from '../telemetry/version.ts';
import {
  type Certificates,
  TlsAcceptor,
  type TlsAcceptorOptions,
} from '../transport/tls-acceptor.ts';
import type { PortBudget } from './connection-budget.ts';
import type { KeepAlive } from './keep-alive.ts';
import { addressOf, closed, type Listener, listenAll, textOf } from './listener.ts';
import { clientCertificatesOf } from './tls.ts';

interface OpenOptions {
  readonly config: Config;
  readonly log: Logger;
  readonly certificates: Certificates | undefined;
  /** Counts the connections of this port. */
  readonly budget: PortBudget;
  readonly keepAlive: KeepAlive;
}

interface PortParts {
  readonly servers: readonly HttpServer[];
  /** Empty without TLS. */
  readonly handshakes: readonly TlsAcceptor[];
  readonly announce: () => void;
}

/** The parts of a node that serve HTTP requests. */
interface Services {
  readonly listener: Listener;
  readonly turn: Turn;
  /** See `Router.isSettling`. */
  readonly isSettling: () => boolean;
  readonly sources: InfoSources;
  /** Returns why the node isn't ready, by check; '' if the check passed. */
  readonly checks: Backend['checks'];
  readonly stopChecks?: Backend['checks'];
}

/**
 * The HTTP port. It opens before the node starts, so that `/livez` responds during a long recovery.
 */
export class HttpPort {
  readonly #servers: readonly HttpServer[];
  readonly #handshakes: readonly TlsAcceptor[];
  #backend = unavailable('the server is starting');
  /** Logs the address, or why the port is closed. A failed start logs only the failure. */
  #announce: (() => void) | undefined;

  /**
   * Opens the port, unless it is turned off. Only then are the HTTP modules loaded. If the default
   * port is in use, the server continues without it.
   *
   * @throws FencepostError if the port that the operator chose can't be used
   */
  static async open(options: OpenOptions): Promise<HttpPort | undefined> {
    const { config, log, certificates, budget } = options;
    const asked = config.number('http-port');
    if (asked === 0) return undefined;
    const [{ createApp }, { HttpServer }] = await Promise.all([
      import('../http/app.ts'),
      import('../http/http-server.ts'),
      import('../telemetry/metrics.ts'),
    ]);
    const app = createApp({
      version: fencepostVersion,
      backend: () => port.#backend,
      keepConnections: (count) => budget.keep(count),
      onBug: (failure) => log.error(failure, `an HTTP request failed: ${failure.message}`),
    });
    // With `--tls-cluster` alone, the certificate is only for other nodes.
    const usesTls = certificates !== undefined && config.number('tls-port') !== 0;
    const tls = usesTls ? tlsOptions(config, log, certificates) : undefined;
    const handshakes: TlsAcceptor[] = [];
    const address = asked === -1 ? defaultAddress(config) : { hosts: config.hosts, port: asked };
    const created: HttpServer[] = [];
    budget.closeSpare = () =>
      handshakes.some((each) => each.endOldest(limits.loginMs)) ||
      created.some((server) => server.closeIdlest()) ||
      handshakes.some((each) => each.endOldest(0));
    let port: HttpPort;
    try {
      const servers = await listenAll(address, () => {
        const server = new HttpServer(app);
        if (tls !== undefined) handshakes.push(requireTls(server, tls));
        created.push(server);
        limitConnections(server, options);
        return server;
      });
      const addresses = servers.map(addressOf);
      config.resolve('http-port', addresses[0]?.port ?? 0);
      const scheme = tls === undefined ? 'http' : 'https';
      const urls = addresses.map(({ host, port }) => `${scheme}://${textOf(host, port)}`);
      const announce = () => log.info(`HTTP port open at ${urls.join(', ')}`);
      port = new HttpPort({ servers, handshakes, announce });
    } catch (failure) {
      if (asked !== -1 || !(failure instanceof FencepostError)) throw failure;
      const advice = 'choose a free port with --http-port, or turn it off with --http-port 0';
      const message = `continuing without HTTP: ${failure.message}; ${advice}`;
      port = new HttpPort({ servers: [], handshakes, announce: () => log.warn(message) });
    }
    return port;
  }

  private constructor({ servers, handshakes, announce }: PortParts) {
    this.#servers = servers;
    this.#handshakes = handshakes;
    this.#announce = announce;
  }

  /** Runs the commands of all further requests as a client of `listener`. */
  serve({ listener, turn, isSettling, sources, checks, stopChecks }: Services): void {
    // A request reaches the router several turns after it was read, and would look new there.
    const acceptedMs = new WeakMap<Socket, number>();
    const earliestMs = new WeakMap<Socket, number>();
    for (const server of this.#servers) {
      server.on('connection', (socket) => {
        turn.noteAdmission();
        acceptedMs.set(socket, turn.nowMs);
        if (isSettling()) turn.horizon.sockets.hasAccepted = true;
      });
      server.schedule = (work, socket) => {
        const sinceMs = acceptedMs.get(socket) ?? Number.POSITIVE_INFINITY;
        const isNew = !earliestMs.has(socket);
        earliestMs.set(socket, turn.horizon.arrivalMsOn(sinceMs));
        turn.http.offer({ isQueued: false, isNew, work });
      };
    }
    for (const handshakes of this.#handshakes) handshakes.onNext = () => turn.noteAdmission();
    this.#backend = {
      connect: (client, socket) => listener.connect(client, socket, () => earliestMs.get(socket)),
      isOpen: () => listener.isOpen,
      clockCorrectionMs: () => sources.cluster().clockCorrectionMs?.() ?? 0,
      onBusy: ({ remoteAddress = '', remotePort }, request) =>
        listener.observer.httpBusy({ ...request, client: textOf(remoteAddress, remotePort) }),
      checks,
      stopChecks,
      // `open` has already loaded the module.
      metrics: async () => (await import('../telemetry/metrics.ts')).metricsText(sources),
    };
    this.#announce?.();
    this.#announce = undefined;
  }

  closeConnections(): void {
    for (const server of this.#servers) server.closeAllConnections();
  }

  /**
   * Stops accepting connections. Requests in progress end when the listener of the client port
   * closes their sessions.
   *
   * @param graceMs how long to wait before closing the remaining connections
   */
  async stop(graceMs: number): Promise<void> {
    this.#backend = unavailable('the server is stopping');
    const serversClosed = this.#servers.map(closed);
    for (const handshakes of this.#handshakes) handshakes.close();
    const sweep = setInterval(() => {
      for (const server of this.#servers) server.closeIdleConnections();
    }, sweepMs);
    const deadline = setTimeout(() => this.closeConnections(), graceMs);
    await Promise.all(serversClosed);
    clearInterval(sweep);
    clearTimeout(deadline);
  }
}

/**
 * Clients without a certificate can check the health of the server. `Listener` refuses their other
 * requests if `tls-auth-clients` requires one.
 */
function tlsOptions(
  config: Config,
  log: Logger,
  certificates: Certificates,
): Omit<TlsAcceptorOptions, 'onAccepted'> {
  const limiter = new LineLimiter(() => performance.now());
  return {
    certificates,
    clientCertificates: clientCertificatesOf(config) === 'none' ? 'none' : 'optional',
    onFailed: (client, reason) => {
      const message = `TLS handshake on the HTTP port failed: ${reason}`;
      const suppressed = limiter.admit(client, message);
      if (suppressed !== undefined) log.warn({ client, suppressed }, message);
    },
  };
}

/** Makes an HTTP server accept only TLS. */
function requireTls(server: HttpServer, tls: Omit<TlsAcceptorOptions, 'onAccepted'>): TlsAcceptor {
  const listeners = server.listeners('connection');
  const handshakes = new TlsAcceptor({
    ...tls,
    onAccepted: (socket) => {
      for (const listener of listeners) Reflect.apply(listener, server, [socket]);
    },
  });
  server.removeAllListeners('connection');
  server.on('connection', (socket) => {
    if (handshakes.size >= limits.tlsHandshakeCountMax) handshakes.endOldest(0);
    handshakes.add(socket);
  });
  return handshakes;
}

/**
 * Makes an HTTP server stay within its budget of open files. A new connection replaces an idle
 * one, of which `Admission` always leaves some.
 */
function limitConnections(server: HttpServer, { budget, keepAlive }: OpenOptions): void {
  const listeners = server.listeners('connection');
  server.removeAllListeners('connection');
  server.on('connection', (socket) => {
    if (!budget.makeRoom() && !budget.evict()) return void socket.destroy();
    budget.add(socket);
    // Otherwise, a waiter whose machine is gone would stay in the queue.
    keepAlive.add(socket);
    for (const listener of listeners) Reflect.apply(listener, server, [socket]);
  });
}

/** How often to close the connections that have become idle during a stop. */
const sweepMs = 20;

/** The default port is only for clients on this machine. */
function defaultAddress(config: Config) {
  const hosts = config.hosts.filter(isLoopbackAddress);
  const port = (config.number('port') || config.number('tls-port')) + defaultDistance;
  const isValid = port > defaultDistance && port <= portMax;
  return { hosts: hosts.length > 0 ? hosts : ['127.0.0.1'], port: isValid ? port : 0 };
}

const defaultDistance = 1000;
const portMax = 65_535;

function unavailable(reason: string): Backend {
  return {
    connect: (client) => void client.receive(encodeReply(error(`TRYAGAIN ${reason}`), 2)),
    isOpen: () => false,
    checks: () => ({ server: reason }),
    metrics: async () => '',
  };
}
