import { randomBytes } from 'node:crypto';
import path from 'node:path';
import { assert, FencepostError } from '../base/errors.ts';
import { type Index, indexOf, NO_REPLICA, termOf } from '../raft/types.ts';
import {
  createIdentity,
  type IdentityRecord,
  identityOf,
  type Leap,
  newIdentity,
  type PartitionFloor,
  readIdentity,
} from './identity.ts';
import {
  comparePositions,
  emptyLog,
  encodeHeader,
  findDataEnd,
  type LogEnd,
  type LogPosition,
  type PartitionOpening,
  RecordEncoder,
  type RecordSummary,
  readHeader,
  type SegmentHeader,
  segmentFileName,
  segmentHeaderBytes,
  segmentSalt,
} from './log-format.ts';
import { type LogScan, listSegments, scanLog } from './log-scan.ts';
import { diskError, syncFolder, writeFileSync } from './platform.ts';
import { type Damage, type DataFolder, type Examination, examine, folders } from './recover.ts';
import type { State } from './state.ts';
import type { SetAside } from './types.ts';

/** How cutting the log affects one partition. */
export interface PartitionLoss {
  readonly partition: number;
  /** The last index after the cut. */
  readonly keptIndex: Index;
  readonly checkpoint: Index;
  /** The highest index that the log is known to have contained. */
  readonly knownIndex: Index;
}

/** The damage in a data folder, and the changes that a repair would make. */
export interface RepairPlan extends DataFolder {
  readonly examination: Examination;
  readonly damages: readonly Damage[];
  /** False if the state is damaged, because cutting the log can't restore it. */
  readonly possible: boolean;
  /**
   * The id of the node if it belongs to a cluster. Its log must not be cut, because the other nodes
   * rely on its votes. Instead, the node copies all data from them under a new incarnation.
   */
  readonly member: number | undefined;
  /** The log is cut at this position. */
  readonly cutAt: LogPosition;
  /** The log before the cut. */
  readonly kept: LogScan;
  readonly losses: readonly PartitionLoss[];
  /** Valid records after the cut, which are lost as well. */
  readonly readable: readonly RecordSummary[];
}

/** Verifies the whole folder, including the rows of the state, without changing it. */
export async function planRepair(data: DataFolder, state: State): Promise<RepairPlan> {
  const examination = await examine(data, state);
  const damages = [...examination.damages, ...(await checkRows(state, examination))];
  const { broken } = examination.log;
  const damaged = broken !== undefined && !broken.torn;
  let cutAt: LogPosition = damaged ? broken.position : examination.log.end;
  let kept = scanKept(data, examination, cutAt);
  if (!continuesState(kept)) {
    cutAt = { segment: kept.segments[0]?.sequence ?? 1, offset: 0 };
    kept = scanKept(data, examination, cutAt);
  }
  const readable = damaged ? examination.log.following : [];
  return {
    ...data,
    examination,
    damages,
    possible: damages.every((damage) => damage.kind !== 'state'),
    member: memberOf(data, examination),
    cutAt,
    kept,
    losses: lossesOf(examination, kept, readable),
    readable,
  };
}

function memberOf(data: DataFolder, { identity }: Examination): number | undefined {
  if (identity !== undefined) {
    const { nodeId, peers } = identity.record;
    return [...peers.keys()].some((peer) => peer !== nodeId) ? nodeId : undefined;
  }
  // Without an identity file, only the first node of a cluster can be mistaken for a single node.
  // The next start checks for this.
  const nodeId = readHeaders(data).at(-1)?.nodeId ?? 1;
  return nodeId === 1 ? undefined : nodeId;
}

function scanKept(data: DataFolder, examination: Examination, stopBefore: LogPosition): LogScan {
  const { identity, checkpoints } = examination;
  return scanLog({
    disk: data.disk,
    folder: folders.log(data.folder),
    clusterId: identity?.record.clusterId,
    firstSegment: identity?.record.firstSegment,
    floor: emptyLog,
    floors: new Map(),
    checkpoints,
    stopBefore,
  });
}

/**
 * Returns whether the kept log continues the state. It may end before the checkpoint, which then
 * contains the missing entries.
 */
function continuesState(kept: LogScan): boolean {
  return [...kept.partitions.values()].every(
    (log) =>
      log.isVoid || log.lastIndex <= log.checkpoint.index || log.checkComplete() === undefined,
  );
}

function lossesOf(
  examination: Examination,
  kept: LogScan,
  readable: readonly RecordSummary[],
): PartitionLoss[] {
  const known = new Map<number, number>();
  const note = (partition: number, index: number): void => {
    known.set(partition, Math.max(index, known.get(partition) ?? 0));
  };
  const keptOf = (partition: number): number => {
    const checkpoint = examination.checkpoints.get(partition)?.index ?? 0;
    const log = kept.partitions.get(partition);
    return log === undefined || log.isVoid ? checkpoint : Math.max(log.lastIndex, checkpoint);
  };
  for (const partition of kept.partitions.keys()) note(partition, keptOf(partition));
  const record = examination.identity?.record;
  // Ignore the floor if the log reaches it: later records may have truncated entries since then.
  if (record !== undefined && comparePositions(kept.end, record.floor) < 0) {
    for (const [partition, floor] of record.partitions) note(partition, floor.index);
  }
  for (const { ranges } of readable) for (const range of ranges) note(range.partition, range.last);
  return [...known]
    .sort(([left], [right]) => left - right)
    .map(([partition, index]) => ({
      partition,
      keptIndex: indexOf(keptOf(partition)),
      checkpoint: examination.checkpoints.get(partition)?.index ?? indexOf(0),
      knownIndex: indexOf(index),
    }));
}

async function checkRows(state: State, examination: Examination): Promise<Damage[]> {
  const damages: Damage[] = [];
  for (const [partition, checkpoint] of examination.checkpoints) {
    try {
      for await (const rows of state.rows(partition, checkpoint)) void rows;
    } catch (error) {
      if (!(error instanceof FencepostError) || error.code === 'TOO_MANY_OPEN_FILES') throw error;
      damages.push({ kind: 'state', message: error.message });
    }
  }
  return damages;
}

/**
 * Cuts the log as planned. Stores the new incarnation before it removes anything, so that the
 * repair can be repeated after a crash.
 *
 * @returns the folder that contains the removed data
 */
export function cutLog(plan: RepairPlan, leap: Leap): string {
  assert(plan.possible, 'the log is cut only if the state is intact');
  assert(plan.member === undefined, 'the log of a cluster node is never cut');
  const { disk, folder } = plan;
  const identity = { ...nextIdentity(plan), ...leap };
  const file = folders.identity(folder);
  if (plan.examination.identity !== undefined) createIdentity(disk, file, identity);
  const side = moveCutAside(plan, unusedCutFolder(plan, identity));
  const end = beginSegment(plan, identity);
  const partitions = plan.losses.map(({ partition, keptIndex, checkpoint }) => {
    const floor: PartitionFloor = { index: keptIndex, checkpoint };
    return [partition, floor] as const;
  });
  const firstSegment = plan.kept.segments[0]?.sequence ?? end.segment;
  const record = { ...identity, firstSegment, floor: end, partitions: new Map(partitions) };
  createIdentity(disk, file, record);
  return side;
}

function nextIdentity(plan: RepairPlan): IdentityRecord {
  const { identity, log } = plan.examination;
  if (identity !== undefined) {
    const { record } = identity;
    // The only node of a cluster keeps its incarnation, which its stored membership refers to. No
    // other node relies on its votes.
    const incarnation = record.incarnation + (record.peers.size === 0 ? 1 : 0);
    return { ...record, incarnation };
  }
  const headers = readHeaders(plan);
  return {
    ...newIdentity({
      clusterId: log.clusterId ?? randomBytes(16).toString('hex'),
      nodeId: headers.at(-1)?.nodeId ?? 1,
      incarnation: Math.max(1, ...headers.map((header) => header.incarnation)) + 1,
    }),
    firstSegment: plan.cutAt.segment,
    floor: plan.kept.end,
  };
}

/** Segment names repeat after a cut, so each repair needs a folder of its own. */
function unusedCutFolder({ disk, folder }: RepairPlan, { incarnation }: IdentityRecord): string {
  for (let number = Math.max(2, incarnation); ; number += 1) {
    const side = path.join(folder, `cut-${number}`);
    if (!disk.existsSync(side)) return side;
  }
}

/** Moves the part of the log after the cut to the folder `side`. */
function moveCutAside(plan: RepairPlan, side: string): string {
  const { disk } = plan;
  const folder = folders.log(plan.folder);
  const { segment, offset } = plan.cutAt;
  disk.mkdirSync(side);
  for (const sequence of listSegments(disk, folder)) {
    if (sequence < segment) continue;
    const name = segmentFileName(sequence);
    const file = path.join(folder, name);
    if (sequence > segment || offset === 0) {
      disk.renameSync(file, path.join(side, name));
      continue;
    }
    const bytes = disk.readFileSync(file);
    const cut = bytes.subarray(offset, findDataEnd(bytes, offset));
    writeFileSync(disk, path.join(side, `${name}.from-${offset}`), cut);
    const descriptor = disk.openSync(file, 'r+');
    disk.truncateSync(descriptor, offset);
    disk.fdatasyncSync(descriptor);
    disk.closeSync(descriptor);
  }
  for (const changed of [side, folder, plan.folder]) syncFolder(disk, changed);
  return side;
}

/** Starts a segment that contains the new state of each partition and the new incarnation. */
function beginSegment(plan: RepairPlan, identity: IdentityRecord): LogEnd {
  const { disk } = plan;
  const { clusterId, nodeId, incarnation } = identity;
  const { end, segments } = plan.kept;
  const sequence = segments.length === 0 ? plan.cutAt.segment || 1 : end.segment + 1;
  const header = encodeHeader({
    sequence,
    clusterId,
    nodeId,
    incarnation,
    previousCrc: end.crc,
    previousEnd: end.offset,
  });
  const encoder = new RecordEncoder();
  encoder.encodeOpening(plan.losses.map(({ partition }) => openingOf(plan, partition)));
  const record = encoder.seal({
    position: { segment: sequence, offset: segmentHeaderBytes },
    previousCrc: header.readUInt32LE(60),
    durable: end,
    salt: segmentSalt(clusterId, sequence),
  });
  const file = path.join(folders.log(plan.folder), segmentFileName(sequence));
  writeFileSync(disk, file, Buffer.concat([header, record]));
  syncFolder(disk, folders.log(plan.folder));
  const offset = segmentHeaderBytes + record.length;
  return { segment: sequence, offset, crc: record.readUInt32LE(4) };
}

/**
 * Returns the opening of a partition. Uses the highest known term, because the node may have voted
 * in it.
 */
function openingOf(plan: RepairPlan, partition: number): PartitionOpening {
  const log = plan.kept.partitions.get(partition);
  const checkpoint = plan.examination.checkpoints.get(partition);
  const ahead =
    checkpoint !== undefined &&
    (log === undefined || log.isVoid || checkpoint.index > log.lastIndex);
  const lastIndex = ahead ? checkpoint.index : (log?.lastIndex ?? indexOf(0));
  const lastTerm = ahead ? checkpoint.term : (log?.lastTerm ?? termOf(0));
  const known = log?.hardState;
  const terms = plan.readable.map((record) => record.terms.get(partition) ?? 0);
  const term = termOf(Math.max(lastTerm, known?.term ?? 0, ...terms));
  const hardState = known?.term === term ? known : { term, votedFor: NO_REPLICA };
  const generation = Math.max(checkpoint?.generation ?? 0, log?.generation ?? 0);
  return { partition, hardState, lastIndex, lastTerm, generation };
}

/**
 * Moves the log and the state of a damaged cluster node to a subfolder, so that the node can copy
 * its data from its peers. The identity file stays in place. Without it, the node would look like a
 * new one after a crash, and could vote twice in a term.
 */
export function setAside(data: DataFolder, peers: ReadonlyMap<number, string>): SetAside {
  try {
    return moveAside(data, peers);
  } catch (error) {
    throw diskError(error, `moving damaged files aside in ${data.folder}`);
  }
}

function moveAside(data: DataFolder, peers: ReadonlyMap<number, string>): SetAside {
  const { disk, folder } = data;
  const known = findRecord(data, peers);
  if (known === undefined) return { folder, identity: undefined };
  const moved = [folders.log(folder), folders.state(folder)].filter((name) =>
    disk.existsSync(name),
  );
  const file = folders.identity(folder);
  const side = moved.length > 0 || known.rebuilt ? makeSide(data) : folder;
  if (side !== folder && disk.existsSync(file)) {
    writeFileSync(disk, path.join(side, path.basename(file)), disk.readFileSync(file));
  }
  if (known.rebuilt) createIdentity(disk, file, known.record);
  for (const name of moved) disk.renameSync(name, path.join(side, path.basename(name)));
  if (side !== folder) syncFolder(disk, side);
  syncFolder(disk, folder);
  return { folder: side, identity: identityOf(known.record) };
}

interface KnownRecord {
  readonly record: IdentityRecord;
  /** Whether the record was rebuilt from the log, because the identity file is damaged. */
  readonly rebuilt: boolean;
}

function findRecord(data: DataFolder, peers: ReadonlyMap<number, string>): KnownRecord | undefined {
  try {
    const read = readIdentity(data.disk, folders.identity(data.folder));
    if (read !== undefined) return { record: read.record, rebuilt: false };
  } catch (error) {
    if (!(error instanceof FencepostError) || error.code !== 'DATA_DAMAGED') throw error;
  }
  const headers = readHeaders(data);
  const newest = headers.at(-1);
  if (newest === undefined) return undefined;
  const { clusterId, nodeId, sequence } = newest;
  const incarnation = Math.max(...headers.map((header) => header.incarnation));
  // The end of the log is unknown, so use a floor that this log can't reach.
  const floor = { segment: sequence + 1, offset: segmentHeaderBytes, crc: 0 };
  const record = { ...newIdentity({ clusterId, nodeId, incarnation, peers }), floor };
  return { record, rebuilt: true };
}

/** Returns the valid segment headers, oldest first. */
function readHeaders({ disk, folder }: DataFolder): readonly SegmentHeader[] {
  const log = folders.log(folder);
  return listSegments(disk, log)
    .map((sequence) => readHeader(disk.readFileSync(path.join(log, segmentFileName(sequence)))))
    .filter((header) => header.kind === 'header');
}

function makeSide({ disk, folder }: DataFolder): string {
  for (let number = 1; ; number += 1) {
    const side = path.join(folder, `damaged-${number}`);
    if (disk.existsSync(side)) continue;
    disk.mkdirSync(side);
    return side;
  }
}
