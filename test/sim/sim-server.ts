import { TimeLimit } from '../../src/base/meter.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import type { ServerPort } from '../../src/commands/context.ts';
import { allCommands } from '../../src/commands/table.ts';
import type { Connection } from '../../src/connection/connection.ts';
import { Dispatcher } from '../../src/connection/dispatch.ts';
import { Subscriptions } from '../../src/connection/subscriptions.ts';
import type { Reply } from '../../src/resp/reply.ts';
import type { RouterPort } from '../../src/routing/router.ts';
import type { Turn } from '../../src/scheduler/turn.ts';
import { Monitors } from '../../src/server/monitors.ts';
import type { SessionObserver } from '../../src/telemetry/process-observer.ts';
import { sha1Hex } from '../harness/request.ts';
import { noDeliveries } from '../scheduler/turn-clock.ts';
import type { SessionHome, SimSession } from './sim-session.ts';
import { redlockKeys } from './vote-checker.ts';

export const commands = createCommandTable(allCommands);

const silentObserver: SessionObserver = {
  monitors: new Monitors({ wallMicros: () => 0, deliveries: noDeliveries }),
  micros: () => 0,
  sessionOpened: () => undefined,
  sessionClosed: () => undefined,
  connectionRefused: () => undefined,
  loginFailed: () => undefined,
  handshakeFailed: () => undefined,
  bytesReceived: () => undefined,
  bytesSent: () => undefined,
  commandDone: () => undefined,
  partitionDone: () => undefined,
  commandReplaced: () => undefined,
  commandRefused: () => undefined,
  commandMissing: () => undefined,
  rolledBack: () => undefined,
  redlockDetected: () => undefined,
};

/** The sessions of one simulated process, and the server functions that their commands use. */
export class SimServer implements SessionHome {
  readonly subscriptions = new Subscriptions({
    deliveries: () => this.#turn?.deliveries ?? noDeliveries(),
    onDropped: () => undefined,
  });
  readonly port: ServerPort;
  readonly #sessions = new Map<number, SimSession>();
  #router: RouterPort | undefined;
  #turn: Turn | undefined;
  #dispatcher: Dispatcher | undefined;
  readonly #inTurn: (act: () => void) => void;

  constructor(options: {
    /** Handles requests from operators; undefined on a single node. */
    readonly administer: () => ServerPort['administer'];
    /** Runs a function in a turn of the process, unless it has ended. */
    readonly inTurn: (act: () => void) => void;
    readonly randomSeed: () => number;
  }) {
    const { subscriptions } = this;
    const { administer, inTurn, randomSeed } = options;
    this.#inTurn = inTurn;
    const sessions = { find: (id: number) => this.#sessions.get(id)?.session };
    const server = {
      redisVersion: '8.4.0',
      timeLimit: new TimeLimit({ nowMs: () => 0, limitMs: () => 100 }),
      sha1Hex,
      observer: silentObserver,
      randomSeed,
      log: () => undefined,
      subscriptions,
      tracking: { setMode: () => undefined },
      users: { isCurrent: true },
      uniqueOwners: (key: string) => redlockKeys.some((each) => each === key),
      sessions,
      get administer() {
        return administer();
      },
    };
    // The cast is safe: the commands of simulated clients use only these functions.
    this.port = server as unknown as ServerPort;
  }

  /** Starts to run commands. */
  begin(router: RouterPort, turn: Turn): void {
    this.#router = router;
    this.#turn = turn;
    this.#dispatcher = new Dispatcher({ commands, router, observer: silentObserver, turn });
  }

  get context(): SessionHome['context'] {
    return { server: this.port, commands };
  }

  get router(): RouterPort {
    if (this.#router === undefined) throw new RangeError('the process is not ready to serve');
    return this.#router;
  }

  /** Runs one request of a session in the current turn. */
  execute(session: SimSession, args: readonly string[], reply: (reply: Reply) => void): void {
    if (this.#dispatcher === undefined) return;
    this.#sessions.set(session.id, session);
    session.connect(this);
    session.expect(reply);
    this.#dispatcher.dispatch(session as unknown as Connection, args);
  }

  serveLast(session: SimSession, args: readonly string[], reply: (reply: Reply) => void): void {
    const work = (): void => {
      if (!session.closed) this.execute(session, args, reply);
    };
    this.#turn?.enqueueSlow({ isQueued: false, work });
  }

  resume(work: () => void): void {
    this.#turn?.enqueue({ isQueued: false, work });
  }

  left(session: SimSession): void {
    this.#sessions.delete(session.id);
    this.#inTurn(() => session.cleanUp());
  }
}
