import { displayText } from '../../base/lossless-text.ts';
import { escapeControls, type Output } from '../output.ts';
import type { KeyCopy, Outcome } from './key-copy.ts';

interface Run {
  readonly isDryRun: boolean;
  /** The database in Fencepost. */
  readonly database: number;
}

const progressMs = 2_000;

/** Prints the results of an import as they arrive, so that it only has to keep their counts. */
export class Report {
  readonly #output: Output;
  readonly #run: Run;
  readonly #counts = { copied: 0, raised: 0, extended: 0, unchanged: 0, gone: 0, skipped: 0 };
  readonly #notes: string[] = [];
  /** The copied keys that have an expiry, and those without one that aren't a plain counter. */
  readonly #possibleLocks = { expiring: 0, lasting: 0 };
  /** Undefined until the scan begins. */
  #progressAtMs: number | undefined;
  #hasEnded = false;

  constructor(output: Output, run: Run) {
    this.#output = output;
    this.#run = run;
  }

  /** Lists each key that is skipped or whose value changes; a dry run also lists new keys. */
  add(outcome: Outcome, copy?: KeyCopy): void {
    if (this.#hasEnded) return;
    const { kind, ...fields } = outcome;
    this.#counts[kind] += 1;
    if (kind === 'copied' && copy !== undefined) this.#countPossibleLock(copy);
    const isPlanned = this.#run.isDryRun && (kind === 'copied' || kind === 'extended');
    if (kind !== 'skipped' && kind !== 'raised' && !isPlanned) return;
    const detail = fields.detail === undefined ? '' : `: ${escapeControls(fields.detail)}`;
    this.#output.print({ outcome: kind, ...fields }, `${kind} ${displayText(fields.key)}${detail}`);
  }

  note(text: string): void {
    this.#notes.push(text);
  }

  showProgress(line: string): void {
    this.#progressAtMs = performance.now() + progressMs;
    process.stderr.write(`${escapeControls(line)}\n`);
  }

  /** Shows the counts so far, unless the last line is recent. */
  showCounts(): void {
    if (performance.now() >= (this.#progressAtMs ?? 0)) this.showProgress(this.#describeCounts());
  }

  /** Prints the summary. Returns whether every pattern matched, and no key was skipped. */
  finish(unmatched: readonly string[]): boolean {
    for (const pattern of unmatched) {
      const advice = 'Include the prefix that your library adds to keys.';
      this.note(`No key matches ${displayText(pattern)}. ${advice}`);
    }
    const isComplete = unmatched.length === 0 && this.#counts.skipped === 0;
    this.#printSummary(isComplete, isComplete ? 'Done' : 'Incomplete');
    return isComplete;
  }

  /** Prints the summary after a failure. */
  abort(): void {
    if (this.#progressAtMs === undefined) return;
    this.note('Keys may be missing. It is safe to run the import again.');
    this.#printSummary(false, 'Stopped');
  }

  #countPossibleLock({ type, ttlMs, words: [value = ''] }: KeyCopy): void {
    if (ttlMs >= 0) this.#possibleLocks.expiring += 1;
    else if (type !== 'string' || !/^-?\d+$/.test(value)) this.#possibleLocks.lasting += 1;
  }

  #printSummary(isComplete: boolean, title: string): void {
    this.#hasEnded = true;
    const { expiring, lasting } = this.#possibleLocks;
    if (expiring > 0) {
      this.note(`New keys with an expiry: ${expiring}. They don't follow extensions in Redis.`);
    }
    if (lasting > 0) {
      const risk = 'If one is a held lock, it stays held until you release it in Fencepost.';
      this.note(`New keys without an expiry, apart from plain counters: ${lasting}. ${risk}`);
    }
    const { isDryRun, database } = this.#run;
    const where = `database ${database}${isDryRun ? ' (dry run: nothing was changed)' : ''}`;
    this.#output.print(
      { isComplete, ...this.#run, ...this.#counts, notes: this.#notes },
      [...this.#notes, `${title}: ${this.#describeCounts()} in ${where}`].join('\n'),
    );
  }

  #describeCounts(): string {
    return Object.entries(this.#counts)
      .filter(([kind, count]) => count > 0 || kind === 'copied' || kind === 'skipped')
      .map(([kind, count]) => `${count} ${kind}`)
      .join(', ');
  }
}
