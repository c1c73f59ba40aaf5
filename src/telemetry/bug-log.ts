import type { Logger } from 'pino';
import { AssertionError } from '../base/errors.ts';
import { LineLimiter } from '../base/line-limiter.ts';
import type { Bug } from '../commands/context.ts';
import type { Statistics } from './info.ts';

/** Counts and logs the bugs that this node has survived; see `execution/containment.ts`. */
export class BugLog {
  readonly #statistics: Statistics;
  readonly #log: Logger;
  readonly #limiter: LineLimiter;

  constructor(statistics: Statistics, log: Logger, monotonicMs: () => number) {
    this.#statistics = statistics;
    this.#log = log;
    this.#limiter = new LineLimiter(monotonicMs);
  }

  write({ source, command, thrown }: Bug): void {
    this.#statistics.bugCounts[source] += 1;
    const title = titleOf(thrown);
    const frames = framesOf(thrown);
    // Scripts can reach one bug through any number of stacks, so only the first frame counts.
    const suppressed = this.#limiter.admit(source, `${title} ${frames[0]}`);
    if (suppressed === undefined) return;
    const fields = {
      command: command?.toUpperCase().replace('|', ' '),
      ...(suppressed > 0 && { suppressed }),
      err: { stack: [title, ...frames].join('\n') },
    };
    this.#log.error(fields, `${messages[source]}; ${REQUEST}`);
  }
}

const messages = {
  command: 'internal error in a command: its request was rolled back, and the node continues',
  doctor: 'internal error in the doctor: findings may be missing, but locks are not affected',
} as const;

const REQUEST =
  'this is a bug in Fencepost, please report it with this stack ' +
  '(docs/operate/monitor.md#internal-errors)';

/**
 * Leaves out messages that may quote an owner or a password: those of JavaScript's own errors, and
 * the value that `assertNever` appends after a colon.
 */
function titleOf(thrown: unknown): string {
  if (thrown instanceof AssertionError) return `${thrown.name}: ${thrown.message.split(':')[0]}`;
  return thrown instanceof Error ? thrown.name : `a thrown ${typeof thrown}`;
}

/** Returns the lines of the stack that follow the message. */
function framesOf(thrown: unknown): readonly string[] {
  if (!(thrown instanceof Error)) return [];
  return (thrown.stack ?? '').split('\n').slice(thrown.message.split('\n').length);
}
