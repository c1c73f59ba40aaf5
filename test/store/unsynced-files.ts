import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import path from 'node:path';
import { onTestFinished, vi } from 'vitest';

/**
 * Watches the calls of `node:fs`, and lists the changes that a power cut could undo. A file is
 * unsynced after a write, and a folder after a change of its names.
 */
export class UnsyncedFiles {
  /** For the target of each renaming, the paths that were unsynced just before. */
  readonly unsyncedBefore = new Map<string, readonly string[]>();
  readonly #unsynced: Set<string>;
  readonly #prematureNames: string[] = [];
  readonly #paths = new Map<number, string>();
  /** The descriptors whose writes are synced by the system. */
  readonly #writeThrough = new Set<number>();

  /** @param unsynced the paths that a killed process has left unsynced */
  constructor(unsynced: readonly string[] = []) {
    this.#unsynced = new Set(unsynced);
    this.#watchDescriptors();
    this.#watchNames();
    this.#watchPromises();
    // Code that imports a function by name would otherwise keep the original.
    syncBuiltinESMExports();
    onTestFinished(() => {
      vi.restoreAllMocks();
      syncBuiltinESMExports();
    });
  }

  /** The files that got their name before their content was durable, and the unsynced paths. */
  get risks(): readonly string[] {
    const premature = this.#prematureNames.map((name) => `${name} was renamed before its sync`);
    return [...premature, ...[...this.#unsynced].filter((name) => fs.existsSync(name)).sort()];
  }

  #watchDescriptors(): void {
    const { openSync } = fs;
    vi.spyOn(fs, 'openSync').mockImplementation((name, flags, mode) => {
      const isNew = !fs.existsSync(name);
      const descriptor = openSync(name, flags, mode);
      this.#opened(descriptor, `${name}`, isNew);
      const isWriteThrough = typeof flags === 'number' && (flags & fs.constants.O_DSYNC) !== 0;
      if (isWriteThrough) this.#writeThrough.add(descriptor);
      return descriptor;
    });
    for (const name of ['writeSync', 'write', 'ftruncateSync'] as const) {
      before(fs, name, (descriptor) => this.#written(Number(descriptor)));
    }
    for (const name of ['fsyncSync', 'fdatasyncSync'] as const) {
      before(fs, name, (descriptor) => this.#synced(Number(descriptor)));
    }
    for (const name of ['fsync', 'fdatasync'] as const) {
      const sync = fs[name];
      vi.spyOn(fs, name).mockImplementation((descriptor, done) => {
        sync(descriptor, (failure) => {
          this.#synced(descriptor);
          done(failure);
        });
      });
    }
  }

  #watchNames(): void {
    for (const name of ['mkdirSync', 'unlinkSync', 'rmdirSync'] as const) {
      before(fs, name, (changed) => this.#unsynced.add(path.dirname(`${changed}`)));
    }
    before(fs, 'renameSync', (from, to) => this.#renamed({ from: `${from}`, to: `${to}` }));
    before(fs.promises, 'rename', (from, to) => this.#renamed({ from: `${from}`, to: `${to}` }));
  }

  #watchPromises(): void {
    const { open } = fs.promises;
    vi.spyOn(fs.promises, 'open').mockImplementation(async (name, flags, mode) => {
      const isNew = !fs.existsSync(name);
      const handle = await open(name, flags, mode);
      this.#opened(handle.fd, `${name}`, isNew);
      for (const method of ['writeFile', 'appendFile'] as const) {
        before(handle, method, () => this.#written(handle.fd));
      }
      // `handle.sync` doesn't count, because Yarn's Plug'n'Play lacks it.
      return handle;
    });
  }

  #opened(descriptor: number, name: string, isNew: boolean): void {
    this.#paths.set(descriptor, name);
    this.#writeThrough.delete(descriptor);
    // A spare segment needs a durable name only once it is renamed.
    if (isNew && path.basename(name) !== 'spare') this.#unsynced.add(path.dirname(name));
  }

  #written(descriptor: number): void {
    const name = this.#paths.get(descriptor);
    if (name !== undefined && !this.#writeThrough.has(descriptor)) this.#unsynced.add(name);
  }

  #synced(descriptor: number): void {
    this.#unsynced.delete(this.#paths.get(descriptor) ?? '');
  }

  #renamed({ from, to }: { readonly from: string; readonly to: string }): void {
    this.unsyncedBefore.set(to, [...this.#unsynced]);
    if (this.#unsynced.delete(from)) {
      this.#prematureNames.push(to);
      this.#unsynced.add(to);
    }
    for (const [descriptor, name] of this.#paths)
      if (name === from) this.#paths.set(descriptor, to);
    this.#unsynced.add(path.dirname(from)).add(path.dirname(to));
  }
}

function before<Name extends string>(
  target: Record<NoInfer<Name>, (...args: never[]) => unknown>,
  name: Name,
  observe: (...args: unknown[]) => unknown,
): void {
  const original = target[name];
  const methods: Record<string, (...args: never[]) => unknown> = target;
  vi.spyOn(methods, name as string).mockImplementation((...args) => {
    observe(...args);
    return original.apply(target, args);
  });
}
