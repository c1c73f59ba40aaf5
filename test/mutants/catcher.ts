import { messageOf } from '../../src/base/errors.ts';
import type { SeedRun } from './hunt.ts';
import type { Mutant } from './mutant.ts';
import type { Story } from './stories.ts';

export type RunSeed = (seed: number, untilMs?: number) => Promise<SeedRun>;

export type CatcherOptions = Pick<Mutant, 'catcher' | 'nodes' | 'profile' | 'client' | 'story'>;

/** Loads the code under test, which includes the mutant's edits. */
export function openCatcher(options: CatcherOptions): Promise<RunSeed> {
  if (options.catcher === 'routing') return openRouting();
  if (options.catcher === 'failing-writes') return openFailingWrites();
  if (options.catcher === 'divergence') return openDivergence();
  if (options.catcher === 'succession') return openSuccession();
  if (options.catcher === 'recovery') return openRecovery();
  if (options.catcher === 'copies') return openCopies();
  if (options.catcher === 'pollers') return openPollers();
  if (options.catcher === 'user-starts') return openUserStarts();
  if (options.catcher === 'suspension') return openSuspension();
  if (options.catcher === 'flushed-fence') return openFlushedFence();
  if (options.catcher === 'departures') return openDepartures();
  if (options.catcher === 'story' && options.story) return openStory(options.story);
  if (options.catcher === 'comparison') return openComparison(options);
  return options.catcher === 'core' ? openCore() : openSimulator(options);
}

async function openSimulator({ catcher, nodes, profile }: CatcherOptions): Promise<RunSeed> {
  const { runSeed } = await import('../sim/run.ts');
  const { focuses } = await import('../sim/profile.ts');
  const focus = focuses.find((each) => each === catcher);
  const options = { nodeCount: nodes, focus, fields: profile, trace: undefined };
  return async (seed, untilMs) => {
    const { violation, counts } = await runSeed({ seed, ...options }, untilMs);
    const { simulatedMs } = counts;
    if (violation === undefined) return { invariant: undefined, message: '', simulatedMs };
    const { invariant, message } = violation;
    return { invariant: namedInvariant(invariant, message), message, simulatedMs };
  };
}

async function openComparison({ nodes, client }: CatcherOptions): Promise<RunSeed> {
  const { compare } = await import('../comparison/run.ts');
  return async (seed) => {
    const { violations, simulatedMs } = await compare({ seed, nodeCount: nodes, client });
    const [first] = violations;
    if (first === undefined) return { invariant: undefined, message: '', simulatedMs };
    return { invariant: `${first.kind}: ${first.client}`, message: first.message, simulatedMs };
  };
}

async function openRouting(): Promise<RunSeed> {
  const { runRandomly } = await import('../routing/random-run.ts');
  return async (seed) => {
    let invariant: string | undefined;
    try {
      const { fault, errors } = runRandomly({ seed, recovers: true });
      invariant = fault ?? errors[0] ?? runRandomly({ seed, recovers: false }).fault;
    } catch (failure) {
      invariant = `assertion: ${messageOf(failure)}`;
    }
    return { invariant, message: invariant ?? '', simulatedMs: 0 };
  };
}

async function openDivergence(): Promise<RunSeed> {
  const { runDivergence } = await import('../sim/scenarios/divergence.ts');
  return catcherOf(runDivergence);
}

async function openDepartures(): Promise<RunSeed> {
  const { runDepartures } = await import('../sim/scenarios/departures.ts');
  return catcherOf(runDepartures);
}

async function openPollers(): Promise<RunSeed> {
  const { runPollers } = await import('../sim/scenarios/pollers.ts');
  return catcherOf(runPollers);
}

async function openUserStarts(): Promise<RunSeed> {
  const { runUserStarts } = await import('../server/user-starts.ts');
  return catcherOf(runUserStarts);
}

async function openSuspension(): Promise<RunSeed> {
  const { runSuspension } = await import('../sim/scenarios/suspension.ts');
  return catcherOf(runSuspension);
}

async function openFlushedFence(): Promise<RunSeed> {
  const { runFlushedFence } = await import('../sim/scenarios/flushed-fence.ts');
  return catcherOf(runFlushedFence);
}

async function openRecovery(): Promise<RunSeed> {
  const { runRecovery } = await import('../sim/scenarios/recovery.ts');
  return catcherOf(runRecovery);
}

async function openCopies(): Promise<RunSeed> {
  const { runCopies } = await import('../sim/scenarios/copies.ts');
  return catcherOf(runCopies);
}

async function openSuccession(): Promise<RunSeed> {
  const { runSuccession } = await import('../sim/scenarios/succession.ts');
  return catcherOf(runSuccession);
}

async function openStory(story: Story): Promise<RunSeed> {
  const { stories } = await import('./stories.ts');
  return catcherOf(async () => stories[story]());
}

function catcherOf(runScenario: (seed: number) => Promise<void>): RunSeed {
  return async (seed) => {
    const message = await runScenario(seed).then(() => undefined, messageOf);
    return { invariant: message?.split(':')[0], message: message ?? '', simulatedMs: 0 };
  };
}

/** Each seed selects one trial. */
async function openFailingWrites(): Promise<RunSeed> {
  const { runTrial, trials } = await import('../execution/write-trials.ts');
  return async (seed) => {
    const trial = trials[seed % trials.length];
    if (trial === undefined) throw new RangeError('a remainder is within its divisor');
    try {
      runTrial(trial);
      return { invariant: undefined, message: '', simulatedMs: 0 };
    } catch (failure) {
      const message = messageOf(failure);
      return { invariant: message.split('\n')[0], message, simulatedMs: 0 };
    }
  };
}

/** The same groups as in `test/raft/randomized.nightly.test.ts`. Each seed uses one of them. */
const groups = [
  { voterCount: 3, learnerCount: 0, spareCount: 0 },
  { voterCount: 5, learnerCount: 0, spareCount: 0 },
  { voterCount: 3, learnerCount: 2, spareCount: 0 },
  { voterCount: 3, learnerCount: 1, spareCount: 1 },
  { voterCount: 1, learnerCount: 0, spareCount: 2 },
] as const;
const steps = 1000;

async function openCore(): Promise<RunSeed> {
  const { explore } = await import('../sim/core/exploration.ts');
  return async (seed) => {
    const group = groups[seed % groups.length];
    if (group === undefined) throw new RangeError('a remainder is within its divisor');
    try {
      explore({ seed, steps, ...group });
      return { invariant: undefined, message: '', simulatedMs: 0 };
    } catch (failure) {
      const message = messageOf(failure);
      const told = failure instanceof Error ? (failure.stack ?? message) : message;
      return { invariant: namedInvariant(message, told), message: told, simulatedMs: 0 };
    }
  };
}

/**
 * Returns the name of the invariant. If an assertion in the product failed, that is its message.
 */
function namedInvariant(invariant: string, message: string): string {
  const assertion = /AssertionError[^:]*: ([^\n]+)/.exec(message)?.[1];
  const first = assertion === undefined ? invariant : `assertion: ${assertion}`;
  return first.split('\n')[0] ?? first;
}
