import type { ByteString } from '../../src/base/byte-string.ts';
import type { TimeLimit } from '../../src/base/meter.ts';
import {
  type Command,
  type CommandTable,
  createCommandTable,
  hasArity,
  prepareArguments,
  wrongArity,
} from '../../src/commands/command.ts';
import { type ConnectionPort, Session } from '../../src/commands/connection/session.ts';
import type {
  KeyContext,
  ServerPort,
  SessionContext,
  SessionPort,
} from '../../src/commands/context.ts';
import { Users } from '../../src/commands/users/users.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import { error, OK, type Reply } from '../../src/resp/reply.ts';
import { Prng } from '../harness/prng.ts';
import { sha1Hex, sha256Hex } from '../harness/request.ts';
import { timeLimitOf } from '../time-limit.ts';
import { CommandLog } from './command-log.ts';

const commands = createCommandTable(allCommands);

export interface OnePartitionOptions {
  readonly leaseGuardPercent?: number | 'auto';
  /** The setting `max-ttl`. */
  readonly ttlMsMax?: number;
  /** Returns whether the keys belong to this partition. By default, all keys do. */
  readonly owns?: (keys: readonly ByteString[]) => boolean;
  /** See `KeyspaceOptions`. By default, tokens count from 1. */
  readonly tokenFloor?: () => number;
}

/**
 * Runs commands directly on a keyspace, without consensus. Commits each command immediately, and
 * advances the clock only when the test does.
 */
export class OnePartition {
  readonly keyspace: Keyspace;
  readonly meta: Keyspace;
  readonly session: SessionPort = stubSession();
  /** The source of random numbers for RANDOMKEY and `math.random`. */
  readonly prng = new Prng(1);
  readonly log = new CommandLog();
  readonly users = new Users({ sha256Hex });
  readonly logged: [number, ByteString][] = [];
  readonly timeLimit: TimeLimit = timeLimitOf();
  wallMs = 1_700_000_000_000;
  readonly #commands: CommandTable = commands;
  readonly #owns: (keys: readonly ByteString[]) => boolean;
  #index = 0;

  constructor({
    leaseGuardPercent = 0,
    ttlMsMax = 0,
    owns = () => true,
    tokenFloor,
  }: OnePartitionOptions = {}) {
    this.keyspace = new Keyspace(new CommittedState(16), {
      leaseGuardPercent,
      ttlMsMax: () => ttlMsMax,
      tokenFloor,
    });
    this.meta = new Keyspace(new CommittedState(16), { leaseGuardPercent });
    this.#owns = owns;
  }

  get nowMs(): number {
    return this.keyspace.nowMs;
  }

  /** Advances log time and wall time. */
  advanceClock(ms: number): void {
    const nowMs = this.keyspace.nowMs + ms;
    for (const keyspace of [this.keyspace, this.meta]) {
      keyspace.setTime({ nowMs, horizonMs: nowMs });
    }
    this.wallMs += ms;
  }

  run(...args: ByteString[]): Reply {
    const command = this.#commands.find(args);
    if (command === undefined) return this.#unknown(args);
    const fits = hasArity(command, args.length);
    const reply = fits ? this.#execute(command, args) : wrongArity(command.name);
    this.#commit();
    return reply;
  }

  /** Runs a command line such as `SET a b`. Quotes aren't supported. */
  runLine(line: string): Reply {
    return this.run(...line.split(' '));
  }

  #execute(command: Command, args: readonly ByteString[]): Reply {
    switch (command.runs) {
      case 'container':
        return error(`ERR '${command.name}' requires a subcommand`);
      case 'every':
        return command.merge([command.execute(this.#context(this.keyspace), args)]);
      case 'meta': {
        const context = this.#context(this.meta);
        const prepared = prepareArguments(command, context, args);
        return 'kind' in prepared ? prepared : command.execute(context, prepared);
      }
      default:
        return command.execute(this.#context(this.keyspace), args);
    }
  }

  #unknown([name = '', subcommand = '']: readonly ByteString[]): Reply {
    const container = this.#commands.findByName(name)?.name.toUpperCase();
    if (container === undefined) return error(`ERR unknown command '${name}'`);
    // Redis formats the name as a C string, which ends at the first NUL.
    const [shown] = subcommand.split('\0');
    return error(`ERR unknown subcommand '${shown}'. Try ${container} HELP.`);
  }

  #context(keyspace: Keyspace): KeyContext & SessionContext {
    return {
      keyspace,
      meta: this.meta,
      db: this.session.db,
      wallMs: this.wallMs,
      within: 'nothing',
      owns: this.#owns,
      waitersOf: () => [],
      isPollersTurn: () => false,
      waiting: { count: 0, longestMs: 0 },
      lags: new Map(),
      term: 1,
      waitedKeys: () => [],
      session: this.session,
      caller: this.session,
      hasWaited: false,
      server: this.#server,
      commands: this.#commands,
      meter: this.#server.timeLimit,
    };
  }

  #commit(): void {
    for (const keyspace of [this.keyspace, this.meta]) {
      if (keyspace.effectCount === 0) continue;
      this.#index += 1;
      keyspace.recordSkippedTokens();
      keyspace.seal(this.#index);
      keyspace.commit(this.#index, keyspace.nowMs);
    }
  }

  readonly #server: ServerPort = {
    redisVersion: '7.0.15',
    timeLimit: this.timeLimit,
    wallMicros: () => this.wallMs * 1000,
    sha1Hex,
    observer: this.log,
    randomSeed: () => this.prng.u32(),
    log: (level, message) => void this.logged.push([level, message]),
    config: {
      match: () => [],
      set: () => undefined,
      rewrite: () => undefined,
      resetStatistics: () => {},
    },
    info: () => '',
    users: this.users,
    sessions: { find: () => undefined, all: () => [] },
    subscriptions: {
      nameBytes: () => 0,
      heldBytes: () => 0,
      subscribe: () => {},
      unsubscribe: () => {},
      subscribePattern: () => {},
      unsubscribePattern: () => {},
      channels: () => [],
      subscriberCount: () => 0,
      patternCount: () => 0,
      receiverCount: () => 0,
    },
    tracking: {
      setMode: () => {},
      addReads: () => {},
      clientCount: 0,
      keyCount: 0,
      itemCount: 0,
      prefixCount: 0,
    },
    slowlog: { entries: () => [], length: 0, reset: () => {} },
    shutdown: () => {},
  };
}

function stubSession(): SessionPort {
  const origin = { id: 1, peerAddress: '127.0.0.1:1', localAddress: '127.0.0.1:2' };
  // The cast is safe: tests of commands that use their connection run on a `SmallCluster`.
  const connection = { watch: () => OK, unwatch: () => undefined } as Partial<ConnectionPort>;
  return new Session(connection as ConnectionPort, origin);
}
