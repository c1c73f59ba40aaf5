import type { ByteString } from '../../src/base/byte-string.ts';
import { assert } from '../../src/base/errors.ts';
import { Prng } from '../../src/base/prng.ts';
import { createCommandTable } from '../../src/commands/command.ts';
import { NO_CONNECTION, Session } from '../../src/commands/connection/session.ts';
import type { QueuedCommand, ServerPort, SessionPort } from '../../src/commands/context.ts';
import { allCommands } from '../../src/commands/table.ts';
import { isPartitionCommand } from '../../src/execution/partition-map.ts';
import type { Request } from '../../src/execution/request.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { tokenOf } from '../../src/keyspace/lease.ts';
import { Partition } from '../../src/partition/partition.ts';
import { Raft } from '../../src/raft/raft.ts';
import { indexOf, NO_REPLICA, replicaIdOf, termOf } from '../../src/raft/types.ts';
import type { Reply } from '../../src/resp/reply.ts';
import { Router } from '../../src/routing/router.ts';
import { type Client, Share } from '../../src/routing/share.ts';
import { CommandLog } from '../commands/command-log.ts';
import { sha1Hex } from '../harness/request.ts';
import { loopBy, StillClock } from '../scheduler/turn-clock.ts';
import { timeLimitOf } from '../time-limit.ts';

const self = replicaIdOf(2 ** 20 + 1);
const commands = createCommandTable(allCommands);
/** The cast is safe: the commands in these tests use only these properties of a server. */
const server = {
  redisVersion: '7.0.15',
  timeLimit: timeLimitOf(1_000_000),
  observer: new CommandLog(),
  sha1Hex,
  log: () => undefined,
  randomSeed: () => 1,
  subscriptions: { receiverCount: () => 0 },
  sessions: { find: (id: number) => id },
} as unknown as ServerPort;

let lastSessionId = 0;

function openSession(): SessionPort {
  lastSessionId += 1;
  return new Session(NO_CONNECTION, { id: lastSessionId });
}

/**
 * The router of a single node. The disks of its partitions complete writes only when the test says
 * so.
 */
export class Routed {
  readonly partitions: readonly Partition[];
  readonly router: Router;
  readonly client: Client;
  readonly clock = new StillClock();
  /** Turns end only in `settle`. */
  readonly #loop = loopBy(this.clock, () => undefined);
  readonly turn = this.#loop.turn;
  /** The only partition whose disk completes writes; undefined for all. */
  #syncing: number | undefined;

  constructor(partitionCount: number, settings: Partial<ServerPort> = {}) {
    this.partitions = Array.from({ length: partitionCount + 1 }, (_, id) => leaderless(id));
    this.router = new Router({
      partitions: this.partitions,
      commands,
      server: { ...server, ...settings },
      wallMs: () => 0,
      beginTurn: () => this.#loop.beginCommand(),
      turn: this.turn,
    });
    this.client = this.open();
    // The real engine writes all partitions at once. This one lets them commit one by one.
    const engine = {
      setTime: () => undefined,
      tick: () => undefined,
      expire: () => false,
      endTurn: () => this.#commit(),
      writing: false,
      idle: true,
    };
    this.#loop.start({ partitions: this.partitions, engine, router: this.router });
  }

  get session(): SessionPort {
    return this.client.session;
  }

  open(): Client {
    return { session: openSession(), share: new Share(this.router.pool, () => undefined) };
  }

  lead(): this {
    for (const { raft } of this.partitions) raft.campaign();
    this.settle();
    return this;
  }

  run(...args: ByteString[]): Request {
    const { command } = queued(args);
    assert(isPartitionCommand(command), 'the command runs in a partition');
    return this.router.execute(this.client, command, args);
  }

  /** Runs a command whose arguments contain no spaces: `say('SET a b')`. */
  say(line: string): Request {
    return this.run(...line.split(' '));
  }

  transaction(...lines: readonly string[]): Request {
    const queue = lines.map((line) => queued(line.split(' ')));
    return this.router.executeTransaction(this.client, queue);
  }

  /** Runs a transaction, completes all writes, and returns the reply. */
  exec(...lines: readonly string[]): Reply {
    const outcome = this.transaction(...lines);
    this.settle();
    return outcome.reply;
  }

  /** Ends the turn and syncs the disk of one partition, or of all of them. */
  settle(only?: number): void {
    this.#syncing = only;
    this.#loop.end();
  }

  #commit(): void {
    for (const partition of this.partitions) partition.endTurn();
    for (const partition of this.partitions) {
      if ((this.#syncing ?? partition.id) === partition.id) settle(partition);
    }
  }
}

function queued(args: readonly ByteString[]): QueuedCommand {
  const command = commands.find(args);
  assert(command !== undefined, 'the tests name commands that exist');
  return { command, args };
}

function leaderless(id: number): Partition {
  const start = { index: indexOf(0), term: termOf(0), timeMs: 0 };
  const raft = new Raft({
    self,
    configuration: { voters: [self], outgoing: [], learners: [] },
    hardState: { term: termOf(0), votedFor: NO_REPLICA },
    snapshot: start,
    entries: [],
    electionTimeoutTicks: 10,
    heartbeatTicks: 1,
    prng: new Prng(1),
  });
  return new Partition({
    id,
    raft,
    keyspace: new Keyspace(new CommittedState(16), { leaseGuardPercent: 0 }),
    appliedIndex: start.index,
    appliedTerm: start.term,
    appliedTimeMs: start.timeMs,
    monotonicMs: 0,
    graceMs: 0,
    lostToken: tokenOf(0),
  });
}

function settle(partition: Partition): void {
  const { raft } = partition;
  while (raft.hasOutput) {
    const output = raft.takeOutput();
    const last = output.entries.at(-1);
    partition.noteAppended(output.entries);
    partition.advance(output);
    if (output.hardState !== undefined) raft.saved(output.hardState);
    if (last !== undefined) raft.appended(last.index, last.term);
  }
}
