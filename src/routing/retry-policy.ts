import { assertNever } from '../base/errors.ts';
import type { CommandTable } from '../commands/command.ts';
import { type ForwardedCommand, NOT_REPORTED, type Work } from '../commands/connection/work.ts';

/** Decides what happens to a request if the log can't show whether it ran. */
export interface RetryPolicy {
  /** The request may make a change that other clients can see. */
  readonly mutates: boolean;
  /** Running the request twice in a row leaves the same state and returns the same reply. */
  readonly idempotent: boolean;
  /** The request may also change partition 0, so one log never shows its whole outcome. */
  readonly changesMeta?: boolean;
}

const READ_ONLY: RetryPolicy = { mutates: false, idempotent: true };

const IDEMPOTENT_WRITE: RetryPolicy = { mutates: true, idempotent: true };

const WRITE: RetryPolicy = { mutates: true, idempotent: false };

export function retryPolicyOf(work: Work, commands: CommandTable): RetryPolicy {
  const mutates = ({ args }: ForwardedCommand): boolean => {
    const command = commands.find(args);
    return command?.flags.includes('readonly') !== true && command?.name !== 'script|exists';
  };
  switch (work.kind) {
    case 'command': {
      if (!mutates(work)) return READ_ONLY;
      const name = commands.find(work.args)?.name;
      // A lock stores the id of its request, where a second attempt finds it. A list doesn't.
      const isRecognized = work.requestId !== '' && (name === 'klock' || name === 'kmlock');
      const isRepeatable = name === 'script|load' || name === 'kfence';
      return isRecognized || isRepeatable || work.caller === NOT_REPORTED
        ? IDEMPOTENT_WRITE
        : WRITE;
    }
    case 'transaction': {
      const writes = work.queue.filter(mutates);
      if (writes.length === 0) return READ_ONLY;
      const changesMeta = writes.some(({ args }) => commands.find(args)?.runs === 'meta');
      return { mutates: true, idempotent: false, changesMeta };
    }
    case 'end-wait':
      return IDEMPOTENT_WRITE;
    case 'watch':
    case 'unwatch':
    case 'read-index':
      return READ_ONLY;
    default:
      return assertNever(work);
  }
}
