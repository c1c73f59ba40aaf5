import type { Partition } from '../../../src/partition/partition.ts';
import type { Packet } from '../../../src/transport/packet.ts';
import type { TransportOptions } from '../../../src/transport/types.ts';
import { check, couldFail, Violation } from '../checkers/violation.ts';
import type { NemesisOptions } from './nemesis.ts';
import type { SimDisk } from './sim-disk.ts';
import type { SimNode } from './sim-node.ts';

const copyAgeMs = { least: 100, most: 10_000 };
/** If no proof has arrived after this time, an operator empties the disk. */
const patienceMs = 5_000;

/**
 * Copies the disk of a running node, and puts the copy back later, like a restored snapshot.
 *
 * @param isWhole whether the cluster can afford to lose the data of a node
 */
export function rollBack(node: SimNode, isWhole: () => boolean, options: NemesisOptions): void {
  const { prng, scheduler, trace, died } = options;
  const selfOf = () => node.process?.partitions?.[0]?.raft.self;
  const self = selfOf();
  if (self === undefined) return;
  const restore = copyOf(node);
  scheduler.after(prng.between(copyAgeMs.least, copyAgeMs.most) * 1_000, () => {
    if (selfOf() !== self || !isWhole()) return;
    trace(`node ${node.nodeId} is rolled back`);
    node.crash(false);
    died(node.nodeId);
    node.erase();
    restore();
    const rollback = node.rollback.begin(self);
    node.start();
    scheduler.after(patienceMs * 1_000, () => {
      if (!node.rollback.lacksProof(rollback)) return;
      trace(`node ${node.nodeId} has no proof of its rollback, so its disk is emptied`);
      node.crash(false);
      died(node.nodeId);
      node.erase();
      node.start();
    });
  });
}

interface Rollback {
  /** The replica that has forgotten data. */
  readonly self: number;
  hasProof: boolean;
}

/**
 * Checks that a node reports a rollback exactly if it has proof, and never returns as the same
 * replica afterwards.
 *
 * Until it has proof, no algorithm could keep such a node from breaking consensus. So it receives
 * nothing else, serves no clients, and counts as having lost its disk for the other checkers.
 */
export class RollbackChecker {
  /** Set if another history may replace the node's, as after a restore, and then refuse it. */
  hasSuccessor = false;
  readonly #node: SimNode;
  #rollback: Rollback | undefined;

  constructor(node: SimNode) {
    this.#node = node;
  }

  /** Whether the disk has the data of a replica that was rolled back. */
  get isActive(): boolean {
    return this.#rollback !== undefined;
  }

  begin(self: number): Rollback {
    this.#rollback = { self, hasProof: false };
    return this.#rollback;
  }

  lacksProof(rollback: Rollback): boolean {
    return this.#rollback === rollback && !rollback.hasProof;
  }

  erased(): void {
    this.#rollback = undefined;
  }

  /** Called when a process has opened its data. */
  opened([meta]: readonly Partition[]): void {
    if (meta?.raft.self !== this.#rollback?.self) this.#rollback = undefined;
    if (this.#rollback?.hasProof === true) this.#checkGone(false);
    // The peers of a restarted member now decide whether they accept it.
    if ((meta?.raft.configuration.voters.length ?? 0) < 2 || meta?.raft.lastIndex === 0) return;
    if (!this.hasSuccessor) couldFail('no node is refused');
    if (!this.isActive) couldFail('only a node that was rolled back says so');
  }

  /** Called when a process has ended on its own. */
  ended(reason: string): void {
    if (this.hasSuccessor) return;
    if (reason.startsWith('NOT_ACCEPTED')) throw new Violation('no node is refused', reason);
    if (!reason.includes('was rolled back')) return;
    if (!this.isActive) throw new Violation('only a node that was rolled back says so', reason);
    const { disk, state } = this.#node;
    // The operator follows the advice of a node that couldn't mark its folder.
    if (reason.includes('move the data folder aside')) return this.#node.erase();
    disk.losePower();
    state.losePower();
  }

  /** Returns the events for the node's transport. */
  filter(events: TransportOptions): TransportOptions {
    const onPacket: TransportOptions['onPacket'] = (from, packet) => {
      const rollback = this.#rollback;
      if (rollback === undefined) return events.onPacket(from, packet);
      if (!this.#isProof(packet)) return;
      rollback.hasProof = true;
      events.onPacket(from, packet);
      this.#checkGone(this.#node.process === undefined);
    };
    return { ...events, onPacket };
  }

  #isProof(packet: Packet): boolean {
    if (packet.kind !== 'raft' || packet.message.kind !== 'heartbeat') return false;
    const raft = this.#node.process?.partitions?.[packet.partition]?.raft;
    if (raft?.self !== packet.to) return false;
    const { commitIndex, term } = packet.message;
    return commitIndex > raft.lastIndex || (commitIndex > 0 && term > raft.term);
  }

  #checkGone(isGone: boolean): void {
    check(isGone, 'a replica with proof of a rollback never runs again', () => {
      return `node ${this.#node.nodeId} runs as replica ${this.#rollback?.self}`;
    });
  }
}

/** Returns a function that writes the current files and rows to the node's emptied disk. */
export function copyOf({ disk, state }: SimNode): () => void {
  const rows = [...state.rows];
  const files = [...filesIn(disk, '/')];
  return () => {
    for (const [name, bytes] of files) {
      if (bytes === undefined) disk.mkdir(name);
      else Object.assign(disk.create(name), { bytes, size: bytes.length });
    }
    for (const [name, bytes] of files) if (bytes === undefined) disk.syncFolder(name);
    state.change(rows, true);
  };
}

/** Yields all names, parents first. Folders have no bytes. */
function* filesIn(disk: SimDisk, folder: string): Generator<readonly [string, Buffer?]> {
  for (const name of disk.list(folder).map((last) => `${folder.replace(/\/$/, '')}/${last}`)) {
    if (disk.isFolder(name)) {
      yield [name];
      yield* filesIn(disk, name);
    } else {
      yield [name, Buffer.from(disk.content(name).bytes.subarray(0, disk.sizeOf(name)))];
    }
  }
}
