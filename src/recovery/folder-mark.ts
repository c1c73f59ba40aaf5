import fs from 'node:fs';
import path from 'node:path';
import { messageOf } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import { timing } from '../base/timing.ts';
import { nodeDisk, systemCode } from '../store/platform.ts';
import { replaceFileInBackground, replaceFileOn } from '../store/replace-file.ts';
import type { Store } from '../store/store.ts';
import type { MemberFile } from './member-file.ts';

/** What a starting server knows in addition to the mark. */
interface Start {
  readonly memberFile: MemberFile | undefined;
  /** Whether the folder has neither a log entry nor any state. */
  readonly isEmpty: boolean;
}

/**
 * The file `original`, by which a data folder recognizes that it is a copy. The file contains its
 * own time of creation, and a copy of the file has another one.
 *
 * A running node creates the file again every few seconds. Otherwise the file would be the same in
 * the folder and in last night's copy, and a tool that restores only changed files, as rsync does,
 * would leave it alone.
 *
 * A snapshot of a volume keeps the time of creation. So the node also stores that time in the
 * member file, and a folder with an older mark is a copy. The mark is durable before its time is
 * stored, so a crash can only leave the member file behind, and so does a release that doesn't
 * write that file. Two folders are new rather than old, whatever the member file says: an empty
 * one, and the output of a restore that no node has started.
 */
export class FolderMark {
  readonly #folder: string;
  readonly #file: string;
  readonly #log: Log;
  readonly #start: Start | undefined;
  /** The content of the file as this process last saw it; undefined while it doesn't renew it. */
  #content: string | undefined;
  /** The content of the last draft, which a write may have renamed before it failed. */
  #drafted: string | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** The last write. Writes run one after the other. */
  #written: Promise<void> = Promise.resolve();
  #isClosed = false;
  #hasLoggedFailure = false;

  constructor(folder: string, log: Log, start?: Start) {
    this.#folder = folder;
    this.#file = path.join(folder, markName);
    this.#log = log;
    this.#start = start;
  }

  async origin(): Promise<'original' | 'copy' | 'repaired'> {
    const content = await this.#read();
    if (content === repairedContent) return 'repaired';
    const isCopy = (await this.#isCopied(content)) || (await this.#isRolledBack(content));
    return isCopy ? 'copy' : 'original';
  }

  /** Records that the folder is the original, and renews the mark until `close`. */
  markOriginal(): Promise<void> {
    return this.#inTurn(async () => {
      this.#content = await this.#read();
      await this.#write();
      await fs.promises.rm(path.join(this.#folder, restoredName), { force: true });
    });
  }

  /** Renews the mark a last time. A copy that was never marked remains a copy. */
  async close(): Promise<void> {
    const renewed = this.#inTurn(() => this.#renew());
    this.#isClosed = true;
    clearTimeout(this.#timer);
    await renewed;
  }

  async #isCopied(content: string): Promise<boolean> {
    return content !== '' && content !== (await birthOf(this.#file));
  }

  /** A missing mark counts as older than any stored time. */
  async #isRolledBack(content: string): Promise<boolean> {
    const { memberFile, isEmpty = false } = this.#start ?? {};
    if (memberFile === undefined || (isEmpty && content === '')) return false;
    const isRestored = (await findContent(path.join(this.#folder, restoredName))) === content;
    return !isRestored && BigInt(content) < (await memberFile.markedAtNs());
  }

  #inTurn(write: () => Promise<void>): Promise<void> {
    if (this.#isClosed) return this.#written;
    this.#written = this.#written
      .then(write)
      // A full disk mustn't prevent the start. The old file, if any, is still there.
      .catch((failure) => this.#logFailure(failure))
      .then(() => this.#renewLater());
    return this.#written;
  }

  #logFailure(failure: unknown): void {
    if (this.#hasLoggedFailure) return;
    this.#hasLoggedFailure = true;
    const risk = 'so the node may not recognize a copy of its data folder; check the disk';
    this.#log(`can't write ${this.#file}, ${risk}`, { detail: messageOf(failure) }, 'warn');
  }

  #renewLater(): void {
    clearTimeout(this.#timer);
    if (this.#isClosed || this.#content === undefined) return;
    const renew = (): Promise<void> => this.#inTurn(() => this.#renew());
    this.#timer = setTimeout(renew, timing.markRenewalMs).unref();
  }

  /** An operator may put a copy in place before stopping the node. Its mark must stay. */
  async #renew(): Promise<void> {
    if (this.#content === undefined) return;
    const content = await this.#read();
    const isKnown = content === this.#content || content === this.#drafted;
    const isOwn = isKnown && !(await this.#isCopied(content));
    this.#content = isOwn ? content : undefined;
    if (isOwn) await this.#write();
  }

  async #write(): Promise<void> {
    const birth = await replaceFileInBackground(this.#file, async (draft) => {
      this.#drafted = await birthOf(draft);
      return this.#drafted;
    });
    this.#content = birth;
    const hasBirthTimes = await this.#hasBirthTimes(birth);
    await this.#start?.memberFile?.storeMark(hasBirthTimes ? birth : '');
    if (hasBirthTimes) return;
    this.#content = undefined;
    await fs.promises.rm(this.#file);
    const what = "this file system stores no times of creation, so the node can't recognize";
    const advice = 'pass it to "fencepost restore"; see docs/operate/backup.md';
    const message = `${what} a copy of its data folder. Instead of starting a copy, ${advice}`;
    this.#log(message, { dataFolder: this.#folder }, 'warn');
  }

  /**
   * Without times of creation, Node reports 0 or the last change, so `chown` would make a copy. The
   * folder shows that even if the file was created and renamed within one tick of the clock.
   */
  async #hasBirthTimes(birth: string): Promise<boolean> {
    const { birthtimeNs, ctimeNs } = await fs.promises.stat(this.#folder, { bigint: true });
    return birth !== '0' && birth === (await birthOf(this.#file)) && birthtimeNs !== ctimeNs;
  }

  async #read(): Promise<string> {
    return (await findContent(this.#file)) ?? '';
  }
}

export function isEmptyStore({ recovered }: Pick<Store, 'recovered'>): boolean {
  return recovered.values().every((each) => each.entries.length === 0 && !each.checkpoint?.index);
}

/**
 * Marks a stopped node's folder, unless it has a mark. A new mark would hide a rollback, because
 * only the server knows the member file.
 */
export async function markIfUnmarked(folder: string): Promise<void> {
  if (fs.existsSync(path.join(folder, markName))) return;
  const mark = new FolderMark(folder, () => undefined);
  await mark.markOriginal();
  await mark.close();
}

/**
 * Marks the output of a restore, which may be older than the last mark of the server that it
 * replaces. The file `restored` repeats the mark, so its effect ends with the first renewal.
 */
export async function markRestored(folder: string): Promise<void> {
  await markIfUnmarked(folder);
  const content = (await findContent(path.join(folder, markName))) ?? '';
  replaceFileOn(nodeDisk, { file: path.join(folder, restoredName) }, Buffer.from(content));
}

/** Makes the next start treat the folder like a copy. */
export function markRepaired(folder: string): void {
  replaceFileOn(nodeDisk, { file: path.join(folder, markName) }, Buffer.from(repairedContent));
}

/** Returns the Unix time at which the node last renewed the mark, also in a copy; 0 if unknown. */
export function markedAtMs(folder: string): number {
  const file = path.join(folder, markName);
  const birthNs = fs.existsSync(file) ? Number(fs.readFileSync(file, 'latin1')) : 0;
  return Math.floor(birthNs / 1e6) || 0;
}

const markName = 'original';

const restoredName = 'restored';

const repairedContent = 'repaired';

async function findContent(file: string): Promise<string | undefined> {
  try {
    return await fs.promises.readFile(file, 'latin1');
  } catch (failure) {
    if (systemCode(failure) === 'ENOENT') return undefined;
    throw failure;
  }
}

async function birthOf(file: string): Promise<string> {
  return `${(await fs.promises.stat(file, { bigint: true })).birthtimeNs}`;
}
