import { type Duplex, duplexPair } from 'node:stream';
import { type Command, createCommandTable, NO_KEYS } from '../../src/commands/command.ts';
import type { Session } from '../../src/commands/connection/session.ts';
import type { Connection } from '../../src/connection/connection.ts';
import type { Keyspace } from '../../src/keyspace/keyspace.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import { bulks } from '../../src/resp/reply.ts';
import { connectStream } from '../../src/server/stream-socket.ts';
import { SmallCluster } from '../harness/small-cluster.ts';
import { SmallNode, type SmallNodeOptions } from '../harness/small-node.ts';

/** Returns a nested reply of about the requested size, from a partition. */
const fill: Command = {
  name: 'fill',
  arity: 2,
  flags: [],
  keys: NO_KEYS,
  group: 'connection',
  since: '1.0.0',
  summary: 'Returns a large reply.',
  complexity: 'O(1)',
  arguments: [],
  runs: 'keys',
  execute: (_context, args) => bulks(Array(4).fill('x'.repeat(Number(args[1]) / 4))),
};

const commands = createCommandTable([...allCommands, fill]);

export interface TestServerOptions extends SmallNodeOptions {
  readonly password?: string;
  readonly holdsWrites?: boolean;
}

/** A single `SmallNode` whose turns end on the event loop, for clients with streams or sockets. */
export class TestServer extends SmallNode {
  readonly registry = this.server.sessions;
  readonly subscriptions = this.server.subscriptions;
  readonly tracking = this.server.tracking;
  readonly users = this.server.users;
  readonly events = this.log.events;
  readonly keyspace: Keyspace = this.partition(1).keyspace;

  constructor({ password = '', holdsWrites = false, ...options }: TestServerOptions = {}) {
    const defer = (callback: () => void): unknown => setImmediate(callback);
    // The empty cluster provides only the clock.
    super(new SmallCluster({ nodeCount: 0 }), 1, { commands, defer, ...options });
    this.users.requirePassword(password);
    for (const { raft } of this.partitions) raft.campaign();
    this.commit();
    this.holdsWrites = holdsWrites;
  }

  /** The number of requests that have no reply yet. */
  get heldCount(): number {
    return [...this.registry.all()].reduce(
      (sum, { connection }) => sum + connection.share.count,
      0,
    );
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
