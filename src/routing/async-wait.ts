import type { ByteString } from '../base/byte-string.ts';
import type { PartitionCommand } from '../commands/command.ts';
import { bytesOfWork, type CommandWork } from '../commands/connection/work.ts';
import type { AsyncCall } from '../commands/locks/async-waits.ts';
import type { Request } from '../execution/request.ts';
import { NULL, NULL_ARRAY, type Reply } from '../resp/reply.ts';
import type { ForwardQueue } from './forward-queue.ts';
import type { Seat } from './wait-room.ts';

/*
 * The life cycle of `KLOCK … WAIT ms ASYNC id`:
 *
 *   trying    → over       it has got the lock or an error, which is the command's reply
 *             → joining    the lock is taken
 *   joining   → over       the same, before a leader has parked it
 *             → queued     a leader has parked it, and the command's reply is `QUEUED`
 *   queued    → finished   it has its result
 *   finished  → over       the reply to `KPOLL` contains that result
 *
 *   queued, finished → passed     its connection is silent, and the result, if any, was a grant
 *   passed           → queued     the connection has sent something again
 *                    → finished   a release has cancelled it, or the node has ended it
 *
 * From `joining` on, it is an ordinary wait in a chain of its own, so the connection's later
 * commands pass it. Its first run must keep the connection's order, though. So unless it can run at
 * once, it is first `trying`: it runs in the connection's chain, without being allowed to wait.
 *
 * Of two plain waits for one key, the second can't have the lock before the first. So while the
 * first is `trying`, the second only passes through the chain, joins after it, and replies
 * `QUEUED`. Other waits keep their first run, because both may get the lock at once.
 *
 * A hung process would get the lock once for each of its waits, and keep it for a time to live each
 * time. So the waits of a silent connection leave their queues, and give back the locks whose
 * tokens are in no reply yet. They return as new requests, with their old tickets and deadlines.
 */
export type WaitState = 'trying' | 'joining' | 'queued' | 'passed' | 'finished' | 'over';

export interface WaitOrder {
  readonly call: AsyncCall;
  readonly command: PartitionCommand;
  readonly work: CommandWork;
  readonly queue: ForwardQueue;
}

export interface AsyncWait extends WaitOrder, Seat {
  state: WaitState;
  /** When it arrived, by the clock of `Turn`. */
  readonly sinceMs: number;
  /** Whether it has no first run, because an earlier wait for its key is `trying`. */
  isBehind: boolean;
  /** Has the command's own reply. */
  readonly answer: Request;
  /** The run in the connection's chain, or the wait that has followed it. */
  request: Request;
  /** Set if it must not join the queue. This is its reply if the lock is taken. */
  refusal: Reply | undefined;
  result: Reply;
}

/** The memory that a wait takes on this node, in addition to its arguments. */
const waitBytes = 1_000;

/** A client's timer starts before its wait arrives, so the wait can seem this much too short. */
const earlyTimeout = { msMax: 250, fractionMax: 0.2 };

/**
 * Guesses whether a wait is being cancelled because its caller's time is over. A client with a
 * timer of its own cancels just before this node would end the wait, so no leader counts it.
 */
export function isTimeout({ state, request, call, sinceMs }: AsyncWait, nowMs: number): boolean {
  if (state !== 'joining' && state !== 'queued') return false;
  // This node has already asked the leader to end the wait, and the leader counts that.
  if (request.wait.isEnding) return false;
  const leftMs = sinceMs + call.waitMs - nowMs;
  return leftMs <= Math.min(earlyTimeout.msMax, earlyTimeout.fractionMax * call.waitMs);
}

export function nilOf({ name }: PartitionCommand): Reply {
  return name === 'kmlock' ? NULL_ARRAY : NULL;
}

export function isCounted(state: WaitState): boolean {
  return state !== 'trying' && state !== 'over';
}

export function needsRoom(state: WaitState): boolean {
  return isCounted(state) && state !== 'finished';
}

export function bytesOf({ work }: AsyncWait): number {
  return bytesOfWork(work) + waitBytes;
}

export function placeOf(db: number, key: ByteString): string {
  return `${db} ${key}`;
}
