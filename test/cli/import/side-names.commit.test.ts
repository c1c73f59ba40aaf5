import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { encodeText } from '../../../src/base/lossless-text.ts';
import { recordNameOf } from '../../../src/cli/import/side-names.ts';
import { slotOf } from '../../../src/keyspace/slot.ts';

const slotOfText = (text: string): number => slotOf(encodeText(text).toString('latin1'));

test('a record is in the slot of its key, and has a name of its own that fits the limit', () => {
  const long = 'ä'.repeat(7_990);
  const odd = ['', '{tag}a', 'a{}b', 'a{b', 'a}b', '\udcff', `${long}a`, `${long}{b}`, `{${long}}`];
  const keys = [...odd, ...Array.from({ length: 5_000 }, (_, at) => `token:${at}`)];
  const pairs = keys.flatMap((key) =>
    [undefined, '', '}'].map((field) => ({ key, name: recordNameOf(key, field) })),
  );
  expect(pairs.filter(({ key, name }) => slotOfText(name) !== slotOfText(key))).toEqual([]);
  expect(pairs.filter(({ name }) => encodeText(name).length > limits.keyBytesMax)).toEqual([]);
  expect(new Set(pairs.map(({ name }) => name)).size).toBe(pairs.length);
});

test('the names of records stay the same, so that later releases find them', () => {
  expect([recordNameOf('token:1'), recordNameOf('tokens', 'a')]).toMatchInlineSnapshot(`
    [
      "token:1:import:0hy6",
      "tokens:import:hvfkN_qlp_zhXR3cuerq6jd2Z7g02b2",
    ]
  `);
});
