import fs from 'node:fs';
import { dirname, join } from 'node:path';
import { FencepostError, messageOf } from '../../base/errors.ts';
import { readTextToEdit } from '../../base/saved-text.ts';
import { systemCode } from '../../store/platform.ts';
import { replaceFile } from '../../store/replace-file.ts';

/**
 * The cluster's folder with changes that aren't saved yet, so that bad input changes nothing.
 * Names are relative to the folder. New files and subfolders are private.
 */
export class Draft {
  readonly folder: string;
  /** Holds the changed files, and temporary ones. */
  readonly scratch: string;
  readonly #written = new Set<string>();
  readonly #removed = new Set<string>();

  constructor(folder: string) {
    this.folder = folder;
    this.scratch = fs.mkdtempSync(join(folder, '.setup-'));
  }

  /** Returns the path of the file's newest content. */
  pathOf(name: string): string {
    return join(this.#written.has(name) ? this.scratch : this.folder, name);
  }

  has(name: string): boolean {
    return fs.existsSync(this.pathOf(name));
  }

  read(name: string): Buffer {
    if (!this.has(name)) throw refusal(`${name} is missing; put it back into this folder`);
    return fs.readFileSync(this.pathOf(name));
  }

  write(name: string, content: string | Buffer): void {
    this.#written.add(name);
    fs.mkdirSync(dirname(this.pathOf(name)), { recursive: true });
    fs.writeFileSync(this.pathOf(name), content, { mode: 0o600 });
  }

  /** Writes a file unless it exists. */
  create(name: string, content: () => string | Buffer): void {
    if (!this.has(name)) this.write(name, content());
  }

  /** Changes a text file, and saves it as UTF-8 with line feeds, which git and shells need. */
  edit(name: string, change: (text: string) => string): void {
    const before = this.read(name);
    const after = Buffer.from(change(readTextToEdit(before, name)));
    if (!after.equals(before)) this.write(name, after);
  }

  /** Removes a subfolder's present content. Files that the draft writes there are still saved. */
  remove(name: string): void {
    this.#removed.add(name);
  }

  /** Saves the files in the order in which they were first written. */
  save(): void {
    for (const name of this.#removed) fs.rmSync(join(this.folder, name), { recursive: true });
    for (const name of this.#written) {
      const path = join(this.folder, name);
      fs.mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
      replaceFile(path, this.read(name));
    }
  }

  close(): void {
    fs.rmSync(this.scratch, { recursive: true, force: true });
  }
}

/** Saves the draft if `change` succeeds. */
export async function withDraft<Result>(
  folder: string,
  change: (draft: Draft) => Result | Promise<Result>,
  { dryRun = false } = {},
): Promise<Result> {
  let draft: Draft | undefined;
  try {
    draft = new Draft(folder);
    const result = await change(draft);
    if (!dryRun) draft.save();
    return result;
  } catch (failure) {
    if (failure instanceof FencepostError || systemCode(failure) === undefined) throw failure;
    throw refusal(`can't update ${folder}: ${messageOf(failure)}`);
  } finally {
    draft?.close();
  }
}

export function refusal(message: string): FencepostError {
  return new FencepostError('BAD_OPTION', message);
}
