import { expect, test } from 'vitest';
import { packedGrantOf } from '../../../src/keyspace/grant.ts';
import { ExtensionTable } from '../../../src/policies/doctor/extensions.ts';

const holdOf = (sinceMs: number, port: number) => ({
  grant: packedGrantOf(`n ${sinceMs} 10.0.0.1:${port} worker`),
});
const hold = holdOf(1, 5_000);
const lockOf = (at: number) => ({ db: 0, key: `lock:${at}` });

test('holds that differ only in key, database, time or connection are told apart', () => {
  const table = new ExtensionTable(2 * 16 ** 4);
  const holds = Array.from({ length: 16 ** 4 }, (_, at) => {
    const [db = 0, key = 0, sinceMs = 0, port = 0] = [0, 4, 8, 12].map((bit) => (at >> bit) & 15);
    return [{ db, key: String.fromCharCode(key) }, holdOf(1 + sinceMs, port)] as const;
  });
  for (const [at, each] of holds.entries())
    table.add(...each, { atMs: 100 + at, other: undefined });
  expect(holds.filter((each, at) => table.findLast(...each)?.atMs !== 100 + at)).toEqual([]);
  expect(table.findLast(lockOf(0), hold)).toBeUndefined();
});

test.each([16, 100 / 3])(
  'a table for %d holds has all extensions since `knownSinceMs`',
  (count) => {
    const table = new ExtensionTable(count);
    const other = { host: '10.0.0.2', user: 'default', name: '' };
    const extensionOf = (atMs: number) => ({ atMs, other: atMs % 3 === 0 ? other : undefined });
    for (let nowMs = 2; nowMs < 200; nowMs += 1) {
      table.add(lockOf(nowMs), hold, extensionOf(nowMs));
      expect(nowMs - table.knownSinceMs).toBeLessThanOrEqual(count + 2);
      for (let atMs = 2; atMs <= nowMs; atMs += 1) {
        const expected = atMs < table.knownSinceMs ? undefined : extensionOf(atMs);
        expect(table.findLast(lockOf(atMs), hold)).toEqual(expected);
      }
    }
    table.restart(200);
    expect([table.knownSinceMs, table.findLast(lockOf(199), hold)]).toEqual([200, undefined]);
  },
);

test('a later extension replaces the earlier one and its client', () => {
  const table = new ExtensionTable(16);
  table.add(lockOf(0), hold, { atMs: 2, other: { host: '10.0.0.2', user: 'default', name: '' } });
  table.add(lockOf(0), hold, { atMs: 3, other: undefined });
  expect(table.findLast(lockOf(0), hold)).toEqual({ atMs: 3, other: undefined });
});

test('the extensions of one client share an object, so that the table keeps none for each', () => {
  const table = new ExtensionTable(16);
  const others = ['ann', 'ann', 'bob'].map((user, at) => {
    table.add(lockOf(at), hold, { atMs: 2, other: { host: '10.0.0.2', user, name: '' } });
    return table.findLast(lockOf(at), hold)?.other;
  });
  expect(others[1]).toBe(others[0]);
  expect(others[2]?.user).toBe('bob');
});
