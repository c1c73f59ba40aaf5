import type { Finding } from './hunters.ts';
import type { BugClass, Mutant } from './mutant.ts';

export interface Outcome {
  readonly mutant: Mutant;
  readonly finding: Finding;
}

export function isCaught({ finding }: Outcome): boolean {
  return finding.kind === 'caught';
}

/** Formats an outcome as one line for the terminal. */
export function describeFinding({ mutant, finding }: Outcome): string {
  const { name, breaks, catcher = 'simulator' } = mutant;
  const head = `${name} (${breaks}):`;
  switch (finding.kind) {
    case 'caught': {
      const { seed, invariant, seeds, wallMs, cpuMs } = finding;
      const times = `${secondsOf(cpuMs)} s of processor time, ${secondsOf(wallMs)} s`;
      const spent = `${seeds} seeds, ${times}`;
      return `${head} caught by the ${catcher} at seed ${seed}: ${invariant} (${spent})`;
    }
    case 'survived': {
      const { seeds, inconclusiveSeeds } = finding;
      return `${head} SURVIVED ${seeds} seeds${inconclusiveText(inconclusiveSeeds)}`;
    }
    case 'stale':
    case 'failed':
      return `${head} ${finding.kind.toUpperCase()}: ${finding.reason}`;
  }
}

function inconclusiveText(inconclusiveSeeds: readonly number[]): string {
  if (inconclusiveSeeds.length === 0) return '';
  return `; the original code fails ${inconclusiveSeeds.join(', ')}`;
}

/** Returns a table of the outcomes, and whether every class is either caught or impossible. */
export function tableOf(
  classes: readonly BugClass[],
  outcomes: readonly Outcome[],
  seconds: number,
): { readonly text: string; readonly complete: boolean } {
  const rows: string[] = [];
  let done = 0;
  for (const bug of classes) {
    const own = outcomes.filter(({ mutant }) => mutant.classId === bug.id);
    const shown = own.length > 0 && own.every(isCaught);
    if (shown || (own.length === 0 && bug.impossible !== undefined)) done += 1;
    if (own.length === 0) rows.push(`| ${bug.id} | ${bug.title} | ${bug.impossible} | | | |`);
    for (const outcome of own) rows.push(rowOf(bug, outcome));
  }
  const lines = [
    `${done} of ${classes.length} classes of bugs are caught or cannot exist; ` +
      `${outcomes.filter(isCaught).length} of ${outcomes.length} mutants are caught, in ` +
      `${Math.round(seconds)} s.`,
    '',
    '| | class | what is broken | seed | invariant that caught it | simulated |',
    '| --- | --- | --- | --- | --- | --- |',
    ...rows,
  ];
  const complete = done === classes.length && outcomes.every(isCaught);
  return { text: lines.join('\n'), complete };
}

function rowOf({ title }: BugClass, { mutant, finding }: Outcome): string {
  const { name, breaks, catcher } = mutant;
  const head = `| ${name} | ${title} | ${breaks}`;
  if (finding.kind === 'stale') return `${head} | | STALE: ${finding.reason} | |`;
  if (finding.kind !== 'caught') return `${head} | | **${finding.kind.toUpperCase()}** | |`;
  const { seed, invariant, simulatedMs } = finding;
  const isAlone = catcher === 'core' || catcher === 'routing';
  const simulated = isAlone ? `${catcher} alone` : `${Math.round(simulatedMs / 1000)} s`;
  const nodes = mutant.nodes === undefined ? '' : ` (${mutant.nodes} nodes)`;
  return `${head} | ${seed}${nodes} | ${invariant} | ${simulated} |`;
}

function secondsOf(ms: number): string {
  return (ms / 1000).toFixed(1);
}
