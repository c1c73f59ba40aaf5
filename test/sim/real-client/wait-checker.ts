import type { Words } from '../../../src/client/command-keys.ts';
import { replyMsDefault } from '../../../src/client/routing/nodes.ts';
import type { WaitingRequest } from '../../../src/execution/wait-queue.ts';
import type { LeaseBook } from '../checkers/lease-book.ts';
import { check } from '../checkers/violation.ts';
import type { Scheduler } from '../world/scheduler.ts';
import type { Holder } from './hold-checker.ts';

/** A call that acquires a lock. */
export interface Wait {
  readonly caller: Holder;
  readonly names: readonly string[];
  readonly waitMs: number;
  readonly signal: AbortSignal | undefined;
}

export interface WaitCheckerOptions {
  readonly scheduler: Pick<Scheduler, 'nowMicros'>;
  readonly book: Pick<LeaseBook, 'versionsBetween'>;
  /** Returns a text that changes with leaders, handovers and links; undefined in a failover. */
  readonly describeCluster: () => string | undefined;
  /** Returns whether the cluster and this caller have had no fault since then. */
  readonly wasFlawlessSince: (callerName: string, sinceMicros: number) => boolean;
}

interface OpenWait extends Wait {
  readonly uuid: string;
  /** The events of the waits are numbered. */
  readonly began: number;
  readonly beganAtMicros: number;
  /** When a leader first had it in its queue, and the cluster at that time. */
  queued: { readonly order: number; readonly cluster: string | undefined } | undefined;
  /** How often the client had sent the wait when a leader first had it in its queue. */
  sentCount: number;
  /** Set once it has got the lock, or has lost its place for a good reason. */
  isExcused: boolean;
}

/** A caller gets a lock that has been free for this long before its deadline. */
const freeMicros = 500_000;

/** The last request of a wait gets a second, and so does the search for the holder's name. */
const graceMs = 2_010;

/** Checks that the callers of the real client get their locks in order, and don't starve. */
export class WaitChecker {
  servedCount = 0;
  timeoutCount = 0;
  readonly #options: WaitCheckerOptions;
  readonly #open = new Map<Wait, OpenWait>();
  readonly #byUuid = new Map<string, OpenWait>();
  readonly #seen = new WeakSet<object>();
  readonly #silentUntilMicros = new Map<string, number>();
  #order = 0;

  constructor(options: WaitCheckerOptions) {
    this.#options = options;
  }

  /** @param uuid the one in the wait's owner */
  began(wait: Wait, uuid: string): void {
    if (wait.signal?.aborted) return;
    this.#order += 1;
    const times = { began: this.#order, beganAtMicros: this.#options.scheduler.nowMicros };
    const open = { ...wait, ...times, uuid, queued: undefined, sentCount: 0, isExcused: false };
    this.#open.set(wait, open);
    this.#byUuid.set(uuid, open);
  }

  ended(wait: Wait): void {
    const open = this.#open.get(wait);
    if (open === undefined) return;
    this.#byUuid.delete(open.uuid);
    this.#open.delete(wait);
    if (wait.caller.process.frozenUntilMicros > open.beganAtMicros) return;
    const tookMs = (this.#options.scheduler.nowMicros - open.beganAtMicros) / 1_000;
    // After a fault, the last request may get more time, because other requests have replies.
    const isFlawless = this.#options.wasFlawlessSince(wait.caller.name, open.beganAtMicros);
    const lastMs = isFlawless || wait.waitMs === 0 ? 0 : replyMsDefault - 1_000;
    const limitMs = (wait.waitMs || replyMsDefault) + lastMs + graceMs;
    check(tookMs <= limitMs, 'an acquisition ends in time', () => `${open.uuid}: ${tookMs} ms`);
  }

  timedOut(wait: Wait): void {
    const { book, wasFlawlessSince } = this.#options;
    const { caller, names, waitMs, beganAtMicros = 0, uuid } = { ...wait, ...this.#open.get(wait) };
    const [key = '', other] = names;
    this.timeoutCount += 1;
    if (other !== undefined || waitMs * 1_000 < freeMicros) return;
    if (!wasFlawlessSince(caller.name, beganAtMicros)) return;
    const endMicros = beganAtMicros + waitMs * 1_000;
    const versions = book.versionsBetween(key, endMicros - freeMicros, endMicros + freeMicros);
    const wasTaken = versions.some(({ lease }) => lease !== undefined);
    check(wasTaken, 'no caller times out on a free lock', () => `${caller.name}:${uuid} on ${key}`);
  }

  sent(acquisition: Words): void {
    const wait = this.#find(acquisition);
    if (wait !== undefined && wait.queued === undefined) wait.sentCount += 1;
  }

  /** Records the queue of a leader between two events. */
  observe(waiting: readonly Pick<WaitingRequest, 'work'>[]): void {
    for (const request of waiting) {
      if (this.#seen.has(request)) continue;
      this.#seen.add(request);
      const wait = this.#find(request.work.args);
      if (wait === undefined || wait.queued !== undefined) continue;
      this.#order += 1;
      wait.queued = { order: this.#order, cluster: this.#options.describeCluster() };
    }
  }

  /** Called if the wait of a command has ended with its connection. */
  excuse(command: Words): void {
    const wait = this.#find(command);
    if (wait?.queued !== undefined) wait.isExcused = true;
  }

  /**
   * Called if the server or the client has found no room for a wait. It then loses any place that
   * an old connection has, or still gets.
   */
  refused(command: Words): void {
    const wait = this.#find(command);
    if (wait !== undefined && wait.waitMs > 0) wait.isExcused = true;
  }

  /** Called if an application's connections may be silent, so that its waits are passed over. */
  excuseCaller(name: string, untilMicros: number): void {
    this.#silentUntilMicros.set(name, untilMicros);
  }

  /** Called for each new holder in the committed log. */
  granted(key: string, owner: string): void {
    const wait = this.#find([owner]);
    if (wait === undefined || wait.names.length > 1 || wait.isExcused) return;
    wait.isExcused = true;
    if (wait.queued !== undefined) this.servedCount += 1;
    const cluster = this.#options.describeCluster();
    if (cluster === undefined) return;
    // This grant may be that of an earlier copy, which found the lock free and had a slow commit.
    const place = wait.sentCount > 1 ? wait.began : (wait.queued?.order ?? wait.began);
    for (const other of this.#open.values()) {
      if (other.queued?.cluster !== cluster || !this.#waitsFor(other, key)) continue;
      check(place < other.queued.order, 'queued callers keep their order', () => {
        return `${owner} gets ${key} before ${other.caller.name}:${other.uuid}`;
      });
    }
  }

  #waitsFor(wait: OpenWait, key: string): boolean {
    const { names, isExcused, signal, caller, beganAtMicros, waitMs } = wait;
    if (beganAtMicros <= (this.#silentUntilMicros.get(caller.name) ?? -1)) return false;
    // The clock of its node may be fast.
    const isInTime = this.#options.scheduler.nowMicros < beganAtMicros + 900 * waitMs;
    return names.join() === key && !isExcused && isInTime && !signal?.aborted && !caller.isClosed;
  }

  #find(words: Words): OpenWait | undefined {
    return this.#byUuid.get(/[\da-f]{8}-[\da-f-]{27}/.exec(words.join(' '))?.[0] ?? '');
  }
}
