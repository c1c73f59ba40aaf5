import type { ByteString } from '../../base/byte-string.ts';
import { limits } from '../../base/limits.ts';
import { RecentMap } from '../../base/recent-map.ts';
import { type ErrorReply, ownError } from '../../resp/reply.ts';
import { sameAttemptMs } from '../doctor/copies.ts';

/*
 * A list of the client ports that uses SET NX never gets a quorum, because its own first request
 * has taken the lock. A refusal would look like a busy lock, so the list gets an error instead.
 *
 * A report of `RedlockDetector` isn't enough for that: workers that claim a message by its ID, and
 * threads that share an owner, cause one too. But only a list then undoes its attempt through all
 * nodes. So the error begins with the host's next attempt. It replaces a refusal, and never changes
 * a lease.
 */

/** A request of an attempt to acquire a lock, or of the release that follows it. */
export interface ListRequest {
  /** Identifies the client's host and the lock. */
  readonly name: ByteString;
  readonly owner: ByteString;
  readonly nodeId: number;
  readonly atMs: number;
}

/** The last reported attempt of a host. */
interface Reported extends Pick<ListRequest, 'owner' | 'atMs'> {
  /** The nodes through which its release has found nothing to release. */
  readonly missedNodeIds: Set<number>;
  /** Until this log time, the host is known to use a list for this lock. */
  listUntilMs: number;
}

const listMemoryMs = 60_000;

const LISTS_CLIENT_PORTS = ownError(
  'unsupported',
  'ERR this Redlock library lists the client ports of one cluster, so it never gets the lock; ' +
    'give it one address, the Redlock port of each node, or a database for each address ' +
    '(see docs/use/redlock.md)',
);

export class RefusedLists {
  /** Undefined until the first report, so that other releases cost nothing. */
  #reported: RecentMap<ByteString, Reported> | undefined;

  get isEmpty(): boolean {
    return this.#reported === undefined;
  }

  /** Notes a reported refusal. Returns the error that replaces it, if the host uses a list. */
  explain({ name, owner, atMs }: ListRequest): ErrorReply | undefined {
    this.#reported ??= new RecentMap(limits.refusedLockCountMax);
    const listUntilMs = this.#reported.find(name)?.listUntilMs ?? 0;
    this.#reported.set(name, { owner, atMs, missedNodeIds: new Set(), listUntilMs }, 1);
    return atMs < listUntilMs ? LISTS_CLIENT_PORTS : undefined;
  }

  /** Notes a release that found no lease of its owner. A list's first release has ended it. */
  noteMiss({ name, owner, nodeId, atMs }: ListRequest): void {
    const reported = this.#reported?.find(name);
    if (reported?.owner !== owner || atMs - reported.atMs > sameAttemptMs) return;
    // A client with one address may repeat its release, but only once.
    if (reported.missedNodeIds.add(nodeId).size < 2) return;
    reported.listUntilMs = reported.atMs + listMemoryMs;
  }
}
