import { createHash, randomBytes, randomInt } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import type { Logger } from 'pino';
import type { ByteString } from '../base/byte-string.ts';
import type { FencepostError } from '../base/errors.ts';
import { decodeText } from '../base/lossless-text.ts';
import { TimeLimit } from '../base/meter.ts';
import { protocolVersions } from '../base/versions.ts';
import type { WaitingNode } from '../cluster/bootstrap.ts';
import { isStalled } from '../cluster/health-report.ts';
import { type Command, createCommandTable } from '../commands/command.ts';
import type { ServerPort } from '../commands/context.ts';
import {
  type AdminRequest,
  type ClusterGroup,
  type ClusterNode,
  type ClusterView,
  slotRangeOf,
} from '../commands/server/cluster-view.ts';
import { statusReply } from '../commands/server/fencepost.ts';
import type { RedisMode } from '../commands/server/presentation.ts';
import { allCommands } from '../commands/table.ts';
import type { Users } from '../commands/users/users.ts';
import { type Config, clusterSettings } from '../config/config.ts';
import { findMatcher } from '../config/key-patterns.ts';
import type { ReadFile } from '../config/secret-files.ts';
import {
  type ConnectionLimits,
  type ConnectionServices,
  connectionLimits,
} from '../connection/connection.ts';
import { Dispatcher } from '../connection/dispatch.ts';
import { SessionRegistry } from '../connection/session-registry.ts';
import { Subscriptions } from '../connection/subscriptions.ts';
import { FailedLogins, UnauthenticatedSessions } from '../connection/unauthenticated.ts';
import { LoopClock, threadCpuMs, WallClock } from '../node/clock.ts';
import { FolderWatch } from '../node/folder-watch.ts';
import { createTurnLoop, type Node, startNode } from '../node/node.ts';
import { emptyStatus, type NodeStatus, type PartitionStatus } from '../node/status.ts';
import { Outcome } from '../partition/outcome.ts';
import { type ErrorReply, error, type Reply } from '../resp/reply.ts';
import type { RouterPort } from '../routing/router.ts';
import { RunTimes } from '../scheduler/run-times.ts';
import type { WorkQueue } from '../scheduler/work-queue.ts';
import { AuditLog } from '../telemetry/audit-log.ts';
import { type InfoSources, infoText, Statistics, sampleMs } from '../telemetry/info.ts';
import { levelOfRedis } from '../telemetry/logging.ts';
import { ProcessObserver } from '../telemetry/process-observer.ts';
import { Slowlog } from '../telemetry/slowlog.ts';
import { type Clients, checkMs, Discovery } from './discovery.ts';
import { HttpPort } from './http-port.ts';
import { KeepAlive } from './keep-alive.ts';
import {
  type ListenAddress,
  Listener,
  type ListenerPorts,
  type ListenerSettings,
} from './listener.ts';
import { Monitors } from './monitors.ts';
import { nodeSettingsOf } from './node-settings.ts';
import { OpenFiles } from './open-files.ts';
import { PeerLossAnnouncer } from './peer-loss.ts';
import { readinessOf } from './readiness.ts';
import { findSentinelPorts, sentinelPortOptions } from './sentinel-port.ts';
import { delay } from './stream-socket.ts';
import { type CertificateFiles, clientCertificatesOf, openCertificates, peerTls } from './tls.ts';
import { Tracking } from './tracking.ts';
import { createUsers, followUsers } from './users.ts';

interface ServerOptions {
  readonly config: Config;
  readonly log: Logger;
  readonly sessions: ServerPort['sessions'];
  readonly subscriptions: ServerPort['subscriptions'];
  readonly certificates?: CertificateFiles | undefined;
  readonly openFiles?: OpenFiles;
  /** Returns `Turn.deliveries`. */
  readonly deliveries: () => WorkQueue;
  /** Returns the node. Called only when commands run, because the node starts after `Server`. */
  readonly node: () => Pick<Node, 'status' | 'view' | 'administer'> & {
    readonly backups?: Node['backups'];
  };
  /** Called by SHUTDOWN to request a graceful stop. */
  readonly onShutdown: () => void;
}

/** The process-wide state and services that commands use. */
export class Server implements ServerPort {
  readonly statistics = new Statistics();
  readonly timeLimit: TimeLimit;
  readonly slowlog: Slowlog;
  readonly observer: ProcessObserver;
  readonly sessions: ServerPort['sessions'];
  readonly subscriptions: ServerPort['subscriptions'];
  readonly tracking: Tracking;
  readonly config: ServerPort['config'];
  readonly redisVersion: ByteString;
  readonly clusterEnabled: string;
  readonly users: Users;
  readonly discovery: Discovery;
  isEphemeral = false;
  uniqueOwners: ServerPort['uniqueOwners'];
  /** What INFO and `/metrics` read. */
  readonly infoSources: InfoSources;
  readonly #node: ServerOptions['node'];
  readonly #singleNode: ClusterView;
  readonly #clock = new WallClock();
  readonly #onShutdown: () => void;

  constructor(options: ServerOptions) {
    const { config, log, sessions, subscriptions, deliveries, node } = options;
    const status = (): NodeStatus => node().status();
    this.#node = node;
    this.#singleNode = singleNodeView(status);
    this.sessions = sessions;
    this.subscriptions = subscriptions;
    this.tracking = new Tracking({
      sessions,
      deliveries,
      processId: randomBytes(9).toString('base64url'),
    });
    this.redisVersion = config.text('redis-version');
    this.clusterEnabled = config.text('cluster-enabled');
    config.onChange('durability', () => {
      this.isEphemeral = config.text('durability') === 'ephemeral';
    });
    config.onChange('unique-owners', () => {
      this.uniqueOwners = findMatcher(config.text('unique-owners'));
    });
    this.users = createUsers(config);
    const monotonicMs = (): number => performance.now();
    this.discovery = new Discovery({ config, log, view: () => this.cluster, monotonicMs });
    this.config = {
      match: (patterns, meter) => config.match(patterns, meter),
      set: (pairs) =>
        this.#refusePassword(pairs) ??
        options.openFiles?.refuse(pairs) ??
        options.certificates?.reloadFor(pairs) ??
        config.set(pairs),
      rewrite: () => config.rewrite(),
      resetStatistics: () => this.statistics.reset(status().keyCounts),
    };
    this.timeLimit = new TimeLimit({
      nowMs: () => performance.now(),
      cpuMs: threadCpuMs,
      limitMs: () => config.number('command-time-limit'),
    });
    // Cached, because it is compared after every command.
    let slowerThanMicros = 0;
    config.onChange('slowlog-log-slower-than', () => {
      slowerThanMicros = config.number('slowlog-log-slower-than');
    });
    this.slowlog = new Slowlog({
      slowerThanMicros: () => slowerThanMicros,
      lengthMax: () => config.number('slowlog-max-len'),
      wallMicros: () => this.wallMicros(),
    });
    config.onChange('slowlog-max-len', () => this.slowlog.trim());
    this.observer = new ProcessObserver({
      statistics: this.statistics,
      slowlog: this.slowlog,
      log,
      monitors: new Monitors({ wallMicros: () => this.wallMicros(), deliveries }),
    });
    config.onChange('loglevel', () => {
      log.level = config.text('loglevel');
    });
    const startedAtMs = performance.now();
    this.infoSources = {
      config,
      statistics: this.statistics,
      sessions,
      subscriptions,
      tracking: this.tracking,
      status,
      cluster: () => this.cluster,
      certificates: options.certificates,
      wallMicros: () => this.wallMicros(),
      uptimeSeconds: () => (performance.now() - startedAtMs) / 1000,
      runId: randomBytes(20).toString('hex'),
    };
    this.#onShutdown = options.onShutdown;
  }

  get cluster(): ClusterView {
    return this.#node().view ?? this.#singleNode;
  }

  administer(request: AdminRequest, done: (reply: Reply) => void): void {
    const { administer, backups } = this.#node();
    if (request.kind === 'status') done(statusReply(this.cluster, request));
    else if (request.kind === 'backup' && backups !== undefined)
      void backups.handle(request, this.sessions).then(done);
    else if (administer === undefined) done(NOT_IN_CLUSTER);
    else administer(request, done);
  }

  wallMicros(): number {
    return this.#clock.micros();
  }

  sha1Hex(bytes: ByteString): ByteString {
    return createHash('sha1').update(bytes, 'latin1').digest('hex');
  }

  randomSeed(): number {
    return randomInt(2 ** 48 - 1);
  }

  log(level: number, message: ByteString): void {
    this.observer.scriptLogged(levelOfRedis(level), decodeText(message));
  }

  info(sections: readonly ByteString[], mode: RedisMode = 'standalone'): ByteString {
    return infoText(this.infoSources, sections, mode);
  }

  shutdown(): void {
    this.#onShutdown();
  }

  #refusePassword(pairs: readonly (readonly [ByteString, ByteString])[]): ErrorReply | undefined {
    const isSet = pairs.some(([name]) => /^requirepass$/i.test(name));
    return isSet && this.users.ignoresRequired ? HAS_OWN_PASSWORD : undefined;
  }
}

const HAS_OWN_PASSWORD = error(
  "ERR CONFIG SET failed (possibly related to argument 'requirepass') - the user 'default' has " +
    'its own passwords on all nodes; change them with ACL SETUSER default',
);

interface StartOptions {
  readonly config: Config;
  readonly log: Logger;
  readonly readFile: ReadFile;
  /** Whether an empty node asks for a new cluster without waiting for `cluster init`. */
  readonly createsCluster?: boolean;
  /** Called by SHUTDOWN. The caller should then call `stop`. */
  readonly onShutdown: () => void;
  /**
   * Called when the disk has failed or the data folder is lost. All waiting clients have received
   * an error, and the process must exit.
   */
  readonly onFailure: (failure: FencepostError) => void;
}

export interface RunningServer {
  readonly addresses: readonly ListenAddress[];
  /** The ID of this node; undefined if it isn't part of a cluster. */
  readonly nodeId: number | undefined;
  /** Number of leases recovered at startup. */
  readonly leaseCount: number;
  /** Returns whether all checks of `/readyz` pass. */
  isReady(): boolean;
  /** Stops accepting requests, sends all pending replies, and closes everything. */
  stop(): Promise<void>;
}

/**
 * Starts a server. Opens the data folder first and the port last, so that clients never connect to
 * a server that isn't ready. A new data folder is created only if the port is free.
 *
 * @throws FencepostError if the data folder or an address can't be used
 */
export async function startServer(options: StartOptions): Promise<RunningServer> {
  const { config, log } = options;
  const openFiles = new OpenFiles({ config, log });
  const keepAlive = new KeepAlive({ seconds: () => config.number('tcp-keepalive'), log });
  const certificates = openCertificates(config, log);
  let http: HttpPort | undefined;
  try {
    http = await HttpPort.open({ config, log, certificates, keepAlive, share: openFiles.http });
    return await start({ ...options, http, certificates, openFiles, keepAlive });
  } catch (failure) {
    certificates?.stop();
    await http?.stop(0);
    throw failure;
  }
}

/** The options, and what is open before the node starts. */
interface Opened extends StartOptions {
  readonly http: HttpPort | undefined;
  readonly certificates: CertificateFiles | undefined;
  readonly openFiles: OpenFiles;
  readonly keepAlive: KeepAlive;
}

async function start(options: Opened): Promise<RunningServer> {
  const { config, log, http, certificates, openFiles } = options;
  const registry = new SessionRegistry();
  const deliveries = (): WorkQueue => node.turn.deliveries;
  const onDropped = (): void => server.observer.messageDropped();
  const subscriptions = new Subscriptions({ deliveries, onDropped });
  const commands = createCommandTable(allCommands);
  const server = new Server({
    config,
    log,
    sessions: registry,
    subscriptions,
    certificates,
    openFiles,
    deliveries,
    node: () => node,
    onShutdown: options.onShutdown,
  });
  const { statistics } = server;
  const auditFile = config.text('audit-file');
  const audit = auditFile === '' ? undefined : new AuditLog({ file: auditFile, log, statistics });
  const node: Node = await startNode({
    ...nodeSettingsOf(config),
    connectionBytes: () => registry.heldBytes,
    commands,
    server,
    cluster: clusterSettings(config, options.readFile, peerTls(config, certificates)),
    checkAddresses: () => checkPorts(config, certificates),
    serveUntilJoined: (waiting) => serveUntilJoined(waiting, options),
    log: (message, details, level = 'info') => log[level](details, message),
    onPublish: (channel, message, scope) => subscriptions.deliver(channel, message, scope),
    invalidations: server.tracking,
    onMetaChange: (committed) => server.users.follow(committed),
    onLockEvent: audit && ((key, event) => audit.add(key, event)),
    onFailure: options.onFailure,
  });
  const leaseCount = node.status().databases.reduce((count, { keyCount }) => count + keyCount, 0);
  const { router, turn } = node;
  const services = servicesOf(config, {
    router,
    turn,
    registry,
    subscriptions,
    server,
    commands,
    wallMs: () => node.wallMs,
  });
  const listeners = await listen(node, options, services);
  const checks = readinessOf(node, server.infoSources.cluster);
  http?.serve({ listener: listeners.main, queue: turn.http, sources: server.infoSources, checks });
  const folder = config.text('dir');
  const folderWatch = new FolderWatch({ folder, onLost: (failure) => node.fail(failure) });
  const sampler = setInterval(() => server.observer.sample(performance.now()), sampleMs);
  return {
    addresses: listeners.main.addresses,
    nodeId: node.view?.self,
    leaseCount,
    isReady: () => Object.values(checks()).every((problem) => problem === ''),
    stop: async () => {
      clearInterval(sampler);
      folderWatch.stop();
      certificates?.stop();
      await Promise.all([http?.stop(stopGraceMs), listeners.stop()]);
      await node.stop();
      await audit?.flush();
    },
  };
}

/**
 * Commands that need no data, so that clients can log in, monitors can check the process, and
 * operators can create the cluster.
 */
const commandsWithoutData: ReadonlySet<string> = new Set([
  'auth',
  'client',
  'command',
  'config',
  'fencepost',
  'hello',
  'info',
  'ping',
  'quit',
  'reset',
  'select',
  'shutdown',
]);

/** The server of a node that has no cluster yet. Operators can only ask it to create one. */
class WaitingServer extends Server {
  readonly #waiting: WaitingNode;

  constructor(waiting: WaitingNode, options: Omit<ServerOptions, 'node'>) {
    const node = { status: () => emptyStatus, view: undefined, administer: undefined };
    super({ ...options, node: () => node });
    this.#waiting = waiting;
    // The cluster may have users that this node doesn't know yet.
    this.users.isCurrent = false;
  }

  override administer(request: AdminRequest, done: (reply: Reply) => void): void {
    if (request.kind !== 'init') return done(noClusterReply(this.#waiting));
    this.#waiting.requestCluster(request.tokensAbove);
    done(error(`TRYAGAIN ${this.#waiting.reasonToWait()}; ${this.#waiting.advice}`));
  }
}

function noClusterReply(waiting: WaitingNode): Reply {
  return error(`CLUSTERDOWN ${waiting.reasonToWait()}; ${waiting.advice}`);
}

/**
 * Serves clients while the node has no cluster yet. Every command that needs data fails.
 *
 * @returns a function that closes the port and all connections
 * @throws FencepostError if an address can't be used
 */
async function serveUntilJoined(
  waiting: WaitingNode,
  { config, log, http, certificates, openFiles, keepAlive, onShutdown, createsCluster }: Opened,
): Promise<() => Promise<void>> {
  openFiles.fit(() => config.text('peers').split(',').length);
  const refuse = (): Reply => noClusterReply(waiting);
  const commands = createCommandTable(
    allCommands.map((command): Command => {
      if (commandsWithoutData.has(command.name)) return command;
      const { subcommands: _none, ...info } = command;
      return { ...info, runs: 'session', execute: refuse };
    }),
  );
  const registry = new SessionRegistry();
  const deliveries = (): WorkQueue => turn.deliveries;
  const subscriptions = new Subscriptions({ deliveries, onDropped: () => undefined });
  const server = new WaitingServer(waiting, {
    config,
    log,
    sessions: registry,
    subscriptions,
    certificates,
    openFiles,
    deliveries,
    onShutdown,
  });
  const { turn } = createTurnLoop(new LoopClock(), new RunTimes({ commands, server }));
  const outcome = (): Outcome => new Outcome(refuse());
  const router: RouterPort = {
    execute: outcome,
    executeTransaction: outcome,
    watch: outcome,
    unwatch: () => undefined,
    holdsLocks: () => false,
    releaseLocks: () => undefined,
  };
  const listener = await Listener.open({
    ...portsOf(config, certificates),
    settings: listenerSettings(config, server.users, openFiles),
    share: openFiles.clients,
    keepAlive,
    services: servicesOf(config, {
      router,
      turn,
      registry,
      subscriptions,
      server,
      commands,
      wallMs: () => Date.now(),
    }),
  });
  const checks = (): Record<string, string> => ({ cluster: waiting.reasonToWait() });
  http?.serve({ listener, queue: turn.http, sources: server.infoSources, checks });
  // The node later listens on the same port.
  resolvePort(config, listener);
  const where = listener.addresses.map(({ host, port }) => `${host}:${port}`).join(', ');
  log.info(`listening on ${where}, waiting for a cluster`);
  if (createsCluster) waiting.requestCluster(config.number('tokens-above'));
  return () => listener.stop(waitingGraceMs);
}

/** How long clients may take to read their last reply before the node starts to serve. */
const waitingGraceMs = 100;

/** How long a graceful stop waits for clients that don't read their replies. */
const stopGraceMs = 10_000;

function portsOf(config: Config, certificates: CertificateFiles | undefined): ListenerPorts {
  const { hosts } = config;
  const port = config.number('port');
  const tlsPort = config.number('tls-port');
  if (tlsPort === 0 || certificates === undefined) return { hosts, port };
  const clientCertificates = clientCertificatesOf(config);
  return { hosts, port, tls: { port: tlsPort, certificates, clientCertificates } };
}

/** Replaces port 0 with the port that the system has chosen. */
function resolvePort(config: Config, { addresses }: Listener): void {
  const plain = addresses.find(({ isTls }) => !isTls);
  if (plain !== undefined) config.resolve('port', plain.port);
}

/** @throws FencepostError if a port for clients can't be used */
async function checkPorts(config: Config, certificates: Opened['certificates']): Promise<void> {
  const ports = portsOf(config, certificates);
  const sentinelPorts = findSentinelPorts(config, ports);
  await Listener.check(ports);
  if (sentinelPorts !== undefined) await Listener.check(sentinelPorts);
}

/** Opens the ports. If that fails, stops the node, so that the caller can try again. */
async function listen(
  node: Node,
  { config, log, certificates, openFiles, keepAlive }: Opened,
  services: ServerServices,
): Promise<{ readonly main: Listener; stop(): Promise<unknown> }> {
  config.resolve('partitions', node.partitions.length - 1);
  const listeners: Listener[] = [];
  const clients: Clients[] = [services];
  const announcer = new PeerLossAnnouncer();
  const timer = setInterval(() => {
    services.server.discovery.check(clients);
    const now = { monotonicMs: performance.now(), wallMicros: services.server.wallMicros() };
    announcer.check(services.server.cluster, services.registry.all(), now);
  }, checkMs).unref();
  const stop = (): Promise<unknown> => {
    clearInterval(timer);
    return Promise.all(listeners.map((each) => each.stop(stopGraceMs)));
  };
  try {
    openFiles.fit(() => node.view?.nodes().length ?? 0);
    await followUsers(node, services, { loadsFile: config.yes('aclfile-at-start'), log });
    const ports = portsOf(config, certificates);
    const sentinelPorts = findSentinelPorts(config, ports);
    const settings = listenerSettings(config, services.server.users, openFiles);
    const common = { settings, services, keepAlive };
    const listener = await Listener.open({ ...ports, ...common, share: openFiles.clients });
    listeners.push(listener);
    resolvePort(config, listener);
    if (sentinelPorts !== undefined) {
      const share = openFiles.sentinel;
      const sentinel = sentinelPortOptions(config, { ...sentinelPorts, ...common, share });
      listeners.push(await Listener.open(sentinel));
      clients.push(sentinel.services);
    }
    return { main: listener, stop };
  } catch (failure) {
    await stop();
    await node.stop();
    throw failure;
  }
}

type ServerServices = ConnectionServices & {
  readonly server: Server;
  readonly observer: ProcessObserver;
};

type CreatedServices =
  | 'dispatcher'
  | 'observer'
  | 'unauthenticated'
  | 'failedLogins'
  | 'limits'
  | 'delay';

function servicesOf(
  config: Config,
  given: Omit<ConnectionServices, CreatedServices> & { readonly server: Server },
): ServerServices {
  const { commands, router, turn } = given;
  const { observer } = given.server;
  return {
    ...given,
    dispatcher: new Dispatcher({ commands, router, observer, turn }),
    observer,
    unauthenticated: new UnauthenticatedSessions(),
    failedLogins: new FailedLogins(),
    limits: connectionLimitsOf(config),
    delay,
  };
}

function connectionLimitsOf(config: Config): ConnectionLimits {
  const queryBytesMax = config.number('client-query-buffer-limit');
  return {
    ...connectionLimits,
    queryBytesMax,
    parser: { ...connectionLimits.parser, requestBytesMax: queryBytesMax },
    outputBytesMax: config.number('output-buffer-limit'),
  };
}

/** The share of `maxmemory` that connections may use, reported as `maxmemory-clients`. */
const connectionShare = 0.1;

const heldBytesMaxMin = 1024 * 1024;

function listenerSettings(config: Config, users: Users, openFiles: OpenFiles): ListenerSettings {
  return {
    get isMaxClientsLowered() {
      return openFiles.hasLoweredMaxClients;
    },
    get maxClients() {
      return config.number('maxclients');
    },
    get timeoutSeconds() {
      return config.number('timeout');
    },
    get protectedMode() {
      return config.yes('protected-mode');
    },
    get passwordRequired() {
      return !users.areOpen;
    },
    get certificateRequired() {
      return config.text('tls-auth-clients') === 'yes';
    },
    get certificateUsers() {
      return config.text('tls-auth-clients-user') === 'CN';
    },
    get heldBytesMax() {
      return Math.max(heldBytesMaxMin, config.number('maxmemory') * connectionShare);
    },
  };
}

/** The node ID of a node that isn't part of a cluster. */
const singleNodeId = 1;

const NOT_IN_CLUSTER = error('ERR this node is not part of a cluster');

/**
 * Describes a single node as a cluster of one that leads every partition. Clients see it as a
 * standalone server.
 */
function singleNodeView(status: () => NodeStatus): ClusterView {
  const self: ClusterNode = {
    nodeId: singleNodeId,
    peerAddress: '',
    clientHost: '',
    clientPort: 0,
    state: 'up',
    unreached: [],
    role: 'voter',
  };
  return {
    enabled: false,
    clusterId: '',
    self: singleNodeId,
    protocolVersion: protocolVersions.current,
    nodes: () => [isStalled(status().diskTimes) ? { ...self, state: 'stalled-disk' } : self],
    groups: () => {
      const { partitions } = status();
      return partitions.map((partition) => singleNodeGroup(partition, partitions.length - 1));
    },
    blockingReasons: () => [],
  };
}

/**
 * Reports the applied index as the commit index: a single node applies entries in the turn in which
 * they are committed.
 */
function singleNodeGroup(
  { id, ready, term, appliedIndex, lastIndex }: PartitionStatus,
  partitionCount: number,
): ClusterGroup {
  return {
    partition: id,
    leader: ready ? singleNodeId : 0,
    owner: singleNodeId,
    isServed: ready,
    role: ready ? 'leader' : 'candidate',
    term,
    commit: appliedIndex,
    applied: appliedIndex,
    last: lastIndex,
    voters: [singleNodeId],
    unreachable: [],
    learners: [],
    outgoing: [],
    ...slotRangeOf(id, partitionCount),
  };
}
