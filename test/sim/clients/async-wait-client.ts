import type { Reply } from '../../../src/resp/reply.ts';
import { type AsyncWaitChecker, isClosing, resultsOf } from '../checkers/async-wait-checker.ts';
import { answerOfError, type ReplyChecker, type Span } from '../checkers/reply-checker.ts';
import type { TrustBook } from '../checkers/trust-book.ts';
import { check, Violation } from '../checkers/violation.ts';
import type { Profile } from '../profile.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import { commandFor, modeOf, type Operation, type Sharing } from './operation.ts';
import { ownerCountMaxOf, permitsKey, sharedKey } from './sim-client.ts';

export interface AsyncWaitClientOptions extends ConnectionOptions {
  readonly profile: Pick<Profile, 'drift' | 'keyCount' | 'safetyMs' | 'thinkMs' | 'ttlMsMax'>;
  readonly checker: AsyncWaitChecker;
  readonly replies: ReplyChecker;
  readonly trust: TrustBook;
}

interface Locks {
  readonly keys: readonly string[];
  readonly ttlMs: number;
  readonly sharing?: Sharing | undefined;
}

/** One caller, from its command to its release. */
interface Call extends Locks {
  readonly owner: string;
  readonly args: readonly string[];
  readonly waitMs: number;
  readonly sentAtMicros: number;
  /** When the node read the command. Undefined until the reply `QUEUED`. */
  queuedAtMicros: number | undefined;
  isCancelled: boolean;
}

const callCountMax = 16;
/** A call can have its command, the end of its wait and its release in flight. */
export const asyncRequestCountMax = 3 * callCountMax;
const waitMsMax = 3_000;
/** Unlike that of ECHO, its reply is known only after the node has run the next commands. */
const largeReplyScript = "return string.rep('.', 7000)";
const patienceMs = 20_000;
/** These locks never expire in a run, so one that is left behind stays visible. */
const lastingMs = 24 * 3_600_000;
/** Their names change at this interval, so that such a lock blocks others only briefly. */
const renameMs = 1_000;
/** After this time, a node with a slow clock has passed waits over, and its leader knows that. */
const passedMs = 6_500;
const hangMs = { least: 4_000, most: 10_000 };

/**
 * Lets several callers wait on one connection, with `ASYNC` and KPOLL. They compete with the
 * blocking waits of `SimClient`. At random, they get their locks, time out, cancel their waits with
 * a release, or lose the connection. Some clients hang once, with long waits.
 */
export class AsyncWaitClient {
  readonly #options: AsyncWaitClientOptions;
  readonly #connection: ClientConnection;
  /** The calls without a result, by id. */
  readonly #waiting = new Map<number, Call>();
  /** The calls that have got their locks or may have, until a release has been answered. */
  readonly #releasing = new Set<Call>();
  #pollCount = 0;
  #callCount = 0;
  /** When the client hangs next, and until when it sends nothing. */
  #hangsAtMs: number;
  #resumesAtMicros = 0;
  #repliedAtMicros = 0;

  constructor(options: AsyncWaitClientOptions) {
    this.#options = options;
    this.#connection = new ClientConnection(options, { lost: () => this.#forgetWaits() });
    this.#hangsAtMs = options.prng.below(2 * options.profile.safetyMs);
  }

  start(): void {
    const { prng, profile } = this.#options;
    this.#after(prng.below(Math.min(profile.thinkMs, 4_000)), () => {
      const isNew = this.#connection.socket === undefined;
      if (this.#connection.connect()) this.#act(isNew);
      this.start();
    });
  }

  nodeDied(nodeId: number): void {
    this.#connection.nodeDied(nodeId);
  }

  #act(isNewConnection: boolean): void {
    const { prng } = this.#options;
    if (isNewConnection) for (const call of this.#releasing) this.#release(call);
    if (this.#options.scheduler.nowMs >= this.#hangsAtMs) return this.#hang();
    const isDeaf = prng.oneIn(6);
    if (isDeaf) this.#stopReading();
    for (let left = prng.between(1, 4); left > 0; left -= 1) {
      if (this.#waiting.size + this.#releasing.size < callCountMax) this.#acquire();
    }
    // The reply waits behind those of the acquisitions.
    if (isDeaf || prng.oneIn(2)) this.#poll();
    if (!prng.oneIn(isDeaf ? 2 : 6)) return;
    this.#whileConnected(this.#drawDelayMs(), () => {
      this.#connection.disconnect();
      this.#forgetWaits();
    });
  }

  /** Sends nothing for a while. The last replies are still read, as the kernel would keep them. */
  #hang(): void {
    const { prng, scheduler, port, checker } = this.#options;
    while (this.#waiting.size + this.#releasing.size < callCountMax) this.#acquire(hangMs.most);
    if (prng.oneIn(2)) this.#poll();
    const { id } = this.#connection;
    const resumesAtMicros = scheduler.nowMicros + 1_000 * prng.between(hangMs.least, hangMs.most);
    const look = (): void => {
      if (id !== this.#connection.id) return;
      const sinceMicros = Math.max(sentAtMicros, this.#repliedAtMicros);
      const isOver = scheduler.nowMicros + 250_000 >= resumesAtMicros;
      const isAnswered = this.#connection.socket?.findOpenRequest() === undefined;
      const isLong = isAnswered && scheduler.nowMicros - sinceMicros > 1_000 * passedMs;
      const isCalm =
        port.wasFlawlessSince(sinceMicros) && port.overloadedUntilMicros() < sinceMicros;
      for (const { owner } of this.#waiting.values()) {
        checker.silenceChanged(owner, isLong && isCalm && !isOver);
      }
      if (!isOver) scheduler.after(250_000, look);
    };
    const sentAtMicros = scheduler.nowMicros;
    this.#hangsAtMs = Number.POSITIVE_INFINITY;
    this.#resumesAtMicros = resumesAtMicros;
    look();
  }

  /** With small buffers, the node then can't write the replies to the next commands. */
  #stopReading(): void {
    this.#connection.socket?.delayReading(this.#options.prng.below(2_000_000));
    this.#connection.ask(['EVAL', largeReplyScript, '1', 'filler'], () => undefined);
  }

  #acquire(longestMs = waitMsMax): void {
    const { id: clientId, prng, scheduler, port, checker } = this.#options;
    const { nodeId = 0 } = this.#connection;
    const locks = this.#drawLocks();
    const { keys, ttlMs, sharing } = locks;
    this.#callCount += 1;
    const owner = `async.${clientId}.${this.#callCount}`;
    const id = checker.sent({ keys, owner, nodeId });
    const waitMs = prng.between(1, longestMs);
    const wait = ['WAIT', `${waitMs}`, 'ASYNC', `${id}`];
    const args = [...commandFor('LOCK', keys), owner, `${ttlMs}`, ...modeOf(sharing), ...wait];
    const times = { sentAtMicros: scheduler.nowMicros, queuedAtMicros: undefined };
    const call: Call = { ...locks, ...times, owner, args, waitMs, isCancelled: false };
    this.#waiting.set(id, call);
    this.#connection.ask(args, (reply, span) => {
      this.#repliedAtMicros = scheduler.nowMicros;
      if (reply.kind !== 'simple') return this.#finish(id, call, reply, span);
      call.queuedAtMicros = span.readAtMicros;
      this.#pollLater();
      this.#whileConnected(hangMs.most + waitMsMax + patienceMs, () => {
        if (!port.wasHealthySince(nodeId, call.sentAtMicros)) return;
        check(!this.#waiting.has(id), oneResult, () => `${args.join(' ')} hangs at node ${nodeId}`);
      });
    });
    if (!prng.oneIn(3)) return;
    this.#whileConnected(this.#drawDelayMs(), () => {
      if (!this.#waiting.has(id)) return;
      call.isCancelled = true;
      this.#release(call);
    });
  }

  /** Sometimes pauses, so that a release or a close meets results that KPOLL hasn't fetched. */
  #pollLater(): void {
    const { prng } = this.#options;
    this.#whileConnected(prng.oneIn(4) ? prng.below(1_000) : 0, () => {
      if (this.#pollCount === 0 && this.#waiting.size > 0) this.#poll();
    });
  }

  #poll(): void {
    this.#pollCount += 1;
    this.#connection.ask(['KPOLL'], (reply, { answeredAtMicros }) => {
      this.#pollCount -= 1;
      this.#repliedAtMicros = this.#options.scheduler.nowMicros;
      for (const [id, result] of resultsOf(reply)) {
        const call = this.#waiting.get(id);
        check(call?.queuedAtMicros !== undefined, oneResult, () => `${id} isn't queued`);
        this.#finish(id, call, result, { readAtMicros: call.queuedAtMicros, answeredAtMicros });
      }
      if (this.#waiting.size === 0) {
        const counts = this.#connection.socket?.waitCounts.join() ?? '0,0';
        check(counts === '0,0', 'the counts of waits return to zero', () => counts);
      }
      this.#pollLater();
    });
  }

  #finish(id: number, call: Call, result: Reply, span: Span): void {
    const { prng, port, profile, checker, trust } = this.#options;
    // The end of the connection follows.
    if (isClosing(result)) return;
    this.#waiting.delete(id);
    if (result.kind === 'error') {
      if (port.wasFlawlessSince(span.readAtMicros)) {
        const details = `${call.args.join(' ')} got ${result.text}`;
        throw new Violation('a healthy cluster gives no error', details);
      }
      if (answerOfError(call, result.text).kind === 'down') trust.refused(call.owner);
    } else if (result.kind !== 'null') this.#checkGrant(call, result, span);
    if (call.isCancelled) return;
    if (result.kind === 'null') {
      const waitedMs = ((span.answeredAtMicros - call.sentAtMicros) / 1_000) * (1 + profile.drift);
      check(
        waitedMs + 1 >= call.waitMs,
        'nil means that a wait has run out, or was cancelled',
        () => {
          return `${call.args.join(' ')} got it after ${waitedMs} ms`;
        },
      );
      // KMLOCK doesn't say which of its locks was taken.
      if (call.keys.length === 1) this.#check(call, acquisitionsOf(call)[0], result, span);
      return checker.ended(call.owner, call);
    }
    this.#after(result.kind === 'error' ? 0 : prng.below(prng.pick([5, 1_500])), () => {
      if (result.kind !== 'error' && call.ttlMs === lastingMs) checker.holds(call);
      this.#release(call);
    });
  }

  #checkGrant(call: Call, result: Reply, span: Span): void {
    const { checker, trust } = this.#options;
    const tokens = result.kind === 'array' ? result.items : [result];
    check(tokens.length === call.keys.length, 'a reply matches its request', () => call.owner);
    if (call.queuedAtMicros !== undefined) checker.servedCount += 1;
    for (const [at, operation] of acquisitionsOf(call).entries()) {
      this.#check(call, operation, tokens[at] ?? result, span);
      if (!call.isCancelled) trust.done(operation, call.sentAtMicros, ownerCountMaxOf(operation));
    }
  }

  #check({ args }: Call, operation: Operation | undefined, reply: Reply, span: Span): void {
    if (operation === undefined) return;
    this.#options.replies.check({ operation, spelling: 'own', args }, reply, span);
  }

  #release(call: Call): void {
    const { scheduler, checker, trust } = this.#options;
    const { keys, owner } = call;
    for (const key of keys) trust.sent({ kind: 'release', key, owner }, scheduler.nowMicros);
    this.#releasing.add(call);
    const args = [...commandFor('UNLOCK', keys), owner];
    this.#connection.ask(args, (reply) => {
      this.#repliedAtMicros = scheduler.nowMicros;
      if (reply.kind === 'error') {
        answerOfError({ args }, reply.text);
        return this.#whileConnected(500, () => this.#release(call));
      }
      this.#releasing.delete(call);
      checker.ended(owner, call);
    });
  }

  #forgetWaits(): void {
    const { scheduler, checker } = this.#options;
    for (const call of this.#waiting.values()) {
      // A release on the next connection would hide a lock that the node has left behind.
      this.#releasing.delete(call);
      checker.silenceChanged(call.owner, false);
      checker.closed(call.owner, scheduler.nowMicros, () =>
        this.#after(0, () => this.#release(call)),
      );
    }
    this.#waiting.clear();
    this.#pollCount = 0;
  }

  #drawLocks(): Locks {
    const { prng, scheduler, profile } = this.#options;
    const ttlMs = prng.between(100, profile.ttlMsMax);
    const lasting = ['a', 'b'].map((name) => {
      return `{lasting:${Math.floor(scheduler.nowMs / renameMs)}}.${name}`;
    });
    return prng.pick<Locks>([
      { keys: [`lock:${prng.below(profile.keyCount)}`], ttlMs },
      { keys: [sharedKey], ttlMs, sharing: prng.oneIn(3) ? undefined : 'SHARED' },
      { keys: [permitsKey], ttlMs, sharing: 'LIMIT' },
      { keys: lasting.slice(0, 1), ttlMs: lastingMs },
      { keys: lasting.slice(1), ttlMs: lastingMs },
      { keys: lasting, ttlMs: lastingMs },
    ]);
  }

  /** Short delays meet a wait before it is queued, and long ones meet its grant. */
  #drawDelayMs(): number {
    const { prng } = this.#options;
    return prng.below(1_000 * prng.pick([3, 10, 300, waitMsMax])) / 1_000;
  }

  #whileConnected(delayMs: number, act: () => void): void {
    const { id } = this.#connection;
    this.#after(delayMs, () => {
      if (id === this.#connection.id) act();
    });
  }

  #after(delayMs: number, act: () => void): void {
    const { scheduler } = this.#options;
    scheduler.after(Math.round(delayMs * 1_000), () => {
      const hangsMicros = this.#resumesAtMicros - scheduler.nowMicros;
      if (hangsMicros > 0) scheduler.after(hangsMicros, act);
      else act();
    });
  }
}

const oneResult = 'a queued wait gets exactly one result';

function acquisitionsOf({ keys, owner, ttlMs, sharing }: Call): readonly Operation[] {
  return keys.map((key) => ({ kind: 'acquire', key, owner, ttlMs, sharing }));
}
