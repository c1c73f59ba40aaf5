import type { FencepostError } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import type { Entry, HardState, Index, Term } from '../raft/types.ts';
import type { Disk, KeyAndValue, OpenState, StoreTimers } from './platform.ts';

/** The state of a partition after entry `index`. */
export interface Checkpoint {
  readonly partition: number;
  readonly index: Index;
  readonly term: Term;
  readonly timeMs: number;
  /** The token counter, configuration and state hash, which are opaque to the store. */
  readonly meta: Buffer;
  /**
   * The keys that changed since the last checkpoint, each once; `undefined` deletes the key.
   * `isNew` promises that the key has no row, which saves reading it for the digest.
   */
  readonly changes: Iterable<readonly [key: Buffer, value: Buffer | undefined, isNew?: boolean]>;
  /**
   * Returns whether a row is obsolete. The store deletes such rows some time after the checkpoint,
   * so readers must skip them.
   */
  readonly isObsolete?: ((row: KeyAndValue) => boolean) | undefined;
  /** Once this returns true, the store may discard the checkpoint. No later one may follow. */
  readonly isCancelled?: (() => boolean) | undefined;
}

export interface RecoveredCheckpoint {
  readonly index: Index;
  readonly term: Term;
  readonly timeMs: number;
  readonly meta: Buffer;
}

export interface RecoveredPartition {
  readonly partition: number;
  readonly hardState: HardState | undefined;
  readonly checkpoint: RecoveredCheckpoint | undefined;
  /** The entries after the checkpoint. */
  readonly entries: readonly Entry[];
  /**
   * Reads the rows of the checkpoint in batches, before the next checkpoint is written. Throws
   * DATA_DAMAGED if a row is damaged, or at the end if rows are missing.
   */
  state(): AsyncIterable<readonly KeyAndValue[]>;
}

/** Reads a snapshot to send it to a follower. Calls must not overlap. */
export interface SnapshotReader {
  readonly checkpoint: RecoveredCheckpoint;
  /**
   * Returns the next rows in ascending order, and an empty list at the end. One call returns a few
   * hundred kilobytes, or a single larger row.
   *
   * @throws FencepostError DATA_DAMAGED, which also stops the store; DISK_FAILED if the reader or
   *   the store is closed
   */
  read(): Promise<readonly KeyAndValue[]>;
  close(): Promise<void>;
}

/**
 * Receives a snapshot. Calls must not overlap, and `install` or `abort` is the last one. After a
 * crash, the next process deletes an unfinished snapshot.
 */
export interface SnapshotStage {
  /**
   * Stores rows, in the order in which a `SnapshotReader` returns them.
   *
   * @throws FencepostError DATA_DAMAGED if the keys are out of order, DISK_FULL, DISK_FAILED
   */
  add(rows: readonly KeyAndValue[]): Promise<void>;
  /**
   * Atomically replaces the state of the partition with the received rows, and its log with an
   * empty one that starts after `checkpoint`. Until this resolves, votes may be appended for the
   * partition, but entries may not. A checkpoint that is requested in the meantime is skipped.
   *
   * @throws FencepostError DISK_FULL, DISK_FAILED
   */
  install(checkpoint: RecoveredCheckpoint): Promise<void>;
  /** Deletes the received rows. Does nothing after `install`. */
  abort(): Promise<void>;
}

/** The permanent identity of a node, and the indexes that its log is known to have reached. */
export interface Identity {
  /** 32 hexadecimal digits. */
  readonly clusterId: string;
  readonly nodeId: number;
  /** Incremented whenever the node may have lost acknowledged data. */
  readonly incarnation: number;
  /** Tokens start above this one, because acknowledged grants may be lost (`recovery/fork.ts`). */
  readonly lostToken: number;
  /** Whether leases may be lost too, so that a recovery period must begin with that leap. */
  readonly hasLostLeases?: boolean;
  /** The Unix time at which the log or `lostToken` last changed, to a second; 0 if unknown. */
  readonly writtenAtMs: number;
  /** The last index of each partition's log when the identity file was last written. */
  readonly floors: ReadonlyMap<number, Index>;
  /** Last known addresses of the cluster's nodes by node id; empty for a single node. */
  readonly peers: ReadonlyMap<number, string>;
  /** The address at which peers reach this node; empty for a single node. */
  readonly peerAddress: string;
}

/**
 * `on-loop`: writes and syncs of the log block the event loop. `asynchronous`: they run in the
 * thread pool. `auto`: a single node uses the event loop while syncs are fast. A cluster node
 * always uses the thread pool, because a blocked event loop could make it lose its leadership.
 */
export type StoreMode = 'auto' | 'on-loop' | 'asynchronous';

/** The result of `Store.setAside`. */
export interface SetAside {
  /** The folder to which the log and the state were moved. */
  readonly folder: string;
  /** The identity of the node. If it can't be read, this is undefined and nothing was moved. */
  readonly identity: Identity | undefined;
}

export interface CreateIdentity {
  readonly clusterId: string;
  readonly nodeId: number;
  /** 1 by default. */
  readonly incarnation?: number;
  /** 0 by default; see `Identity`. */
  readonly lostToken?: number;
  readonly hasLostLeases?: boolean;
  readonly peers?: ReadonlyMap<number, string>;
  readonly peerAddress?: string;
}

export interface StoreOptions {
  readonly folder: string;
  /** The identity for a new data folder. By default, node 1 of a cluster with a random id. */
  readonly create?: CreateIdentity;
  readonly mode?: StoreMode;
  /**
   * Called once, when the store stops after a failure: DISK_FAILED, DISK_FULL, or DATA_DAMAGED if a
   * snapshot couldn't be read. No append is acknowledged afterwards.
   */
  readonly onFailure: (error: FencepostError) => void;
  readonly log?: Log;
  readonly segmentBytes?: number;
  /** Opens the folder without changing the log or the identity file. */
  readonly readOnly?: boolean;
  /** Size of the reserved space that is released when the disk is full. */
  readonly ballastBytes?: number;
  /** Tests and the simulator replace `disk`, `openState` and `timers`. */
  readonly disk?: Disk;
  readonly openState?: OpenState;
  readonly timers?: StoreTimers;
}
