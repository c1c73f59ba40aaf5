import { TimeLimit } from '../../src/base/meter.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import type { Session } from '../../src/commands/connection/session.ts';
import type { ServerPort } from '../../src/commands/context.ts';
import { UNLIMITED } from '../../src/commands/users/users.ts';
import {
  Connection,
  type ConnectionObserver,
  type ConnectionServices,
  connectionLimits,
} from '../../src/connection/connection.ts';
import { Dispatcher } from '../../src/connection/dispatch.ts';
import { SessionRegistry } from '../../src/connection/session-registry.ts';
import { Subscriptions } from '../../src/connection/subscriptions.ts';
import { FailedLogins, UnauthenticatedSessions } from '../../src/connection/unauthenticated.ts';
import { allCommands, type PolicyHost } from '../../src/policies/hooks.ts';
import type { Router } from '../../src/routing/router.ts';
import type { Turn } from '../../src/scheduler/turn.ts';
import { Monitors } from '../../src/server/monitors.ts';
import type { Prng } from '../harness/prng.ts';
import { sha1Hex } from '../harness/request.ts';
import { noDeliveries } from '../scheduler/turn-clock.ts';
import type { Circumstances } from './certainty.ts';
import { hasRedlockPort, type Profile } from './profile.ts';
import type { SimSocket } from './sim-socket.ts';
import { redlockKeys } from './vote-checker.ts';

export const commands = createCommandTable(allCommands);

export interface SimServerOptions {
  readonly profile: Profile;
  readonly prng: Prng;
  readonly turn: Turn;
  readonly wallMs: () => number;
  /** Handles requests from operators; undefined on a single node. */
  readonly administer: () => ServerPort['administer'];
  /** Returns a function that describes what has happened since a request was read. */
  readonly watchRequest: (session: Session, args: readonly string[]) => () => Circumstances;
}

const longTrialOneIn = 4;

const ignore = (): void => undefined;

/** The connections of one simulated process, and the server functions that their commands use. */
export class SimServer {
  readonly subscriptions: Subscriptions;
  readonly port: PolicyHost;
  readonly #options: SimServerOptions;
  readonly #registry = new SessionRegistry();
  readonly #sockets = new Map<Session, SimSocket>();
  readonly #observer: ConnectionObserver & PolicyHost['observer'] = {
    monitors: new Monitors({ wallMicros: () => 0, deliveries: noDeliveries }),
    micros: () => 0,
    sessionOpened: ignore,
    sessionClosed: (session, reason) => {
      this.#sockets.get(session)?.closed(reason);
      this.#sockets.delete(session);
    },
    loginFailed: ignore,
    hungUp: ignore,
    bytesReceived: ignore,
    bytesSent: ignore,
    commandDone: ignore,
    partitionDone: ignore,
    commandReplaced: ignore,
    commandRefused: ignore,
    errorReturned: ignore,
    rolledBack: ignore,
    doctorEvent: ignore,
  };
  #services: ConnectionServices | undefined;

  constructor(options: SimServerOptions) {
    const { administer, prng, turn } = options;
    this.#options = options;
    this.subscriptions = new Subscriptions({
      deliveries: turn.deliveries,
      onDropped: ignore,
    });
    const server = {
      redisVersion: '8.4.0',
      timeLimit: timeLimitOf(prng),
      sha1Hex,
      observer: this.#observer,
      randomSeed: () => prng.u32(),
      log: ignore,
      subscriptions: this.subscriptions,
      users: { isCurrent: true, default: UNLIMITED },
      uniqueOwners: (key: string) =>
        !hasRedlockPort(options.profile) && redlockKeys.some((each) => each === key),
      guardedLocks: options.profile.isGuarded ? isGuardedKey : undefined,
      wallMicros: () => 1_000 * options.wallMs(),
      sessions: this.#registry,
      get administer() {
        return administer();
      },
    };
    // The cast is safe: the commands of simulated clients use only these functions.
    this.port = server as unknown as PolicyHost;
  }

  /** Starts to accept connections. */
  begin(router: Router): void {
    const { turn, wallMs, profile, watchRequest } = this.#options;
    const observer = this.#observer;
    const dispatcher = new Dispatcher({ commands, router, observer, turn });
    const dispatch = dispatcher.dispatch.bind(dispatcher);
    dispatcher.dispatch = (connection, args) => {
      const { session } = connection;
      this.#sockets.get(session)?.dispatching(args, () => watchRequest(session, args));
      return dispatch(connection, args);
    };
    this.#services = {
      dispatcher,
      router,
      turn,
      observer,
      commands,
      wallMs,
      server: this.port,
      registry: this.#registry,
      subscriptions: this.subscriptions,
      limits: { ...connectionLimits, ...profile.connectionLimits },
      // Simulated clients don't log in.
      unauthenticated: new UnauthenticatedSessions(),
      failedLogins: new FailedLogins(),
      delay: () => ignore,
    };
  }

  accept(socket: SimSocket): Connection {
    if (this.#services === undefined) throw new RangeError('the process is not ready to serve');
    const { prng } = this.#options;
    const draw = (): string => `198.51.100.${prng.between(1, 3)}:${prng.between(32_768, 60_999)}`;
    const peerAddress = socket.address ?? draw();
    const connection = new Connection(
      socket,
      { peerAddress, usesRedlockPort: socket.usesRedlockPort },
      this.#services,
    );
    // As after HELLO 3, whose reply needs the parts of the server that aren't simulated.
    connection.session.protocol = 3;
    this.#sockets.set(connection.session, socket);
    return connection;
  }
}

/** The guard also covers locks of correct clients, which must never notice it. */
function isGuardedKey(key: string): boolean {
  const isRedlock = redlockKeys.some((each) => each === key);
  return isRedlock || /^(app-|lock:|fast:|reentrant:|shared|permits)/.test(key);
}

/** Commands take no virtual time, so trials end at random. No command exceeds the time limit. */
function timeLimitOf(prng: Prng): TimeLimit {
  let elapsedMs = 0;
  const nowMs = (): number => {
    if (timeLimit.isTrial && prng.oneIn(longTrialOneIn)) elapsedMs += 1_000;
    return elapsedMs;
  };
  const timeLimit: TimeLimit = new TimeLimit({ nowMs, cpuMs: () => 0, limitMs: () => 100 });
  return timeLimit;
}
