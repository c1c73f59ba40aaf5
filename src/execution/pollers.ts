import type { ByteString } from '../base/byte-string.ts';
import { limits } from '../base/limits.ts';
import { commandsOf } from '../commands/connection/work.ts';
import { findLockCall } from '../commands/locks/locks.ts';
import type { Lease } from '../keyspace/lease.ts';
import { keysOfCall, purposeOfCall, wouldAcquire } from '../policies/verdict/dry-run.ts';
import type { PartitionContext } from './partition-map.ts';
import { PolledLock } from './polled-lock.ts';
import type { Request } from './request.ts';
import { type KeyQueue, keysOfWait, nameOf, type WaitingRequest } from './wait-queue.ts';

/** A lock is remembered this long after its last attempt, so that a slow poller can be reported. */
const quietMsMax = 120_000;

const sweepIntervalMs = 1_000;

/**
 * Finds the clients that poll for the locks of one partition's queues, and pauses those queues as
 * `PolledLock` decides. Only the leader knows them, and a pause only delays a grant.
 *
 * The entry of a lock outlasts its queue, which two clients that take turns empty at each handover.
 */
export class Pollers {
  readonly #context: PartitionContext;
  readonly #locks = new Map<string, PolledLock>();
  readonly #paused = new Map<KeyQueue, PolledLock>();
  /** The owners whose waits have timed out last, oldest first. */
  readonly #timedOut = new Set<ByteString>();
  #sweepMs = 0;

  constructor(context: PartitionContext) {
    this.#context = context;
  }

  get isEmpty(): boolean {
    return this.#locks.size === 0;
  }

  isPaused(queue: KeyQueue): boolean {
    return this.#paused.has(queue);
  }

  /** Called when a waiter could get the lock. Returns true if the queue pauses instead. */
  maybePause(queue: KeyQueue): boolean {
    const lock = this.#locks.get(nameOf(queue));
    if (lock?.maybePause(this.#context.partition.monotonicMs) !== true) return false;
    this.#paused.set(queue, lock);
    return true;
  }

  /** Ends the queue's pause, if it has one. */
  resume(queue: KeyQueue): void {
    const lock = this.#paused.get(queue);
    if (lock === undefined) return;
    this.#paused.delete(queue);
    lock.endPause(this.#context.partition.monotonicMs);
    this.#context.queue.checkAgain(queue);
  }

  /** Ends the pauses that are over, and forgets the locks whose pollers have gone. */
  expire(): void {
    const nowMs = this.#context.partition.monotonicMs;
    for (const [queue, lock] of this.#paused) if (nowMs >= lock.pauseEndMs) this.resume(queue);
    if (nowMs < this.#sweepMs) return;
    this.#sweepMs = nowMs + sweepIntervalMs;
    for (const [name, lock] of this.#locks) {
      if (lock.isQuietFor(quietMsMax, nowMs)) this.#locks.delete(name);
    }
  }

  noteTimeout({ command, work }: WaitingRequest): void {
    const owner = command.wait?.ownerOf?.(work.args);
    if (owner !== undefined) this.#timedOut.add(owner);
    if (this.#timedOut.size <= limits.timedOutOwnerCountMax) return;
    const [oldest = ''] = this.#timedOut;
    this.#timedOut.delete(oldest);
  }

  /** Our clients end a wait by asking once more without `WAIT`. Such a request is no poller's. */
  isLastTry(request: Request, queue: KeyQueue | undefined): boolean {
    const owner = findOwner(request);
    if (owner === undefined || request.mayWait) return false;
    const hasWaited = this.#timedOut.has(owner) || queue?.byOwner.get(owner) !== undefined;
    return hasWaited && findLockCall(request)?.isQueued !== true;
  }

  /** Called when a waiter has got its locks. */
  noteServed(request: WaitingRequest): void {
    const { keyspace, partition, policies } = this.#context;
    const { db } = request.work;
    for (const key of keysOfWait(request)) {
      const lock = this.#locks.get(nameOf({ db, key }));
      const lease = lock && keyspace.findStored(db, key);
      if (lock === undefined || lease === undefined) continue;
      lock.noteServed(partition.monotonicMs);
      if (lock.starvation) policies.doctor.pollersPassed(keyspace, lease, lock.starvation);
    }
  }

  /**
   * Called for a request that has just run, and can't wait.
   *
   * @param lastToken the partition's last token before it ran
   */
  noteRun(request: Request, lastToken: number): void {
    const context = this.#context;
    const { keyspace, partition, queue } = context;
    const { hasChangedKey } = keyspace;
    const refusals = keyspace.encounters.filter(({ kind }) => kind === 'refusal');
    const mayHaveTaken = keyspace.lastToken > lastToken && !this.isEmpty;
    if (hasChangedKey && refusals.length === 0 && !mayHaveTaken) return;
    const calls = commandsOf(request.work);
    const refused: Lease[] = [];
    const held: Lease[] = [];
    for (const call of calls) {
      for (const key of keysOfCall(context, call)) {
        const lock = this.#locks.get(nameOf({ db: call.db, key }));
        const waiting = queue.find(call.db, key);
        const lease = (lock ?? waiting) && keyspace.findStored(call.db, key);
        if (lease === undefined) continue;
        if (lease.token > lastToken) {
          lock?.noteTaken();
          if (waiting !== undefined) this.resume(waiting);
        } else (refusals.some((it) => it.lease.key === key) ? refused : held).push(lease);
      }
    }
    // A script has its own way to refuse, and may as well be a monitor or check a token.
    const idle = hasChangedKey ? [] : calls.filter((it) => purposeOfCall(context, it) === 'script');
    for (const lease of [...refused, ...wouldAcquire(context, idle, held)]) {
      if (this.isLastTry(request, queue.find(lease.db, lease.key))) continue;
      const name = nameOf(lease);
      (this.#locks.get(name) ?? this.#add(name)).noteRefused(partition.monotonicMs);
    }
    this.#timedOut.delete(findOwner(request) ?? '');
  }

  /** A full table forgets its oldest lock, whose next refusal adds it again. */
  #add(name: string): PolledLock {
    if (this.#locks.size >= limits.polledLockCountMax) {
      const [oldest = ''] = this.#locks.keys();
      this.#locks.delete(oldest);
    }
    const lock = new PolledLock();
    this.#locks.set(name, lock);
    return lock;
  }
}

function findOwner({ command, work }: Request): ByteString | undefined {
  return work.kind === 'command' ? command?.wait?.ownerOf?.(work.args) : undefined;
}
