import type { Words } from '../../../src/client/command-keys.ts';
import type { WaitingRequest } from '../../../src/execution/wait-queue.ts';
import type { LeaseBook } from '../checkers/lease-book.ts';
import { check } from '../checkers/violation.ts';
import type { Scheduler } from '../world/scheduler.ts';
import type { Excuse, ExcuseCounts } from './excuses.ts';
import { findUuid, type Holder } from './hold-checker.ts';

/** A call that acquires a lock. */
export interface Wait {
  readonly caller: Holder;
  /** See `placeOf`. */
  readonly names: readonly string[];
  readonly waitMs: number;
  readonly signal: AbortSignal | undefined;
}

export interface WaitCheckerOptions {
  readonly scheduler: Pick<Scheduler, 'nowMicros'>;
  readonly book: Pick<LeaseBook, 'versionsBetween'>;
  readonly excuses: ExcuseCounts;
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
  /** When its client last read a reply that said that the lock is taken. */
  refusedAtMicros: number;
  /** It is `placeless` once it has lost its place in the queue for a good reason. */
  state: 'waiting' | 'placeless' | 'granted';
  /** Whether it was overtaken with an excuse, which is counted once. */
  wasPassed: boolean;
}

/** A caller gets a lock that has been free for this long before its deadline. */
const freeMicros = 500_000;

/** The last request of a wait gets a second, and so does the search for the holder's name. */
const graceMs = 2_010;

const isBusy = 'a lock is busy only if a leader says so at the end of the wait';

/** Checks that the callers of the real client get their locks in order, and don't starve. */
export class WaitChecker {
  queuedCount = 0;
  servedCount = 0;
  timeoutCount = 0;
  readonly #options: WaitCheckerOptions;
  readonly #open = new Map<Wait, OpenWait>();
  readonly #byUuid = new Map<string, OpenWait>();
  readonly #seen = new WeakSet<object>();
  readonly #silentUntilMicros = new Map<string, number>();
  #order = 0;
  /**
   * The last wait that was sent, and the last one without room. A client may send its command
   * before `began` is called.
   */
  #sentUuid = '';
  #refusedUuid = '';

  constructor(options: WaitCheckerOptions) {
    this.#options = options;
  }

  /** @param uuid the one in the wait's owner */
  began(wait: Wait, uuid: string): void {
    if (wait.signal?.aborted) return;
    this.#order += 1;
    const times = { began: this.#order, beganAtMicros: this.#options.scheduler.nowMicros };
    const progress = { queued: undefined, sentCount: 0, refusedAtMicros: 0, wasPassed: false };
    const open: OpenWait = { ...wait, ...times, ...progress, uuid, state: 'waiting' };
    this.#open.set(wait, open);
    this.#byUuid.set(uuid, open);
    if (uuid === this.#sentUuid) this.sent([uuid]);
    if (uuid === this.#refusedUuid) this.refused([uuid]);
  }

  ended(wait: Wait): void {
    const open = this.#open.get(wait);
    if (open === undefined) return;
    this.#byUuid.delete(open.uuid);
    this.#open.delete(wait);
    if (wait.caller.process.frozenUntilMicros > open.beganAtMicros) return;
    const tookMs = (this.#options.scheduler.nowMicros - open.beganAtMicros) / 1_000;
    const { timeoutMs } = wait.caller;
    // After a fault, the last request may get more time, because other requests have replies.
    const isFlawless = this.#options.wasFlawlessSince(wait.caller.name, open.beganAtMicros);
    const lastMs = isFlawless || wait.waitMs === 0 ? 0 : timeoutMs - 1_000;
    const limitMs = (wait.waitMs || timeoutMs) + lastMs + graceMs;
    check(tookMs <= limitMs, 'an acquisition ends in time', () => `${open.uuid}: ${tookMs} ms`);
  }

  timedOut(wait: Wait): void {
    const { book, wasFlawlessSince, excuses } = this.#options;
    const open = this.#open.get(wait);
    if (open === undefined) return;
    const { caller, names, waitMs, beganAtMicros, refusedAtMicros, uuid } = open;
    const describe = (): string => `${caller.name}:${uuid} on ${names.join(' ')}`;
    const endMicros = beganAtMicros + waitMs * 1_000;
    this.timeoutCount += 1;
    check(refusedAtMicros >= endMicros - 1, isBusy, describe);
    const [key = '', other] = names;
    if (other !== undefined || waitMs * 1_000 < freeMicros) return;
    const versions = book.versionsBetween(key, endMicros - freeMicros, endMicros + freeMicros);
    const wasTaken = versions.some(({ lease }) => lease !== undefined);
    if (wasFlawlessSince(caller.name, beganAtMicros)) {
      check(wasTaken, 'no caller times out on a free lock', describe);
    } else if (!wasTaken) excuses.timedOutInFault += 1;
  }

  /** Called when a client reads that the lock of a command is taken. */
  heardRefusal(acquisition: Words): void {
    const wait = this.#find(acquisition);
    if (wait !== undefined) wait.refusedAtMicros = this.#options.scheduler.nowMicros;
  }

  sent(acquisition: Words): void {
    this.#sentUuid = findUuid(acquisition);
    const wait = this.#find(acquisition);
    if (wait !== undefined && wait.queued === undefined) wait.sentCount += 1;
  }

  /** Records the queue of the leader of a term between two events. */
  observe(waiting: readonly Pick<WaitingRequest, 'work' | 'ticket'>[], term: number): void {
    for (const request of waiting) {
      if (this.#seen.has(request)) continue;
      this.#seen.add(request);
      const wait = this.#find(request.work.args);
      if (wait === undefined || wait.queued !== undefined) continue;
      this.#order += 1;
      this.queuedCount += 1;
      // An earlier leader may have parked it in the very event in which it gave up its queue.
      wait.queued =
        request.ticket.term < term
          ? { order: wait.began, cluster: undefined }
          : { order: this.#order, cluster: this.#options.describeCluster() };
    }
  }

  /** Called if the wait of a command has ended with its connection. */
  excuse(command: Words): void {
    const wait = this.#find(command);
    if (wait?.queued !== undefined && wait.state === 'waiting') wait.state = 'placeless';
  }

  /**
   * Called if the server or the client has found no room for a wait. It then loses any place that
   * an old connection has, or still gets.
   */
  refused(command: Words): void {
    this.#refusedUuid = findUuid(command);
    const wait = this.#find(command);
    if (wait?.state === 'waiting' && wait.waitMs > 0) wait.state = 'placeless';
  }

  /** Called if an application's connections may be silent, so that its waits are passed over. */
  excuseCaller(name: string, untilMicros: number): void {
    this.#silentUntilMicros.set(name, untilMicros);
  }

  /** Called for each new holder in the committed log. */
  granted(key: string, owner: string): void {
    const wait = this.#find([owner]);
    if (wait === undefined || wait.names.length > 1 || wait.state === 'granted') return;
    const hadPlace = wait.state === 'waiting';
    wait.state = 'granted';
    // A caller that doesn't wait may get the pollers' turn, which `QueueChecker` limits.
    if (!hadPlace || wait.waitMs === 0) return;
    if (wait.queued !== undefined) this.servedCount += 1;
    // This grant may be that of an earlier copy, which found the lock free and had a slow commit.
    const place = wait.sentCount > 1 ? wait.began : (wait.queued?.order ?? wait.began);
    for (const other of this.#open.values()) {
      if (other.queued === undefined || !this.#waitsFor(other, key)) continue;
      const isInOrder = place < other.queued.order;
      const excuse = this.#findExcuse(other);
      if (excuse === undefined) {
        check(isInOrder, 'queued callers keep their order', () => {
          return `${owner} gets ${key} before ${other.caller.name}:${other.uuid}`;
        });
      } else if (!isInOrder && !other.wasPassed) {
        other.wasPassed = true;
        this.#options.excuses[excuse] += 1;
      }
    }
  }

  #waitsFor(wait: OpenWait, key: string): boolean {
    const { names, state, signal, caller, beganAtMicros, waitMs } = wait;
    // The clock of its node may be fast.
    const isInTime = this.#options.scheduler.nowMicros < beganAtMicros + 900 * waitMs;
    const isWaiting = state !== 'granted' && isInTime && !signal?.aborted && !caller.isClosed;
    return isWaiting && names.join() === key;
  }

  /** Returns why a later caller may overtake this one. */
  #findExcuse({ state, queued, caller, beganAtMicros }: OpenWait): Excuse | undefined {
    const cluster = this.#options.describeCluster();
    if (cluster === undefined || queued?.cluster !== cluster) return 'passedAfterFailover';
    const silentUntilMicros = this.#silentUntilMicros.get(caller.name) ?? -1;
    if (beganAtMicros <= silentUntilMicros) return 'passedWhileSilent';
    return state === 'placeless' ? 'passedWithoutPlace' : undefined;
  }

  #find(words: Words): OpenWait | undefined {
    return this.#byUuid.get(findUuid(words));
  }
}
