import { expect, test } from 'vitest';
import { checkGrants, type Grant, type Loss } from './checker.ts';
import { lossesIn, type Origin } from './model.ts';

const grant = (key: string, token: number, sentMs: number): Grant => {
  return { key, token, node: 'a1', sentMs, doneMs: sentMs + 5 };
};

const kindsOf = (grants: readonly Grant[], ...losses: readonly Loss[]) =>
  checkGrants(grants, losses).violations.map(({ kind }) => kind);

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

test('the model excuses a majority, or one old copy while another node is stopped', () => {
  const lossesOf = (kinds: readonly Origin['kind'][], stopped = [1], clusterId = 'old') => {
    const copy = { clusterId, completeUntilMs: 10, members: [1, 2, 3] };
    const origins = new Map<number, Origin>(
      kinds.map((kind, at) => [at + 1, kind === 'empty' ? { kind } : { ...copy, kind }]),
    );
    const rest = { healthyAtMs: 20, clusterId: 'old', stopped: new Set(stopped), nowMs: 30 };
    return [...new Set(lossesIn({ origins, ...rest }).map((it) => `${it.kind} ${it.fromMs}`))];
  };
  expect(lossesOf(['noticeable'], [1, 2, 3], 'restored')).toEqual([]);
  expect(lossesOf(['snapshot'])).toEqual([]);
  expect(lossesOf(['snapshot'], [1, 2])).toEqual(['early vote 20']);
  expect(lossesOf(['noticeable', 'empty'])).toEqual(['given up 10']);
  expect(lossesOf(['noticeable', 'snapshot'])).toEqual(['given up 10']);
  expect(lossesOf(['snapshot', 'snapshot'])).toEqual(['given up 10', 'unnoticeable 10']);
});
