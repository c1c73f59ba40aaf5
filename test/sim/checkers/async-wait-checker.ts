import { findHold } from '../../../src/keyspace/holders.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import type { LeaseBook } from './lease-book.ts';
import { hadNoEffect } from './reply-checker.ts';
import { check, Violation } from './violation.ts';

/** A wait with `ASYNC`. Each has its own owner. */
export interface SentWait {
  readonly keys: readonly string[];
  readonly owner: string;
  readonly nodeId: number;
}

interface OpenWait extends SentWait {
  /** Whether the node has written a result from which its client could expect the locks. */
  mayBeKnown: boolean;
  hasNodeDied: boolean;
  wasGranted: boolean;
  /** Whether its node must have passed it over by now. */
  isSilent: boolean;
  /** Infinite while its connection is open. */
  closedAtMicros: number;
  onLeft?: (() => void) | undefined;
}

/** A node sees that a client which didn't read has left, and ends its waits, within this time. */
export const withdrawalMicrosMax = 4_000_000;

/**
 * Checks that waits with `ASYNC` leave no lock without a holder: neither after a release, nor after
 * their connection has closed. It reads only the committed log and the replies that nodes write.
 */
export class AsyncWaitChecker {
  /** The waits whose tokens KPOLL has returned. */
  servedCount = 0;
  /** The waits that a release has cancelled, and those among them that already had the lock. */
  cancelledCount = 0;
  cancelledGrantCount = 0;
  /** The grants that a node has released, because it couldn't write them. */
  revokedCount = 0;
  /** The locks that closed connections have left: the grant was written, or the node died. */
  leftCount = 0;
  /** The waits of connections that were silent on a healthy cluster. */
  passedCount = 0;
  readonly #book: Pick<LeaseBook, 'leaseAt'>;
  /** By owner. */
  readonly #open = new Map<string, OpenWait>();
  /** The owners of all waits. The position is the id of the wait. */
  readonly #owners: string[] = [];
  readonly #ended = new Set<string>();

  constructor(book: Pick<LeaseBook, 'leaseAt'>) {
    this.#book = book;
  }

  /** Returns the id for the command. */
  sent(wait: SentWait): number {
    const flags = { mayBeKnown: false, hasNodeDied: false, wasGranted: false, isSilent: false };
    this.#open.set(wait.owner, { ...wait, ...flags, closedAtMicros: Number.POSITIVE_INFINITY });
    return this.#owners.push(wait.owner) - 1;
  }

  /** Called for every reply that a node writes, even if no client reads it. */
  written(args: readonly string[], reply: Reply): void {
    if (args.at(-2) === 'ASYNC') this.#resultWritten(Number(args.at(-1)), reply);
    if (args[0] !== 'KPOLL') return;
    for (const [id, result] of resultsOf(reply)) this.#resultWritten(id, result);
  }

  /** Called for each owner of a committed lease. */
  granted(owner: string): void {
    if (this.#ended.has(owner)) throw new Violation(cancellation, `${owner} gets a lock`);
    const wait = this.#open.get(owner);
    if (wait?.isSilent) throw new Violation(passesOver, `${owner} gets a lock`);
    if (wait !== undefined) wait.wasGranted = true;
  }

  /** Called when a healthy node has heard nothing for long enough, and before the client sends. */
  silenceChanged(owner: string, isSilent: boolean): void {
    const wait = this.#open.get(owner);
    if (wait === undefined || wait.mayBeKnown) return;
    wait.isSilent = isSilent;
    if (!isSilent) return;
    this.passedCount += 1;
    const held = this.#heldKeysOf(wait);
    check(held.length === 0, passesOver, () => `${owner} holds ${held.join(' and ')}`);
  }

  /** Called before a client releases a lock that can't have expired, and whose token it has. */
  holds(wait: Pick<SentWait, 'keys' | 'owner'>): void {
    const isHeld = this.#heldKeysOf(wait).length === wait.keys.length;
    check(
      isHeld,
      'a token that was written is not revoked',
      () => `${wait.owner} has lost its lock`,
    );
  }

  /** Called when the wait has timed out, or a release has been answered without an error. */
  ended(owner: string, { isCancelled }: { readonly isCancelled: boolean }): void {
    const wait = this.#open.get(owner);
    if (wait === undefined) return;
    this.#open.delete(owner);
    this.#ended.add(owner);
    const held = this.#heldKeysOf(wait);
    check(held.length === 0, cancellation, () => `${owner} holds ${held.join(' and ')}`);
    if (isCancelled) this.cancelledCount += 1;
    if (isCancelled && wait.wasGranted) this.cancelledGrantCount += 1;
  }

  /**
   * Called when the connection has closed before its client has read a result.
   *
   * @param onLeft called once its locks have been counted as left behind
   */
  closed(owner: string, nowMicros: number, onLeft?: () => void): void {
    const wait = this.#open.get(owner);
    if (wait === undefined) return;
    wait.closedAtMicros = nowMicros;
    wait.onLeft = onLeft;
  }

  nodeDied(nodeId: number): void {
    for (const wait of this.#open.values()) if (wait.nodeId === nodeId) wait.hasNodeDied = true;
  }

  /** Checks the waits that were closed before this time. Their nodes have since had a leader. */
  settle(closedBeforeMicros: number): void {
    for (const [owner, wait] of this.#open) {
      if (wait.closedAtMicros >= closedBeforeMicros) continue;
      this.#open.delete(owner);
      const held = this.#heldKeysOf(wait);
      if (wait.mayBeKnown || wait.hasNodeDied) {
        this.leftCount += held.length;
        if (held.length > 0) wait.onLeft?.();
        continue;
      }
      check(held.length === 0, 'a grant that was never written is released', () => {
        return `node ${wait.nodeId} has left ${held.join(' and ')} to ${owner}`;
      });
      this.#ended.add(owner);
      if (wait.wasGranted) this.revokedCount += 1;
    }
  }

  #resultWritten(id: number, result: Reply): void {
    const wait = this.#open.get(this.#owners[id] ?? '');
    const isUncertain = result.kind === 'error' && !hadNoEffect(result.text) && !isClosing(result);
    const isGrant = result.kind === 'integer' || result.kind === 'array';
    if (wait !== undefined && (isGrant || isUncertain)) wait.mayBeKnown = true;
  }

  #heldKeysOf({ keys, owner }: Pick<SentWait, 'keys' | 'owner'>): readonly string[] {
    return keys.filter((key) => {
      const lease = this.#book.leaseAt(0, key, Number.POSITIVE_INFINITY);
      return lease !== undefined && findHold(lease, owner) !== undefined;
    });
  }
}

const passesOver = 'a silent connection keeps no lock from others';
const cancellation = 'a wait that has ended neither holds nor gets the lock';

/** Returns whether a wait has ended with its connection. Its node releases what it has got. */
export function isClosing(result: Reply): boolean {
  return result.kind === 'error' && result.text.startsWith('TRYAGAIN the connection is closing');
}

/** Returns the ids and the results in a reply to KPOLL. */
export function resultsOf(reply: Reply): readonly (readonly [id: number, result: Reply])[] {
  const describe = (): string => `KPOLL got ${JSON.stringify(reply)}`;
  check(reply.kind === 'array', 'a reply matches its request', describe);
  return reply.items.map((item) => {
    const [id, result] = item.kind === 'array' ? item.items : [];
    check(id?.kind === 'integer' && result !== undefined, 'a reply matches its request', describe);
    return [Number(id.value), result];
  });
}
