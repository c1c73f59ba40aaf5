import type { Reply } from '../../../src/resp/reply.ts';
import type { CollectionChecker } from '../checkers/collection-checker.ts';
import type { Answer, ReplyChecker } from '../checkers/reply-checker.ts';
import type { TrustBook } from '../checkers/trust-book.ts';
import { check } from '../checkers/violation.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import {
  type Attempt,
  type CollectionLock,
  type CollectionRequest,
  collectionLocks,
  popFrom,
  pushTo,
  queueKeys,
} from './collection-request.ts';
import type { Operation } from './operation.ts';

export interface CollectionClientOptions extends ConnectionOptions {
  readonly thinkMs: number;
  readonly ttlMsMax: number;
  readonly checker: CollectionChecker;
  readonly replies: ReplyChecker;
  readonly trust: TrustBook;
}

/** A lock that this client holds or may hold. */
interface Hold {
  readonly lock: CollectionLock;
  readonly key: string;
  readonly owner: string;
  /** The number of acquisitions; undefined after a request with an unknown outcome. */
  count: number | undefined;
}

const reconnectMicros = 300_000;

/**
 * Uses hashes, sorted sets and lists as lock libraries do: for reentrant locks, semaphores and
 * queues. Each acquisition has its own owner, like the threads of a process, so the owners of a
 * single client also compete with each other.
 */
export class CollectionClient {
  readonly #options: CollectionClientOptions;
  readonly #connection: ClientConnection;
  readonly #holds = new Set<Hold>();
  /** The hold that the unanswered request changes, if any. */
  #changing: Hold | undefined;
  #nameCount = 0;
  #epoch = 0;

  constructor(options: CollectionClientOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, {
      lost: () => {
        if (this.#changing !== undefined) this.#changing.count = undefined;
        this.#changing = undefined;
        this.#begin(reconnectMicros);
      },
    });
  }

  start(): void {
    this.#think();
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  #think(): void {
    const { prng, thinkMs } = this.#options;
    this.#begin(prng.below(thinkMs * 1_000));
  }

  #begin(delayMicros: number): void {
    this.#epoch += 1;
    const epoch = this.#epoch;
    this.#options.scheduler.after(delayMicros, () => {
      if (epoch !== this.#epoch) return;
      if (this.#connection.connect()) this.#sendNext();
      else this.#begin(reconnectMicros);
    });
  }

  #sendNext(): void {
    const { prng } = this.#options;
    if (prng.oneIn(3)) return this.#useQueue(prng.pick(queueKeys));
    const hold = this.#holds.size > 0 && prng.oneIn(2) ? prng.pick([...this.#holds]) : undefined;
    if (hold === undefined) {
      const lock = prng.pick(collectionLocks);
      const key = prng.pick(lock.keys);
      if (prng.oneIn(4)) return this.#read(key);
      return this.#acquire({ lock, key, owner: this.#newName(key), count: 0 });
    }
    if (hold.count === undefined || prng.oneIn(2)) this.#release(hold);
    else this.#acquire(hold);
  }

  #useQueue(key: string): void {
    const element = this.#newName(key);
    const request = this.#options.prng.oneIn(2) ? pushTo(key, element) : popFrom(key);
    this.#ask(request, (answer) => {
      if (answer.kind === 'down') this.#options.trust.refused(element);
    });
  }

  /** Reads the token and the expiry. */
  #read(key: string): void {
    const spelling = this.#options.prng.oneIn(2) ? 'own' : 'script';
    const args = [spelling === 'own' ? 'KGET' : 'PTTL', key];
    this.#connection.ask(args, (reply, span) => {
      this.#options.replies.check(
        { operation: { kind: 'read', key }, spelling, args },
        reply,
        span,
      );
      this.#think();
    });
  }

  /** Acquires a lock, or acquires it again and so extends it. */
  #acquire(hold: Hold): void {
    const { lock, key, owner, count = 0 } = hold;
    const { trust } = this.#options;
    const attempt = this.#attempt(hold);
    const { ttlMs } = attempt;
    this.#holds.add(hold);
    const operation = { kind: count === 0 ? 'acquire' : 'extend', key, owner, ttlMs } as const;
    this.#change(hold, operation, lock.acquire(attempt), (answer, reply, sentAtMicros) => {
      if (answer.kind === 'down') {
        if (count > 0) return;
        trust.refused(owner);
        this.#holds.delete(hold);
        return;
      }
      const newCount = countOf(reply);
      // The reply is 1 if the lock expired before it was acquired again.
      const isOnce = newCount <= 1 || newCount === count + 1;
      check(isOnce, 'an acquisition takes effect once', () => {
        return `${owner} has acquired ${key} ${newCount} times, not ${count + 1}`;
      });
      hold.count = newCount;
      if (newCount === 0) this.#holds.delete(hold);
      else trust.done(operation, sentAtMicros, lock.ownerCountMax);
    });
  }

  #release(hold: Hold): void {
    const { lock, key, owner, count } = hold;
    const attempt = this.#attempt(hold);
    const isLast = count === undefined || count === 1;
    const { ttlMs } = attempt;
    const operation = { kind: isLast ? 'release' : 'extend', key, owner, ttlMs } as const;
    const request = count === undefined ? lock.clear(attempt) : lock.release(attempt);
    const { trust } = this.#options;
    this.#change(hold, operation, request, (answer, reply, sentAtMicros) => {
      if (answer.kind === 'down') return;
      hold.count = isLast ? 0 : countOf(reply);
      if (hold.count === 0) this.#holds.delete(hold);
      else trust.done(operation, sentAtMicros);
    });
  }

  #attempt({ lock, key, owner }: Hold): Attempt {
    const { prng, ttlMsMax, scheduler } = this.#options;
    // The users of a semaphore must agree on its TTL. Their clocks must be synchronized.
    const ttlMs = lock.ownerCountMax > 1 ? ttlMsMax : prng.between(ttlMsMin, ttlMsMax);
    return { key, owner, ttlMs, nowMs: Math.floor(scheduler.nowMicros / 1_000) };
  }

  #change(
    hold: Hold,
    operation: Operation,
    request: CollectionRequest,
    answered: (answer: Answer, reply: Reply, sentAtMicros: number) => void,
  ): void {
    const sentAtMicros = this.#options.scheduler.nowMicros;
    this.#options.trust.sent(operation, sentAtMicros);
    this.#changing = hold;
    this.#ask(request, (answer, reply) => {
      this.#changing = undefined;
      if (answer.kind === 'unknown') hold.count = undefined;
      else answered(answer, reply, sentAtMicros);
    });
  }

  #ask(request: CollectionRequest, answered: (answer: Answer, reply: Reply) => void): void {
    const { checker, prng } = this.#options;
    checker.sent(request);
    this.#connection.ask(request.args, (reply, span) => {
      const answer = checker.check(request, reply, span);
      answered(answer, reply);
      if (answer.kind === 'down' && prng.oneIn(2)) this.#connection.disconnect();
      this.#think();
    });
  }

  #newName(key: string): string {
    this.#nameCount += 1;
    return `${key}.randomname${this.#options.id}n${this.#nameCount}`;
  }
}

const ttlMsMin = 100;

/** Returns the number in a reply, or 0 for null. */
function countOf(reply: Reply): number {
  return reply.kind === 'integer' ? Number(reply.value) : 0;
}
