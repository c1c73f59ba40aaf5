import fs from 'node:fs';
import path from 'node:path';
import { messageOf } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import { timing } from '../base/timing.ts';
import { nodeDisk, syncHandle } from '../store/platform.ts';
import { replaceFileOn } from '../store/replace-file.ts';

/**
 * The file `original`, by which a data folder recognizes that it is a copy. The file contains its
 * own time of creation, and a copy of the file has another one. Snapshots of a volume keep that
 * time, so they go unnoticed.
 *
 * A running node creates the file again every few seconds. Otherwise the file would be the same in
 * the folder and in last night's copy, and a tool that restores only changed files, as rsync does,
 * would leave it alone.
 */
export class FolderMark {
  readonly #folder: string;
  readonly #file: string;
  readonly #log: Log;
  /** The content of the file as this process last saw it; undefined while it doesn't renew it. */
  #content: string | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** The last write. Writes run one after the other. */
  #written: Promise<void> = Promise.resolve();
  #isClosed = false;
  #hasLoggedFailure = false;

  constructor(folder: string, log: Log) {
    this.#folder = folder;
    this.#file = path.join(folder, markName);
    this.#log = log;
  }

  /** A folder without the file counts as the original. */
  async origin(): Promise<'original' | 'copy' | 'repaired'> {
    const content = await this.#read();
    if (content === repairedContent) return 'repaired';
    return content === '' || content === (await birthOf(this.#file)) ? 'original' : 'copy';
  }

  /** Records that the folder is the original, and renews the mark until `close`. */
  markOriginal(): Promise<void> {
    return this.#inTurn(async () => {
      this.#content = await this.#read();
      await this.#write();
    });
  }

  /** Renews the mark a last time. A copy that was never marked remains a copy. */
  async close(): Promise<void> {
    const renewed = this.#inTurn(() => this.#renew());
    this.#isClosed = true;
    clearTimeout(this.#timer);
    await renewed;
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
    const isOwn = (await this.#read()) === this.#content && (await this.origin()) === 'original';
    if (isOwn) await this.#write();
    else this.#content = undefined;
  }

  async #write(): Promise<void> {
    const draft = `${this.#file}.new`;
    await fs.promises.rm(draft, { force: true });
    const birth = await createMark(draft);
    await fs.promises.rename(draft, this.#file);
    this.#content = birth;
    if (await this.#hasBirthTimes(birth)) return;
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
    try {
      return await fs.promises.readFile(this.#file, 'latin1');
    } catch (failure) {
      if (failure instanceof Error && 'code' in failure && failure.code === 'ENOENT') return '';
      throw failure;
    }
  }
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

const repairedContent = 'repaired';

/** Creates and syncs a file that contains its own time of creation. Returns that content. */
async function createMark(file: string): Promise<string> {
  const handle = await fs.promises.open(file, 'w');
  try {
    const birth = await birthOf(file);
    await handle.writeFile(birth);
    await syncHandle(handle);
    return birth;
  } finally {
    await handle.close();
  }
}

async function birthOf(file: string): Promise<string> {
  return `${(await fs.promises.stat(file, { bigint: true })).birthtimeNs}`;
}
