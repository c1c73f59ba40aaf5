import {
  clientInvariants,
  generalInvariants,
  type Invariant,
  partialInvariants,
  queueInvariants,
} from './checkers/invariants.ts';
import type { SimOptions } from './options.ts';
import type { Focus } from './profile.ts';
import { findOverused } from './real-client/excuses.ts';
import type { RunCounts, RunResult } from './run.ts';

export type CountedResult = Omit<RunResult, 'seed' | 'hash' | 'profile'>;

const ownInvariants: Partial<Record<Focus, readonly Invariant[]>> = {
  partial: partialInvariants,
  client: clientInvariants,
  queues: queueInvariants,
};

/** Adds up the results of all seeds. */
export class Totals {
  readonly #faults = new Map<string, number>();
  readonly #gaps = new Map<string, number>();
  #counts: Map<keyof RunCounts, number> = new Map();
  #seedCount = 0;
  #failedCount = 0;
  #provingCount = 0;
  /** For each invariant that this kind of search must test, the seeds in which it could fail. */
  readonly #testCounts: Map<Invariant, number>;
  readonly #needsEveryInvariant: boolean;

  constructor({ focus, everyInvariant }: Pick<SimOptions, 'focus' | 'everyInvariant'>) {
    const invariants = (focus && ownInvariants[focus]) ?? generalInvariants;
    this.#testCounts = new Map(invariants.map((invariant) => [invariant, 0]));
    this.#needsEveryInvariant = everyInvariant;
  }

  add(result: CountedResult): void {
    this.#seedCount += 1;
    if (result.violation !== undefined) this.#failedCount += 1;
    if (result.gaps.length === 0) this.#provingCount += 1;
    for (const gap of result.gaps) this.#gaps.set(gap, (this.#gaps.get(gap) ?? 0) + 1);
    for (const [kind, count] of result.faultsByKind) {
      this.#faults.set(kind, (this.#faults.get(kind) ?? 0) + count);
    }
    for (const [invariant, count] of this.#testCounts) {
      if (result.tested.has(invariant)) this.#testCounts.set(invariant, count + 1);
    }
    // The cast is safe: these are the keys of an object of this type.
    for (const name of Object.keys(result.counts) as (keyof RunCounts)[]) {
      this.#counts.set(name, this.#get(name) + (result.counts[name] ?? 0));
    }
  }

  /**
   * Whether a run had all required kinds of events, and the runs tested and excused as they should.
   */
  get proves(): boolean {
    const faults = [...this.#missingInvariants(), ...this.#overusedExcuses()];
    return !this.#provesNothing && faults.length === 0;
  }

  /** @param cpuMs the total CPU time */
  describe(cpuMs: number): string {
    const simulatedMs = this.#get('simulatedMs');
    const hours = (simulatedMs / 3_600_000).toFixed(1);
    const seconds = (cpuMs / 1000).toFixed(1);
    const faults = [...this.#faults].sort().map(([kind, count]) => `${kind} ${count}`);
    const counts = [...this.#counts]
      .filter(([name]) => name !== 'simulatedMs')
      .map(([name, count]) => `${name} ${Math.round(count)}`);
    const lines = [
      ...this.#describeInvariants(),
      `${this.#seedCount} seeds, ${hours} simulated hours in ${seconds} s of processor time ` +
        `(${Math.round(simulatedMs / cpuMs)}x real time a core), ` +
        `${this.#failedCount === 0 ? 'no violation' : `violations in ${this.#failedCount}`}`,
      counts.join(', '),
      `faults: ${faults.join(', ')}`,
    ];
    if (this.#gaps.size > 0) {
      const gaps = [...this.#gaps].map(([gap, count]) => `${gap} in ${count}`).join(', ');
      lines.push(`${this.#provingCount} seeds prove something; ${gaps}`);
    }
    if (this.#provesNothing) lines.push('THIS RUN PROVES NOTHING');
    for (const invariant of this.#missingInvariants()) lines.push(`NEVER TESTED: ${invariant}`);
    for (const excuse of this.#overusedExcuses()) lines.push(`EXCUSES TOO MUCH: ${excuse}`);
    return lines.join('\n');
  }

  /** Returns a table with the rarest invariants first. A single seed gets only the last line. */
  #describeInvariants(): readonly string[] {
    const rows = [...this.#testCounts].sort(([, left], [, right]) => left - right);
    const testedCount = rows.filter(([, count]) => count > 0).length;
    const summary = `${testedCount} of ${rows.length} invariants could have failed`;
    if (this.#seedCount === 1) return [summary];
    const table = rows.map(([invariant, count]) => `${`${count}`.padStart(7)}  ${invariant}`);
    return ['  seeds  invariant that could have failed in them', ...table, summary];
  }

  /** A single seed only repeats a run, and a short one often lacks some kind of event. */
  get #provesNothing(): boolean {
    return this.#provingCount === 0 && this.#seedCount !== 1;
  }

  #missingInvariants(): readonly Invariant[] {
    if (!this.#needsEveryInvariant) return [];
    return [...this.#testCounts].filter(([, count]) => count === 0).map(([invariant]) => invariant);
  }

  #overusedExcuses(): readonly string[] {
    return findOverused((name) => this.#get(name), this.#seedCount);
  }

  #get(name: keyof RunCounts): number {
    return this.#counts.get(name) ?? 0;
  }
}
