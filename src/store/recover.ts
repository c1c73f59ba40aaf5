import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { assert, FencepostError } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import {
  bytesOfEntry,
  type HardState,
  type Index,
  indexOf,
  type Term,
  termOf,
} from '../raft/types.ts';
import {
  createIdentity,
  type IdentityRecord,
  newIdentity,
  type ReadIdentity,
  readIdentity,
} from './identity.ts';
import { discardEmptyLevelState } from './level-state.ts';
import {
  emptyLog,
  type LoggedAppend,
  type PartitionOpening,
  segmentFileName,
} from './log-format.ts';
import { type LogBreak, type LogScan, listSegments, scanLog } from './log-scan.ts';
import {
  type Disk,
  diskError,
  type KeyAndValue,
  makeFolders,
  type OpenState,
  syncFolder,
  systemCode,
  writeAllSync,
} from './platform.ts';
import { removeSpare } from './segment-supply.ts';
import { State } from './state.ts';
import type { StoredCheckpoint } from './state-rows.ts';
import type { RecoveredPartition, StoreOptions } from './types.ts';

/** A data folder that is locked, verified, and ready for writing. */
export interface Recovery {
  readonly state: State;
  readonly identity: ReadIdentity;
  readonly examination: Examination;
}

interface RecoverOptions extends StoreOptions {
  readonly disk: Disk;
  readonly openState: OpenState;
  readonly log: Log;
}

/**
 * Locks and verifies the folder, creates the identity on the first start, and removes a torn write
 * at the end of the log.
 *
 * @throws FencepostError DATA_FOLDER_IN_USE, DATA_FOLDER_UNUSABLE, DATA_DAMAGED, DATA_FORMAT,
 *   DISK_FULL, DISK_FAILED
 */
export async function recover(options: RecoverOptions): Promise<Recovery> {
  const { disk, folder } = options;
  try {
    const changing = options.readOnly !== true;
    if (changing) makeFolders(disk, folders.log(folder));
    else disk.readdirSync(folder);
    const state = await lockState(options);
    try {
      return await recoverLocked(options, state);
    } catch (error) {
      await state.close();
      throw error;
    }
  } catch (error) {
    throw folderError(error, folder);
  }
}

/**
 * Opens the database. LevelDB doesn't sync its first manifest, so a power cut during its creation
 * can leave files that it rejects forever. The log begins only once the database is durable. So
 * without a log and without rows, nothing is lost by creating the database again.
 */
async function lockState(options: RecoverOptions): Promise<State> {
  const { disk, folder, log } = options;
  const open = (): Promise<State> => State.open(folders.state(folder), options.openState);
  try {
    return await open();
  } catch (error) {
    const found = damageOf(error);
    const hasLog = listSegments(disk, folders.log(folder)).length > 0;
    if (hasLog || options.readOnly === true) throw error;
    if (!discardEmptyLevelState(disk, folders.state(folder))) throw error;
    log('the creation of the data folder was interrupted; creating it again', { found });
    return await open();
  }
}

async function recoverLocked(options: RecoverOptions, state: State): Promise<Recovery> {
  const { folder, disk, log } = options;
  let examination = await examine(options, state);
  if (startsWithoutData(options, examination)) {
    create(options);
    examination = await examine(options, state);
  }
  if (examination.damages.length > 0) throw damagedError(examination.damages, folder);
  const identity = examination.identity ?? create(options);
  if (options.readOnly === true) return { state, identity, examination };
  for (const file of examination.log.leftover) disk.unlinkSync(file);
  removeSpare(disk, folders.log(folder));
  const { broken } = examination.log;
  if (broken !== undefined) {
    const { position, expected, found } = broken;
    log('removing an unfinished write at the end of the log', { ...position, expected, found });
  }
  rewriteTail(options, identity.record, examination);
  return { state, identity, examination };
}

/**
 * Returns whether the data was set aside and the node now starts without data under a later
 * incarnation.
 */
function startsWithoutData(
  options: RecoverOptions,
  { identity, checkpoints }: Examination,
): boolean {
  const { create: made, disk, folder } = options;
  if (options.readOnly === true || made === undefined || identity === undefined) return false;
  const { nodeId, incarnation } = identity.record;
  if (made.nodeId !== nodeId || (made.incarnation ?? 1) <= incarnation) return false;
  return listSegments(disk, folders.log(folder)).length === 0 && checkpoints.size === 0;
}

function create(options: RecoverOptions): ReadIdentity {
  const made = options.create ?? { clusterId: randomBytes(16).toString('hex'), nodeId: 1 };
  if (!/^[0-9a-f]{32}$/.test(made.clusterId)) {
    throw new FencepostError('BAD_OPTION', 'a cluster id must have 32 hexadecimal digits');
  }
  const record = newIdentity(made);
  if (options.readOnly === true) return { record, generation: 0 };
  return createIdentity(options.disk, folders.identity(options.folder), record);
}

/**
 * Rewrites and syncs the log after the floor, and fills the rest of its last segment with zeros.
 * After a failed fsync, the kernel's cache may contain data that is marked as written but isn't on
 * disk.
 */
function rewriteTail(
  options: RecoverOptions,
  record: IdentityRecord,
  examination: Examination,
): void {
  const { disk } = options;
  const folder = folders.log(options.folder);
  const { end } = examination.log;
  const from = record.floor;
  for (const sequence of listSegments(disk, folder).reverse()) {
    const file = path.join(folder, segmentFileName(sequence));
    if (sequence > end.segment) {
      disk.unlinkSync(file);
      continue;
    }
    if (sequence < from.segment) break;
    const bytes = disk.readFileSync(file);
    if (sequence === end.segment) bytes.fill(0, end.offset);
    const start = sequence === from.segment ? from.offset : 0;
    const dirty = sequence === end.segment && examination.log.broken !== undefined;
    const until = dirty ? bytes.length : sequence === end.segment ? end.offset : bytes.length;
    if (start >= until) continue;
    const descriptor = disk.openSync(file, 'r+');
    try {
      writeAllSync(disk, descriptor, bytes.subarray(start, until), start);
      disk.fdatasyncSync(descriptor);
    } finally {
      disk.closeSync(descriptor);
    }
  }
  syncFolder(disk, folder);
}

const unusable = ['EACCES', 'EPERM', 'EROFS', 'ENOTDIR', 'EEXIST', 'ENOENT', 'ENAMETOOLONG'];

/** Converts a system error in a data folder. Returns any other error as it is. */
export function folderError(error: unknown, folder: string, doing = 'opening'): unknown {
  const code = systemCode(error);
  // Node's own codes stand for a bug in the caller.
  if (error instanceof FencepostError || code === undefined || code.startsWith('ERR_')) {
    return error;
  }
  if (unusable.includes(code)) {
    const reason = error instanceof Error ? error.message : code;
    const what = `can't use the data folder ${folder}: ${reason}`;
    return new FencepostError('DATA_FOLDER_UNUSABLE', what, error);
  }
  return diskError(error, `${doing} ${folder}`);
}

/** Runs steps that also use the files outside the store, and converts their system errors. */
export async function inFolder<Result>(
  folder: string,
  steps: () => Promise<Result>,
  doing?: string,
): Promise<Result> {
  try {
    return await steps();
  } catch (error) {
    throw folderError(error, folder, doing);
  }
}

/** Returns the data from which the node starts its partitions. */
export function recoverPartitions(recovery: Recovery): Map<number, RecoveredPartition> {
  const { state, examination } = recovery;
  const partitions = [...examination.log.partitions.values()].map((log) => {
    const { partition, hardState } = log;
    const entries = log.isVoid ? [] : log.entries;
    const checkpoint = examination.checkpoints.get(partition);
    const rows = (): AsyncIterable<readonly KeyAndValue[]> =>
      checkpoint === undefined ? noRows() : state.rows(partition, checkpoint);
    return { partition, hardState, checkpoint, entries, state: rows };
  });
  return new Map(partitions.map((partition) => [partition.partition, partition]));
}

/** Returns the end of each partition's log. The open store appends there. */
export function tailsOf(recovery: Recovery): Map<number, PartitionTail> {
  const { log, checkpoints } = recovery.examination;
  const tails = [...log.partitions.values()].map((scanned) => {
    const tail = new PartitionTail(scanned.partition);
    tail.hardState = scanned.hardState;
    tail.lastIndex = scanned.lastIndex;
    tail.lastTerm = scanned.lastTerm;
    tail.reachedIndex = scanned.lastIndex;
    tail.generation = scanned.generation;
    tail.checkpoint = checkpoints.get(scanned.partition);
    for (const entry of scanned.entries) tail.bytes += bytesOfEntry(entry);
    return tail;
  });
  return new Map(tails.map((tail) => [tail.partition, tail]));
}

async function* noRows(): AsyncGenerator<readonly KeyAndValue[]> {
  // A partition without a checkpoint has no rows.
}

/** The subfolder where `restore` creates the data, so that no server starts with a part of it. */
export const draftName = 'restoring';

export const folders = {
  log: (folder: string): string => path.join(folder, 'log'),
  state: (folder: string): string => path.join(folder, 'state'),
  identity: (folder: string): string => path.join(folder, 'identity'),
  users: (folder: string): string => path.join(folder, 'last-users'),
} as const;

export type Damage =
  /** The log is damaged at one position, where a repair can cut it. */
  | { readonly kind: 'log'; readonly broken: LogBreak; readonly message: string }
  /** The identity file is missing or damaged. A repair can write a new one. */
  | { readonly kind: 'identity'; readonly message: string }
  /** Checkpoints are missing or damaged. A repair can't restore them. */
  | { readonly kind: 'state'; readonly message: string };

export interface DataFolder {
  readonly disk: Disk;
  readonly folder: string;
}

export interface Examination {
  readonly identity: ReadIdentity | undefined;
  readonly checkpoints: ReadonlyMap<number, StoredCheckpoint>;
  readonly log: LogScan;
  readonly damages: readonly Damage[];
}

/** Verifies a data folder without changing it. Doesn't verify the rows of the state. */
export async function examine(data: DataFolder, state: State): Promise<Examination> {
  const { disk, folder } = data;
  const damages: Damage[] = [];
  let identity: ReadIdentity | undefined;
  let checkpoints: Map<number, StoredCheckpoint> = new Map();
  try {
    identity = readIdentity(disk, folders.identity(folder));
  } catch (error) {
    damages.push({ kind: 'identity', message: damageOf(error) });
  }
  try {
    checkpoints = await state.checkpoints();
  } catch (error) {
    damages.push({ kind: 'state', message: damageOf(error) });
  }
  const used = listSegments(disk, folders.log(folder)).length > 0 || checkpoints.size > 0;
  if (identity === undefined && damages.length === 0 && used) {
    const message = `${folders.identity(folder)}: expected the identity file, found none`;
    damages.push({ kind: 'identity', message });
  }
  damages.push(...checkCheckpoints(folder, identity, checkpoints));
  const log = scan(data, identity, checkpoints);
  if (log.broken !== undefined && !log.broken.torn) {
    damages.push({ kind: 'log', broken: log.broken, message: describeBreak(log.broken, log) });
  }
  return { identity, checkpoints, log, damages };
}

/** Returns the error for opening a damaged folder. */
function damagedError(damages: readonly Damage[], folder: string): FencepostError {
  const what = damages.map((damage) => damage.message).join('; also ');
  const advice = `Run "fencepost repair --data ${folder}" to see what can be restored.`;
  return new FencepostError('DATA_DAMAGED', `${what}. ${advice}`);
}

function scan(
  { disk, folder }: DataFolder,
  identity: ReadIdentity | undefined,
  checkpoints: ReadonlyMap<number, StoredCheckpoint>,
): LogScan {
  const record = identity?.record;
  const floors = [...(record?.partitions ?? [])].map(([id, floor]) => [id, floor.index] as const);
  return scanLog({
    disk,
    folder: folders.log(folder),
    clusterId: record?.clusterId,
    firstSegment: record?.firstSegment,
    floor: record?.floor ?? emptyLog,
    floors: new Map(floors),
    checkpoints,
  });
}

/** Checks that the state contains the checkpoints that the identity file refers to. */
function checkCheckpoints(
  folder: string,
  identity: ReadIdentity | undefined,
  checkpoints: ReadonlyMap<number, StoredCheckpoint>,
): Damage[] {
  return [...(identity?.record.partitions ?? [])].flatMap(([partition, floor]) => {
    const index = checkpoints.get(partition)?.index ?? indexOf(0);
    if (index >= floor.checkpoint) return [];
    const place = `${folders.state(folder)}, partition ${partition}`;
    const expected = `expected the checkpoint at index ${floor.checkpoint} or a later one`;
    const found = index === 0 ? 'found none' : `found the one at index ${index}`;
    return [{ kind: 'state', message: `${place}: ${expected}, ${found}` } as const];
  });
}

const placesShownMax = 4;

function describeBreak(broken: LogBreak, log: LogScan): string {
  const known = [...log.partitions.values()];
  const places = known
    .slice(0, placesShownMax)
    .map((part) => `partition ${part.partition} after index ${part.lastIndex}`);
  if (known.length > placesShownMax) places.push(`${known.length - placesShownMax} more`);
  const where = places.length === 0 ? 'no entry before it' : places.join(', ');
  const { path: file, position, expected, found } = broken;
  const place = `${file} is damaged at byte ${position.offset} (${where})`;
  return `${place}: expected ${expected}, found ${found}`;
}

function damageOf(error: unknown): string {
  if (error instanceof FencepostError && error.code === 'DATA_DAMAGED') return error.message;
  throw error;
}

/** The end of a partition's log after one record. */
interface TurnMark {
  readonly tail: PartitionTail;
  readonly index: Index;
  readonly cutCount: number;
}

/** Tracks the end of one partition's log, and its checkpoint, while the store is open. */
export class PartitionTail {
  readonly partition: number;
  hardState: HardState | undefined;
  lastIndex: Index = indexOf(0);
  lastTerm: Term = termOf(0);
  /** Generation of the state that the log follows; see `PartitionLog`. */
  generation = 0;
  /** The last index of the log after the last durable record. */
  reachedIndex: Index = indexOf(0);
  checkpoint: StoredCheckpoint | undefined;
  /** Whether a snapshot is being installed. */
  installing = false;
  /** Size of all appended entries, now and at the last checkpoint. */
  bytes = 0;
  checkpointBytes = 0;
  /** The lowest index to which the log was truncated by records that aren't durable yet. */
  #cutTo = Number.POSITIVE_INFINITY;
  #cutCount = 0;

  constructor(partition: number) {
    this.partition = partition;
  }

  /** The index up to which the current entries are durable. */
  get durableIndex(): Index {
    return indexOf(Math.min(this.reachedIndex, this.#cutTo));
  }

  get checkpointIndex(): Index {
    return this.checkpoint?.index ?? indexOf(0);
  }

  apply(append: LoggedAppend): void {
    const { entries, hardState, restart } = append;
    if (hardState !== undefined) {
      assert(
        hardState.term >= (this.hardState?.term ?? 0),
        'the term of a replica never decreases',
      );
      this.hardState = hardState;
    }
    if (restart !== undefined) {
      assert(restart.generation > this.generation, 'a restart of the log increases its generation');
      this.#cut(restart.index);
      this.generation = restart.generation;
      this.lastIndex = restart.index;
      this.lastTerm = restart.term;
    }
    const first = entries[0];
    if (first === undefined) return;
    assert(!this.installing, 'no entries are appended while a snapshot is being installed');
    assert(first.index <= this.lastIndex + 1, 'appended entries leave no gap');
    assert(
      first.index > this.checkpointIndex,
      'entries covered by a checkpoint are never replaced',
    );
    if (first.index <= this.lastIndex) this.#cut(first.index - 1);
    let index = first.index - 1;
    for (const entry of entries) {
      index += 1;
      assert(entry.index === index, 'the entries of an append are consecutive');
      this.bytes += bytesOfEntry(entry);
      this.lastTerm = entry.term;
    }
    this.lastIndex = indexOf(index);
  }

  opening(): PartitionOpening {
    const { partition, hardState, lastIndex, lastTerm, generation } = this;
    return { partition, hardState, lastIndex, lastTerm, generation };
  }

  /** Returns a mark to pass to `noteDurable` once the last applied append is durable. */
  mark(): TurnMark {
    return { tail: this, index: this.lastIndex, cutCount: this.#cutCount };
  }

  noteDurable({ index, cutCount }: TurnMark): void {
    this.reachedIndex = index;
    if (cutCount === this.#cutCount) this.#cutTo = Number.POSITIVE_INFINITY;
  }

  /**
   * Whether a segment with entries up to `last` is still needed. Entries after the end of the log
   * don't count, because they have been truncated since.
   */
  needs(last: Index): boolean {
    return this.checkpointIndex < Math.min(last, this.lastIndex);
  }

  #cut(index: number): void {
    this.#cutTo = Math.min(this.#cutTo, index);
    this.#cutCount += 1;
  }
}
