import type { ByteString } from '../../src/base/byte-string.ts';
import type { Command, CommandTable } from '../../src/commands/command.ts';
import type {
  KeyContext,
  QueuedCommand,
  ServerPort,
  SessionPort,
  WatchedKey,
} from '../../src/commands/context.ts';
import { Request } from '../../src/execution/request.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import type { PublishEffect } from '../../src/keyspace/effect.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { array, NULL_ARRAY, OK, type Reply } from '../../src/resp/reply.ts';
import type { RouterPort } from '../../src/routing/router.ts';
import type { Client } from '../../src/routing/share.ts';

export interface TestRouterOptions {
  readonly onHeld: () => void;
  readonly deliver: (effect: PublishEffect) => void;
}

/**
 * A `RouterPort` with one in-memory keyspace, without a log or partitions. Commands run
 * immediately, but their outcomes become ready only on `commit`.
 */
export class TestRouter implements RouterPort {
  readonly keyspace = new Keyspace(new CommittedState(16), { leaseGuardPercent: 0 });
  readonly #options: TestRouterOptions;
  #server: ServerPort | undefined;
  #commands: CommandTable | undefined;
  readonly #versions = new Map<WatchedKey, number>();
  #held: Request[] = [];
  #index = 0;

  constructor(options: TestRouterOptions) {
    this.#options = options;
    this.keyspace.setTime({ nowMs: 1_000, horizonMs: 1_000 });
  }

  get heldCount(): number {
    return this.#held.length;
  }

  serve(server: ServerPort, commands: CommandTable): void {
    this.#server = server;
    this.#commands = commands;
  }

  /**
   * Commits all effects since the last call. Outcomes become ready, and published messages are
   * delivered.
   */
  commit(): void {
    this.#index += 1;
    this.keyspace.seal(this.#index);
    for (const effect of this.keyspace.commit(this.#index, 1_000)) {
      if (effect.kind === 'publish' || effect.kind === 'spublish') this.#options.deliver(effect);
    }
    const held = this.#held;
    this.#held = [];
    for (const outcome of held) outcome.release();
  }

  /** Makes only the first pending outcome ready, as if its partition had committed earlier. */
  releaseFirst(): void {
    this.#held.shift()?.release();
  }

  /** Replaces all pending replies, as if the leader had been lost before a commit. */
  failPending(reply: Reply): void {
    for (const outcome of this.#held) outcome.finish(reply);
    this.#held = [];
  }

  readonly waits = { cancel: () => undefined, end: () => false, stop: () => undefined };

  readonly pool = { pipeliningCount: 0 };

  mayFollowWait(): boolean {
    return false;
  }

  execute({ session }: Client, command: Command, args: readonly ByteString[]): Request {
    const reply = this.#run(session, command, args, 'nothing');
    this.#server?.observer.commandDone(session, command, args, 0, reply);
    return this.#hold(reply);
  }

  executeTransaction(client: Client, queue: readonly QueuedCommand[]): Request {
    const { session } = client;
    const changed = session.watchedKeys.some(
      (watched) =>
        this.keyspace.watchedVersion(watched.db, watched.key) !== this.#versions.get(watched),
    );
    this.unwatch(client);
    if (changed) return this.#hold(NULL_ARRAY);
    const replies = queue.map(({ command, args }) =>
      this.#run(session, command, args, 'transaction'),
    );
    return this.#hold(array(replies));
  }

  watch({ session }: Client, keys: readonly ByteString[]): Request {
    const { db } = session;
    for (const key of keys) {
      const watched = { db, key, watchId: 1 };
      session.watchedKeys.push(watched);
      this.#versions.set(watched, this.keyspace.watch(db, key));
    }
    return this.#hold(OK);
  }

  unwatch({ session }: Client): void {
    for (const { db, key } of session.watchedKeys) this.keyspace.unwatch(db, key);
    session.watchedKeys.length = 0;
  }

  holdsLocks(): boolean {
    return false;
  }

  disconnect(client: Client): void {
    this.unwatch(client);
  }

  #hold(reply: Reply): Request {
    const outcome = new Request();
    outcome.queue();
    outcome.withhold(reply);
    this.#held.push(outcome);
    this.#options.onHeld();
    return outcome;
  }

  #run(
    session: SessionPort,
    command: Command,
    args: readonly ByteString[],
    within: KeyContext['within'],
  ): Reply {
    if (command.runs === 'container') throw new TypeError('a container command cannot run itself');
    if (this.#server === undefined || this.#commands === undefined) throw new TypeError('serve');
    return command.execute(
      {
        session,
        caller: session,
        hasWaited: false,
        server: this.#server,
        commands: this.#commands,
        meter: this.#server.timeLimit,
        keyspace: this.keyspace,
        meta: this.keyspace,
        db: session.db,
        wallMs: 1_700_000_000_000,
        within,
        owns: () => true,
        waitersOf: () => [],
        waiting: { count: 0, longestMs: 0 },
        lags: new Map(),
        term: 1,
        waitedKeys: () => [],
      },
      args,
    );
  }
}
