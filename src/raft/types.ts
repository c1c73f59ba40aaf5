/**
 * The types that the Raft core shares with the disk, the network and the state machine. The
 * terminology is that of Ongaro's thesis.
 */

declare const brand: unique symbol;

/** A Raft term. Every election increments it; 0 means before the first election. */
export type Term = number & { readonly [brand]: 'Term' };
/** The position of an entry in the log, starting at 1; 0 is the position before the first entry. */
export type Index = number & { readonly [brand]: 'Index' };
/**
 * Identifies one replica of a partition: the node id and the node's incarnation as one safe
 * integer, `nodeId * 2^20 + incarnation`. A node that lost its disk gets a new incarnation, so it
 * can't vote twice under one id. 0 means no replica.
 */
export type ReplicaId = number & { readonly [brand]: 'ReplicaId' };

/** The only casts to branded numbers. Callers must ensure that the value has the right meaning. */
export const termOf = (value: number): Term => value as Term;
export const indexOf = (value: number): Index => value as Index;
export const replicaIdOf = (value: number): ReplicaId => value as ReplicaId;

const incarnationsMax = 2 ** 20;

/**
 * Returns the replica id of a node's `incarnation`, which starts at 1. It is the same in every
 * partition.
 */
export function replicaOf(nodeId: number, incarnation: number): ReplicaId {
  return replicaIdOf(nodeId * incarnationsMax + incarnation);
}

/** Returns the id of the node that hosts a replica. */
export function nodeOf(replica: ReplicaId): number {
  return Math.floor(replica / incarnationsMax);
}

/** Returns the incarnation of the node that hosts a replica. */
export function incarnationOf(replica: ReplicaId): number {
  return replica % incarnationsMax;
}

/** The replica id that means none, for example no leader or no vote. */
export const NO_REPLICA = replicaIdOf(0);

/**
 * `noop` starts a term (thesis 6.4), `effects` contains the changes of one turn, `time` advances
 * log time while leases exist, and `configuration` changes the members. A `noop` has a payload only
 * if its leader needed the vote of a copy (`Raft.isCopy`).
 */
export type EntryKind = 'noop' | 'effects' | 'time' | 'configuration';

export interface Entry {
  readonly index: Index;
  readonly term: Term;
  /** Log time in ms; it never decreases along the log. */
  readonly timeMs: number;
  readonly kind: EntryKind;
  readonly payload: Buffer;
}

/** Memory use of an entry in addition to its payload, including the garbage collector's room. */
export const entryOverheadBytes = 250;

/** Returns the approximate memory use of an entry. */
export function bytesOfEntry({ payload }: Entry): number {
  return payload.length + entryOverheadBytes;
}

export const noEntries: readonly Entry[] = Object.freeze([]);

/** The state that must be on disk before any message that depends on it is sent (thesis 3.8). */
export interface HardState {
  readonly term: Term;
  readonly votedFor: ReplicaId;
}

/**
 * The members of a Raft group. Learners receive entries but don't count towards a quorum (thesis
 * 4.2.1).
 */
export interface Configuration {
  readonly voters: readonly ReplicaId[];
  /**
   * The old voters while the configuration is joint (thesis 4.3), otherwise empty. Old voters that
   * remain members are also in `voters` or `learners`.
   */
  readonly outgoing: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
}

/** The position after which the log starts. The state machine contains everything up to it. */
export interface LogBase {
  readonly index: Index;
  readonly term: Term;
  readonly timeMs: number;
}

/** Describes a snapshot (thesis 5.3). */
export interface SnapshotMetadata extends LogBase {
  readonly configuration: Configuration;
}
