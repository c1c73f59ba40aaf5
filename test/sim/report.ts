import { commandOf, profileOptionsOf, type SimOptions } from './options.ts';
import { type RunCounts, type RunResult, runSeed } from './run.ts';
import { type OnTrace, wordsOf } from './state-trace.ts';

/** The maximum number of trace lines in a failure report. */
const tracedLines = 400;

/** Formats a run as one line. */
export function describeRun({ seed, hash, profile, counts, gaps, violation }: RunResult): string {
  const failed = violation === undefined ? '' : `; fails: ${violation.message.slice(0, 300)}`;
  const proven = gaps.length === 0 ? '' : `; proves nothing: ${gaps.join(', ')}`;
  return (
    `seed ${seed}: ${profile.nodeCount} nodes, ${Math.round(counts.simulatedMs / 1000)} s, ` +
    `${counts.events} events, ${counts.faults} faults, ` +
    `${counts.leaders} leaders, ${counts.committed} entries, ${counts.done} of ` +
    `${counts.requests} requests done, ${counts.reads} reads, hash ${hash}${proven}${failed}`
  );
}

/** Runs the seed again, and prints the events that led to the violation. */
export async function reportFailure(
  { seed, violation, hash }: RunResult,
  options: SimOptions,
  print: (line: string) => void,
): Promise<void> {
  if (!options.trace) {
    const keys = violation?.keys ?? [];
    const lines: string[] = [];
    const trace: OnTrace = (line, isRoutine) => {
      if (isRoutine && keys.length > 0 && !wordsOf(line).some((word) => keys.includes(word)))
        return;
      lines.push(line);
      if (lines.length > 2 * tracedLines) lines.splice(0, tracedLines);
    };
    const again = await runSeed({ seed, ...profileOptionsOf(options), trace });
    print(
      keys.length > 0 ? `the faults, and the events of ${keys.join(', ')}:` : 'the last events:',
    );
    for (const line of lines.slice(-tracedLines)) print(line);
    if (again.hash !== hash) print(`the repeated run has another hash: ${again.hash}, not ${hash}`);
  }
  print(`\nseed ${seed} fails: ${violation?.message ?? 'nothing'}`);
  print(`repeat with: ${commandOf(seed, options)} --trace`);
}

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
