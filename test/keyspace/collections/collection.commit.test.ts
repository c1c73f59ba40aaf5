import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { Collection, Draft } from '../../../src/keyspace/collections/collection.ts';
import { seedOf } from '../../seed.ts';

fc.configureGlobal({ seed: seedOf(), numRuns: 8 });

const steps = fc.array(fc.tuple(fc.nat(9), fc.nat(400), fc.nat(30)), {
  minLength: 300,
  maxLength: 1_500,
});

const valuesOf = (list: Collection) => list.slice().map(({ value }) => value);

test('every version of a list keeps its items, whatever happens to later versions', async () => {
  await fc.assert(
    fc.property(steps, (all) => {
      const versions: [Collection, string[]][] = [[new Collection('list'), []]];
      for (const [at, [kind, place, count]] of all.entries()) {
        const [list, items] = versions.at(kind === 0 ? -Math.min(3, versions.length) : -1) ?? [];
        if (list === undefined || items === undefined) throw new Error('no version');
        const [draft, rank] = [list.draft(), place % (items.length + 1)];
        const changed = [...items];
        if (kind === 1) {
          draft.deleteRange(rank, rank + (count % 9));
          changed.splice(rank, count % 9);
        } else if (kind === 2 && rank < items.length) {
          draft.replace(rank, `${at}`);
          changed[rank] = `${at}`;
        } else {
          draft.insert(rank, `${at}`);
          changed.splice(rank, 0, `${at}`);
        }
        expect(draft.at(rank)?.value).toBe(changed[rank]);
        versions.push([draft.finish(1), changed]);
      }
      for (const [list, items] of versions) expect(valuesOf(list).join()).toBe(items.join());
    }),
  );
});

test('a sorted set finds ranks, ranges and the changes between versions', async () => {
  await fc.assert(
    fc.property(steps, (all) => {
      let set = new Collection('zset');
      const model = new Map<string, number>();
      let [early, earlyModel] = [set, new Map(model)];
      for (const [at, [kind, member, score]] of all.entries()) {
        const draft = set.draft();
        if (kind < 3) expect(draft.delete(`${member}`)).toBe(model.delete(`${member}`));
        else draft.setScore(`${member}`, score) && expect(model.has(`${member}`)).toBe(false);
        if (kind >= 3) model.set(`${member}`, score);
        set = draft.finish(1);
        if (at === all.length - 40) [early, earlyModel] = [set, new Map(model)];
      }
      const sorted = [...model].sort(([a, x], [b, y]) => x - y || (a < b ? -1 : 1));
      expect(set.slice(5, 50).map(({ name, score }) => [name, score])).toEqual(sorted.slice(5, 50));
      expect(set.slice().map((each) => set.rankOf(each))).toEqual([...sorted.keys()]);
      expect(set.countWhile(({ score }) => score < 9)).toBe(sorted.filter(([, x]) => x < 9).length);
      const [before, after] = early.changesUntil(set);
      expect(before.length + after.length).toBeLessThanOrEqual(80);
      for (const { name } of before) earlyModel.delete(name);
      for (const { name, score } of after) earlyModel.set(name, score);
      expect(earlyModel).toEqual(model);
    }),
  );
});

test.each([
  ['before the same item', () => 500],
  ['after the last new item', (count: number) => 500 + count],
])('inserting %s again and again moves few other items', (_name, rankOf) => {
  let steps = 0;
  const list = new Draft('list', 0, undefined, { step: (count = 1) => (steps += count) });
  const items = Array.from({ length: 1_000 }, (_, at) => `${at}`);
  for (const item of items) list.insert(list.size, item);
  for (let count = 0; count < 10_000; count += 1) {
    list.insert(rankOf(count), `new ${count}`);
    items.splice(rankOf(count), 0, `new ${count}`);
  }
  expect(valuesOf(list)).toEqual(items);
  expect(steps).toBeLessThan(50 * 10_000);
});

test.each([
  [0, 3_000],
  [1, 2_999],
  [500, 1_500],
])('removing the ranks from %i to %i at once equals removing them one by one', (start, end) => {
  const full = new Draft('zset');
  for (let at = 0; at < 3_000; at += 1) full.setScore(`${at}`, at % 7);
  const [atOnce, oneByOne] = [full.draft(), full.draft()];
  atOnce.deleteRange(start, end);
  for (const { name } of full.slice(start, end)) oneByOne.delete(name);
  const [first, second] = [atOnce, oneByOne].map((set) => {
    set.setScore('later', 3);
    return [set.slice(), set.scan(0, 5_000), set.digest, set.memoryBytes];
  });
  expect(first).toEqual(second);
  expect(full.changesUntil(atOnce).map(({ length }) => length)).toEqual([end - start, 1]);
});

test.each([3_000, 100])('loading %i names in bulk equals adding them one by one', (nameCount) => {
  const [oneByOne, inBulk] = [new Draft('zset'), new Draft('zset')];
  for (let at = 0; at < 3_000; at += 1) oneByOne.setScore(`${at % nameCount}`, (at * 37) % 11);
  inBulk.applyAll(oneByOne.edits);
  const [first, second] = [oneByOne, inBulk].map((set) => {
    return [set.slice(), set.scan(0, 5_000), set.digest, set.memoryBytes, set.edits];
  });
  expect(first).toEqual(second);
});

test('a scan returns every element that stays, exactly once, while others come and go', () => {
  const set = new Draft('set');
  for (let at = 0; at < 2_000; at += 1) set.set(`${at % 2 === 0 ? 'stays' : 'goes'} ${at}`);
  const seen: string[] = [];
  let cursor = 0;
  for (let at = 1; at === 1 || cursor !== 0; at += 2) {
    const step = set.scan(cursor, 7);
    seen.push(...step.elements.map(({ name }) => name).filter((name) => name.startsWith('stays')));
    cursor = step.cursor;
    set.delete(`goes ${at}`);
    set.set(`comes ${at}`);
  }
  expect([seen.length, new Set(seen).size]).toEqual([1_000, 1_000]);
});
