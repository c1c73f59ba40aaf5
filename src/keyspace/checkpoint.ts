import { ByteReader, ByteWriter } from '../base/byte-codec.ts';
import { type ByteString, bytesOf } from '../base/byte-string.ts';
import { FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { checkVersion, keyspaceVersions } from '../base/versions.ts';
import type { Changes } from './changes.ts';
import {
  checkAllTaken,
  ELEMENT_ROW,
  elementRowsOf,
  ownerOfRow,
  restoreElement,
  takeElements,
} from './collections/element-rows.ts';
import {
  type CommittedState,
  databaseCountWithHidden,
  type StoredTokens,
} from './committed-state.ts';
import { decodeLease, type ElementSource, encodeLease } from './effect.ts';
import { type Lease, type Token, tokenOf } from './lease.ts';

/**
 * A checkpoint of a committed state: its metadata and the rows that changed since the last
 * checkpoint. The row key of a lease is `l`, the database and the key; that of a script is `s` and
 * the SHA-1. Elements that aren't packed have their own rows (`element-rows.ts`).
 *
 * The rows can be encoded later and incrementally, but only once. They reflect the committed state
 * at the time of the checkpoint; see `Changes.freeze`.
 */
interface StateCheckpoint {
  /** Does a part of the work for `meta`. Returns whether it is complete. */
  prepare(): boolean;
  readonly meta: Buffer;
  readonly changes: Iterable<RowChange>;
  /**
   * Returns whether a row belongs to a flushed lease; undefined if there are no such rows. Such
   * rows can be deleted from disk at any time, because `restoreRow` skips them.
   */
  readonly isObsolete: ((row: Row) => boolean) | undefined;
}

type Row = readonly [Buffer, Buffer];

type RowChange = readonly [key: Buffer, value: Buffer | undefined, isNew?: boolean];

const LEASE_ROW = 'l'.charCodeAt(0);

const SCRIPT_ROW = 's'.charCodeAt(0);

/** Takes a checkpoint of the committed state. The next one contains only later changes. */
export function takeCheckpoint(committed: CommittedState): StateCheckpoint {
  const {
    leases,
    scripts: changedScripts,
    flushedTokens,
    hasFlushedRows,
  } = committed.takeChanges();
  const scripts = [...changedScripts].map((sha1) => [sha1, committed.scripts.get(sha1)] as const);
  const { lastToken, tokenCeiling, hasElementRows } = committed;
  const digest = committed.takeDigest();
  return {
    prepare: () => {
      digest.advance(limits.digestedLeasesPerTurn);
      return digest.isComplete;
    },
    get meta() {
      return encodeMeta(
        { lastToken, tokenCeiling, flushedTokens },
        digest.finish().digest,
        hasElementRows,
      );
    },
    changes: rowsOf(leases, scripts, flushedTokens),
    isObsolete: hasFlushedRows ? (row) => isFlushed(row, flushedTokens) : undefined,
  };
}

/** Prepares an empty committed state for the rows of the checkpoint with this metadata. */
export function beginRestore(committed: CommittedState, meta: Buffer): void {
  const decoded = decodeMeta(meta);
  committed.restoreTokens(decoded);
  committed.hasElementRows = decoded.version >= elementRowsVersion;
}

/** Restores one row of a checkpoint. Rows must come in the order of their keys. */
export function restoreRow(committed: CommittedState, [rowKey, value]: Row): void {
  const kind = rowKey[0];
  const db = rowKey[1] ?? Number.NaN;
  if (kind !== SCRIPT_ROW && !(db < databaseCountWithHidden(committed.databaseCount))) {
    throw new FencepostError('DATA_DAMAGED', `a checkpoint row has the database ${db}`);
  }
  if (kind === LEASE_ROW) {
    committed.restoreLease(
      leaseOfRow([rowKey, value], (...stored) => takeElements(committed, ...stored)),
    );
  } else if (kind === ELEMENT_ROW) {
    restoreElement(committed, rowKey, value);
  } else if (kind === SCRIPT_ROW) {
    committed.restoreScript(rowKey.toString('latin1', 1), value.toString('latin1'));
  } else {
    throw new FencepostError('DATA_DAMAGED', `unknown checkpoint row kind ${kind}`);
  }
}

/**
 * Verifies the committed state after all rows have been restored.
 *
 * @throws FencepostError `DATA_DAMAGED` if the rows differ from those written to the checkpoint
 */
export function endRestore(committed: CommittedState, meta: Buffer): void {
  const { digest } = decodeMeta(meta);
  checkAllTaken(committed);
  if (digest !== committed.stateDigest) {
    throw new FencepostError(
      'DATA_DAMAGED',
      `state hash mismatch: the checkpoint has ${digest}, its rows have ${committed.stateDigest}`,
    );
  }
}

interface Meta extends StoredTokens {
  readonly version: number;
  readonly digest: string;
}

/** The versions of the metadata that introduced a field. */
const flushedTokensVersion = 2;
const tokenCeilingVersion = 3;

/** Adds no field, but makes older builds report a newer format instead of damaged rows. */
const elementRowsVersion = 4;

function encodeMeta(tokens: StoredTokens, digest: string, hasElementRows: boolean): Buffer {
  const writer = new ByteWriter(64);
  const { lastToken, tokenCeiling, flushedTokens } = tokens;
  const oldest = tokenCeiling === 0 ? flushedTokensVersion : tokenCeilingVersion;
  const version = hasElementRows ? elementRowsVersion : oldest;
  writer.u8(version);
  if (version >= tokenCeilingVersion) writer.varint(tokenCeiling);
  writer.varint(lastToken);
  writer.string(digest);
  for (const token of flushedTokens) writer.varint(token);
  return writer.take();
}

/**
 * Version 1 ends after the digest: its flushes deleted their rows, so none are obsolete. Its digest
 * is still valid, because it had only strings, and `hashText` must never change for those.
 */
function decodeMeta(meta: Buffer): Meta {
  const reader = new ByteReader(meta);
  const version = reader.u8();
  checkVersion('the checkpoint', version, keyspaceVersions);
  const tokenCeiling = tokenOf(version < tokenCeilingVersion ? 0 : reader.varint());
  const lastToken = tokenOf(reader.varint());
  const digest = reader.string();
  const flushedTokens: Token[] = [];
  while (!reader.done) flushedTokens.push(tokenOf(reader.varint()));
  return { version, lastToken, tokenCeiling, digest, flushedTokens };
}

function isFlushed(row: Row, flushedTokens: readonly Token[]): boolean {
  const kind = row[0][0];
  if (kind !== LEASE_ROW && kind !== ELEMENT_ROW) return false;
  const { db, token } = kind === LEASE_ROW ? leaseOfRow(row) : ownerOfRow(row[0]);
  return token <= (flushedTokens[db] ?? 0);
}

function leaseOfRow([rowKey, value]: Row, findElements?: ElementSource): Lease {
  return decodeLease(rowKey[1] ?? 0, rowKey.toString('latin1', 2), value, findElements);
}

function* rowsOf(
  databases: readonly (Changes | undefined)[],
  scripts: readonly (readonly [ByteString, ByteString | undefined])[],
  flushedTokens: readonly Token[],
): Iterable<RowChange> {
  for (const [db, changes] of databases.entries()) {
    // After a flush, a new key may still have an obsolete row.
    const wasFlushed = flushedTokens[db] !== 0;
    for (const { key, lease, stored, isNew } of changes?.read() ?? []) {
      yield [leaseRowKey(db, key), lease && encodeLease(lease), isNew && !wasFlushed];
      if (stored !== lease?.elements) yield* elementRowsOf(db, stored, lease?.elements);
    }
  }
  for (const [sha1, source] of scripts) {
    const rowKey = Buffer.from(`s${sha1}`, 'latin1');
    yield [rowKey, source === undefined ? undefined : bytesOf(source)];
  }
}

function leaseRowKey(db: number, key: ByteString): Buffer {
  const rowKey = Buffer.allocUnsafe(key.length + 2);
  rowKey[0] = LEASE_ROW;
  rowKey[1] = db;
  rowKey.write(key, 2, 'latin1');
  return rowKey;
}
