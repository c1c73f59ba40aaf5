import { deserialize, serialize } from 'node:v8';
import { deflateRawSync, inflateRawSync } from 'node:zlib';

interface Named {
  readonly name: string;
}

/** Sorted items, in compressed blocks. A merge unpacks one block of each run at a time. */
type Run = readonly Buffer[];

const runLength = 5_000;
const blockLength = 50;

/** Sorts items by merging compressed runs, because a million locks take 2 GB as a plain table. */
export async function sortByName<Item extends Named>(
  items: AsyncIterable<Item>,
): Promise<Iterable<Item> & { readonly length: number }> {
  const runs: Run[] = [];
  const rest: Item[] = [];
  for await (const item of items) if (rest.push(item) === runLength) runs.push(pack(rest));
  const length = runs.length * runLength + rest.length;
  runs.push(pack(rest));
  return { length, [Symbol.iterator]: () => merge<Item>(runs) };
}

/** Moves all items into a run. */
function pack(items: Named[]): Run {
  items.sort((left, right) => (left.name < right.name ? -1 : 1));
  const blocks: Buffer[] = [];
  while (items.length > 0) {
    // Without the copy, each block would keep zlib's whole output buffer alive.
    blocks.push(Buffer.from(deflateRawSync(serialize(items.splice(0, blockLength)), { level: 1 })));
  }
  return blocks;
}

function* merge<Item extends Named>(runs: readonly Run[]): Generator<Item, void> {
  if (runs.length === 1) {
    for (const block of runs.flat()) yield* deserialize(inflateRawSync(block));
    return;
  }
  const middle = Math.floor(runs.length / 2);
  const others = merge<Item>(runs.slice(middle));
  let other = others.next();
  for (const item of merge<Item>(runs.slice(0, middle))) {
    for (; !other.done && other.value.name < item.name; other = others.next()) yield other.value;
    yield item;
  }
  for (; !other.done; other = others.next()) yield other.value;
}
