import { FencepostError } from '../../../src/base/errors.ts';
import { protocolVersions } from '../../../src/base/versions.ts';
import type { Partition } from '../../../src/partition/partition.ts';
import { readIdentity } from '../../../src/store/identity.ts';
import { type Append, segmentFileName } from '../../../src/store/log-format.ts';
import type { Store } from '../../../src/store/store.ts';
import type { RaftPacket } from '../../../src/transport/packet.ts';
import { Prng } from '../../harness/prng.ts';
import type { Profile } from '../profile.ts';
import { dataFolder, openSimData, type SimFolder } from './data-opening.ts';
import type { Network } from './network.ts';
import type { RecoveredLog } from './replica-log.ts';
import { RollbackChecker } from './rollback.ts';
import type { Scheduler } from './scheduler.ts';
import { SimClock } from './sim-clock.ts';
import { SimDisk } from './sim-disk.ts';
import { type OpenedData, type ProcessObserver, SimProcess } from './sim-process.ts';
import { SimState } from './sim-state.ts';
import { addressOf, provideTransport, SimTransport } from './sim-transport.ts';

/** Receives the events of a node, across restarts of its process. */
export interface NodeObserver {
  written(nodeId: number, append: Append, sinceMicros: number): void;
  durable(nodeId: number, append: Append): void;
  snapshotInstalling(nodeId: number, partition: number, index: number): void;
  snapshotInstalled(nodeId: number, partition: number, index: number): void;
  handedOver(nodeId: number): void;
  /** Called when a node concludes from closed connections that a peer has crashed. */
  crashReported(): void;
  recovered(nodeId: number, partition: number, log: RecoveredLog): void;
  /** Called when a machine has lost power, and with it unsynced data. */
  powerLost(): void;
  /** Called when a node has lost its data and starts as a new replica. */
  forgot(nodeId: number): void;
  /** See `PartitionListener.onSkip`. */
  skipped(nodeId: number): void;
  serves(nodeId: number): void;
  touched(nodeId: number): void;
  mayResume(): void;
  /** Called before a process ends, so that its last event can be checked. */
  ending(nodeId: number): void;
  stopped(nodeId: number, reason: string): void;
  log(nodeId: number, message: string, details: object): void;
}

export interface SimNodeOptions {
  readonly nodeId: number;
  readonly seed: number;
  readonly profile: Profile;
  readonly scheduler: Scheduler;
  readonly network: Network<readonly RaftPacket[]>;
  readonly observer: NodeObserver;
}

/** The peer addresses of all founders. */
export function foundersOf({ nodeCount }: Profile): ReadonlyMap<number, string> {
  const ids = Array.from({ length: nodeCount }, (_, at) => at + 1);
  return new Map(ids.map((id) => [id, addressOf(id)]));
}

/** Tokens follow only a clock between 2026 and 2050. */
const plausibleWallMs = Date.UTC(2030, 0, 1);

export type NodeState = 'down' | 'opening' | 'up';

/** One machine: its clocks, its disk, and its process, if one is running. */
export class SimNode {
  readonly nodeId: number;
  readonly clock: SimClock;
  readonly disk: SimDisk;
  readonly state: SimState;
  readonly rollback = new RollbackChecker(this);
  readonly #options: SimNodeOptions;
  readonly #prng: Prng;
  readonly #founders: ReadonlyMap<number, string>;
  #process: SimProcess | undefined;
  #serving = false;
  #checkpointCount = 0;
  transport: SimTransport | undefined;
  /** Set by a scenario in which the node may start with old data. */
  folder: SimFolder | undefined;
  /** Set by a scenario in which the node announces the protocol of an earlier release. */
  protocolVersion: number | undefined;

  constructor(options: SimNodeOptions) {
    const { nodeId, seed, profile, scheduler } = options;
    this.nodeId = nodeId;
    this.#options = options;
    this.#prng = new Prng(seed * 64 + nodeId);
    this.clock = new SimClock(scheduler, this.#prng.below(1_000) / 1_000);
    if (profile.hasClockTokens) this.clock.wallOffsetMs = plausibleWallMs;
    this.disk = new SimDisk(new Prng(seed * 64 + 16 + nodeId), profile.disk);
    this.state = new SimState(new Prng(seed * 64 + 32 + nodeId), this.disk);
    this.#founders = foundersOf(profile);
  }

  get process(): SimProcess | undefined {
    return this.#process;
  }

  get status(): NodeState {
    if (this.#process === undefined) return 'down';
    return this.#serving ? 'up' : 'opening';
  }

  get checkpointCount(): number {
    return this.#checkpointCount + (this.#process?.checkpointCount ?? 0);
  }

  start(): void {
    if (this.#process !== undefined) return;
    const { nodeId, scheduler, profile, network } = this.#options;
    const process = new SimProcess({
      nodeId,
      scheduler,
      profile,
      clock: this.clock,
      prng: new Prng(this.#prng.u32()),
      observer: this.#observerOf(),
    });
    this.#process = process;
    this.#options.observer.mayResume();
    provideTransport(nodeId, (events) => {
      network.join(nodeId);
      const current = this.protocolVersion ?? protocolVersions.current;
      const hello = () => ({
        ...events.hello(),
        protocolVersions: { ...protocolVersions, current },
      });
      const transport: SimTransport = new SimTransport(this.rollback.filter({ ...events, hello }), {
        nodeId,
        network,
        clock: this.clock,
        scheduler,
        encodesMessages: profile.encodesMessages,
        onCrashReported: () => this.#options.observer.crashReported(),
        onClosed: () => {
          if (this.transport === transport) this.transport = undefined;
        },
      });
      this.transport = transport;
      return transport;
    });
    void this.#open(process);
  }

  /**
   * Kills the process. If `power` is set, the machine also loses power, and with it unsynced data.
   * Its peers then notice only after the idle timeout.
   */
  crash(power: boolean): void {
    const process = this.#process;
    if (process === undefined) return;
    this.#checkpointCount += process.checkpointCount;
    process.kill();
    this.#forgetProcess(power);
    if (!power) return;
    this.disk.losePower();
    this.state.losePower();
    this.#options.observer.powerLost();
  }

  /** Replaces the disk of a stopped machine with an empty one. */
  erase(): void {
    if (this.#process !== undefined) return;
    this.disk.erase();
    this.rollback.erased();
    this.state.forget();
    this.#options.observer.forgot(this.nodeId);
  }

  /**
   * Flips a bit in the data of a stopped node, where the node must detect the damage. Returns false
   * if there is no such data.
   */
  damage(): boolean {
    if (this.#process !== undefined) return false;
    return this.#prng.oneIn(2) ? this.state.flipBit() : this.#damageLog();
  }

  /** Flips a bit before the durable floor, because later damage looks like a torn write. */
  #damageLog(): boolean {
    const disk = this.disk.attach({
      alive: true,
      later: () => undefined,
      mayResume: () => undefined,
    });
    const floor = readIdentity(disk, `${dataFolder}/identity`)?.record.floor;
    if (floor === undefined || floor.offset === 0) return false;
    const file = `${dataFolder}/log/${segmentFileName(floor.segment)}`;
    if (!disk.existsSync(file)) return false;
    this.disk.flipBit(file, this.#prng.below(floor.offset), this.#prng.below(8));
    return true;
  }

  #forgetProcess(silently: boolean): void {
    this.#process = undefined;
    this.#serving = false;
    this.transport = undefined;
    this.#options.network.leave(this.nodeId, silently);
  }

  async #open(process: SimProcess): Promise<void> {
    const { nodeId, observer } = this.#options;
    try {
      const data = await this.#openData(process);
      if (!process.alive || this.#process !== process) return;
      this.rollback.opened(data.partitions);
      if (this.rollback.isActive) return process.begin(data);
      for (const partition of data.partitions) this.#tellRecovered(data.store, partition);
      this.#serving = true;
      process.begin(data);
      observer.serves(nodeId);
    } catch (failure) {
      if (!process.alive || this.#process !== process) return;
      if (!(failure instanceof FencepostError)) throw failure;
      process.kill();
      this.#forgetProcess(false);
      observer.stopped(nodeId, `${failure.code}: ${failure.message}`);
    }
  }

  #openData(process: SimProcess): Promise<OpenedData> {
    const { nodeId, profile, scheduler, observer } = this.#options;
    const ids = new Prng(nodeId + scheduler.nowMicros);
    const after = (ms: number, act: () => void): (() => void) => {
      const timer = scheduler.after(this.clock.microsFor(ms), () => {
        process.mayResume();
        process.deliver(act);
      });
      return () => timer.cancel();
    };
    return openSimData({
      nodeId,
      profile,
      founders: this.#founders,
      folder: this.folder,
      wallMs: () => this.clock.wallMs,
      machine: {
        disk: this.disk.attach(process),
        openState: () => Promise.resolve(this.state.attach(process)),
        timers: {
          nowMs: () => this.clock.monotonicMs,
          after,
          ...(this.folder && { wallMs: () => Math.floor(this.clock.wallMs) }),
        },
        segmentBytes: profile.knobs.segmentBytes,
        ballastBytes: 0,
        randomId: () =>
          Array.from({ length: 4 }, () => ids.u32().toString(16).padStart(8, '0')).join(''),
      },
      listener: {
        ...process.listener,
        onSkip: (...args) => {
          observer.skipped(nodeId);
          process.listener.onSkip?.(...args);
        },
      },
      log: (message, details) => observer.log(nodeId, message, details),
      onFailure: (failure) => process.fail(failure),
      onDamage: () => {
        this.state.forget();
        observer.forgot(nodeId);
      },
    });
  }

  #tellRecovered(store: Store, { id, raft }: Partition): void {
    const recovered = store.recovered.get(id);
    this.#options.observer.recovered(this.nodeId, id, {
      hardState: recovered?.hardState,
      baseIndex: recovered?.checkpoint?.index ?? 0,
      entries: recovered?.entries ?? [],
      self: raft.self,
    });
  }

  #observerOf(): ProcessObserver {
    const { nodeId, observer } = this.#options;
    return {
      written: (append, sinceMicros) => observer.written(nodeId, append, sinceMicros),
      durable: (append) => observer.durable(nodeId, append),
      snapshotInstalling: (partition, index) => {
        observer.snapshotInstalling(nodeId, partition, index);
      },
      snapshotInstalled: (partition, index) => {
        observer.snapshotInstalled(nodeId, partition, index);
      },
      handedOver: () => observer.handedOver(nodeId),
      touched: () => {
        if (!this.rollback.isActive) observer.touched(nodeId);
      },
      mayResume: () => observer.mayResume(),
      ended: (reason) => {
        if (!this.rollback.isActive) observer.ending(nodeId);
        this.#forgetProcess(false);
        this.rollback.ended(reason);
        observer.stopped(nodeId, reason);
      },
      log: (message, details) => observer.log(nodeId, message, details),
    };
  }
}
