import type { AcquireOptions, FencepostClient } from './client.ts';
import { LockLostError } from './errors.ts';
import type { Lock } from './lock.ts';
import type { LockInfo } from './lock-info.ts';
import {
  readFunction,
  readOptions,
  readPositive,
  readSignal,
  readText,
} from './options/option-values.ts';
import { isTemporary } from './routing/failures.ts';
import { onAbort, pause, randomPauseMs, stayAlive } from './timers.ts';

export interface ElectionOptions {
  /**
   * Called when this client becomes the leader. Stop leading as soon as `lock.signal` aborts. The
   * client remains the leader when the callback returns. If it throws, the client resigns, and
   * `elect` rejects. After `lock.release()` or a handover, the client is a candidate again.
   */
  readonly onElected: (lock: Lock) => unknown;
  /** Called with a `LockLostError` when this client is no longer the leader. */
  readonly onLost?: (reason: unknown) => unknown;
  /** Ends the candidacy. A leader resigns once `onElected` and `onLost` have returned. */
  readonly signal?: AbortSignal;
  /** After a crash of the leader, there is no other leader for up to this time. */
  readonly ttlMs?: number;
  /** Observers get it as `value` while this client leads, for example to learn its address. */
  readonly value?: string;
}

const ttlMsDefault = 10_000;

const electionReaders = {
  onElected: readFunction,
  onLost: readFunction,
  signal: readSignal,
  ttlMs: readPositive,
  value: readText,
};

export interface Candidate extends Pick<FencepostClient, 'get' | 'isClosed'> {
  /** Aborts when the client is closed. */
  readonly closed: AbortSignal;
  acquire(name: string, options: AcquireOptions, value: string | undefined): Promise<Lock>;
}

const observationMs = 1_000;

export async function elect(
  client: Candidate,
  name: string,
  options: ElectionOptions,
): Promise<void> {
  const given = readOptions(options, electionReaders, 'elect');
  const { onLost, signal, value, ttlMs = ttlMsDefault } = given;
  const onElected = readFunction(options?.onElected, 'onElected');
  while (!signal?.aborted) {
    const lock = await client
      .acquire(name, { ttlMs, waitMs: Number.POSITIVE_INFINITY, ...(signal && { signal }) }, value)
      .catch((failure: unknown) => {
        if (!signal?.aborted && !client.isClosed) throw failure;
      });
    if (lock === undefined) return;
    await serveTerm(client, lock, { onElected, onLost, signal });
    // Let another candidate take over.
    await pause(randomPauseMs(), signal);
  }
}

export async function* observe(
  client: Candidate,
  name: string,
  signal?: AbortSignal,
): AsyncGenerator<LockInfo | null, void, undefined> {
  let last: LockInfo | null | undefined;
  while (!signal?.aborted) {
    const leader = await client.get(name).catch((failure: unknown) => {
      if (!isTemporary(failure)) throw failure;
      return last;
    });
    if (signal?.aborted || client.isClosed) return;
    // Before the first reply, `last` is undefined, so that a missing leader is reported as well.
    if (leader !== undefined && (last === undefined || leader?.token !== last?.token)) yield leader;
    last = leader;
    await pause(observationMs, signal);
  }
}

type Term = Pick<ElectionOptions, 'onElected'> & {
  readonly [Name in 'onLost' | 'signal']: ElectionOptions[Name] | undefined;
};

/** Leads until the lock has ended and the callbacks have returned, and then releases the lock. */
async function serveTerm(
  client: Candidate,
  lock: Lock,
  { onElected, onLost, signal }: Term,
): Promise<void> {
  const resign = () => lock.lose('closed', signal?.reason);
  const stopListening = onAbort(signal, resign);
  // The signal stays quiet if the leader releases its lock, or hands it over.
  const lost = lock
    .untilEnded()
    .then(() => lock.signal.reason ?? new LockLostError(lock.name, 'closed'));
  if (signal?.aborted) resign();
  const lead = async () => {
    try {
      await onElected(lock);
    } catch (failure) {
      // A callback that passes on `lock.signal` usually throws when the lock is lost.
      if (lock.signal.aborted) return;
      lock.lose('closed', failure);
      throw failure;
    }
  };
  // After a release, no signal can stop `onElected`, so it must not outlast the election.
  const term = new AbortController();
  const abandoned = lost.then(() =>
    untilAborted(lock.signal.aborted ? [] : [signal, client.closed], term.signal),
  );
  const results = await stayAlive(() =>
    Promise.allSettled([
      Promise.race([lead(), abandoned]),
      lost.then((reason) => onLost?.(reason)),
    ]),
  );
  stopListening();
  term.abort();
  await lock[Symbol.asyncDispose]();
  for (const result of results) if (result.status === 'rejected') throw result.reason;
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
