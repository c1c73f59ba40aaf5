import { FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { publicClusterId } from '../cluster/cluster-identity.ts';
import type { ServerPort } from '../commands/context.ts';
import type { AdminRequest } from '../commands/server/cluster-view.ts';
import type { Partition } from '../partition/partition.ts';
import type { Entry } from '../raft/types.ts';
import { bulk, type ErrorReply, error, NULL, type Reply } from '../resp/reply.ts';
import type { KeyAndValue } from '../store/platform.ts';
import type { Store } from '../store/store.ts';
import type { SnapshotReader } from '../store/types.ts';
import { encodeBackup, type LogTail } from './backup-format.ts';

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
  async handle({ clientId, isNext, mayBeStale }: BackupRequest, clients: Clients): Promise<Reply> {
    if (this.#options.partitions.some(({ hasDiverged }) => hasDiverged)) return DIVERGED;
    if (isNext) return await this.#next(clientId);
    // Otherwise, the backup could lack locks that were acknowledged before it began.
    const [failure] = await this.#options.catchUp();
    const isStale = failure !== undefined;
    if (isStale && !mayBeStale) return failure;
    for (let other = this.#running; other !== undefined; other = this.#running) {
      const isUsed = other.clientId !== clientId && clients.find(other.clientId) !== undefined;
      if (isUsed) return ALREADY_RUNNING;
      await this.#end(other);
    }
    this.#running = { clientId, pieces: piecesOf(this.#options, isStale) };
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

export const DIVERGED = error(
  'ERR this node has different data than the majority; back up another node',
);

const ALREADY_RUNNING = error('ERR another client is taking a backup from this node');

const NOT_RUNNING = error('ERR the backup has ended; start it again');

/** @param isStale whether the node may have acknowledged entries that it hasn't applied */
async function* piecesOf(
  { partitions, store, checkpoint }: BackupsOptions,
  isStale: boolean,
): AsyncGenerator<Buffer, void, void> {
  // A restore estimates the later tokens from this time.
  const writtenAtMs = isStale ? store.identity.writtenAtMs : 0;
  const readers: SnapshotReader[] = [];
  const tails: (LogTail & { readonly entries: readonly Entry[] })[] = [];
  try {
    // Open all checkpoints first, so that they are only moments apart.
    for (const partition of partitions) {
      await checkpoint(partition);
      const reader = await store.openSnapshot(partition.id);
      if (reader === undefined) throw incomplete();
      readers.push(reader);
      if (!isStale) continue;
      const { raft } = partition;
      const entries = raft.findEntriesAfter(reader.checkpoint.index, Infinity);
      if (entries === undefined || raft.lastIndex === 0) throw incomplete();
      tails.push({ entries, entryCount: entries.length, lastTerm: raft.lastTerm });
    }
    const clusterId = publicClusterId(store.identity.clusterId);
    const checkpoints = readers.map((reader) => reader.checkpoint);
    yield* encodeBackup(
      { clusterId, createdAtMs: writtenAtMs || Date.now(), checkpoints, tails },
      readers.map((reader, id) => ({
        entries: tails[id]?.entries ?? [],
        state: () => rowsOf(reader),
      })),
    );
  } finally {
    for (const reader of readers) await reader.close();
  }
}

function incomplete(): FencepostError {
  return new FencepostError('DATA_FOLDER_UNUSABLE', "this node hasn't received all data yet");
}

async function* rowsOf(reader: SnapshotReader): AsyncGenerator<readonly KeyAndValue[]> {
  for (let rows = await reader.read(); rows.length > 0; rows = await reader.read()) yield rows;
}
