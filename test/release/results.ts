import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import type { Step } from './stages.ts';

export interface StepResult {
  readonly hasPassed: boolean;
  readonly seconds: number;
  /** Counts all failed attempts on this commit, so that a pass doesn't hide a flaky step. */
  readonly failureCount: number;
}

/**
 * The results of the gate's steps on one commit. They are stored in the git folder, which `npm ci`
 * and `git clean` leave alone.
 */
export class CommitResults {
  readonly commit: string;
  readonly file: string;
  readonly #checkout: string;
  #hasChanged = false;

  private constructor(checkout: string, commit: string) {
    this.commit = commit;
    this.#checkout = checkout;
    const folder = git(checkout, 'rev-parse', '--git-path', 'fencepost-release') ?? '';
    this.file = resolve(checkout, folder, `${commit}.json`);
  }

  /** Returns undefined if the folder has uncommitted changes, or isn't a git checkout. */
  static open(checkout: string): CommitResults | undefined {
    const commit = findCleanCommit(checkout);
    return commit === undefined ? undefined : new CommitResults(checkout, commit);
  }

  /** Whether the checkout has been the commit at every check so far. */
  isCurrent(): boolean {
    this.#hasChanged ||= findCleanCommit(this.#checkout) !== this.commit;
    return !this.#hasChanged;
  }

  find(step: Step): StepResult | undefined {
    return this.isCurrent() ? this.#read()[keyOf(step)] : undefined;
  }

  record(step: Step, result: StepResult): void {
    if (!this.isCurrent()) return;
    mkdirSync(dirname(this.file), { recursive: true });
    // An interrupted run must not leave half a file.
    const draft = `${this.file}.${process.pid}`;
    writeFileSync(draft, JSON.stringify({ ...this.#read(), [keyOf(step)]: result }, null, 2));
    renameSync(draft, this.file);
  }

  #read(): Readonly<Record<string, StepResult>> {
    return existsSync(this.file) ? JSON.parse(readFileSync(this.file, 'utf8')) : {};
  }
}

function findCleanCommit(checkout: string): string | undefined {
  const isClean = git(checkout, 'status', '--porcelain', '--untracked-files=normal') === '';
  return isClean ? git(checkout, 'rev-parse', 'HEAD') : undefined;
}

function git(checkout: string, ...args: readonly string[]): string | undefined {
  const { status, stdout } = spawnSync('git', args, { cwd: checkout, encoding: 'utf8' });
  return status === 0 ? stdout.trim() : undefined;
}

/** The commit determines the rest of a step. */
function keyOf({ command }: Step): string {
  return `${process.version}: ${command.join(' ')}`;
}
