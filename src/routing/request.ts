import type { ByteString } from '../base/byte-string.ts';
import { assertNever } from '../base/errors.ts';
import type { Command } from '../commands/command.ts';
import type { PartitionContext } from '../execution/partition-map.ts';
import type { Work } from '../execution/work.ts';
import type { Reply } from '../resp/reply.ts';

/** Work that this node has a partition's leader run, exactly once. */
export interface Request<Kind extends Work = Work> {
  readonly context: PartitionContext;
  readonly work: Kind;
  readonly policy: RetryPolicy;
  /**
   * The id of the client's session. Requests of one connection for one partition run in order.
   * Undefined if the node itself makes the request.
   */
  readonly connectionId?: number | undefined;
  /** See `PeerRequest.isSlow`. By default, the request is slow if a slow command is running. */
  readonly isSlow?: boolean | undefined;
  /** Called once, with the reply or with an error that says whether the work may have run. */
  readonly complete: (reply: Reply) => void;
}

/** Decides what happens to a request if the log can't show whether it ran. */
export interface RetryPolicy {
  /** The request may make a change that other clients can see. */
  readonly mutates: boolean;
  /** Running the request twice in a row leaves the same state and returns the same reply. */
  readonly idempotent: boolean;
  /** The request may also change partition 0, so one log never shows its whole outcome. */
  readonly changesMeta?: boolean;
}

export const READ_ONLY: RetryPolicy = { mutates: false, idempotent: true };

export const IDEMPOTENT_WRITE: RetryPolicy = { mutates: true, idempotent: true };

const WRITE: RetryPolicy = { mutates: true, idempotent: false };

/**
 * @param requestId stored in the lease that the command acquires, where a second attempt recognizes
 *   it; '' if there is none
 */
export function retryPolicyOf({ name, flags }: Command, requestId: ByteString = ''): RetryPolicy {
  if (flags.includes('readonly') || name === 'script|exists') return READ_ONLY;
  const isIdempotent = requestId !== '' || name === 'script|load' || name === 'kfence';
  return isIdempotent ? IDEMPOTENT_WRITE : WRITE;
}

/** Estimated memory used by a command, excluding its arguments. */
const overheadBytes = 128;

export function bytesOfWork(work: Work): number {
  switch (work.kind) {
    case 'command':
      return overheadBytes + lengthOf(work.args);
    case 'transaction':
      return work.queue.reduce(
        (sum, { args }) => sum + lengthOf(args),
        overheadBytes + lengthOf(work.watched.map(({ key }) => key)),
      );
    case 'watch':
      return overheadBytes + lengthOf(work.keys);
    case 'end-wait':
      return overheadBytes + lengthOf(work.keys);
    case 'unwatch':
    case 'read-index':
      return overheadBytes;
    default:
      return assertNever(work);
  }
}

function lengthOf(strings: readonly string[]): number {
  let bytes = 0;
  for (const each of strings) bytes += each.length;
  return bytes;
}
