import { describe, expect, test } from 'vitest';
import { stringScripts, symfonyScripts } from '../../comparison/scripts.ts';
import { recognizedAs } from '../../harness/known-library.ts';
import { owner, rival, start } from './voting-cluster.ts';

type Step = (value: string) => readonly string[];

const timed =
  (script: string, ttlMs: number): Step =>
  (value) => ['EVAL', script, '1', 'plain', '0', value, `${ttlMs}`];
const symfony = {
  save: timed(recognizedAs('symfonySave', symfonyScripts.write), 300_000),
  saveRead: timed(recognizedAs('symfonySaveRead', symfonyScripts.read), 300_000),
  extend: timed(recognizedAs('symfonyExtend', symfonyScripts.extend), 60_000),
  release: (value: string) => ['EVAL', symfonyScripts.release, '1', 'plain', value],
};

const rubyLock = recognizedAs('rubyLock', stringScripts.acquireOrReplace);
const rubyUnlock = recognizedAs('rubyUnlock', stringScripts.release);
const ruby = {
  lock: (value: string) => ['EVAL', rubyLock, '1', 'plain', value, '2000'],
  extend: (value: string) => ['EVAL', rubyLock, '1', 'plain', value, '60000'],
  unlock: (value: string) => ['EVAL', rubyUnlock, '1', 'plain', value],
};

const ids = [1, 2, 3];
const orders = ids.flatMap((a) => ids.flatMap((b) => ids.map((c) => [a, b, c] as const)));

describe.each(ids)('a list of the client ports whose request to node %i stalls', (slow) => {
  const quick = ids.filter((id) => id !== slow);

  test.each(['save', 'saveRead'] as const)("keeps the lock of Symfony's %s", (save) => {
    const { through } = start();
    through(quick, ...symfony[save](owner));
    expect(through(quick, ...symfony.extend(owner))).toEqual([1, 1]);
    through([slow], ...symfony.release(owner));
    expect(through(ids, ...symfony.save(rival))).toEqual([null, null, null]);
    through(quick, ...symfony.release(owner));
    expect(through(ids, ...symfony.save(rival))).toEqual([1, 1, 1]);
  });

  test('keeps the extended lock of redlock-rb', () => {
    const { cluster, through } = start();
    through(quick, ...ruby.lock(owner));
    through(quick, ...ruby.extend(owner));
    through([slow], ...ruby.lock(owner));
    cluster.run(3_000);
    expect(through(ids, ...ruby.lock(rival))).toEqual([0, 0, 0]);
    expect(through(ids, ...ruby.unlock(owner))).toEqual([1, 1, 1]);
    expect(through(ids, ...ruby.lock(rival))).toEqual([1, 1, 1]);
  });
});

describe('behind a round-robin balancer', () => {
  const { save, saveRead, extend, release } = symfony;

  /** Returns the orders in which a step fails or the lock stays. Each order repeats. */
  function findWorseOrders(steps: readonly Step[]): readonly string[] {
    const { ask } = start();
    return orders.flatMap((order, round) => {
      const value = `${owner}-${round}`;
      const replies = steps.map((step, at) => ask(order[at % 3] ?? 1, ...step(value)));
      const isLeft = ask(1, 'DEL', 'plain') === 1;
      return isLeft || replies.some((reply) => reply !== 1) ? [order.join('')] : [];
    });
  }

  test.each<[string, readonly Step[]]>([
    ['Symfony runs a job', [save, extend, release]],
    ['Symfony refreshes its lock', [save, extend, extend, extend, release]],
    ['Symfony acquires a lock that it holds', [save, extend, save, extend, release]],
    ['Symfony promotes a reader', [saveRead, extend, save, extend, release]],
    ['Symfony reuses its lock', [save, extend, release, save, extend, release]],
    ['Symfony runs a job without a TTL', [save, release]],
    ['redlock-rb runs a job', [ruby.lock, ruby.unlock]],
    ['redlock-rb extends once', [ruby.lock, ruby.extend, ruby.unlock]],
    ['redlock-rb extends twice', [ruby.lock, ruby.extend, ruby.extend, ruby.unlock]],
  ])('%s in every order of three nodes', (_, steps) => {
    expect(findWorseOrders(steps)).toEqual([]);
  });

  test('Symfony without a TTL keeps a lock that it takes twice, but only with all nodes', () => {
    const worse = findWorseOrders([save, save, release]);
    expect(worse).toEqual(['123', '132', '213', '231', '312', '321']);
  });
});

test('with unique owners, no release of redlock-rb overrides the majority', () => {
  const { ask, through } = start();
  const onUniqueKey = (step: Step) => step(owner).with(3, 'k');
  through(ids, ...onUniqueKey(ruby.extend));
  ask(1, ...onUniqueKey(ruby.unlock));
  expect(ask(1, 'GET', 'k')).toBe(owner);
});
