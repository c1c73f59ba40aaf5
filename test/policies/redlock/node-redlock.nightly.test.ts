import { expect, test } from 'vitest';
import { loadRedlockScripts } from '../../comparison/scripts.ts';
import { owner, start } from './voting-cluster.ts';

/** Sends the real scripts of node-redlock 5 to a cluster without `--unique-owners`. */
function startVersion5() {
  const { cluster, ask, through, holder } = start();
  cluster.uniqueOwners = () => false;
  const { five } = loadRedlockScripts();
  return {
    ask,
    holder,
    acquire: (ids: number[]) => through(ids, 'EVAL', five.acquire, '1', 'k', owner, '9000'),
    extend: (ids: number[]) => through(ids, 'EVAL', five.extend, '1', 'k', owner, '100'),
    release: (ids: number[]) => through(ids, 'EVAL', five.release, '1', 'k', owner),
  };
}

test('node-redlock 5 gets votes without the setting, and needs a majority to shorten', () => {
  const { ask, acquire, extend } = startVersion5();
  expect(acquire([1, 2, 3])).toEqual([1, 1, 1]);
  expect([extend([3]), ask(1, 'PTTL', 'k')]).toEqual([[1], 9_000]);
});

test('its first release ends the lease', () => {
  const { acquire, release, holder } = startVersion5();
  acquire([1, 2, 3]);
  expect([release([3]), holder()]).toEqual([[1], null]);
});

test('its acquisition after a release is refused', () => {
  const { acquire, release, holder } = startVersion5();
  acquire([1, 2]);
  release([1]);
  expect([acquire([3]), holder()]).toEqual([[0], null]);
});
