import { commandOf, profileOptionsOf, type SimOptions } from './options.ts';
import { type RunResult, runSeed } from './run.ts';
import { type OnTrace, wordsOf } from './world/state-trace.ts';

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
    const [client] = /client \d+ /.exec(violation?.message ?? '') ?? [];
    const isRelated = (line: string): boolean =>
      (client !== undefined && line.includes(client)) ||
      wordsOf(line).some((word) => keys.includes(word));
    const lines: string[] = [];
    const trace: OnTrace = (line, isRoutine) => {
      if (isRoutine && keys.length > 0 && !isRelated(line)) return;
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
