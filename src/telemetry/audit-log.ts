import { closeSync, openSync } from 'node:fs';
import { open, rename } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Logger } from 'pino';
import { type ByteString, byteStringOfText } from '../base/byte-string.ts';
import { FencepostError, messageOf } from '../base/errors.ts';
import { jsonText } from '../base/json-text.ts';
import { limits } from '../base/limits.ts';
import { LineLimiter } from '../base/line-limiter.ts';
import { decodeText } from '../base/lossless-text.ts';
import { holderOf } from '../keyspace/grant.ts';
import { splitAddress } from '../keyspace/lease.ts';
import { type Cause, type FlushEvent, findEnd, type LockEvent } from '../keyspace/lock-history.ts';
import type { Statistics } from './info.ts';

interface AuditOptions {
  readonly file: string;
  readonly log: Pick<Logger, 'error'>;
  readonly statistics: Pick<Statistics, 'lostAuditEventCount'>;
  /** The size at which a new file starts. */
  readonly fileBytesMax?: number;
}

/**
 * The audit log (`--audit-file`): one line of JSON for each event of a lock, with the field names
 * of `fencepost history --json`.
 *
 * Events are written in batches, and the file is opened again for each of them. So another program
 * can move the file away at any time. If the disk can't keep up, events are dropped and counted.
 */
export class AuditLog {
  readonly #file: string;
  readonly #log: AuditOptions['log'];
  readonly #statistics: AuditOptions['statistics'];
  readonly #fileBytesMax: number;
  readonly #limiter = new LineLimiter(() => performance.now());
  /** The next batch. As bytes, it costs the garbage collector nothing. */
  #batch = Buffer.allocUnsafeSlow(limits.auditQueueBytesMax);
  #byteCount = 0;
  #eventCount = 0;
  /** The other buffer, which is written while `#batch` is filled. */
  #spare = Buffer.allocUnsafeSlow(limits.auditQueueBytesMax);
  /** Events dropped since the last successful write. */
  #lostCount = 0;
  #writing: Promise<void> | undefined;

  /** @throws FencepostError `BAD_OPTION` if the file can't be written */
  constructor({ file, log, statistics, fileBytesMax = limits.auditFileBytesMax }: AuditOptions) {
    this.#file = file;
    this.#log = log;
    this.#statistics = statistics;
    this.#fileBytesMax = fileBytesMax;
    try {
      closeSync(openSync(file, 'a', fileMode));
    } catch (cause) {
      throw new FencepostError('BAD_OPTION', `--audit-file: ${messageOf(cause)}`, cause);
    }
  }

  add(key: ByteString, event: Omit<LockEvent, 'count'> | FlushEvent): void {
    const fields = event.kind === 'flushed' ? flushFieldsOf(event) : fieldsOf(key, event);
    const line = `${jsonText(fields)}\n`;
    // A character takes up to three bytes.
    if (this.#byteCount + 3 * line.length > this.#batch.length) return this.#lose(1);
    this.#byteCount += this.#batch.write(line, this.#byteCount);
    this.#eventCount += 1;
    this.#writing ??= this.#writeAll();
  }

  /** Waits until all events are written. */
  async flush(): Promise<void> {
    await this.#writing;
  }

  async #writeAll(): Promise<void> {
    while (this.#eventCount > 0) {
      await sleep(batchMs);
      const lostCount = this.#lostCount;
      const eventCount = this.#eventCount;
      const batch = this.#batch;
      const events = batch.subarray(0, this.#byteCount);
      [this.#batch, this.#spare] = [this.#spare, batch];
      this.#byteCount = 0;
      this.#eventCount = 0;
      const lost = { timeMs: Date.now(), event: 'lost', count: lostCount };
      const notice = Buffer.from(lostCount > 0 ? `${JSON.stringify(lost)}\n` : '');
      try {
        const size = await this.#append([notice, events]);
        this.#lostCount -= lostCount;
        if (lostCount > 0) this.#log.error(`the audit log lacks ${lostCount} events`);
        if (size >= this.#fileBytesMax) await this.#rotate();
      } catch (failure) {
        this.#lose(eventCount);
        this.#warn(`cannot write the audit log, so events are lost: ${messageOf(failure)}`);
      }
    }
    this.#writing = undefined;
  }

  #lose(eventCount: number): void {
    this.#lostCount += eventCount;
    this.#statistics.lostAuditEventCount += eventCount;
  }

  /** Returns the size of the file. */
  async #append(parts: readonly Buffer[]): Promise<number> {
    const file = await open(this.#file, 'a', fileMode);
    const { size } = await file.stat();
    try {
      for (const part of parts) await file.appendFile(part);
      return (await file.stat()).size;
    } catch (failure) {
      // Remove an incomplete line, if possible.
      await file.truncate(size).catch(() => undefined);
      throw failure;
    } finally {
      await file.close();
    }
  }

  /** Renames `file` to `file.1`, `file.1` to `file.2` and so on, and replaces the oldest file. */
  async #rotate(): Promise<void> {
    for (let age = limits.auditFileCountMax - 1; age > 0; age -= 1) {
      const newer = age === 1 ? this.#file : `${this.#file}.${age - 1}`;
      await rename(newer, `${this.#file}.${age}`).catch((failure: NodeJS.ErrnoException) => {
        if (failure.code !== 'ENOENT')
          this.#warn(`cannot rotate the audit log: ${failure.message}`);
      });
    }
  }

  #warn(message: string): void {
    const suppressed = this.#limiter.admit(this.#file, message);
    if (suppressed !== undefined) this.#log.error({ suppressed }, message);
  }
}

/** How long to collect events for a write. */
const batchMs = 100;

/** Only the group can read the file, because it names clients. */
const fileMode = 0o640;

type Fields = Readonly<Record<string, string | number | null>>;

function fieldsOf(key: ByteString, event: Omit<LockEvent, 'count'>): Fields {
  const { kind, db, token, owner, atMs, cause } = event;
  const client = holderOf(event);
  const end = findEnd(event);
  return {
    timeMs: Date.now(),
    event: kind,
    name: textOf(key),
    db,
    owner: textOf(owner && shortened(owner)),
    token,
    clientName: textOf(client?.name),
    clientAddress: client?.peerAddress ?? null,
    clientUser: textOf(client?.account.name),
    ...(cause && causeFieldsOf(cause)),
    ...(end && { end }),
    // The same on all nodes, unlike `timeMs`.
    logTimeMs: atMs,
  };
}

function flushFieldsOf({ kind, db, keyCount, atMs, cause }: FlushEvent): Fields {
  const fields = { timeMs: Date.now(), event: kind, db, count: keyCount };
  return { ...fields, ...(cause && causeFieldsOf(cause)), logTimeMs: atMs };
}

function causeFieldsOf(cause: Cause): Fields {
  const { peerAddress, account } = splitAddress(cause.peerAddress);
  const prefix = cause.kind === 'force' ? 'forcedBy' : 'actor';
  return {
    ...(cause.kind === 'force' && { reason: textOf(cause.reason) }),
    [`${prefix}Name`]: textOf(cause.name),
    [`${prefix}Address`]: peerAddress,
    [`${prefix}User`]: textOf(account.name),
  };
}

/** The owner of a key that isn't a lock is its value, which can be long. */
function shortened(owner: ByteString): ByteString {
  const { lockBytesMax } = limits;
  return owner.length <= lockBytesMax
    ? owner
    : owner.slice(0, lockBytesMax) + byteStringOfText('…');
}

function textOf(bytes: ByteString | undefined): string | null {
  return bytes === undefined || /^[ -~]*$/.test(bytes) ? (bytes ?? null) : decodeText(bytes);
}
