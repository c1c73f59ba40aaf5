import { recognizedAs } from '../../harness/known-library.ts';
import { untilOf } from '../checkers/trust-book.ts';
import { type Claim, libraryKeys, type VoteChecker } from '../checkers/vote-checker.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';
import { outcomeOf } from './redlock-client.ts';

export interface LibraryClientOptions extends ConnectionOptions {
  readonly checker: VoteChecker;
  readonly nodeCount: number;
  readonly thinkMs: number;
}

type Action = 'acquire' | 'extend' | 'release';

interface Job extends Claim {
  readonly list: readonly number[];
  /** Requests through this node are often delayed. */
  readonly slowNode: number;
  /** It avoids nodes whose connection broke: on a new one, a request could overtake older ones. */
  readonly broken: Set<number>;
}

const isMember = "redis.call('zscore', KEYS[1], ARGV[1])";
const setExpiry = "return redis.call('pexpire', KEYS[1], ARGV[2])";
const symfonyScripts: Readonly<Record<Action, string>> = {
  acquire: recognizedAs(
    'symfonySave',
    `if redis.call('zcard', KEYS[1]) > 0 and not ${isMember} then return 0 end
    redis.call('zadd', KEYS[1], 0, ARGV[1]) ${setExpiry}`,
  ),
  extend: recognizedAs('symfonyExtend', `if not ${isMember} then return 0 end ${setExpiry}`),
  release: "return redis.call('zrem', KEYS[1], ARGV[1])",
};

const isRival = "(redis.call('get', KEYS[1]) or ARGV[1]) ~= ARGV[1]";
const rubyLock = recognizedAs(
  'rubyLock',
  `if ${isRival} then return 0 end return redis.call('set', KEYS[1], ARGV[1], 'PX', ARGV[2])`,
);
const rubyScripts: Readonly<Record<Action, string>> = {
  acquire: rubyLock,
  extend: rubyLock,
  release: recognizedAs(
    'rubyUnlock',
    `if ${isRival} then return 0 end return redis.call('del', KEYS[1])`,
  ),
};

const [symfonyKey] = libraryKeys;
const acquireTtlsMs = [600, 2_000];
const extendTtlMs = 4_000;
const attemptCountMax = 6;

/**
 * Symfony or redlock-rb on the client ports, where only the hashes of their scripts start votes. A
 * list asks one node after the other, and continues after a timeout. A program with one address
 * sends each request through any node.
 */
export class LibraryClient {
  readonly #options: LibraryClientOptions;
  readonly #connections = new Map<number, ClientConnection>();
  /** The nodes that owe a reply. Further requests to them fail at once. */
  readonly #busy = new Set<number>();
  #job: Job | undefined;
  #ownerCount = 0;

  constructor(options: LibraryClientOptions) {
    this.#options = options;
  }

  start(): void {
    const { prng, scheduler, thinkMs } = this.#options;
    scheduler.after(prng.below(thinkMs * 1_000), () => {
      const job = this.#begin(prng.pick(libraryKeys));
      if (prng.oneIn(2)) return this.#attempt(job, 1);
      const again: readonly Action[] = prng.oneIn(2) ? ['acquire', 'extend'] : [];
      this.#useOneAddress(job, ['acquire', 'extend', ...again, 'release']);
    });
  }

  nodeDied(nodeId: number): void {
    this.#connections.get(nodeId)?.nodeDied(nodeId);
  }

  #begin(key: string): Job {
    const { prng, id, nodeCount } = this.#options;
    const list = Array.from({ length: nodeCount }, (_, at) => at + 1);
    this.#ownerCount += 1;
    const owner = `libraryowner${id}job${this.#ownerCount}`;
    this.#job = { key, owner, list, slowNode: prng.pick(list), broken: new Set() };
    return this.#job;
  }

  #attempt(job: Job, attemptCount: number): void {
    const { prng, scheduler } = this.#options;
    this.#askList(job, 'acquire', prng.pick(acquireTtlsMs), (untilMicros) => {
      if (untilMicros > scheduler.nowMicros) return this.#extend(job, untilMicros);
      this.#askList(job, 'release', 0, () => {
        if (attemptCount === attemptCountMax) return this.start();
        // Only Symfony keeps its owner.
        const next = job.key === symfonyKey ? job : this.#begin(job.key);
        scheduler.after(prng.below(100_000), () => this.#attempt(next, attemptCount + 1));
      });
    });
  }

  #extend(job: Job, validUntilMicros: number): void {
    const { prng, scheduler, checker } = this.#options;
    this.#askList(job, 'extend', extendTtlMs, (untilMicros) => {
      const holds = scheduler.nowMicros < Math.min(validUntilMicros, untilMicros);
      if (holds) checker.holds(job, untilMicros);
      scheduler.after(holds ? prng.below(2_500_000) : 0, () => {
        checker.leaves(job);
        this.#askList(job, 'release', 0, () => this.start());
      });
    });
  }

  /** Passes the end of the lock's validity to `done`, or 0 without a quorum. */
  #askList(job: Job, action: Action, ttlMs: number, done: (untilMicros: number) => void): void {
    const { prng, scheduler } = this.#options;
    const untilMicros = untilOf(ttlMs, scheduler.nowMicros);
    const ask = ([nodeId, ...others]: readonly number[], count: number): void => {
      if (nodeId === undefined) return done(2 * count > job.list.length ? untilMicros : 0);
      const delayMicros = nodeId === job.slowNode && prng.oneIn(2) ? prng.below(1_500_000) : 0;
      const request = { nodeId, action, ttlMs, delayMicros, timeoutMicros: 100_000 };
      this.#send(job, request, (isDone) => ask(others, count + Number(isDone)));
    };
    ask(job.list, 0);
  }

  #useOneAddress(job: Job, [action, ...others]: readonly Action[]): void {
    const { prng, checker } = this.#options;
    if (action === undefined) {
      checker.isFree(job);
      return this.start();
    }
    const times = { ttlMs: 1_000, delayMicros: 0, timeoutMicros: 500_000 };
    this.#send(job, { nodeId: prng.pick(job.list), action, ...times }, (isDone) =>
      isDone ? this.#useOneAddress(job, others) : this.start(),
    );
  }

  /** Calls `done` once, with false after a timeout. */
  #send(job: Job, request: Request, done: (isDone: boolean) => void): void {
    const { scheduler } = this.#options;
    const { nodeId, action, ttlMs, delayMicros } = request;
    let isOpen = true;
    const finish = (isDone: boolean): void => {
      if (!isOpen) return;
      isOpen = false;
      done(isDone);
    };
    scheduler.after(request.timeoutMicros, () => finish(false));
    if (job.broken.has(nodeId) || this.#busy.has(nodeId)) return;
    const connection = this.#connectTo(nodeId);
    if (delayMicros > 0) connection.socket?.delaySending(delayMicros);
    const script = (job.key === symfonyKey ? symfonyScripts : rubyScripts)[action];
    const args = ['EVAL', script, '1', job.key, job.owner, `${ttlMs}`];
    this.#busy.add(nodeId);
    connection.ask(args, (reply) => {
      this.#busy.delete(nodeId);
      finish(outcomeOf(args, reply) === true);
    });
  }

  #connectTo(nodeId: number): ClientConnection {
    const lost = (): void => {
      this.#busy.delete(nodeId);
      this.#job?.broken.add(nodeId);
    };
    // The doctor guesses that a host uses a list if it acquires through three nodes in a second.
    const host = `203.0.113.${nodeId}`;
    const options = { ...this.#options, id: 100 * this.#options.id + nodeId, host };
    const connection = this.#connections.get(nodeId) ?? new ClientConnection(options, { lost });
    this.#connections.set(nodeId, connection);
    connection.connect(nodeId);
    return connection;
  }
}

interface Request {
  readonly nodeId: number;
  readonly action: Action;
  readonly ttlMs: number;
  /** How long the network delays it. */
  readonly delayMicros: number;
  readonly timeoutMicros: number;
}
