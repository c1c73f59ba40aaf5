import fs from 'node:fs';
import { dirname } from 'node:path';
import { messageOf } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import { replaceFile, replaceFileInBackground } from '../store/replace-file.ts';

/**
 * A file outside the data folder, which outlasts a loss or a rollback of that folder. Its existence
 * shows that this machine has had data. It contains the time of the folder's latest mark
 * (`folder-mark.ts`), or nothing.
 *
 * A failure doesn't stop the node, because the cluster may need it.
 */
export class MemberFile {
  readonly #file: string;
  readonly #log: Log;
  #hasLoggedFailure = false;

  constructor(file: string, log: Log) {
    this.#file = file;
    this.#log = log;
  }

  exists(): boolean {
    return fs.existsSync(this.#file);
  }

  create(): void {
    if (this.exists()) return;
    try {
      fs.mkdirSync(dirname(this.#file), { recursive: true });
      replaceFile(this.#file, '');
    } catch (failure) {
      this.#logFailure(failure);
    }
  }

  /** Returns the stored time in nanoseconds; 0 if there is none. */
  async markedAtNs(): Promise<bigint> {
    try {
      return this.exists() ? await this.#read() : 0n;
    } catch (failure) {
      this.#logFailure(failure);
      return 0n;
    }
  }

  /** @param mark the content of a mark that is durable; empty if the folder can't have one */
  async storeMark(mark: string): Promise<void> {
    this.create();
    try {
      // If the setting names some other file, this throws, and so that file keeps its content.
      await this.#read();
      await replaceFileInBackground(await fs.promises.realpath(this.#file), async () => mark);
    } catch (failure) {
      this.#logFailure(failure);
    }
  }

  async #read(): Promise<bigint> {
    const stats = await fs.promises.stat(this.#file);
    if (!stats.isFile()) throw new Error('it is not a regular file');
    // An installer may have created the empty file as root.
    const content = stats.size === 0 ? '' : await fs.promises.readFile(this.#file, 'latin1');
    if (/^\d*\s*$/.test(content)) return BigInt(content);
    throw new Error('it has other content; empty it, or choose another --member-file');
  }

  #logFailure(failure: unknown): void {
    if (this.#hasLoggedFailure) return;
    this.#hasLoggedFailure = true;
    const risk = 'so this node may not notice a loss or a rollback of its data folder';
    const details = { file: this.#file, reason: messageOf(failure) };
    this.#log(`cannot use the member file, ${risk}`, details, 'warn');
  }
}
