import type { Words } from '../../../src/client/command-keys.ts';
import { replyMsDefault } from '../../../src/client/routing/nodes.ts';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { Prng } from '../../harness/prng.ts';
import type { Place } from '../checkers/finding-checker.ts';
import { findNote } from '../checkers/guard-checker.ts';
import { check } from '../checkers/violation.ts';
import type { ClientPort } from '../clients/sim-client.ts';
import { abortsDryRuns } from '../profile.ts';
import { hostOf } from '../world/sim-transport.ts';
import type { World } from '../world/world.ts';
import { AppProcess, type AppProcessOptions } from './app-process.ts';
import { Application } from './application.ts';
import { BlameChecker } from './blame-checker.ts';
import { ClientFaults } from './client-faults.ts';
import { type ExcuseCounts, noExcuses } from './excuses.ts';
import { findUuid, HoldChecker, type HoldEvents, type Key } from './hold-checker.ts';
import { drawWorkload, type Workload } from './jobs.ts';
import { SimConnection } from './sim-connection.ts';
import { Stray } from './stray.ts';
import { WaitChecker } from './wait-checker.ts';

export interface ApplicationsOptions {
  readonly prng: Prng;
  readonly port: ClientPort;
  readonly trace: (line: string, isRoutine?: boolean) => void;
}

export interface ApplicationCounts extends Readonly<ExcuseCounts> {
  /** The locks that callers got, and those among them after a wait in the queue. */
  readonly callerLocks: number;
  readonly callersServed: number;
  readonly callersQueued: number;
  readonly callerTimeouts: number;
  readonly callerLosses: number;
  readonly callerHandovers: number;
  /** The holders that the doctor has blamed rightly. */
  readonly callersBlamed: number;
}

/** The longest wait, its work, and its release. */
const callsEndMs = 45_000;

/** The time that a client gets for its releases in the background. */
const backlogMs = 7_000;

const stepMs = 250;

/** Longer than any run. */
const neverMicros = 1e9;

/** `npm run sim -- --client`: applications with the real client, their faults and their checks. */
export class Applications {
  /** Includes those that have closed their client. */
  readonly all: Application[] = [];
  readonly holds: HoldChecker;
  readonly waits: WaitChecker;
  readonly blame: BlameChecker;
  readonly faults: ClientFaults;
  readonly #world: World;
  readonly #options: ApplicationsOptions;
  readonly #workload: Workload;
  readonly #excuses = noExcuses();
  #stray: Stray | undefined;
  #connectionCount = 0;
  /**
   * By partition: when the fastest clock would have had to start at log time 0. Each entry gives a
   * bound. The last one needn't be the best, because its turn may have begun before a pause.
   */
  readonly #originsMicros = new Map<number, number>();
  /** The application of the last event, until it has been checked. */
  #active: Application | undefined;

  constructor(world: World, options: ApplicationsOptions) {
    const { scheduler, book, health } = world;
    this.#world = world;
    this.#options = options;
    this.#workload = { ...drawWorkload(options.prng), ...world.profile.workload };
    this.faults = new ClientFaults(world, this, options);
    const excuses = this.#excuses;
    const wasFlawlessSince = (name: string, sinceMicros: number): boolean =>
      this.#wasFlawlessSince(name, sinceMicros);
    this.waits = new WaitChecker({
      excuses,
      scheduler,
      book,
      describeCluster: () =>
        health.leaders &&
        `${health.leaders} ${health.linkChangedAtMicros} ${health.handoverAtMicros}`,
      wasFlawlessSince,
    });
    const blame = new BlameChecker({
      excuses,
      scheduler,
      abortsDryRuns: abortsDryRuns(world.profile),
      wasFlawlessSince: (sinceMicros) => health.wasFlawlessSince(sinceMicros),
      wasSparedSince: (owner, sinceMicros) =>
        this.faults.hasSparedSince(owner.split(':')[0] ?? '', sinceMicros),
    });
    this.blame = blame;
    const events: HoldEvents = {
      granted: (key, owner) => {
        this.waits.granted(key, owner);
        blame.granted(key, owner);
      },
      ended: (...args) => blame.ended(...args),
      acquired: (hold) => {
        const { owner, token } = hold.lock;
        options.trace(`${owner} has ${hold.names.join(' ')} with token ${token}`, true);
        blame.acquired(hold);
      },
      ending: (hold) => blame.ending(hold),
      released: (hold) => blame.released(hold),
    };
    const isForcing = (place: string): boolean => this.faults.isForcing(place);
    this.holds = new HoldChecker({ scheduler, events, excuses, wasFlawlessSince, isForcing });
  }

  get counts(): ApplicationCounts {
    const { holds, waits, blame } = this;
    return {
      callerLocks: holds.acquiredCount,
      callersServed: waits.servedCount,
      callersQueued: waits.queuedCount,
      callerTimeouts: waits.timeoutCount,
      callerLosses: holds.lostCount,
      callerHandovers: holds.handedOverCount,
      callersBlamed: blame.blamedCount,
      ...this.#excuses,
    };
  }

  /** Each caller has few requests at a time, but their copies can pile up during a fault. */
  get requestCountMax(): number {
    return 20 * this.all.length * Math.max(1, this.#workload.batchCountMax);
  }

  start(): void {
    for (let at = 0; at < this.#world.profile.applicationCount; at += 1) this.add().start();
    if (this.#options.prng.oneIn(4)) this.#addStray();
    this.faults.start();
  }

  /** @param given replaces the drawn options. `nodeIds` are the nodes that it knows at first */
  add(given?: { readonly nodeIds: readonly number[]; readonly timeoutMs: number }): Application {
    const { prng, trace } = this.#options;
    const id = this.all.length + 1;
    const name = `app-${id}`;
    const process = this.#newProcess(
      (address, database) => this.#connect(application, id, address, database),
      () => application,
    );
    const all = Array.from({ length: this.#world.profile.nodeCount }, (_, at) => addressOf(at + 1));
    const application: Application = new Application({
      name,
      process,
      addresses: given?.nodeIds.map(addressOf) ?? (prng.oneIn(4) ? [prng.pick(all)] : all),
      timeoutMs: given?.timeoutMs ?? prng.pick([1_500, replyMsDefault, replyMsDefault, 9_000]),
      workload: this.#workload,
      holds: this.holds,
      waits: this.waits,
      post: (lock, owner) => this.#post(lock, owner),
      force: (lock) => this.faults.force(lock),
      wasFlawlessSince: (sinceMicros) => this.#wasFlawlessSince(name, sinceMicros),
      trace: (line) => trace(line, true),
    });
    this.all.push(application);
    return application;
  }

  /** Checks the application of the last event, whose microtasks have run. */
  observe(): void {
    const application = this.#active;
    this.#active = undefined;
    const [call] = application?.calls ?? [];
    if (application === undefined || call === undefined) return;
    check(application.process.handles.size > 0, 'a call keeps its process alive', () => {
      return `${call.name} of ${application.name}`;
    });
  }

  committed(partition: number, effects: readonly AppliedEffect[], place: Place): void {
    const microsOf = (logMs: number): number => (1_000 * logMs) / this.#world.book.rateMax;
    const originOf = (): number => this.#originsMicros.get(partition) ?? Number.NEGATIVE_INFINITY;
    const originMicros = place.appendedAtMicros - microsOf(place.entry.timeMs);
    this.#originsMicros.set(partition, Math.max(originMicros, originOf()));
    this.holds.committed(effects, place.entry.timeMs, (ms) => originOf() + microsOf(ms));
    for (const note of effects.map(findNote)) if (note !== undefined) this.blame.noted(note);
  }

  /** Returns whether a healthy cluster may give this error to a client. */
  isRefusal(args: readonly string[], reply: Reply): boolean {
    if (reply.kind !== 'error') return false;
    if (isWithoutRoom(reply)) this.waits.refused(args);
    return args[0] === 'CLUSTER' || /^ERR too many|max-ttl|with FINAL/.test(reply.text);
  }

  /** Ends the applications on a healthy cluster, and checks what they leave behind. */
  async finish(advance: (ms: number) => Promise<void>): Promise<void> {
    const waitUntil = async (isDone: () => boolean, ms: number): Promise<void> => {
      for (let passedMs = 0; passedMs < ms && !isDone(); passedMs += stepMs) await advance(stepMs);
    };
    for (const application of this.all) application.stop();
    await waitUntil(() => this.all.every(({ taskCount }) => taskCount === 0), callsEndMs);
    this.#checkSettled();
    await waitUntil(() => this.faults.areOver, callsEndMs);
    await advance(backlogMs);
    this.#stray?.finish();
    this.holds.finish(this.all);
    this.blame.finish();
    this.#checkHandles('an idle client keeps no process alive');
    for (const application of this.all) application.close();
    await advance(1_000);
    this.#checkSettled();
    this.#checkHandles('a closed client keeps no process alive');
  }

  #newProcess(connect: AppProcessOptions['connect'], find?: () => Application): AppProcess {
    const { prng } = this.#options;
    return new AppProcess({
      scheduler: this.#world.scheduler,
      prng: new Prng(prng.u32()),
      hasMockedTimers: prng.oneIn(4),
      connect,
      onEvent: () => {
        this.#world.drainDue = true;
        this.#active = find?.();
      },
    });
  }

  /** The network drops all of its packets, so no handshake completes. */
  #addStray(): void {
    const { port, prng } = this.#options;
    const ignore = (): void => undefined;
    const process: AppProcess = this.#newProcess((_, database) => {
      return new SimConnection({
        ...{ process, database, nodeId: 1, name: 'stray', handshakeMicros: neverMicros },
        ...{ onSent: ignore, onResult: ignore, onEnd: ignore, trace: ignore },
        openSocket: (events) => port.open({ id: 0, prng, address: '10.0.1.2:10000' }, 1, events),
      });
    });
    this.#stray = new Stray(process, addressOf(1));
  }

  #wasFlawlessSince(name: string, sinceMicros: number): boolean {
    const isSpared = this.faults.hasSparedSince(name, sinceMicros);
    return isSpared && this.#world.health.wasFlawlessSince(sinceMicros);
  }

  #checkSettled(): void {
    for (const { name, taskCount, calls } of this.all) {
      check(taskCount === 0, 'every promise of the client settles', () => {
        return `${name} waits for ${[...calls].map((call) => call.name).join(', ')}`;
      });
    }
  }

  #checkHandles(invariant: Parameters<typeof check>[1]): void {
    for (const { name, process } of this.all) {
      check(process.handles.size === 0, invariant, () => `${name} has ${process.handles.size}`);
    }
  }

  /** A queue of jobs may lose a message, or deliver it twice. */
  #post(lock: Key, owner: string): void {
    const { prng } = this.#options;
    for (let count = prng.pick([0, 1, 1, 1, 2, 2]); count > 0; count -= 1) {
      const open = this.all.filter(({ isClosed }) => !isClosed);
      if (open.length > 0) prng.pick(open).receive(lock, owner);
    }
  }

  #connect(application: Application, id: number, address: string, database: number): SimConnection {
    const { name, process } = application;
    const { port, trace } = this.#options;
    const { prng } = process.options;
    const nodeId = Number(/\d+/.exec(address)?.[0]);
    this.#connectionCount += 1;
    const origin = `10.0.0.${id}:${10_000 + this.#connectionCount}`;
    const connection: SimConnection = new SimConnection({
      process,
      nodeId,
      database,
      name,
      handshakeMicros: this.faults.handshakeMicrosOf(name, nodeId) + prng.below(2_000),
      openSocket: (events) => port.open({ id, prng, address: origin }, nodeId, events),
      onSent: (request) => {
        this.blame.sent(request);
        const { args } = request;
        const waitAt = args.indexOf('WAIT');
        const isTry = waitAt > 0 && args[waitAt + 1] === '0';
        if (isTry) for (const arg of args) this.#world.queues.tryingOwners.add(arg);
        if (args[0] !== 'KLOCK') return;
        // A client polls if its connection has no room for another wait, or its time is over.
        if (args.includes('ASYNC') && !isTry) this.waits.sent(args);
        else this.waits.refused(args);
      },
      onResult: (command, result) => this.#noteResult(application, command, result),
      onEnd: (commands, wasHealthy) => {
        if (!wasHealthy) for (const command of commands) this.waits.excuse(command);
      },
      trace: (line) => trace(`${origin} to node ${nodeId} ${line}`, line.startsWith('sends')),
    });
    this.faults.opened(name, connection);
    return connection;
  }

  #noteResult(application: Application, command: Words, result: Reply): void {
    if (isWithoutRoom(result)) this.waits.refused(command);
    if (result.kind === 'error' || result.kind === 'simple') return;
    this.holds.heardResult(command);
    if (command[0] !== 'KLOCK' && command[0] !== 'KMLOCK') return;
    const [first] = result.kind === 'array' ? result.items : [result];
    if (first?.kind === 'integer') application.noteGrant(findUuid(command));
    else this.waits.heardRefusal(command);
  }
}

function isWithoutRoom(reply: Reply): boolean {
  return reply.kind === 'error' && reply.text.startsWith('ERR too many');
}

function addressOf(nodeId: number): string {
  return `${hostOf(nodeId)}:6379`;
}
