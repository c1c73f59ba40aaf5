import { OWNER_NOT_NAMED } from '../../../src/policies/redlock/port-refusals.ts';
import type { Reply } from '../../../src/resp/reply.ts';
import { check } from '../checkers/violation.ts';
import { ClientConnection, type ConnectionOptions } from './client-connection.ts';

/* Hand-written Redlock lists: with a database for each address, and with a plain DEL. */

type ListOptions = ConnectionOptions & { readonly nodeCount: number };

/** The reply is undefined if the connection has ended. */
type OnOutcome = (reply: Reply | undefined) => void;

const ttlMs = 3_000;
/** For so long after its first request, no lease of an attempt can have expired. */
const trustedMicros = 2_000_000;
const key = 'copied-lock';

const blindRelease = "redis.call('exists', KEYS[1]) return redis.call('del', KEYS[1])";
/** Its argument is the owner without the leading zeros. */
const readingRelease = `if tonumber(redis.call('get', KEYS[1]) or 0) ~= tonumber(ARGV[1]) then
  return 0 end return redis.call('del', KEYS[1])`;

/** The workers of one lock, with the databases 1, 2, 3 and so on. Every attempt has a new owner. */
export class DatabaseListClient {
  readonly #options: ListOptions;
  readonly #lists: readonly (readonly Address[])[];
  #attemptCount = 0;
  #largestToken = 0;

  constructor(options: ListOptions) {
    this.#options = options;
    const length = options.prng.between(3, 5);
    this.#lists = [0, 1, 2].map((worker) =>
      Array.from({ length }, (_, at) => {
        // The slow worker's first copy is often older than the whole job of another worker.
        const delayMicrosMax = worker === 1 ? 1_500_000 : 50_000;
        const own = {
          id: 100 * options.id + 10 * worker + at,
          host: `192.0.2.${210 + worker}`,
          usesRedlockPort: worker === 0,
        };
        return new Address(
          { ...options, ...own },
          { nodeId: 1 + (at % options.nodeCount), db: 1 + at, delayMicrosMax },
        );
      }),
    );
  }

  start(): void {
    for (const list of this.#lists) this.#attempt(list);
  }

  nodeDied(nodeId: number): void {
    for (const address of this.#lists.flat()) address.connection.nodeDied(nodeId);
  }

  #attempt(list: readonly Address[]): void {
    const { scheduler, prng } = this.#options;
    this.#attemptCount += 1;
    const owner = `owner-of-copies-${this.#attemptCount}`;
    const untilMicros = scheduler.nowMicros + trustedMicros;
    askAll(list, ['SET', key, owner, 'NX', 'PX', `${ttlMs}`], (replies) => {
      const rivalToken = this.#largestToken;
      this.#readToken(list, owner, (token) => {
        const describe = (): string => `${owner} read ${token} after ${rivalToken}`;
        const isHeld = 2 * countOf(replies, 'simple') > list.length;
        if (token !== undefined && isHeld && scheduler.nowMicros < untilMicros) {
          check(token !== null, 'a majority has a token', describe);
        }
        if (token !== undefined && 2 * countOf(replies, 'null') >= list.length) {
          check(token === null, 'a minority has no token', describe);
        }
        if (typeof token === 'number') {
          check(token > rivalToken, "a list's tokens increase", describe);
          this.#largestToken = Math.max(this.#largestToken, token);
        }
        const isCertain = countOf(replies, 'simple') + countOf(replies, 'null') === list.length;
        scheduler.after(prng.below(200_000), () => this.#release(list, owner, isCertain));
      });
    });
  }

  /** @param isCertain whether no acquisition can still arrive */
  #release(list: readonly Address[], owner: string, isCertain: boolean): void {
    const { scheduler, prng } = this.#options;
    askAll(list, ['DELIFEQ', key, owner], (replies) => {
      this.#readToken(list, owner, (token) => {
        const isReleased = isCertain && 2 * countOf(replies, 'integer') >= list.length;
        if (isReleased && token !== undefined) {
          check(token === null, 'a released lock is free', () => owner);
        }
        scheduler.after(prng.below(3_000_000), () => this.#attempt(list));
      });
    });
  }

  /** Passes on null for nil, and undefined for an error. */
  #readToken(list: readonly Address[], owner: string, then: (token?: number | null) => void): void {
    const databases = list.map((_, at) => `${1 + at}`);
    this.#options.prng
      .pick(list)
      .ask(['KGET', key, 'OWNER', owner, 'DATABASES', ...databases], (reply) => {
        if (reply === undefined || reply.kind === 'error') return then();
        if (reply.kind === 'null') return then(null);
        const token =
          reply.kind === 'map'
            ? reply.entries[1]?.[1]
            : reply.kind === 'array'
              ? reply.items[3]
              : undefined;
        check(token?.kind === 'integer', 'a majority has a token', () => owner);
        then(Number(token.value));
      });
  }
}

/** A list on the Redlock ports that tries to release without its owner, and then with it. */
export class PlainDelClient {
  readonly #options: ListOptions;
  readonly #list: readonly Address[];
  #round = 0;

  constructor(options: ListOptions) {
    this.#options = options;
    this.#list = [1, 2, 3].map((nodeId) => {
      const own = { id: 100 * options.id + nodeId, host: '192.0.2.220', usesRedlockPort: true };
      return new Address({ ...options, ...own }, { nodeId, db: 0, delayMicrosMax: 300_000 });
    });
  }

  start(): void {
    const { scheduler, prng } = this.#options;
    this.#round += 1;
    const name = `plainly-released-${this.#round}`;
    const owner = `${this.#round}`.padStart(20, '0');
    const untilMicros = scheduler.nowMicros + trustedMicros;
    const weaken = prng.pick([
      ['DEL', name],
      ['PEXPIRE', name, '1'],
      ['EVAL', blindRelease, '1', name],
    ]);
    askAll(this.#list, ['SET', name, owner, 'NX', 'PX', `${ttlMs}`], (grants) => {
      if (countOf(grants, 'simple') < 2) return this.#release(name, owner, false);
      this.#overwriteSometimes(name, (isOverwritten) => {
        askAll(this.#list, weaken, (replies) => {
          const isHeld = scheduler.nowMicros < untilMicros;
          const hasRun = countOf(replies, 'integer') > 0;
          if (isHeld) check(!hasRun, "only its owner weakens a list's lease", () => `${weaken}`);
          if (isOverwritten) this.#awaitExpiry(name);
          else this.#release(name, owner, countOf(grants, 'simple') === 3);
        });
      });
    });
  }

  nodeDied(nodeId: number): void {
    for (const address of this.#list) address.connection.nodeDied(nodeId);
  }

  #overwriteSometimes(name: string, then: (isOverwritten: boolean) => void): void {
    if (this.#round % 2 === 1) return then(false);
    askAll(this.#list, ['SET', name, 'done', 'XX', 'KEEPTTL'], (replies) => {
      check(!isRefused(replies), 'the port runs an overwrite that keeps the key taken', () => name);
      then(true);
    });
  }

  #awaitExpiry(name: string): void {
    const { scheduler, prng } = this.#options;
    prng.pick(this.#list).ask(['PTTL', name], (reply) => {
      if (reply?.kind === 'integer') {
        check(reply.value !== -1, 'an overwritten lease still expires', () => name);
      }
      scheduler.after(prng.below(6_000_000), () => this.start());
    });
  }

  #release(name: string, owner: string, isCertain: boolean): void {
    const { scheduler, prng } = this.#options;
    const release = prng.pick([
      ['DELIFEQ', name, owner],
      ['EVAL', readingRelease, '1', name, `${Number(owner)}`],
    ]);
    askAll(this.#list, release, (replies) => {
      check(!isRefused(replies), 'the port runs a release that checks its owner', () => name);
      prng.pick(this.#list).ask(['GET', name], (reply) => {
        const isReleased = isCertain && countOf(replies, 'integer') > 1;
        if (isReleased && reply !== undefined && reply.kind !== 'error') {
          check(reply.kind !== 'bulk', 'a released lock is free', () => name);
        }
        scheduler.after(prng.below(6_000_000), () => this.start());
      });
    });
  }
}

interface Target {
  readonly nodeId: number;
  readonly db: number;
  readonly delayMicrosMax: number;
}

/** One address of a list. It has one request in flight at a time. */
class Address {
  readonly connection: ClientConnection;
  readonly #options: ConnectionOptions;
  readonly #target: Target;
  #onOutcome: OnOutcome | undefined;

  constructor(options: ConnectionOptions, target: Target) {
    this.#options = options;
    this.#target = target;
    this.connection = new ClientConnection(options, { lost: () => this.#finish(undefined) });
  }

  /** Sends the request a little later, so that the attempts of several workers interleave. */
  ask(args: readonly string[], onOutcome: OnOutcome): void {
    const { connection } = this;
    const { scheduler, prng } = this.#options;
    scheduler.after(prng.below(this.#target.delayMicrosMax), () => {
      const isNew = connection.socket === undefined;
      if (!connection.connect(this.#target.nodeId)) return onOutcome(undefined);
      this.#onOutcome = onOutcome;
      if (isNew) connection.ask(['SELECT', `${this.#target.db}`], () => {});
      connection.ask(args, (reply) => this.#finish(reply));
    });
  }

  #finish(reply: Reply | undefined): void {
    const onOutcome = this.#onOutcome;
    this.#onOutcome = undefined;
    onOutcome?.(reply);
  }
}

type Outcomes = readonly (Reply | undefined)[];

function askAll(
  list: readonly Address[],
  args: readonly string[],
  then: (all: Outcomes) => void,
): void {
  const outcomes: (Reply | undefined)[] = [];
  for (const address of list) {
    address.ask(args, (reply) => {
      if (outcomes.push(reply) === list.length) then(outcomes);
    });
  }
}

function isRefused(outcomes: Outcomes): boolean {
  return outcomes.some((it) => it?.kind === 'error' && it.text === OWNER_NOT_NAMED.text);
}

function countOf(outcomes: Outcomes, kind: Reply['kind']): number {
  return outcomes.filter((reply) => reply?.kind === kind).length;
}
