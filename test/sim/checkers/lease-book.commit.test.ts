import { describe, expect, test } from 'vitest';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { leaseOf, tokenOf } from '../../../src/keyspace/lease.ts';
import { indexOf, termOf } from '../../../src/raft/types.ts';
import { bulk, integer, NULL, OK, type Reply } from '../../../src/resp/reply.ts';
import { type Operation, requestOf, type Spelling } from '../clients/operation.ts';
import { Scheduler } from '../world/scheduler.ts';
import { LeaseBook } from './lease-book.ts';
import { ReplyChecker } from './reply-checker.ts';
import { TrustBook } from './trust-book.ts';

const ttlMs = 1_000;

/** Commits entries of one partition at given times. */
class History {
  readonly scheduler = new Scheduler();
  readonly book = new LeaseBook(this.scheduler, 1);
  #index = 0;

  commit(atMs: number, effect: AppliedEffect, timeMs = atMs): void {
    while (this.scheduler.step(atMs * 1_000));
    this.#index += 1;
    const entry = {
      index: indexOf(this.#index),
      term: termOf(1),
      timeMs,
      kind: 'effects',
      payload: Buffer.alloc(0),
    } as const;
    this.book.committed(1, entry, { effects: [effect], appendedAtMicros: atMs * 1_000 });
  }

  check(
    operation: Operation,
    reply: Reply,
    fromMs: number,
    untilMs: number,
    spelling: Spelling = 'own',
  ): void {
    const request = requestOf(operation, spelling, { sha1Hex: () => '' });
    const span = { readAtMicros: fromMs * 1_000, answeredAtMicros: untilMs * 1_000 };
    new ReplyChecker(this.book, 'auto').check(request, reply, span);
  }
}

function put(
  owner: string,
  token: number,
  atMs: number,
  { lengthMs = ttlMs, marginMs = 0 } = {},
): AppliedEffect {
  const expiresAtMs = atMs + lengthMs;
  const serverExpiresAtMs = expiresAtMs + marginMs;
  const fields = { db: 0, key: 'a', value: owner, token: tokenOf(token), grant: '' } as const;
  return {
    kind: 'put',
    minted: true,
    lease: leaseOf({ type: 'string', ...fields, expiresAtMs, serverExpiresAtMs }),
  };
}

const expire = (token: number): AppliedEffect => ({
  kind: 'expire',
  db: 0,
  key: 'a',
  token: tokenOf(token),
});
const release: AppliedEffect = { kind: 'delete', db: 0, key: 'a' };

describe('LeaseBook', () => {
  test('accepts consecutive leases', () => {
    const history = new History();
    history.commit(0, put('x', 1, 0));
    history.commit(1_000, expire(1));
    history.commit(1_500, put('y', 2, 1_500));
    history.commit(1_600, release);
    expect(history.book.grantCount).toBe(2);
  });

  test.each<[string, (history: History) => void]>([
    ['never has two holders', (history) => history.commit(500, put('y', 2, 500))],
    ['no lease expires early:', (history) => history.commit(500, expire(1))],
    ['early in real time', (history) => history.commit(500, expire(1), 1_000)],
    ['log time never decreases', (history) => history.commit(500, release, -1)],
  ])('detects a violation of "%s"', (invariant, next) => {
    const history = new History();
    history.commit(0, put('x', 1, 0));
    expect(() => next(history)).toThrow(invariant);
  });

  test.each([1, 3])('rejects token %i after token 1', (token) => {
    const history = new History();
    history.commit(0, put('x', 1, 0));
    history.commit(100, release);
    expect(() => history.commit(200, put('y', token, 200))).toThrow('tokens increase by one');
  });
});

describe('ReplyChecker', () => {
  const read: Operation = { kind: 'read', key: 'a' };
  const acquire: Operation = { kind: 'acquire', key: 'a', owner: 'y', ttlMs };

  function heldUntil500(): History {
    const history = new History();
    history.commit(100, put('x', 1, 100));
    history.commit(500, release);
    return history;
  }

  test.each<[Spelling, number, number, Reply]>([
    ['redis', 100, 101, OK],
    ['own', 600, 599, integer(1)],
  ])('a long lease (%s) may have a margin of %i ms, but not %i', (spelling, good, bad, reply) => {
    const checkWith = (marginMs: number) => (): void => {
      const history = new History();
      history.commit(100, put('y', 1, 100, { lengthMs: 600_000, marginMs }));
      history.check({ ...acquire, ttlMs: 600_000 }, reply, 90, 200, spelling);
    };
    expect(checkWith(good)).not.toThrow();
    expect(checkWith(bad)).toThrow('has a margin of');
  });

  test('nil needs a holder since the start of the pause that has kept the acquisition', () => {
    const request = requestOf(acquire, 'own', { sha1Hex: () => '' });
    const refuse = (datedAtMicros: number) => () => {
      const span = { datedAtMicros, readAtMicros: 2_000_000, answeredAtMicros: 2_100_000 };
      new ReplyChecker(heldUntil500().book).check(request, { kind: 'null' }, span);
    };
    expect(refuse(400_000)).not.toThrow();
    expect(refuse(600_000)).toThrow('only a held lock rejects an acquisition');
  });

  test('accepts replies that match the state at some moment since the request', () => {
    const history = heldUntil500();
    history.check(read, bulk('x'), 300, 400, 'redis');
    history.check(read, NULL, 300, 600, 'redis');
    history.check(read, bulk('x'), 450, 600, 'redis');
    history.check(acquire, NULL, 300, 600);
  });

  test.each<[string, Operation, Reply, number, number, Spelling]>([
    ['a stale read', read, bulk('x'), 600, 700, 'redis'],
    ['a read of an uncommitted lease', read, bulk('x'), 10, 50, 'redis'],
    ['a read that misses a lease', read, NULL, 200, 300, 'redis'],
    ['a read of the wrong value', read, bulk('z'), 200, 300, 'redis'],
    ['less time than remains', read, integer(300), 150, 200, 'script'],
    ['a rejected acquisition of a free lock', acquire, NULL, 600, 700, 'own'],
    ['an uncommitted grant', acquire, OK, 600, 700, 'redis'],
    ['a wrong token', { ...acquire, owner: 'x' }, integer(7), 90, 200, 'own'],
    [
      'an uncommitted release',
      { ...read, kind: 'release', owner: 'x' },
      integer(1),
      200,
      300,
      'own',
    ],
    ['a reply sent to the wrong request', acquire, integer(5), 600, 700, 'redis'],
    ['an undocumented error', read, { kind: 'error', text: 'ERR no' }, 1, 2, 'own'],
  ])('detects %s', (_, operation, reply, fromMs, untilMs, spelling) => {
    const history = heldUntil500();
    expect(() => history.check(operation, reply, fromMs, untilMs, spelling)).toThrow();
  });
});

describe('TrustBook', () => {
  const acquire = (owner: string, isEphemeral = false): Operation => {
    return { kind: 'acquire', key: 'a', owner, ttlMs, isEphemeral };
  };

  test('detects two clients that trust the same lock', () => {
    const trust = new TrustBook(new Scheduler());
    trust.done(acquire('x'), 0);
    expect(() => trust.done(acquire('y'), 0)).toThrow('two clients never trust');
  });

  test('lets another client trust a lock after its release or deadline', () => {
    const scheduler = new Scheduler();
    const trust = new TrustBook(scheduler);
    trust.done(acquire('x'), 0);
    trust.sent({ kind: 'release', key: 'a', owner: 'x' }, 10);
    trust.done(acquire('y'), 0);
    while (scheduler.step(900_000));
    trust.done(acquire('z'), 900_000);
  });

  test('detects more owners of a semaphore than it allows', () => {
    const trust = new TrustBook(new Scheduler());
    trust.done(acquire('x'), 0, 2);
    trust.done(acquire('y'), 0, 2);
    expect(() => trust.done(acquire('z'), 0, 2)).toThrow('never has too many owners');
  });

  test.each([
    ['a writer beside a reader', Number.POSITIVE_INFINITY, 1],
    ['a reader beside a writer', 1, Number.POSITIVE_INFINITY],
  ])('detects %s', (_, firstMax, secondMax) => {
    const trust = new TrustBook(new Scheduler());
    trust.done(acquire('x'), 0, firstMax);
    expect(() => trust.done(acquire('y'), 0, secondMax)).toThrow('two clients never trust');
  });

  test('detects a lease that its owner has lost too early', () => {
    const trust = new TrustBook(new Scheduler());
    trust.done(acquire('x'), 0);
    trust.lost({ key: 'a', owner: 'y' });
    expect(() => trust.lost({ key: 'a', owner: 'x' })).toThrow('no owner loses a lock');
  });

  test('expects only ephemeral locks to be lost in a power failure', () => {
    const scheduler = new Scheduler();
    const trust = new TrustBook(scheduler);
    trust.done(acquire('x', true), 0);
    trust.powerLost();
    trust.done(acquire('y'), 0);
    trust.powerLost();
    scheduler.step(1);
    expect(() => trust.done(acquire('z', true), 1)).toThrow('two clients never trust');
  });

  test('expects a committed ephemeral lock to survive a power failure', () => {
    const history = new History();
    const trust = new TrustBook(history.scheduler, history.book);
    trust.done(acquire('x', true), 0);
    history.commit(1, put('x', 1, 1));
    trust.powerLost();
    expect(() => trust.done(acquire('y'), 1_000)).toThrow('two clients never trust');
  });

  test('detects a grant after a rejection', () => {
    const trust = new TrustBook(new Scheduler());
    trust.refused('x');
    expect(() => trust.granted('x')).toThrow('a rejected acquisition is never granted');
  });
});
