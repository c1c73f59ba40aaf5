import { type Duplex, duplexPair } from 'node:stream';
import { type Command, createCommandTable, NO_KEYS } from '../../src/commands/command.ts';
import { clientTracking } from '../../src/commands/connection/client-tracking.ts';
import {
  auth,
  echo,
  hello,
  ping,
  quit,
  reset,
  select,
} from '../../src/commands/connection/connection.ts';
import { monitor } from '../../src/commands/connection/monitor.ts';
import { pubsubCommands } from '../../src/commands/connection/pubsub.ts';
import type { Session } from '../../src/commands/connection/session.ts';
import {
  discard,
  exec,
  multi,
  unwatch,
  watch,
} from '../../src/commands/connection/transactions.ts';
import type { ServerPort } from '../../src/commands/context.ts';
import { keys } from '../../src/commands/keys/keys.ts';
import { get, set } from '../../src/commands/keys/strings.ts';
import { Users } from '../../src/commands/users/users.ts';
import {
  type Connection,
  type ConnectionLimits,
  type ConnectionServices,
  connectionLimits,
} from '../../src/connection/connection.ts';
import { Dispatcher } from '../../src/connection/dispatch.ts';
import { SessionRegistry } from '../../src/connection/session-registry.ts';
import { Subscriptions } from '../../src/connection/subscriptions.ts';
import { FailedLogins, UnauthenticatedSessions } from '../../src/connection/unauthenticated.ts';
import type { TurnParts } from '../../src/node/turn-loop.ts';
import { bulks, integer, NONE, OK, type Reply } from '../../src/resp/reply.ts';
import { Monitors } from '../../src/server/monitors.ts';
import { connectStream, delay } from '../../src/server/stream-socket.ts';
import { Tracking } from '../../src/server/tracking.ts';
import type { SessionObserver } from '../../src/telemetry/process-observer.ts';
import { sha256Hex } from '../harness/request.ts';
import { loopBy, StillClock } from '../scheduler/turn-clock.ts';
import { timeLimitOf } from '../time-limit.ts';
import { TestRouter } from './test-router.ts';

export interface TestServerOptions {
  readonly password?: string;
  readonly limits?: Partial<ConnectionLimits>;
  /** Commits only when the test calls `commit`. By default each turn ends with a commit. */
  readonly commitByHand?: boolean;
  /** Returns how far the turn's clock advances between two reads. By default it stands still. */
  readonly nextMicros?: () => number;
}

/** The server's sessions, dispatcher and pub/sub, connected by in-memory streams. */
export class TestServer {
  readonly router: TestRouter;
  readonly #clock = new StillClock();
  readonly #loop = loopBy(this.#clock, (callback) => setImmediate(callback));
  readonly turn = this.#loop.turn;
  readonly registry = new SessionRegistry();
  readonly subscriptions = new Subscriptions({
    deliveries: this.turn.deliveries,
    onDropped: () => this.events.push('dropped a message'),
  });
  readonly tracking = new Tracking({
    sessions: this.registry,
    deliveries: this.turn.deliveries,
    processId: 'test',
  });
  readonly services: ConnectionServices & { readonly observer: SessionObserver };
  readonly events: string[] = [];
  /** Whether the current log entry is full. */
  isFull = false;
  nowMs = 1_700_000_000_000;
  turnCount = 0;
  readonly #commitsByHand: boolean;
  readonly users = new Users({ sha256Hex });

  constructor({
    password = '',
    limits = {},
    commitByHand = false,
    nextMicros = () => 0,
  }: TestServerOptions = {}) {
    this.users.requirePassword(password);
    this.#commitsByHand = commitByHand;
    this.#clock.nextMicros = nextMicros;
    const { turn } = this.#loop;
    this.router = new TestRouter({
      onHeld: () => this.requestTurnEnd(),
      deliver: ({ kind, channel, message }) =>
        this.subscriptions.deliver(channel, message, kind === 'publish' ? 'global' : 'shard'),
    });
    const commands = createCommandTable(allCommands);
    const observer = this.#observer();
    const server = this.#serverPort(observer);
    this.router.serve(server, commands);
    const { router } = this;
    this.#loop.start(this.#turnParts());
    this.services = {
      dispatcher: new Dispatcher({ commands, router, observer, turn }),
      router,
      registry: this.registry,
      subscriptions: this.subscriptions,
      turn,
      unauthenticated: new UnauthenticatedSessions(),
      failedLogins: new FailedLogins(),
      observer,
      limits: { ...connectionLimits, ...limits },
      server,
      commands,
      wallMs: () => this.nowMs,
      delay,
    };
  }

  /** Ends the turn after all readable sockets have been read. */
  requestTurnEnd(): void {
    this.#loop.requestEnd();
  }

  /** Replaces the partitions and their engine with the `TestRouter`. */
  #turnParts(): TurnParts {
    const ignore = (): void => undefined;
    const isFull = (): boolean => this.isFull;
    const partition = {
      get full() {
        return isFull();
      },
    };
    const endTurn = (): void => {
      this.turnCount += 1;
      if (!this.#commitsByHand) this.router.commit();
    };
    return {
      partitions: [partition],
      engine: {
        setTime: ignore,
        tick: ignore,
        expire: () => false,
        endTurn,
        writing: false,
        idle: true,
      },
      router: { serveWaiters: ignore, leadersChanged: ignore, tick: ignore },
    };
  }

  /** Commits all pending effects and lets sessions write their replies. */
  commit(): void {
    this.router.commit();
    this.turn.flush();
  }

  flush(): void {
    this.turn.flush();
  }

  connect(): TestClient {
    const [near, far] = duplexPair();
    // As with sockets, destroying one side closes the other.
    near.on('close', () => far.destroy());
    far.on('close', () => near.destroy());
    return new TestClient(far, this.accept(near));
  }

  accept(stream: Duplex, { isInternal = false } = {}): Session<Connection> {
    const addresses = { peerAddress: '127.0.0.1:50000', localAddress: '127.0.0.1:7379' };
    const origin = { ...addresses, isInternal, authenticated: this.users.areOpen };
    return connectStream(stream, origin, this.services).session;
  }

  #observer(): SessionObserver {
    const note = (event: string): void => void this.events.push(event);
    return {
      monitors: new Monitors({
        wallMicros: () => this.nowMs * 1_000,
        deliveries: this.turn.deliveries,
      }),
      sessionOpened: ({ id }) => note(`opened ${id}`),
      sessionClosed: ({ id }, reason) => note(`closed ${id}: ${reason}`),
      connectionRefused: (_peerAddress, reason) => note(`refused: ${reason}`),
      handshakeFailed: (address, reason) => note(`handshake of ${address}: ${reason}`),
      loginFailed: (_session, count) => note(`wrong password ${count}`),
      bytesReceived: () => {},
      bytesSent: () => {},
      micros: () => 0,
      commandDone: (_sender, { name }, args, _micros, reply) =>
        note(`done ${name} ${args.length}${reply.kind === 'error' ? `: ${reply.text}` : ''}`),
      partitionDone: (_sender, { name }) => note(`part done of ${name}`),
      commandReplaced: (name) => note(`replaced ${name}`),
      commandMissing: () => {},
      rolledBack: () => {},
      redlockDetected: (key) => note(`redlock: ${key}`),
      commandRefused: (command, { text }) => note(`refused ${command?.name}: ${text}`),
    };
  }

  #serverPort(observer: SessionObserver): ServerPort {
    return {
      observer,
      redisVersion: '8.4.0',
      timeLimit: timeLimitOf(),
      wallMicros: () => this.nowMs * 1_000,
      sha1Hex: () => '0'.repeat(40),
      randomSeed: () => 0,
      log: () => {},
      config: {
        match: () => [],
        set: () => undefined,
        rewrite: () => undefined,
        resetStatistics: () => {},
      },
      info: () => '',
      users: this.users,
      sessions: this.registry,
      subscriptions: this.subscriptions,
      tracking: this.tracking,
      slowlog: { entries: () => [], length: 0, reset: () => {} },
      shutdown: () => {},
    };
  }
}

/** The client's side of a session. */
export class TestClient {
  readonly session: Session<Connection>;
  readonly stream: Duplex;
  #received = '';
  #ended = false;
  #onChange: () => void = () => {};

  constructor(stream: Duplex, session: Session<Connection>) {
    this.stream = stream;
    this.session = session;
    stream.on('data', (chunk: Buffer) => {
      this.#received += chunk.toString('latin1');
      this.#onChange();
    });
    stream.on('error', () => {});
    stream.on('end', () => this.#end());
    stream.on('close', () => this.#end());
  }

  /** Received bytes that no `read…` method has returned yet. */
  get received(): string {
    return this.#received;
  }

  send(bytes: string): void {
    this.stream.write(bytes, 'latin1');
  }

  /** Returns the next `expected.length` bytes, or fewer if the connection ends first. */
  async read(expected: string): Promise<string> {
    while (this.#received.length < expected.length && !this.#ended) await this.#change();
    const taken = this.#received.slice(0, expected.length);
    this.#received = this.#received.slice(expected.length);
    return taken;
  }

  /** Returns everything received once `enough` accepts it, or when the connection ends. */
  async readUntil(enough: (text: string) => boolean): Promise<string> {
    while (!enough(this.#received) && !this.#ended) await this.#change();
    const taken = this.#received;
    this.#received = '';
    return taken;
  }

  /** Sends a request and returns its reply. The reply to an extra ECHO marks the end. */
  async ask(line: string): Promise<string> {
    const mark = '$4\r\nMARK\r\n';
    this.send(`${line}\r\nECHO MARK\r\n`);
    return (await this.readUntil((text) => text.endsWith(mark))).replace(mark, '');
  }

  /** Returns everything received until the server closes the connection. */
  async readToEnd(): Promise<string> {
    while (!this.#ended) await this.#change();
    return this.#received;
  }

  #change(): Promise<void> {
    return new Promise((resolve) => {
      this.#onChange = resolve;
    });
  }

  #end(): void {
    this.#ended = true;
    this.#onChange();
  }
}

const probe = {
  keys: NO_KEYS,
  group: 'connection',
  since: '1.0.0',
  complexity: 'O(1)',
  arguments: [],
  flags: [],
} as const;

/** A minimal CLIENT command with the subcommands that the tests need. */
const client: Command = {
  ...probe,
  name: 'client',
  arity: -2,
  summary: 'A container for client commands.',
  runs: 'container',
  subcommands: [
    clientTracking,
    {
      ...probe,
      name: 'client|id',
      arity: 2,
      summary: 'Returns the connection ID.',
      runs: 'session',
      execute: ({ session }) => integer(session.id),
    },
    {
      ...probe,
      name: 'client|reply',
      arity: 3,
      summary: 'Turns replies on or off.',
      arguments: [{ name: 'mode', type: 'string' }],
      runs: 'session',
      execute: ({ session }, args): Reply => {
        const [, , mode] = args;
        session.replyMode = mode === 'skip' ? 'skip-next' : mode === 'off' ? 'off' : 'on';
        return mode === 'on' ? OK : NONE;
      },
    },
    {
      ...probe,
      name: 'client|kill',
      arity: 3,
      summary: 'Closes a connection.',
      runs: 'session',
      execute: ({ server }, args): Reply => {
        server.sessions.find(Number(args[2]))?.connection.close('closed by a command');
        return OK;
      },
    },
  ],
};

/** Returns a nested reply of about the requested size, through the router. */
const fill: Command = {
  ...probe,
  name: 'fill',
  arity: 2,
  summary: 'Returns a large reply.',
  runs: 'keys',
  execute: (_context, args) =>
    bulks(Array.from({ length: 4 }, () => 'x'.repeat(Number(args[1]) / 4))),
};

const single: Command = {
  ...probe,
  name: 'single',
  arity: 1,
  flags: ['no_multi'],
  summary: "Can't run in a transaction.",
  runs: 'session',
  execute: () => OK,
};

const allCommands: readonly Command[] = [
  ...[auth, hello, ping, echo, quit, reset, select, client, single, fill, get, keys, set, monitor],
  ...[multi, exec, discard, watch, unwatch],
  ...pubsubCommands,
];
