import { limits } from '../../../src/base/limits.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { answerOfError, type Span } from '../checkers/reply-checker.ts';
import { type TrustBook, untilOf } from '../checkers/trust-book.ts';
import { check, couldFail } from '../checkers/violation.ts';
import { type Claim, redlockKeys, setKey, type VoteChecker } from '../checkers/vote-checker.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

export interface RedlockClientOptions extends ConnectionOptions {
  readonly checker: VoteChecker;
  readonly trust: TrustBook;
  readonly nodeCount: number;
  /** Crashes or isolates nodes, so that failovers fall between the requests of one owner. */
  readonly strikeNow: () => void;
  readonly thinkMs: number;
}

type Action = 'acquire' | 'extend' | 'release';

/** Undefined if the outcome is unknown. */
type OnAnswer = (isDone: boolean | undefined, span: Span) => void;

/** The life of one owner. */
interface Job extends Claim {
  /** The client's addresses. */
  readonly list: readonly number[];
  /** Whether it releases after each failed attempt, as all libraries but node-redlock 5 do. */
  readonly cleansUp: boolean;
  /** If set, it always asks for this time to live, and pauses until its lease is about to end. */
  readonly sleeperTtlMs: number | undefined;
  /** Requests through this node are often delayed. */
  readonly slowNode: number;
  /** The nodes that it has sent a request to. */
  readonly used: Set<number>;
  /** It avoids nodes whose connection broke: on a new one, a request could overtake older ones. */
  readonly broken: Set<number>;
  /** When each node read its last successful acquisition, and until when that is valid. */
  readonly granted: Map<number, { readonly readAtMicros: number; readonly untilMicros: number }>;
  /** The nodes that have confirmed the successful attempt. */
  voters: ReadonlySet<number>;
  untilMicros: number;
  /** Whether it has sent a release, after which an acquisition may be refused as late. */
  hasReleased: boolean;
  /** The number of its releases that may still run. */
  openReleaseCount: number;
}

const ifOwner = (then: string): string =>
  `if redis.call('get', KEYS[1]) == ARGV[1] then return ${then} end return 0`;
const extendScript = ifOwner("redis.call('pexpire', KEYS[1], ARGV[2])");
const releaseScript = ifOwner("redis.call('del', KEYS[1])");
const acquireScript = `if redis.call('exists', KEYS[1]) == 1 then return 0 end
  redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2]) return 1`;

/** As in Symfony, an acquisition accepts its own owner. */
const isMember = "redis.call('zscore', KEYS[1], ARGV[1])";
const prolong = `if redis.call('pttl', KEYS[1]) < tonumber(ARGV[2])
  then redis.call('pexpire', KEYS[1], ARGV[2]) end
  redis.call('zincrby', KEYS[1], 1, ARGV[1]) return 1`;
const setScripts: Readonly<Record<Action, string>> = {
  acquire: `if redis.call('zcard', KEYS[1]) > 0 and not ${isMember} then return 0 end
    redis.call('zadd', KEYS[1], 'NX', 0, ARGV[1]) ${prolong}`,
  extend: `if not ${isMember} then return 0 end ${prolong}`,
  release: "return redis.call('zrem', KEYS[1], ARGV[1])",
};

const ttlsMs = [150, 1_000, 4_000, 8_000];
const attemptCountMax = 6;
const delayMicrosMax = 3_000_000;
const extendMicros = 300_000;
const strikeOneIn = 60;
/** Further requests to a slow node fail at once, like those that find no free connection. */
export const inFlightMax = 8;

/**
 * A client whose owners are unique. Mostly it is a Redlock library with a list of nodes, which
 * keeps its owner over several attempts and doesn't wait for slow nodes. Sometimes it has one
 * address that leads to any node, and sends requests again through another one.
 */
export class RedlockClient {
  readonly #options: RedlockClientOptions;
  readonly #connections = new Map<number, ClientConnection>();
  /** The number of unanswered requests, by node. */
  readonly #inFlight = new Map<number, number>();
  #job: Job | undefined;
  #ownerCount = 0;

  constructor(options: RedlockClientOptions) {
    this.#options = options;
  }

  start(): void {
    const { prng, thinkMs } = this.#options;
    this.#after(prng.below(thinkMs * 1_000), () => this.#begin());
  }

  nodeDied(nodeId: number): void {
    this.#connections.get(nodeId)?.nodeDied(nodeId);
  }

  #begin(): void {
    const { prng, port, id, nodeCount } = this.#options;
    const running = Array.from({ length: 8 }, () => port.pickNode(prng) ?? 1);
    const founders = Array.from({ length: nodeCount }, (_, at) => at + 1);
    const list = [...new Set([...running, ...founders])].slice(0, prng.pick([3, nodeCount]));
    this.#ownerCount += 1;
    const key = prng.pick(redlockKeys);
    const hasOneAddress = key !== setKey && prng.oneIn(3);
    const job: Job = {
      key,
      owner: `uniqueowner${id}job${this.#ownerCount}`,
      list,
      cleansUp: !prng.oneIn(4),
      sleeperTtlMs: key !== setKey && prng.oneIn(5) ? prng.pick([150, 400]) : undefined,
      slowNode: hasOneAddress ? 0 : prng.pick(list),
      used: new Set(),
      broken: new Set(),
      granted: new Map(),
      voters: new Set(),
      untilMicros: 0,
      hasReleased: false,
      openReleaseCount: 0,
    };
    this.#job = job;
    if (hasOneAddress) this.#acquireThroughAny(job);
    else this.#attempt(job, 1);
  }

  #attempt(job: Job, attemptCount: number): void {
    const { prng } = this.#options;
    this.#seekQuorum(job, 'acquire', (voters) => {
      if (voters !== undefined) {
        job.voters = voters;
        return job.sleeperTtlMs === undefined ? this.#work(job) : this.#oversleep(job);
      }
      if (attemptCount === attemptCountMax) return this.#release(job);
      if (job.cleansUp) for (const nodeId of job.list) this.#send(job, nodeId, 'release');
      this.#after(prng.below(200_000), () => this.#attempt(job, attemptCount + 1));
    });
  }

  #work(job: Job): void {
    const { prng, scheduler } = this.#options;
    const leftMicros = Math.max(1, job.untilMicros - scheduler.nowMicros);
    this.#after(prng.below(Math.min(leftMicros, prng.pick([50_000, 500_000, leftMicros]))), () => {
      if (prng.oneIn(40)) return this.start();
      if (prng.oneIn(3)) return this.#release(job);
      if (prng.oneIn(4)) this.#giveUpBriefly(job);
      this.#seekQuorum(job, 'extend', (voters) => (voters ? this.#work(job) : this.#release(job)));
    });
  }

  /** Extends a lock that may have expired, and that a late acquisition may have taken again. */
  #oversleep(job: Job): void {
    const { prng, scheduler, checker } = this.#options;
    const token = checker.findToken(job.key);
    // An earlier attempt's release may end the lease before the vote of a slow node. That vote and
    // a late acquisition's are a majority, whose extension succeeds on separate servers too.
    const mayKeepVote = job.openReleaseCount > 0;
    const rememberedUntilMicros = untilOf(limits.votesMsMin, job.untilMicros);
    this.#after(job.untilMicros - scheduler.nowMicros + prng.between(1, 700_000), () => {
      const untilMicros = Math.min(rememberedUntilMicros, scheduler.nowMicros + extendMicros);
      let count = 0;
      for (const nodeId of job.list) {
        this.#send(job, nodeId, 'extend', job.sleeperTtlMs, (isDone, span) => {
          if (isDone === undefined || scheduler.nowMicros >= untilMicros) return;
          if (mayKeepVote || !checker.ranAfter(job.key, token, span)) return;
          if (isDone) count += 1;
          check(2 * count <= job.list.length, 'a lost lock is never extended', () => job.owner);
        });
      }
      job.voters = new Set();
      this.#after(extendMicros, () => this.#release(job));
    });
  }

  /** node-redlock 4 releases after a failed extension, and tries again. Some releases get lost. */
  #giveUpBriefly(job: Job): void {
    const { prng, scheduler } = this.#options;
    this.#leave(job);
    job.voters = new Set();
    job.untilMicros = Math.min(job.untilMicros, scheduler.nowMicros + limits.votesMsMin * 500);
    for (const nodeId of job.list) {
      if (nodeId === job.slowNode || prng.oneIn(4)) this.#send(job, nodeId, 'release');
    }
  }

  /** Calls `decided` once: with the nodes that agree, which may become more, or with undefined. */
  #seekQuorum(
    job: Job,
    action: Action,
    decided: (voters: ReadonlySet<number> | undefined) => void,
  ): void {
    const { prng, scheduler, checker } = this.#options;
    const ttlMs = job.sleeperTtlMs ?? prng.pick(ttlsMs);
    const sentAtMicros = scheduler.nowMicros;
    if (action === 'extend') this.#askFor(job, ttlMs);
    const voters = new Set<number>();
    let isOpen = true;
    const decide = (hasQuorum: boolean): void => {
      if (!isOpen) return;
      isOpen = false;
      // An extension counts only while the lock is valid.
      const isInTime = action === 'acquire' || scheduler.nowMicros < job.untilMicros;
      const holds = hasQuorum && isInTime && this.#trust(job, { ttlMs, sentAtMicros });
      if (holds) checker.quorumCount += 1;
      decided(holds ? voters : undefined);
    };
    for (const nodeId of job.list) {
      // The request fails without an effect, for example for lack of a connection.
      if (prng.oneIn(8)) continue;
      this.#send(job, nodeId, action, ttlMs, (isDone) => {
        if (isDone) voters.add(nodeId);
        if (2 * voters.size > job.list.length) decide(true);
      });
    }
    this.#after(prng.pick([20_000, 200_000, 1_500_000]), () => decide(false));
  }

  #release(job: Job): void {
    const { checker, scheduler } = this.#options;
    this.#leave(job);
    const isUnanimous = job.voters.size === job.list.length;
    const sentAtMicros = scheduler.nowMicros;
    // Voters that reply later got their vote for another lease.
    const voters = new Set(job.key === setKey ? [] : job.voters);
    let answerCount = 0;
    for (const nodeId of job.list) {
      this.#send(job, nodeId, 'release', 0, (isDone) => {
        if (isDone === undefined) return;
        // The other releases may have ended the lease, and its record doesn't last forever.
        const untilMicros = Math.min(job.untilMicros, untilOf(limits.votesMsMin, sentAtMicros));
        const isValid = scheduler.nowMicros < untilMicros;
        if (isValid && voters.has(nodeId)) checker.released(job, isDone, sentAtMicros);
        answerCount += 1;
        const isEnough = isUnanimous && 2 * answerCount > job.list.length;
        if (isEnough || answerCount === job.list.length) checker.isFree(job);
      });
    }
    this.start();
  }

  #acquireThroughAny(job: Job): void {
    const { prng, scheduler } = this.#options;
    const [first = 1, second = 1] = job.list;
    const request = { ttlMs: prng.pick(ttlsMs), sentAtMicros: scheduler.nowMicros };
    const isSentAgain = prng.oneIn(2);
    const acquired: OnAnswer = (isDone) => {
      if (!isDone || !this.#trust(job, request)) return;
      if (isSentAgain) this.#releaseTwice(job, second, first !== second);
      else this.#finishThroughAny(job, job.list, prng.pick(job.list));
    };
    this.#send(job, first, 'acquire', request.ttlMs, (isDone, span) => {
      if (isSentAgain && isDone) this.#send(job, second, 'acquire', request.ttlMs, acquired);
      else acquired(isDone, span);
    });
    this.#after(2 * delayMicrosMax, () => this.start());
  }

  #finishThroughAny(job: Job, [next, ...others]: readonly number[], lastNode: number): void {
    if (next === undefined) return this.#releaseTwice(job, lastNode, false);
    const goOn: OnAnswer = (isDone) => isDone && this.#finishThroughAny(job, others, lastNode);
    this.#send(job, next, 'extend', Math.max(...ttlsMs), goOn);
  }

  #releaseTwice(job: Job, lastNode: number, hasTwoVotes: boolean): void {
    const { checker, scheduler } = this.#options;
    this.#leave(job);
    const sentAtMicros = scheduler.nowMicros;
    const hasSkipped = checker.watchSkips(job);
    this.#send(job, lastNode, 'release', 0, (isDone) => {
      if (!isDone) return;
      checker.isFree(job);
      this.#send(job, job.list.find((each) => each !== lastNode) ?? 1, 'release', 0, (isRight) => {
        const isInTime = scheduler.nowMicros < untilOf(limits.votesMsMin, sentAtMicros);
        if (isRight === undefined || !isInTime) return;
        // Votes through two nodes are in the log, so a snapshot has them too.
        if (hasTwoVotes || !hasSkipped()) checker.released(job, isRight, sentAtMicros);
      });
    });
  }

  /** Returns false if the lock is no longer valid. */
  #trust(job: Job, request: { readonly ttlMs: number; readonly sentAtMicros: number }): boolean {
    const { checker, trust, scheduler } = this.#options;
    const { ttlMs, sentAtMicros } = request;
    const untilMicros = untilOf(ttlMs, sentAtMicros);
    if (untilMicros <= scheduler.nowMicros || !checker.mayTrust(job)) return false;
    job.untilMicros = untilMicros;
    checker.holds(job, untilMicros);
    trust.done({ kind: 'extend', key: job.key, owner: job.owner, ttlMs }, sentAtMicros);
    return true;
  }

  /** An extension may shorten the lease, as on Redis, even if it seems to fail. */
  #askFor(job: Job, ttlMs: number): void {
    const { checker, trust, scheduler } = this.#options;
    job.untilMicros = Math.min(job.untilMicros, untilOf(ttlMs, scheduler.nowMicros));
    checker.shortens(job, job.untilMicros);
    trust.sent({ kind: 'extend', key: job.key, owner: job.owner, ttlMs }, scheduler.nowMicros);
  }

  #leave({ key, owner }: Claim): void {
    const { checker, trust, scheduler } = this.#options;
    checker.leaves({ key, owner });
    trust.sent({ kind: 'release', key, owner }, scheduler.nowMicros);
  }

  #send(job: Job, nodeId: number, action: Action, ttlMs = 0, answered?: OnAnswer): void {
    const { prng, checker, strikeNow } = this.#options;
    const count = this.#inFlight.get(nodeId) ?? 0;
    if (job !== this.#job || job.broken.has(nodeId) || count === inFlightMax) return;
    this.#inFlight.set(nodeId, count + 1);
    const connection = this.#connectTo(nodeId);
    if (prng.oneIn(nodeId === job.slowNode ? 3 : 20)) {
      connection.socket?.delaySending(prng.below(prng.pick([100_000, delayMicrosMax])));
    }
    const isFirst = !job.used.has(nodeId);
    job.used.add(nodeId);
    job.hasReleased ||= action === 'release';
    if (action === 'release') job.openReleaseCount += 1;
    const args = this.#argsOf(job, action, `${ttlMs}`);
    connection.ask(args, (reply, span) => {
      this.#inFlight.set(nodeId, (this.#inFlight.get(nodeId) ?? 1) - 1);
      const isDone = outcomeOf(args, reply);
      if (action === 'release' && isDone !== undefined) job.openReleaseCount -= 1;
      if (action !== 'acquire') job.granted.delete(nodeId);
      if (action === 'acquire' && isDone === false && isFirst && !job.hasReleased)
        checker.refused(job, span);
      const { readAtMicros = 0, untilMicros = 0 } = job.granted.get(nodeId) ?? {};
      const isRepeated = span.answeredAtMicros < untilMicros;
      if (isRepeated && isDone === false) couldFail('a node grants a lease only once');
      if (action === 'acquire' && isDone && job.key !== setKey) {
        if (isRepeated) checker.grantedTwice(job, { ...span, readAtMicros });
        job.granted.set(nodeId, { ...span, untilMicros: untilOf(ttlMs, span.readAtMicros) });
        if (prng.oneIn(strikeOneIn)) strikeNow();
      }
      answered?.(isDone, span);
    });
  }

  #argsOf({ key, owner }: Claim, action: Action, ttl: string): readonly string[] {
    if (key === setKey) return ['EVAL', setScripts[action], '1', key, owner, ttl];
    const isScript = this.#options.prng.oneIn(2);
    if (action === 'extend') return ['EVAL', extendScript, '1', key, owner, ttl];
    if (action === 'release') {
      return isScript ? ['EVAL', releaseScript, '1', key, owner] : ['DELEX', key, 'IFEQ', owner];
    }
    if (isScript) return ['EVAL', acquireScript, '1', key, owner, ttl];
    return ['SET', key, owner, 'NX', 'PX', ttl];
  }

  #connectTo(nodeId: number): ClientConnection {
    const options = { ...this.#options, id: 100 * this.#options.id + nodeId };
    const connection =
      this.#connections.get(nodeId) ??
      new ClientConnection(options, {
        lost: () => {
          this.#inFlight.delete(nodeId);
          this.#job?.broken.add(nodeId);
        },
      });
    this.#connections.set(nodeId, connection);
    connection.connect(nodeId);
    return connection;
  }

  #after(delayMicros: number, act: () => void): void {
    this.#options.scheduler.after(delayMicros, act);
  }
}

export function outcomeOf(args: readonly string[], reply: Reply): boolean | undefined {
  if (reply.kind !== 'error') {
    return reply.kind === 'simple' || (reply.kind === 'integer' && reply.value === 1);
  }
  if (reply.text.startsWith('TRYAGAIN the lock was not acquired')) return false;
  answerOfError({ args }, reply.text);
  return undefined;
}
