import { Readable, Writable } from 'node:stream';
import { expect, test } from 'vitest';
import { sortByName } from '../../../src/cli/locks/sort-by-name.ts';
import { Output } from '../../../src/cli/output.ts';

const prefixes = ['a', '\udcff', '😀', '\uffff', 'B\n'];

test.each([
  [0, false],
  [5_000, true],
  [12_345, false],
])('%i items print as a sorted array does, in small writes (JSON: %s)', async (length, isJson) => {
  const items = Array.from({ length }, (_, at) => ({ name: `${prefixes[at % 5]}${at}`, at }));
  const toRows = ({ name, at }: (typeof items)[number]) => [[name, at]];
  let text = '';
  let peakBytes = 0;
  const stream = new Writable({
    write(chunk, _encoding, done) {
      text += chunk;
      peakBytes = Math.max(peakBytes, this.writableLength);
      process.nextTick(done);
    },
  });
  const output = new Output(stream, isJson);
  const sorted = await sortByName<(typeof items)[number]>(Readable.from(items));
  await output.streamTable(sorted, ['A', 'B'], toRows);
  await new Promise((resolve) => stream.write('', resolve));
  expect(sorted.length).toBe(length);
  expect(peakBytes).toBeLessThan(100_000);
  const streamed = text;
  text = '';
  items.sort((left, right) => (left.name < right.name ? -1 : 1));
  output.printTable(items, ['A', 'B'], toRows);
  await new Promise((resolve) => stream.end(resolve));
  expect(streamed).toBe(text);
});
