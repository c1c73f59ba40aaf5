import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import {
  compareScores,
  type Element,
  elementOf,
} from '../../../src/keyspace/collections/element.ts';
import { RankedTree } from '../../../src/keyspace/collections/ranked-tree.ts';
import { seedOf } from '../../seed.ts';

type Version = readonly [RankedTree, readonly Element[]];

const idsOf = (elements: readonly Element[]): string => elements.map(({ id }) => id).join();

function without(elements: readonly Element[], others: readonly Element[]): Element[] {
  const excluded = new Set(others);
  return elements.filter((element) => !excluded.has(element));
}

/** Returns some of the versions of a tree that grows from `size` elements, and then empties. */
function versionsOf(size: number, places: readonly number[]): Version[] {
  const model = Array.from({ length: size }, (_, id) => elementOf('', '', 2 * id, id));
  let tree = RankedTree.ofSorted(model);
  const versions: Version[] = [[tree, [...model]]];
  for (let step = 0; step < places.length || model.length > 0; step += 1) {
    const place = places[step % places.length] ?? 0;
    if (step < places.length) {
      const element = elementOf('', '', place, size + step);
      const rank = tree.countWhile(({ score }) => score < place);
      expect(tree.find(element, compareScores)).toBe(model.find(({ score }) => score === place));
      model.splice(rank, model[rank]?.score === place ? 1 : 0, element);
      tree = tree.with(element, compareScores);
    } else {
      for (const element of model.splice(place % model.length, 1)) {
        tree = tree.without(element, compareScores);
      }
    }
    if (step % 97 === 0 || model.length < 20) versions.push([tree, [...model]]);
  }
  return versions;
}

test.each([0, 16, 17, 257, 4_100])(
  'all versions of a tree of %i match sorted arrays',
  async (size) => {
    const places = fc.array(fc.nat(9_000), { minLength: 600, maxLength: 600 });
    const property = fc.property(places, (all) => {
      const versions = versionsOf(size, all);
      for (const [at, [tree, model]] of versions.entries()) {
        expect(idsOf(tree.slice(-1, tree.size + 1))).toBe(idsOf(model));
        expect(model.every((element, rank) => tree.at(rank) === element)).toBe(true);
        for (const [other, otherModel] of [
          versions[at + 1],
          versions[(7 * at) % versions.length],
        ].filter((each) => each !== undefined)) {
          const expected = [without(model, otherModel), without(otherModel, model)];
          expect(tree.differences(other, compareScores).map(idsOf)).toEqual(expected.map(idsOf));
        }
      }
    });
    await fc.assert(property, { seed: seedOf(), numRuns: 2 });
  },
);

test('the differences after one change take few comparisons in a large tree', () => {
  const elements = Array.from({ length: 50_000 }, (_, id) => elementOf('', '', id, id));
  const tree = RankedTree.ofSorted(elements);
  const added = elementOf('', '', 777.5, 50_000);
  let count = 0;
  const differences = tree.differences(tree.with(added, compareScores), (one, other) => {
    count += 1;
    return compareScores(one, other);
  });
  expect(differences).toEqual([[], [added]]);
  expect(count).toBeLessThan(100);
});
