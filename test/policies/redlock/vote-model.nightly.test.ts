import { describe, expect, test } from 'vitest';
import * as realRule from '../../../src/policies/redlock/votes.ts';
import {
  exploreList,
  exploreOneAddress,
  type ListBounds,
  type OneAddressBounds,
  type Rule,
} from './vote-model.ts';

// The short time to live ends before the next tick, and the long one outlasts a record.
const base = { nodeCount: 3, acquisition: 'set', ttlsMs: [15_000, 55_000] } as const;

function list(bounds: Partial<ListBounds>): ListBounds {
  return { ...base, requestCount: 3, tickCount: 0, extendsLapsed: true, ...bounds };
}

function oneAddress(bounds: Partial<OneAddressBounds>): OneAddressBounds {
  return { ...base, requestCount: 6, route: 'one node', ...bounds };
}

describe('a list is as safe as separate servers, and leaves no lease', () => {
  test.each<[Partial<ListBounds>, number]>([
    [{ requestCount: 4 }, 20_000],
    [{ requestCount: 5, acquisition: 'script', ttlsMs: [15_000] }, 10_000],
    [{ requestCount: 3, acquisition: 'script', tickCount: 1 }, 20_000],
    [{ requestCount: 2, tickCount: Infinity, extendsLapsed: false }, 4_000],
    [{ nodeCount: 5, requestCount: 3, ttlsMs: [15_000] }, 10_000],
  ])('within %o', (bounds, stateCountMin) => {
    const { violations, stateCount } = exploreList(realRule, list(bounds));
    expect(violations).toEqual({});
    expect(stateCount).toBeGreaterThan(stateCountMin);
  });

  // Each of these needs an acquisition that arrives after the lease has ended.
  test('except that an extension can hide that the owner had lost the lock', () => {
    const bounds = list({ ttlsMs: [15_000, 35_000], tickCount: Infinity });
    const { violations, stateCount } = exploreList(realRule, bounds);
    expect(violations).toEqual({
      'hidden loss': expect.any(String),
      'hidden old loss': expect.any(String),
      'weak lease after a loss': expect.any(String),
    });
    expect(stateCount).toBeGreaterThan(50_000);
  });
});

describe.each(['set', 'script'] as const)('one address that acquires with %s', (acquisition) => {
  const secondRelease = `${acquisition} 15s via 1; release via 2; release via 1`;

  test('through one node sees one server, except that a second release can succeed', () => {
    const bounds = oneAddress({ acquisition, requestCount: 12 });
    const { violations, stateCount } = exploreOneAddress(realRule, bounds);
    expect(violations).toEqual({ 'release succeeds': secondRelease });
    expect(stateCount).toBeGreaterThan(500);
  });

  test('through two nodes can be refused, but never has a weaker lease than on one server', () => {
    const bounds = oneAddress({ acquisition, route: 'resent' });
    const { violations, stateCount } = exploreOneAddress(realRule, bounds);
    expect(violations).toEqual({
      'release succeeds': secondRelease,
      'extend fails': expect.any(String),
      [`${acquisition} fails`]: expect.any(String),
    });
    expect(stateCount).toBeGreaterThan(4_000);
  });
});

describe('negative control: the model finds a counterexample if', () => {
  const { cast, followLease, isHold } = realRule;
  const withoutLevels = (votes: realRule.RedlockVotes): realRule.RedlockVotes => {
    if (isHold(votes.lease)) return votes;
    return { ...votes, nodes: votes.nodes.map((vote) => ({ ...vote, level: realRule.NO_HOLD })) };
  };
  const finalIf = (isFinal: (level: realRule.Level) => boolean): Partial<Rule> => ({
    cast: (votes, arrival, wish) => cast(votes, arrival, { ...wish, isFinal: isFinal(wish.level) }),
  });

  // The real rule has no violation within these bounds, as the tests above show.
  test.each<[string, Partial<Rule>, Partial<ListBounds> & { goal: string }]>([
    ['any release ends the lease', finalIf((level) => !isHold(level)), { goal: 'weak lease' }],
    ['a shorter expiry always applies', finalIf(isHold), { goal: 'weak lease' }],
    [
      'levels end with the lease',
      {
        cast: (...args) => withoutLevels(cast(...args)),
        followLease: (...args) => withoutLevels(followLease(...args)),
      },
      { goal: 'weak lease', requestCount: 5, acquisition: 'script', ttlsMs: [15_000] },
    ],
    [
      'an extension never needs a vote',
      { mustHaveVote: () => false },
      { goal: 'hidden loss', acquisition: 'script', tickCount: 1 },
    ],
    [
      'a release withdraws no vote',
      { cast: (votes, arrival, wish) => (isHold(wish.level) ? cast(votes, arrival, wish) : votes) },
      { goal: 'lease stays' },
    ],
  ])('%s', (_, broken, bounds) => {
    const { violations } = exploreList({ ...realRule, ...broken }, list(bounds));
    expect(Object.keys(violations)).toContain(bounds.goal);
  });

  test('an owner that has acquired through one node needs a majority too', () => {
    const broken: Rule = {
      ...realRule,
      cast: (votes, arrival, wish) => cast({ ...votes, isList: true }, arrival, wish),
    };
    const { violations } = exploreOneAddress(broken, oneAddress({}));
    expect(Object.keys(violations)).toContain('lease stays');
  });
});
