import { FencepostError, messageOf } from '../base/errors.ts';
import type { AcquireOptions, FencepostClient } from './client.ts';
import { LockLostError, quoted, ReplyError } from './errors.ts';
import type { HeldLock, Lock } from './lock.ts';
import type { LockInfo } from './lock-info.ts';
import {
  readFunction,
  readOptions,
  readPositive,
  readSignal,
  readText,
} from './options/option-values.ts';
import { runAsHolder } from './reentrancy.ts';
import { isTemporary } from './routing/failures.ts';
import { limitAfterAbort, onAbort, pause, randomPauseMs, stayAlive } from './timers.ts';

export interface ObserveOptions {
  /**
   * Called once for each outage, with its error. The client keeps trying. Without this callback, it
   * emits a process warning.
   */
  readonly onError?: (failure: unknown) => unknown;
}

export interface ElectionOptions extends ObserveOptions {
  /**
   * Called when this client becomes the leader. Stop leading as soon as `lock.signal` aborts. The
   * client remains the leader when the callback returns. If it throws, the client resigns, and
   * `elect` rejects. After `lock.release()` or a handover, the client is a candidate again.
   */
  readonly onElected: (lock: Lock) => unknown;
  /**
   * Called with a `LockLostError` when this client has to stop leading. Unless the lock was lost or
   * handed over, the client keeps it until `onElected` and `onLost` have returned.
   */
  readonly onLost?: (reason: unknown) => unknown;
  /** Ends the candidacy. A leader resigns once `onElected` and `onLost` have returned. */
  readonly signal?: AbortSignal;
  /** After a crash of the leader, there is no other leader for up to this time. */
  readonly ttlMs?: number;
  /** Observers get it as `value` while this client leads, for example to learn its address. */
  readonly value?: string;
  /** Becomes a part of the owner, so that operators see it. */
  readonly label?: string;
}

const ttlMsDefault = 10_000;

const observeReaders = { onError: readFunction };

const electionReaders = {
  ...observeReaders,
  onElected: readFunction,
  onLost: readFunction,
  signal: readSignal,
  ttlMs: readPositive,
  value: readText,
  label: readText,
};

export interface Candidate extends Pick<FencepostClient, 'isClosed'> {
  /** Aborts when the client is closed. */
  readonly closed: AbortSignal;
  acquire(name: string, options: AcquireOptions, value: string | undefined): Promise<HeldLock>;
  /** Fails in an outage, even if the client has no timeout. */
  get(name: string, options: { readonly isBackground: boolean }): Promise<LockInfo | null>;
}

const observationMs = 1_000;

/** A standby's wait never fails, so it asks at this interval whether the server still replies. */
const standbyCheckMs = 5_000;

export async function elect(
  client: Candidate,
  name: string,
  options: ElectionOptions,
): Promise<void> {
  const given = readOptions(options, electionReaders, 'elect');
  const { onLost, onError, signal, value, label, ttlMs = ttlMsDefault } = given;
  const onElected = readFunction(options?.onElected, 'onElected');
  while (!signal?.aborted) {
    const waiting = new AbortController();
    const stopListening = onAbort(signal, () => waiting.abort(signal?.reason));
    const outages = new Outages(`the standby of ${quoted(name)}`, onError);
    checkServer(client, name, outages, waiting.signal).catch((failure) => waiting.abort(failure));
    let lock: HeldLock | undefined;
    try {
      const terms = { ttlMs, waitMs: Number.POSITIVE_INFINITY, signal: waiting.signal };
      lock = await client.acquire(name, label === undefined ? terms : { ...terms, label }, value);
    } catch (failure) {
      if (signal?.aborted || client.isClosed) return;
      // An endless wait fails only if its tokens keep arriving too late, which may pass.
      const isOutage = failure instanceof FencepostError && failure.code === 'NO_REPLY';
      if (!isOutage || waiting.signal.aborted) throw failure;
      await outages.report(failure);
    } finally {
      stopListening();
      waiting.abort();
    }
    if (lock !== undefined) await serveTerm(client, lock, { onElected, onLost, signal });
    // Let another candidate take over.
    await pause(randomPauseMs(), signal);
  }
}

export async function* observe(
  client: Candidate,
  name: string,
  signal: AbortSignal | undefined,
  options: ObserveOptions,
): AsyncGenerator<LockInfo | null, void, undefined> {
  const { onError } = readOptions(options, observeReaders, 'observe');
  const outages = new Outages(`the observer of ${quoted(name)}`, onError);
  const isOver = (): boolean => signal?.aborted === true || client.isClosed;
  let last: LockInfo | null | undefined;
  while (!isOver()) {
    const lookup = client.get(name, { isBackground: false }).catch(async (failure) => {
      if (!isTemporary(failure)) throw failure;
      if (!isOver()) await outages.report(failure);
      return undefined;
    });
    const leader = await limitAfterAbort(lookup, signal, 0);
    if (isOver()) return;
    if (leader !== undefined) {
      outages.end();
      // A server that has lost its data may give a new leader an old token.
      const isSame = leader?.token === last?.token && leader?.owner === last?.owner;
      // Before the first reply, `last` is undefined, so that a missing leader is reported as well.
      if (last === undefined || !isSame) yield leader;
      last = leader;
    }
    await pause(observationMs, signal);
  }
}

/** Reports only the first failure of each outage. */
class Outages {
  readonly #subject: string;
  readonly #onError: ObserveOptions['onError'];
  #isReported = false;

  constructor(subject: string, onError: ObserveOptions['onError']) {
    this.#subject = subject;
    this.#onError = onError;
  }

  /** @throws the error of `onError` */
  async report(failure: unknown): Promise<void> {
    if (this.#isReported) return;
    this.#isReported = true;
    if (this.#onError !== undefined) return void (await this.#onError(failure));
    const cause = failure instanceof Error && failure.cause ? `: ${messageOf(failure.cause)}` : '';
    const problem = `${this.#subject} can't reach the lock server, and keeps trying`;
    process.emitWarning(`${problem}: ${messageOf(failure)}${cause}`, {
      type: 'FencepostWarning',
      code: 'OUTAGE',
    });
  }

  end(): void {
    this.#isReported = false;
  }
}

/** Reports the outages of a standby until `end` aborts. Rejects if `onError` throws. */
async function checkServer(
  client: Candidate,
  name: string,
  outages: Outages,
  end: AbortSignal,
): Promise<void> {
  for (;;) {
    await pause(standbyCheckMs, end);
    if (end.aborted) return;
    try {
      await client.get(name, { isBackground: true });
      outages.end();
    } catch (failure) {
      // A standby needs no permission for this check, and the refusal shows that a node replies.
      if (failure instanceof ReplyError && !isTemporary(failure)) outages.end();
      else if (!end.aborted && !client.isClosed) await outages.report(failure);
    }
  }
}

type Term = Pick<ElectionOptions, 'onElected'> & {
  readonly [Name in 'onLost' | 'signal']: ElectionOptions[Name] | undefined;
};

/** Leads until it has to stop and the callbacks have returned, and only then releases the lock. */
async function serveTerm(
  client: Candidate,
  lock: HeldLock,
  { onElected, onLost, signal }: Term,
): Promise<void> {
  const ended = lock.beginTerm();
  const resign = () => lock.askToStop(signal?.reason);
  const stopListening = onAbort(signal, resign);
  if (signal?.aborted) resign();
  const lead = async () => {
    try {
      await runAsHolder(lock, onElected);
    } catch (failure) {
      // A callback that passes on `lock.signal` usually throws when that aborts. But one that has
      // released in a `finally` block has aborted the signal because of its error.
      const isAborted = lock.signal.aborted;
      if (isAborted && ((await ended) !== 'released' || isAbortOf(lock.signal, failure))) return;
      lock.askToStop(failure);
      throw failure;
    }
  };
  // A leader may give its lock away, and never return from `onElected`. That callback must not
  // outlast the election, unless it may still be working under a lease that this client extends.
  const term = new AbortController();
  const endings = {
    aborted: [],
    released: [client.closed],
    'handed-over': [signal, client.closed],
  };
  const abandoned = ended.then((end) => untilAborted(endings[end], term.signal));
  const results = await stayAlive(() =>
    Promise.allSettled([
      Promise.race([lead(), abandoned]),
      // The signal stays quiet after a handover.
      ended.then(() => onLost?.(lock.signal.reason ?? new LockLostError(lock.name, 'closed'))),
    ]),
  );
  stopListening();
  term.abort();
  await lock.endTerm();
  for (const result of results) if (result.status === 'rejected') throw result.reason;
}

/** Returns whether a function that was given this signal has thrown because of it. */
function isAbortOf({ reason }: AbortSignal, failure: unknown): boolean {
  if (failure === reason) return true;
  return failure instanceof Error && (failure.cause === reason || failure.name === 'AbortError');
}

/** Resolves when one of the signals aborts. Stops listening, and never resolves, after `end`. */
function untilAborted(
  signals: readonly (AbortSignal | undefined)[],
  end: AbortSignal,
): Promise<void> {
  return new Promise((resolve) => {
    for (const signal of signals) {
      if (signal?.aborted) resolve();
      else
        onAbort(
          end,
          onAbort(signal, () => resolve()),
        );
    }
  });
}
