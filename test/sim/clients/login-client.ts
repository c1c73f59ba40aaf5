import type { Reply } from '../../../src/resp/reply.ts';
import { type Access, type Credentials, isDenial } from '../checkers/login-checker.ts';
import { userNames, vault } from '../world/sim-users.ts';
import { ClientConnection } from './client-connection.ts';
import {
  knowledgeOf,
  type Snapshot,
  skipsTurn,
  type UserAdmin,
  type UserAdminOptions,
} from './user-admin.ts';

export interface LoginClientOptions extends UserAdminOptions {
  readonly admin: UserAdmin;
  /** Its position among the clients of this kind, which decides its user and its database. */
  readonly position: number;
}

/** ioredis 5 uses RESP2 and AUTH, and ioredis 6 logs in with HELLO. Both pipeline their setup. */
const libraries = ['ioredis-5', 'ioredis-6', 'node-redis-6'] as const;
type Library = (typeof libraries)[number];

const users = ['default', ...userNames];
const firstDb = 11;
const roundMicrosMax = 600_000;
const reconnectMicrosMax = 100_000;
const restartMicrosMax = 600_000;
const restartOneIn = 8;

/**
 * An application with two connections, one for commands and one for its subscriptions. In each
 * round, it asks for its user and name, reads the vault, writes a key of its own, and publishes to
 * its own channel. The round is complete when that message arrives.
 */
export class LoginClient {
  readonly #options: LoginClientOptions;
  readonly #commands: LibraryConnection;
  readonly #subscriber: LibraryConnection;
  readonly #inbox: string;
  #isInRound = false;
  #hasVaultChannel = false;

  constructor(options: LoginClientOptions) {
    const { id, prng, position, checker } = options;
    this.#options = options;
    this.#inbox = `inbox:${id}`;
    const db = firstDb + (position % users.length);
    const user = users[position % users.length] ?? 'default';
    const common = { ...options, user, db, library: prng.pick(libraries) };
    this.#commands = new LibraryConnection({
      ...common,
      onReady: () => {
        this.#isInRound = false;
      },
    });
    this.#subscriber = new LibraryConnection({
      ...common,
      channel: this.#inbox,
      onReady: () => this.#watchVault(),
      onMessage: (channel, message) => this.#heard(channel, message),
    });
    checker.add({ id, db });
  }

  start(): void {
    this.#commands.connectLater();
    this.#subscriber.connectLater();
    this.#playLater();
  }

  nodeDied(nodeId: number): void {
    this.#commands.nodeDied(nodeId);
    this.#subscriber.nodeDied(nodeId);
  }

  #playLater(): void {
    const { scheduler, prng, checker } = this.#options;
    scheduler.after(prng.below(roundMicrosMax), () => {
      if (checker.isOver) return;
      if (skipsTurn(this.#options)) return this.#playLater();
      // After the faults, a client must recover without a restart.
      if (!checker.isSettling && prng.oneIn(restartOneIn)) {
        prng.pick([this.#commands, this.#subscriber]).restart();
      }
      if (this.#subscriber.isReady && !this.#hasVaultChannel) this.#watchVault();
      if (this.#commands.isReady && !this.#isInRound) this.#play();
      this.#playLater();
    });
  }

  #play(): void {
    const { id, admin, scheduler, checker } = this.#options;
    const connection = this.#commands;
    const message = `${id}.${scheduler.nowMicros}`;
    const snapshot = admin.snapshot();
    let hasFailed = false;
    const ask = (args: readonly string[], onDone?: (reply: Reply) => void): void => {
      connection.ask(args, (reply) => {
        if (reply.kind !== 'error') onDone?.(reply);
        else checker.failed(id, `${args.join(' ')} got ${reply.text}`);
        hasFailed ||= reply.kind === 'error';
        if (args[0] !== 'SET') return;
        this.#isInRound = false;
        if (!hasFailed) ask(['PUBLISH', this.#inbox, message]);
      });
    };
    this.#isInRound = true;
    ask(['ACL', 'WHOAMI'], (reply) => checker.identified(connection.user, reply));
    ask(['CLIENT', 'GETNAME'], (reply) => checker.identified(connection.name, reply));
    ask(['GET', `${vault.prefix}0`], () => connection.checkAccess('key', snapshot, 'a key'));
    ask(['SET', `own:${message}`, 'me', 'PX', '500']);
  }

  /** The application tolerates a denial of this channel, and tries again later. */
  #watchVault(): void {
    this.#hasVaultChannel = true;
    const args = ['SUBSCRIBE', vault.channel];
    this.#subscriber.ask(args, (reply) => {
      this.#options.checker.setUp(args, reply);
      this.#hasVaultChannel = reply.kind !== 'error';
    });
  }

  #heard(channel: string, message: string): void {
    const { id, admin, checker } = this.#options;
    if (channel === this.#inbox) return checker.worked(id, Number(message.split('.')[1]));
    this.#subscriber.checkAccess('channel', admin.snapshotOf(message), `the name ${message}`);
  }
}

interface LibraryOptions extends LoginClientOptions {
  readonly library: Library;
  readonly user: string;
  readonly db: number;
  readonly channel?: string;
  readonly onReady: () => void;
  readonly onMessage?: (channel: string, message: string) => void;
}

/**
 * A connection as a library manages it: sets it up once, and reconnects only if it closes. If the
 * setup is denied, the application restarts, and reads its password again.
 */
class LibraryConnection {
  isReady = false;
  readonly user: string;
  readonly name: string;
  readonly #options: LibraryOptions;
  readonly #connection: ClientConnection;
  #credentials: Credentials;
  #atLogin: Snapshot = new Map();
  #isConnectDue = false;

  constructor(options: LibraryOptions) {
    this.#options = options;
    this.user = options.user;
    this.name = `application-${options.id}`;
    this.#credentials = options.admin.credentialsOf(options.user);
    this.#connection = new ClientConnection(options, {
      lost: () => this.connectLater(),
      pushed: (reply) => {
        const items = 'items' in reply ? reply.items : [];
        const [, channel = '', message = ''] = items.map((each) =>
          each.kind === 'bulk' ? each.value : '',
        );
        options.onMessage?.(channel, message);
      },
    });
  }

  connectLater(microsMax = reconnectMicrosMax): void {
    const { scheduler, prng } = this.#options;
    this.isReady = false;
    if (this.#isConnectDue) return;
    this.#isConnectDue = true;
    scheduler.after(prng.below(microsMax), () => {
      this.#isConnectDue = false;
      this.#connect();
    });
  }

  restart(): void {
    this.#connection.disconnect();
    this.#credentials = this.#options.admin.credentialsOf(this.user);
    this.connectLater(restartMicrosMax);
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  ask(args: readonly string[], onReply: (reply: Reply) => void): void {
    this.#connection.ask(args, onReply);
  }

  checkAccess(kind: Access['kind'], snapshot: Snapshot, data: string): void {
    const { id, checker } = this.#options;
    const { nodeId, socket } = this.#connection;
    const process = socket?.process;
    if (process === undefined) throw new RangeError('a reply comes from a process');
    const atLogin = knowledgeOf(process, this.#atLogin);
    const access = {
      ...this.#credentials,
      kind,
      atLogin,
      atRequest: knowledgeOf(process, snapshot),
    };
    checker.accessed(access, () => `client ${id} got ${data} from node ${nodeId}`);
  }

  #connect(): void {
    const { id, prng, nodes, admin, checker, onReady } = this.#options;
    if (checker.isOver) return;
    // A client with one address keeps dialling it, and so is the first to reach a starting node.
    const starting = nodes().filter(({ process }) => process?.knowsUsers !== true);
    const node = prng.pick(starting.length > 0 && !prng.oneIn(16) ? starting : nodes());
    this.#connection.connect(node.nodeId);
    if (node.process?.isListening && !node.process.knowsUsers) checker.connectsEarly();
    this.#atLogin = admin.snapshot();
    const setup = this.#setupCommands();
    for (const args of setup) {
      this.ask(args, (reply) => {
        checker.setUp(args, reply);
        if (isDenial(reply)) {
          checker.failed(id, `${args.join(' ')} got ${JSON.stringify(reply)}`);
          return this.restart();
        }
        if (args !== setup.at(-1)) return;
        this.isReady = true;
        onReady();
      });
    }
  }

  #setupCommands(): readonly (readonly string[])[] {
    const { library, db, channel } = this.#options;
    const { user, password } = this.#credentials;
    const login = password === undefined ? [] : ['AUTH', user, password];
    const select = ['SELECT', `${db}`];
    const setName = ['CLIENT', 'SETNAME', this.name];
    const handshakes = {
      'ioredis-5': [password === undefined ? ['HELLO', '2'] : login, select, setName],
      'ioredis-6': [['HELLO', '3', ...login], select, setName],
      'node-redis-6': [['HELLO', '3', ...login, 'SETNAME', this.name], select],
    };
    const subscriptions = channel === undefined ? [] : [['SUBSCRIBE', channel]];
    return [...handshakes[library], ...subscriptions];
  }
}
