import { runProgram } from '../harness/program.ts';
import { classMutants, mutants, ruleMutants } from './all-mutants.ts';
import { classes } from './classes.ts';
import { Hunters } from './hunters.ts';
import type { Mutant } from './mutant.ts';
import { type MutantOptions, parseOptions, usage } from './options.ts';
import { describeFinding, isCaught, type Outcome, tableOf } from './table.ts';

/*
 * `npm run mutants`: reintroduces every class of bugs that real systems have shipped, one at a
 * time, and reports which seed and which invariant catch it. A mutant that survives is a failure.
 */

const print = (text: string): void => {
  process.stdout.write(`${text}\n`);
};

async function run(options: MutantOptions): Promise<boolean> {
  const chosen = chosenMutants(options);
  if (chosen.length === 0) throw new RangeError(`there is no mutant ${options.only.join(', ')}`);
  const hunters = new Hunters();
  const outcomes: Outcome[] = [];
  const waiting = [...chosen];
  const startedAt = process.hrtime.bigint();
  const work = async (): Promise<void> => {
    for (;;) {
      const next = waiting.shift();
      if (next === undefined) return;
      const mutant = options.catcher === undefined ? next : { ...next, catcher: options.catcher };
      const finding = await hunters.search(mutant, options);
      outcomes.push({ mutant, finding });
      print(describeFinding({ mutant, finding }));
    }
  };
  await Promise.all(Array.from({ length: options.jobs }, work));
  const seconds = Number(process.hrtime.bigint() - startedAt) / 1e9;
  const order = chosen.map(({ name }) => name);
  outcomes.sort(
    (left, right) => order.indexOf(left.mutant.name) - order.indexOf(right.mutant.name),
  );
  if (options.only.length > 0 || options.rules) return outcomes.every(isCaught);
  const table = tableOf(classes, outcomes, seconds);
  print(`\n${table.text}`);
  return table.complete;
}

function chosenMutants({ only, rules }: MutantOptions): readonly Mutant[] {
  if (only.length === 0) return rules ? ruleMutants : classMutants;
  return (rules ? ruleMutants : mutants).filter(
    ({ name, classId = '' }) => only.includes(name) || only.includes(classId),
  );
}

await runProgram({ name: 'mutants', usage, parseOptions, run });
