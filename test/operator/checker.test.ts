import { expect, test } from 'vitest';
import { documentedFloorAt } from '../harness/token-floor.ts';
import { type Actions, checkGrants, type Grant, type Loss, type WrongClock } from './checker.ts';
import { lossesIn, type Origin } from './model.ts';

const grant = (key: string, token: number, sentMs: number): Grant => {
  return { key, ttlMs: 1_000, token, node: 'a1', sentMs, doneMs: sentMs + 5 };
};

const startWallMs = Date.UTC(2027, 0, 1);

const kindsAfter = (grants: readonly Grant[], actions: Partial<Actions>) => {
  const none = { hasClockTokens: false, startWallMs, losses: [], wrongClocks: [], leapTimesMs: [] };
  return checkGrants(grants, { ...none, ...actions }).violations.map(({ kind }) => kind);
};

const kindsOf = (grants: readonly Grant[], ...losses: readonly Loss[]) =>
  kindsAfter(grants, { losses });

const clock = (offsetMs: number, fromMs: number, untilMs: number): WrongClock => {
  return { offsetMs, isAbsurd: Math.abs(offsetMs) > 1e12, fromMs, untilMs };
};

test('the checker reports a second holder, and a token that repeats or shrinks', () => {
  expect(kindsOf([grant('a', 1, 0), grant('b', 2, 10)])).toEqual([]);
  expect(kindsOf([grant('a', 1, 0), grant('a', 2, 10)])).toEqual(['two holders']);
  expect(kindsOf([grant('a', 1, 0), grant('b', 1, 1)])).toEqual(['token']);
  expect(kindsOf([grant('a', 52, 0), grant('b', 2, 10)])).toEqual(['token']);
});

test('the replies to concurrent requests may arrive in any order', () => {
  expect(kindsOf([grant('a', 2, 0), grant('b', 1, 1)])).toEqual([]);
});

test('history that was given up excuses a second holder, but no token', () => {
  const grants = [grant('a', 9, 20), grant('a', 2, 40)];
  expect(kindsOf(grants, { kind: 'given up', fromMs: 10, untilMs: 30 })).toEqual(['token']);
  expect(kindsOf(grants, { kind: 'unnoticeable', fromMs: 10, untilMs: 30 })).toEqual([]);
});

test('a recovery excuses no second holder until the first lease has expired', () => {
  const loss: Loss = { kind: 'recovered', fromMs: 10, untilMs: 30 };
  expect(kindsOf([grant('a', 1, 20), grant('a', 2, 900)], loss)).toEqual(['two holders']);
  expect(kindsOf([grant('a', 1, 20), grant('a', 2, 1_020)], loss)).toEqual([]);
});

test('a loss excuses only the grants that it contains, and only after it', () => {
  const loss: Loss = { kind: 'unnoticeable', fromMs: 10, untilMs: 30 };
  const times = [
    [0, 40],
    [40, 50],
    [10, 20],
  ] as const;
  for (const [firstMs, secondMs] of times) {
    const grants = [grant('a', 1, firstMs), grant('a', 2, secondMs)];
    expect(kindsOf(grants, loss)).toEqual(['two holders']);
  }
});

test('with clock tokens, no loss excuses a token, but two copies at the same time do', () => {
  const grants = [grant('a', 9, 20), grant('a', 2, 40)];
  const kindsWith = (kind: Loss['kind'], untilMs: number) =>
    kindsAfter(grants, { hasClockTokens: true, losses: [{ kind, fromMs: 10, untilMs }] });
  for (const kind of ['given up', 'unnoticeable', 'early vote', 'two copies'] as const) {
    expect(kindsWith(kind, 30)).toEqual(['token']);
  }
  expect(kindsWith('two copies', 50)).toEqual([]);
});

test('with clock tokens, a clock excuses a token only if it went back across a loss', () => {
  const grants = [grant('a', 9, 20), grant('b', 2, 40)];
  const loss: Loss = { kind: 'unnoticeable', fromMs: 10, untilMs: 30 };
  const kindsWith = (wrong: WrongClock, losses = [loss]) =>
    kindsAfter(grants, { hasClockTokens: true, losses, wrongClocks: [wrong] });
  for (const wrong of [clock(1e6, 0, 5), clock(-1e6, 35, 50), clock(2e12, 35, 50)]) {
    expect(kindsWith(wrong)).toEqual([]);
    expect(kindsWith(wrong, [])).toEqual(['token']);
  }
  for (const wrong of [clock(1e6, 35, 50), clock(-1e6, 0, 35), clock(2e12, 0, 35)]) {
    expect(kindsWith(wrong)).toEqual(['token']);
  }
});

test('without clock tokens, a wrong clock excuses a token only after an earlier leap', () => {
  const losses: Loss[] = [{ kind: 'given up', fromMs: 10, untilMs: 30 }];
  const kindsFrom = (token: number, wrong: WrongClock) =>
    kindsAfter([grant('a', token, 20), grant('b', 2, 40)], { losses, wrongClocks: [wrong] });
  expect(kindsFrom(9, clock(-1e6, 0, 50))).toEqual(['token']);
  expect(kindsFrom(2 ** 41, clock(-1e6, 0, 50))).toEqual([]);
  expect(kindsFrom(2 ** 41, clock(-1e6, 60, 70))).toEqual(['token']);
});

test('with clock tokens, the checker reports a token that no plausible clock has reached', () => {
  const grants = [grant('a', documentedFloorAt(startWallMs + 60_000), 20)];
  const kindsWith = (...wrongClocks: readonly WrongClock[]) =>
    kindsAfter(grants, { hasClockTokens: true, wrongClocks });
  expect(kindsWith()).toEqual(['token ahead of the clock']);
  expect(kindsWith(clock(2e12, 0, 50))).toEqual(['token ahead of the clock']);
  expect(kindsWith(clock(60_000, 0, 5))).toEqual([]);
});

test('a leap after a wrong clock may put tokens ahead, but never to 15 digits', () => {
  const losses: Loss[] = [{ kind: 'unnoticeable', fromMs: 10, untilMs: 30 }];
  const actions = { hasClockTokens: true, losses, wrongClocks: [clock(-1e6, 5, 8)] };
  const kindsFrom = (token: number, leapMs: number) =>
    kindsAfter([grant('a', token, 20), grant('b', 2, 40)], { ...actions, leapTimesMs: [leapMs] });
  expect(kindsFrom(10 ** 13, 6)).toEqual([]);
  expect(kindsFrom(10 ** 15, 6)).toEqual(['token ahead of the clock']);
  for (const leapMs of [4, 30]) {
    expect(kindsFrom(10 ** 13, leapMs)).toEqual(['token', 'token ahead of the clock']);
  }
});

test('the model excuses a majority, or one old copy while another node is stopped', () => {
  const lossesOf = (
    kinds: readonly Origin['kind'][],
    stopped = [1],
    clusterId = 'old',
    evidence?: 'copy',
  ) => {
    const copy = { clusterId, evidence, completeUntilMs: 10, members: [1, 2, 3] };
    const origins = new Map<number, Origin>(
      kinds.map((kind, at) => [at + 1, kind === 'empty' ? { kind } : { ...copy, kind }]),
    );
    const rest = { healthyAtMs: 20, clusterId: 'old', stopped: new Set(stopped), nowMs: 30 };
    return [...new Set(lossesIn({ origins, ...rest }).map((it) => `${it.kind} ${it.fromMs}`))];
  };
  expect(lossesOf(['noticeable'], [1, 2, 3], 'restored')).toEqual([]);
  expect(lossesOf(['snapshot'])).toEqual([]);
  expect(lossesOf(['snapshot'], [1, 2])).toEqual(['early vote 20']);
  expect(lossesOf(['noticeable'], [1, 2], 'old', 'copy')).toEqual(['recovered 20']);
  expect(lossesOf(['noticeable', 'empty'])).toEqual(['given up 10']);
  expect(lossesOf(['noticeable', 'snapshot'])).toEqual(['given up 10']);
  expect(lossesOf(['snapshot', 'snapshot'])).toEqual(['given up 10', 'unnoticeable 10']);
});
