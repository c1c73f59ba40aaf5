import { createHash, randomBytes, randomInt } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import type { Logger } from 'pino';
import type { ByteString } from '../base/byte-string.ts';
import { decodeText } from '../base/lossless-text.ts';
import { TimeLimit } from '../base/meter.ts';
import type { WaitingNode } from '../cluster/bootstrap.ts';
import type { ServerPort, SessionPort } from '../commands/context.ts';
import { holdersReply } from '../commands/locks/kclients.ts';
import type { AdminRequest, ClusterView } from '../commands/server/cluster-view.ts';
import { NOT_IN_CLUSTER, statusReply } from '../commands/server/fencepost.ts';
import type { RedisMode } from '../commands/server/presentation.ts';
import type { Users } from '../commands/users/users.ts';
import { type Config, setFailure } from '../config/config.ts';
import { findMatcher } from '../config/key-patterns.ts';
import { SessionRegistry } from '../connection/session-registry.ts';
import { Subscriptions } from '../connection/subscriptions.ts';
import { threadCpuMs, WallClock } from '../node/clock.ts';
import type { Node, RunningNode } from '../node/node.ts';
import { emptyStatus, type NodeStatus, singleNodeView } from '../node/status.ts';
import { type ErrorReply, error, ownError, type Reply } from '../resp/reply.ts';
import type { WorkQueue } from '../scheduler/work-queue.ts';
import { type InfoSources, infoText, Statistics } from '../telemetry/info.ts';
import { levelOfRedis } from '../telemetry/logging.ts';
import { ProcessObserver } from '../telemetry/process-observer.ts';
import { Slowlog } from '../telemetry/slowlog.ts';
import { fencepostVersion } from '../telemetry/version.ts';
import { Discovery } from './discovery.ts';
import { MissedMessages } from './missed-messages.ts';
import { Monitors } from './monitors.ts';
import type { OpenFiles } from './open-files.ts';
import type { CertificateFiles } from './tls.ts';
import { Tracking } from './tracking.ts';
import { createUsers, UsersFileWatch } from './users.ts';

interface ServerOptions {
  readonly config: Config;
  readonly log: Logger;
  readonly certificates?: CertificateFiles | undefined;
  readonly openFiles?: OpenFiles;
  /** `Turn.deliveries`. */
  readonly deliveries: WorkQueue;
  readonly node: Partial<Pick<Node, 'waiting'>> & { readonly running: ServedNode | undefined };
  /** Called by SHUTDOWN to request a graceful stop. */
  readonly onShutdown: () => void;
}

export type ServedNode = Pick<RunningNode, 'status' | 'view' | 'administer'> &
  Partial<Pick<RunningNode, 'backups' | 'tokenWarning' | 'recoveryWarning' | 'router'>>;

/** The process-wide state and services that commands use, in every state of the node. */
export class Server implements ServerPort {
  readonly statistics = new Statistics();
  readonly timeLimit: TimeLimit;
  readonly slowlog: Slowlog;
  readonly observer: ProcessObserver;
  readonly sessions = new SessionRegistry();
  readonly subscriptions: Subscriptions;
  readonly missedMessages = new MissedMessages(this.sessions);
  readonly tracking: Tracking;
  readonly config: ServerPort['config'];
  readonly redisVersion: ByteString;
  readonly settings: Config;
  readonly users: Users;
  readonly usersFile: UsersFileWatch;
  readonly discovery: Discovery;
  isEphemeral = false;
  uniqueOwners: ServerPort['uniqueOwners'];
  guardedLocks: ServerPort['guardedLocks'];
  onBug: ServerPort['onBug'];
  /** What INFO and `/metrics` read. */
  readonly infoSources: InfoSources;
  readonly #node: ServerOptions['node'];
  readonly #singleNode: ClusterView;
  readonly #clock = new WallClock();
  readonly #onShutdown: () => void;

  constructor(options: ServerOptions) {
    const { config, log, deliveries, node } = options;
    const { sessions } = this;
    const status = (): NodeStatus => node.running?.status() ?? emptyStatus;
    this.#node = node;
    this.#singleNode = singleNodeView(status, fencepostVersion, () => this.usersFile.state);
    const onDropped = (subscribers: Iterable<SessionPort>): void => {
      this.missedMessages.add(subscribers);
      this.observer.messageDropped();
    };
    this.subscriptions = new Subscriptions({ deliveries, onDropped });
    this.tracking = new Tracking({
      sessions,
      deliveries,
      processId: randomBytes(9).toString('base64url'),
    });
    this.redisVersion = config.text('redis-version');
    this.settings = config;
    config.onChange('durability', () => {
      this.isEphemeral = config.text('durability') === 'ephemeral';
    });
    config.onChange('unique-owners', () => {
      this.uniqueOwners = findSettingMatcher('unique-owners', options);
    });
    config.onChange('guard-locks', () => {
      this.guardedLocks = findSettingMatcher('guard-locks', options);
    });
    this.users = createUsers(config);
    this.usersFile = new UsersFileWatch(this.users, log);
    const view = (): ClusterView => this.cluster;
    this.discovery = new Discovery({ config, log, view, monotonicMs, deliveries });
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
      subscriptions: this.subscriptions,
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
    return this.#node.running?.view ?? this.#singleNode;
  }

  get awaitsCluster(): boolean {
    return this.#node.waiting !== undefined;
  }

  administer(request: AdminRequest, done: (reply: Reply) => void): void {
    const { waiting, running } = this.#node;
    const { administer, backups } = running ?? {};
    if (waiting !== undefined) done(administerWaiting(waiting, request));
    else if (request.kind === 'status') done(statusReply(this.cluster, request, running));
    else if (request.kind === 'backup' && backups !== undefined)
      void backups.handle(request, this.sessions).then(done);
    else if (administer !== undefined) administer(request, done);
    else if (request.kind === 'find-connections')
      done(holdersReply(request.args, [running?.router?.sightHolders(request.args) ?? []], []));
    else done(NOT_IN_CLUSTER);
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
    const [, password] = pairs.find(([name]) => /^requirepass$/i.test(name)) ?? [];
    if (password === undefined) return undefined;
    if (this.users.ignoresRequired) return HAS_OWN_PASSWORD;
    const hasPeers = this.awaitsCluster || this.cluster.nodes().length > 1;
    const isChanged = decodeText(password) !== this.settings.text('requirepass');
    return hasPeers && isChanged ? CHANGES_ONE_NODE : undefined;
  }
}

const HAS_OWN_PASSWORD = error(
  "ERR CONFIG SET failed (possibly related to argument 'requirepass') - the user 'default' has " +
    'its own passwords on all nodes; change them with ACL SETUSER default',
);

const CHANGES_ONE_NODE = setFailure(
  'requirepass',
  "it would change only this node; change all nodes with ACL SETUSER default resetpass '>PASSWORD'",
);

/** Returns the error for commands that need data while the node has no cluster. */
export function noClusterReply(waiting: WaitingNode): ErrorReply {
  return ownError('unavailable', `CLUSTERDOWN ${waiting.reasonToWait()}; ${waiting.advice}`);
}

const WAS_MEMBER = error(
  'ERR this machine has held a cluster, and an empty one would grant its locks again; restore a ' +
    'backup with "fencepost cluster setup --restore", or add --start-over to give up the old data',
);

/** Operators can only ask a node without a cluster to create one. */
function administerWaiting(waiting: WaitingNode, request: AdminRequest): Reply {
  if (request.kind !== 'init') return noClusterReply(waiting);
  if (request.startsOver) waiting.startOver();
  if (waiting.hasLostCluster) return WAS_MEMBER;
  waiting.requestCluster(request.tokensAbove);
  return error(`TRYAGAIN ${waiting.reasonToWait()}; ${waiting.advice}`);
}

/** Returns the matcher for the patterns of a setting, which logs a warning if it becomes slow. */
function findSettingMatcher(
  setting: 'guard-locks' | 'unique-owners',
  { config, log }: ServerOptions,
): ReturnType<typeof findMatcher> {
  const message =
    `${setting} has too many or too complex patterns, which slows down every lock: ` +
    "use fewer patterns, or prefixes with one star at the end, such as 'lock:*'";
  return findMatcher(config.text(setting), () => log.warn({ setting }, message));
}

function monotonicMs(): number {
  return performance.now();
}
