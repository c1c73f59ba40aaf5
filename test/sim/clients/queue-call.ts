import type { Reply } from '../../../src/resp/reply.ts';
import type { Prng } from '../../harness/prng.ts';
import type { FinalChecker } from '../checkers/final-checker.ts';
import type { PlaceChecker, WaitingProcess } from '../checkers/place-checker.ts';
import { answerOfError, type ReplyChecker, type Span } from '../checkers/reply-checker.ts';
import { type TrustBook, untilOf } from '../checkers/trust-book.ts';
import type { Scheduler } from '../world/scheduler.ts';
import type { CommandPool } from './command-pool.ts';
import { commandFor, modeOf, type Operation, type Sharing } from './operation.ts';
import { ownerCountMaxOf } from './sim-client.ts';

export interface CallPlan {
  readonly keys: readonly string[];
  readonly sharing?: Sharing | undefined;
  readonly owner: string;
  readonly ttlMs: number;
  readonly waitMs: number;
  /** When the caller cancels its wait, if it does. */
  readonly cancelMs: number | undefined;
  readonly jobMs: number;
  readonly keepMs: number;
}

export interface CallCheckers {
  readonly places: PlaceChecker;
  readonly finals: FinalChecker;
  readonly replies: ReplyChecker;
  readonly trust: TrustBook;
}

export interface CallerProcess extends WaitingProcess {
  readonly pool: CommandPool;
  readonly calls: Map<string, QueueCall>;
  /** Undefined without a subscription. */
  readonly channel: string | undefined;
  /** False while the process hangs, and once it is dead. */
  readonly isRunning: boolean;
  /** Its timers fire up to this much too late. */
  readonly timerLagMs: number;
  after(ms: number, act: () => void): void;
}

interface CallOptions extends CallCheckers {
  readonly prng: Prng;
  readonly scheduler: Scheduler;
}

interface Command {
  readonly args: readonly string[];
  /** No further copy is sent after this time. */
  readonly untilMs: number;
  /** Checks the reply to any copy or duplicate, unless it is an error. */
  check(reply: Reply, span: Span): void;
  /** Gets the first reply of a leader, and when its copy was sent; no reply in an outage. */
  answered(reply: Reply | undefined, sentAtMicros: number): void;
}

const silenceMs = 500;
const retryMs = 100;
const copyCountMax = 4;
const outageMs = 5_000;
const releaseMs = 10_000;
/** A waiter whose command takes longer may miss its turn. */
const punctualMicros = 300_000;

/** One call that follows docs/design/lock-contract.md. The numbers in comments name its rules. */
export class QueueCall {
  readonly #plan: CallPlan;
  readonly #process: CallerProcess;
  readonly #options: CallOptions;
  readonly #waitEndMs: number;
  #stage: 'waiting' | 'working' | 'releasing' = 'waiting';
  #ticket = '0';
  #isWoken = false;
  #endSleep: (() => void) | undefined;
  #tokens: readonly number[] = [];
  /** For each key, the end of its trust. */
  #trustedUntilMicros: number[] = [];

  constructor(plan: CallPlan, process: CallerProcess, options: CallOptions) {
    this.#plan = plan;
    this.#process = process;
    this.#options = options;
    this.#waitEndMs = options.scheduler.nowMs + plan.waitMs;
  }

  start(): void {
    const { cancelMs } = this.#plan;
    this.#options.finals.began(this.#plan);
    this.#options.places.began(this.#plan, this.#process);
    this.#acquire();
    if (cancelMs === undefined) return;
    this.#process.after(cancelMs, () => {
      if (this.#stage === 'waiting') this.#release(0);
    });
  }

  /** 9 */
  wake(): void {
    this.#isWoken = true;
    this.#endSleep?.();
  }

  /** 2, 3, 4 */
  #acquire(): void {
    const { scheduler, places } = this.#options;
    const { keys, owner, ttlMs, sharing } = this.#plan;
    const { channel } = this.#process;
    const ticket = this.#ticket;
    const isQueued = scheduler.nowMs < this.#waitEndMs;
    const notify = channel === undefined ? [] : ['NOTIFY', channel];
    const queue = isQueued ? ['QUEUE', ticket, ...notify] : [];
    const args = [...commandFor('LOCK', keys), owner, `${ttlMs}`, ...modeOf(sharing), ...queue];
    const untilMs = this.#waitEndMs + outageMs;
    if (!isQueued) places.ended(owner);
    this.#isWoken = false;
    this.#send({
      args,
      untilMs,
      check: (reply, span) => {
        const place = findPlace(reply);
        if (place === undefined) return this.#checkAcquisition(args, reply, span);
        places.placed(this.#process, { owner, sent: ticket, got: place.ticket });
      },
      answered: (reply, sentAtMicros) => {
        if (reply === undefined || reply.kind === 'null') return this.#release(0);
        const place = findPlace(reply);
        if (place !== undefined) return this.#sleep(place);
        const isFresh = scheduler.nowMicros < sentAtMicros + (1_000 * ttlMs) / 3;
        if (isFresh) this.#work(tokensIn(reply), sentAtMicros);
        else if (scheduler.nowMs < untilMs) this.#acquire();
        else this.#release(0);
      },
    });
  }

  #checkAcquisition(args: readonly string[], reply: Reply, span: Span): void {
    const { places, replies } = this.#options;
    const results = reply.kind === 'array' ? reply.items : [reply];
    // KMLOCK doesn't say which of its locks was taken.
    if (reply.kind === 'null' && this.#plan.keys.length > 1) return;
    for (const [at, operation] of this.#operations('acquire').entries()) {
      replies.check({ operation, spelling: 'own', args }, results[at] ?? reply, span);
    }
    if (reply.kind !== 'null') places.granted(this.#plan, span);
  }

  #sleep({ againMs, ticket }: Place): void {
    const { prng, scheduler } = this.#options;
    this.#ticket = ticket;
    if (this.#isWoken) return this.#acquire();
    const end = (): void => {
      if (this.#endSleep !== end || this.#stage !== 'waiting') return;
      this.#endSleep = undefined;
      this.#acquire();
    };
    this.#endSleep = end;
    const sleepMs = Math.min(againMs, this.#waitEndMs - scheduler.nowMs);
    this.#process.after(sleepMs + prng.below(this.#process.timerLagMs), end);
  }

  #work(tokens: readonly number[], sentAtMicros: number): void {
    const { scheduler, places } = this.#options;
    this.#stage = 'working';
    this.#tokens = tokens;
    places.ended(this.#plan.owner);
    places.servedCount += Number(this.#ticket !== '0');
    for (const [at, operation] of this.#operations('extend').entries()) {
      this.#keep(operation, at, sentAtMicros);
    }
    this.#process.after(this.#plan.jobMs, () => {
      const isHeld = scheduler.nowMicros < Math.min(...this.#trustedUntilMicros);
      this.#release(isHeld ? Math.max(...tokens) : 0);
    });
  }

  /** 5, 6 */
  #keep(operation: Operation, at: number, sentAtMicros: number): void {
    const { scheduler, trust, replies } = this.#options;
    const { owner, ttlMs } = this.#plan;
    const { key } = operation;
    const untilMicros = untilOf(ttlMs, sentAtMicros);
    this.#trustedUntilMicros[at] = untilMicros;
    trust.done(operation, sentAtMicros, ownerCountMaxOf(operation));
    const args = ['KEXTEND', key, owner, `${ttlMs}`];
    this.#process.after(sentAtMicros / 1_000 + ttlMs / 3 - scheduler.nowMs, () => {
      if (this.#stage !== 'working') return;
      this.#send({
        args,
        untilMs: untilMicros / 1_000,
        check: (reply, span) => {
          // After `FINAL … KEEP`, the owner still has a lease that it can't extend.
          if (this.#stage === 'working' || reply.kind !== 'null')
            replies.check({ operation, spelling: 'own', args }, reply, span);
        },
        answered: (reply, againAtMicros) => {
          if (reply === undefined || scheduler.nowMicros >= untilMicros) return;
          if (tokensIn(reply)[0] !== this.#tokens[at]) trust.lost({ key, owner });
          this.#keep(operation, at, againAtMicros);
        },
      });
    });
  }

  /** 7, 8 */
  #release(token: number): void {
    const { scheduler, trust, places, finals } = this.#options;
    const { keys, owner, keepMs } = this.#plan;
    this.#stage = 'releasing';
    places.ended(owner);
    for (const key of keys) trust.sent({ kind: 'release', key, owner }, scheduler.nowMicros);
    const keep = token > 0 && keepMs > 0 ? ['KEEP', `${keepMs}`] : [];
    const trustedUntilMicros = token > 0 ? Math.min(...this.#trustedUntilMicros) : 0;
    finals.releasing(owner);
    this.#send({
      args: [...commandFor('UNLOCK', keys), owner, 'FINAL', `${token}`, ...keep],
      untilMs: scheduler.nowMs + releaseMs,
      check: (reply, span) => {
        const isTrusted = span.answeredAtMicros < trustedUntilMicros;
        finals.replied(owner, { ...span, count: tokensIn(reply)[0], isTrusted });
      },
      answered: (reply) => {
        const isLost = reply !== undefined && tokensIn(reply)[0] !== keys.length;
        if (token > 0 && isLost) return this.#release(0);
        if (reply !== undefined) finals.released(owner);
        this.#process.calls.delete(owner);
      },
    });
  }

  /** 10 */
  #send({ args, untilMs, check, answered }: Command): void {
    const { scheduler, places, finals } = this.#options;
    const process = this.#process;
    const stage = this.#stage;
    const beganAtMicros = scheduler.nowMicros;
    const inFlight = new Set<{ readonly sentAtMicros: number }>();
    let isAnswered = false;
    let attemptCount = 0;
    const answer = (reply: Reply | undefined, sentAtMicros: number): void => {
      if (isAnswered || stage !== this.#stage) return;
      isAnswered = true;
      if (scheduler.nowMicros - beganAtMicros > punctualMicros) places.troubled(process);
      answered(reply, sentAtMicros);
    };
    const attemptAfter = (ms: number): void => {
      const count = attemptCount;
      process.after(ms, () => {
        if (isAnswered || stage !== this.#stage || count !== attemptCount) return;
        places.troubled(process);
        if (scheduler.nowMs < untilMs) attempt();
        else answer(undefined, 0);
      });
    };
    const attempt = (): void => {
      const copy = { sentAtMicros: scheduler.nowMicros };
      attemptCount += 1;
      attemptAfter(silenceMs);
      for (const each of inFlight) {
        if (copy.sentAtMicros - each.sentAtMicros > 1_000 * outageMs) inFlight.delete(each);
      }
      if (inFlight.size >= copyCountMax) return;
      inFlight.add(copy);
      process.pool.send(args, {
        sent: () => {
          // The leader takes this for a sign of life.
          if (!process.isRunning) places.troubled(process);
        },
        replied: (reply, span) => {
          if (reply.kind !== 'error') check(reply, span);
          else if (!finals.isRefusal(args, reply)) answerOfError({ args }, reply.text);
        },
        settled: (reply) => {
          inFlight.delete(copy);
          if (reply === undefined || reply.kind === 'error') attemptAfter(retryMs);
          else process.after(0, () => answer(reply, copy.sentAtMicros));
        },
      });
    };
    attempt();
  }

  #operations(kind: 'acquire' | 'extend'): readonly Operation[] {
    const { keys, owner, ttlMs, sharing } = this.#plan;
    return keys.map((key) => ({ kind, key, owner, ttlMs, sharing }));
  }
}

interface Place {
  readonly againMs: number;
  readonly ticket: string;
}

function findPlace(reply: Reply): Place | undefined {
  const [again, ticket] = reply.kind === 'array' ? reply.items : [];
  if (again?.kind !== 'integer' || ticket?.kind !== 'bulk') return undefined;
  return { againMs: Number(again.value), ticket: ticket.value };
}

function tokensIn(reply: Reply): readonly number[] {
  const items = reply.kind === 'array' ? reply.items : [reply];
  return items.flatMap((item) => (item.kind === 'integer' ? Number(item.value) : []));
}
