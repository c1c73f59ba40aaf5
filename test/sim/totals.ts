import type { RunCounts, RunResult } from './run.ts';

/** Adds up the results of all seeds. */
export class Totals {
  readonly #faults = new Map<string, number>();
  readonly #gaps = new Map<string, number>();
  #counts: Map<keyof RunCounts, number> = new Map();
  #seedCount = 0;
  #failedCount = 0;
  #provingCount = 0;

  add(result: RunResult): void {
    this.#seedCount += 1;
    if (result.violation !== undefined) this.#failedCount += 1;
    if (result.gaps.length === 0) this.#provingCount += 1;
    for (const gap of result.gaps) this.#gaps.set(gap, (this.#gaps.get(gap) ?? 0) + 1);
    for (const [kind, count] of result.faultsByKind) {
      this.#faults.set(kind, (this.#faults.get(kind) ?? 0) + count);
    }
    // The cast is safe: these are the keys of an object of this type.
    for (const name of Object.keys(result.counts) as (keyof RunCounts)[]) {
      this.#counts.set(name, this.#get(name) + result.counts[name]);
    }
  }

  /** Whether at least one run had all required kinds of events. */
  get proves(): boolean {
    return this.#provingCount > 0;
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
    if (!this.proves) lines.push('THIS RUN PROVES NOTHING');
    return lines.join('\n');
  }

  #get(name: keyof RunCounts): number {
    return this.#counts.get(name) ?? 0;
  }
}
