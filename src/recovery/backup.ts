import { createHash } from 'node:crypto';
import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { assert, FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { backupVersions, checkVersion } from '../base/versions.ts';
import { publicClusterId } from '../cluster/cluster-identity.ts';
import type { ServerPort } from '../commands/context.ts';
import type { AdminRequest } from '../commands/server/cluster-view.ts';
import type { Partition } from '../partition/partition.ts';
import { bulk, type ErrorReply, error, NULL, type Reply } from '../resp/reply.ts';
import type { Store } from '../store/store.ts';
import type { RecoveredCheckpoint, SnapshotReader } from '../store/types.ts';
import { readCheckpoint, writeCheckpoint, writeRows } from './snapshot-transfer.ts';

/*
 * A backup file starts with `backupMagic` and ends with the SHA-256 of everything before it. In
 * between are records, each preceded by its length (u32, little endian): first the header, then the
 * rows of each partition's checkpoint. An empty list of rows ends a partition.
 */

export const backupMagic = Buffer.from('FENCEBK1', 'latin1');

export const backupHashBytes = 32;

export interface BackupHeader {
  /** The id that clients see. */
  readonly clusterId: string;
  /** Unix time. */
  readonly createdAtMs: number;
  /** By partition, starting with partition 0. */
  readonly checkpoints: readonly RecoveredCheckpoint[];
}

function encodeHeader({ clusterId, createdAtMs, checkpoints }: BackupHeader): Buffer {
  const writer = new ByteWriter();
  writer.u8(backupVersions.current);
  writer.string(clusterId);
  writer.varint(createdAtMs);
  writer.varint(checkpoints.length);
  for (const checkpoint of checkpoints) writeCheckpoint(writer, checkpoint);
  return writer.take();
}

/** @throws FencepostError `DATA_FORMAT` */
export function decodeHeader(record: Buffer): BackupHeader {
  const reader = new ByteReader(record);
  checkVersion('the backup', reader.u8(), backupVersions);
  const clusterId = reader.string();
  const createdAtMs = reader.varint();
  const count = reader.varint(record.length);
  const checkpoints = Array.from({ length: count }, () => readCheckpoint(reader));
  return { clusterId, createdAtMs, checkpoints };
}

interface BackupsOptions {
  readonly partitions: readonly Partition[];
  readonly store: Pick<Store, 'identity' | 'openSnapshot'>;
  /** See `Node.catchUp`. */
  readonly catchUp: () => Promise<readonly ErrorReply[]>;
  /** Writes a checkpoint of everything that the partition has applied. */
  readonly checkpoint: (partition: Partition) => Promise<void>;
}

type BackupRequest = Omit<Extract<AdminRequest, { kind: 'backup' }>, 'kind'>;

/** The clients that are connected to this node. */
type Clients = Pick<ServerPort['sessions'], 'find'>;

interface RunningBackup {
  readonly clientId: number;
  readonly pieces: AsyncGenerator<Buffer, void, void>;
  /** Runs while the client has all pieces that it has requested. */
  idleTimer?: NodeJS.Timeout;
}

/**
 * Sends a backup of this node's replicas to a client, which requests one piece after another. So
 * the client sets the pace, and the node never holds more than one piece in memory. One backup can
 * run at a time, because it keeps old files of the database on disk.
 */
export class Backups {
  readonly #options: BackupsOptions;
  #running: RunningBackup | undefined;
  #isClosed = false;

  constructor(options: BackupsOptions) {
    this.#options = options;
  }

  /** Returns the first or the next piece of a client's backup, and null at its end. */
  async handle({ clientId, isNext }: BackupRequest, clients: Clients): Promise<Reply> {
    if (isNext) return await this.#next(clientId);
    // Otherwise, the backup could lack locks that were acknowledged before it began.
    const [failure] = await this.#options.catchUp();
    if (failure !== undefined) return failure;
    for (let other = this.#running; other !== undefined; other = this.#running) {
      const isUsed = other.clientId !== clientId && clients.find(other.clientId) !== undefined;
      if (isUsed) return ALREADY_RUNNING;
      await this.#end(other);
    }
    this.#running = { clientId, pieces: piecesOf(this.#options) };
    return await this.#next(clientId);
  }

  /** Resolves when no backup uses the store any more. */
  async close(): Promise<void> {
    this.#isClosed = true;
    if (this.#running !== undefined) await this.#end(this.#running);
  }

  async #next(clientId: number): Promise<Reply> {
    const running = this.#running;
    if (this.#isClosed || running?.clientId !== clientId) return NOT_RUNNING;
    clearTimeout(running.idleTimer);
    try {
      const { done, value } = await running.pieces.next();
      if (done === true) {
        await this.#end(running);
        return NULL;
      }
      clearTimeout(running.idleTimer);
      // The generator only closes its readers then, which doesn't fail.
      running.idleTimer = setTimeout(() => void this.#end(running), limits.backupIdleMs).unref();
      return bulk(value.toString('latin1'));
    } catch (failure) {
      if (!(failure instanceof FencepostError)) throw failure;
      await this.#end(running);
      return error(`ERR the backup failed: ${failure.message}`);
    }
  }

  async #end(running: RunningBackup): Promise<void> {
    clearTimeout(running.idleTimer);
    await running.pieces.return();
    if (this.#running === running) this.#running = undefined;
  }
}

const ALREADY_RUNNING = error('ERR another client is taking a backup from this node');

const NOT_RUNNING = error('ERR the backup has ended; start it again');

/** Generates the content of a backup file. */
async function* piecesOf({
  partitions,
  store,
  checkpoint,
}: BackupsOptions): AsyncGenerator<Buffer, void, void> {
  const hash = createHash('sha256').update(backupMagic);
  const recordOf = (body: Buffer): Buffer => {
    const length = Buffer.alloc(4);
    length.writeUInt32LE(body.length);
    const record = Buffer.concat([length, body]);
    hash.update(record);
    return record;
  };
  const readers: SnapshotReader[] = [];
  try {
    // Open all checkpoints first, so that they are only moments apart.
    for (const partition of partitions) {
      await checkpoint(partition);
      const reader = await store.openSnapshot(partition.id);
      assert(reader !== undefined, 'a partition with members has a checkpoint');
      readers.push(reader);
    }
    const clusterId = publicClusterId(store.identity.clusterId);
    const checkpoints = readers.map((reader) => reader.checkpoint);
    const header = encodeHeader({ clusterId, createdAtMs: Date.now(), checkpoints });
    yield Buffer.concat([backupMagic, recordOf(header)]);
    const writer = new ByteWriter(64 * 1024);
    for (const reader of readers) {
      for (let isDone = false; !isDone; ) {
        const rows = await reader.read();
        isDone = rows.length === 0;
        writeRows(writer, rows);
        yield recordOf(writer.take());
      }
    }
    yield hash.digest();
  } finally {
    for (const reader of readers) await reader.close();
  }
}
