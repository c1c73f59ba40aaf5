import type { Setup } from './setups.ts';
import type { Witness } from './witness.ts';

interface Program {
  readonly name: string;
  readonly setup?: Setup;
  findProblem(witness: Witness, waitMs?: number): Promise<string | undefined>;
  restUntil?(end: Promise<void>): Promise<void>;
  stop(): void;
}

interface Verdict {
  readonly problems: readonly string[];
  /** The programs that have failed in the way that their setup predicts. */
  readonly gaveUp: readonly string[];
}

/** More simultaneous starts would starve each other, and exceed the libraries' timeouts. */
const laneCount = 4;
const firstLookMs = 25_000;

/** The programs that go through the outages of one deployment together. */
export class Fleet {
  readonly #witness: Witness;
  /** Each program, with the function that has started it. */
  readonly #running = new Map<Program, () => Program>();

  constructor(witness: Witness) {
    this.#witness = witness;
  }

  /** Starts programs, and returns the problems of those that don't even work without an outage. */
  async add(starters: readonly (() => Program)[]): Promise<readonly string[]> {
    const problems: string[] = [];
    const queue = starters.values();
    const lanes = Array.from({ length: laneCount }, async () => {
      for (const start of queue) {
        const program = start();
        this.#running.set(program, start);
        const problem = await program.findProblem(this.#witness);
        if (problem === undefined) continue;
        problems.push(`${program.name} at its start: ${problem}`);
        console.log(problems.at(-1));
      }
    });
    await Promise.all(lanes);
    return problems;
  }

  /** Checks all programs. Then replaces the broken ones, so that each outage is judged alone. */
  async judge(): Promise<Verdict> {
    const problems: string[] = [];
    const gaveUp: string[] = [];
    const starters: (() => Program)[] = [];
    const checks = [...this.#running].map(async ([program, start]) => {
      const problem = await this.#findProblem(program);
      if (problem === undefined) return;
      if (program.setup?.givesUp?.test(problem)) gaveUp.push(program.name);
      else problems.push(`${program.name}: ${problem}`);
      program.stop();
      this.#running.delete(program);
      starters.push(start);
    });
    await Promise.all(checks);
    return { problems: [...problems, ...(await this.add(starters))], gaveUp };
  }

  /** Runs the action while no worker holds a lock, so each one's next request acquires one. */
  async betweenJobs(action: () => Promise<void>): Promise<void> {
    let resume = (): void => {};
    const end = new Promise<void>((resolve) => {
      resume = resolve;
    });
    await Promise.all([...this.#running.keys()].map((program) => program.restUntil?.(end)));
    await action().finally(resume);
  }

  stop(): void {
    for (const program of this.#running.keys()) program.stop();
  }

  /** Doesn't spend the whole time on a program that has given up as predicted. */
  async #findProblem(program: Program): Promise<string | undefined> {
    const givesUp = program.setup?.givesUp;
    if (givesUp !== undefined) {
      const problem = await program.findProblem(this.#witness, firstLookMs);
      if (problem === undefined || givesUp.test(problem)) return problem;
    }
    return await program.findProblem(this.#witness);
  }
}
