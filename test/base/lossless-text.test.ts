import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { decodeText, displayText, encodeText } from '../../src/base/lossless-text.ts';
import { seedOf } from '../seed.ts';

fc.configureGlobal({ seed: seedOf(), numRuns: 500 });

const pieces = fc.array(
  fc.oneof(fc.uint8Array({ maxLength: 4 }), fc.string({ unit: 'binary', maxLength: 2 })),
);

test('any bytes survive decoding, and are displayed without control characters', async () => {
  await fc.assert(
    fc.property(pieces, (all) => {
      const bytes = Buffer.concat(all.map((each) => Buffer.from(each)));
      const text = decodeText(bytes);
      expect(encodeText(text).equals(bytes)).toBe(true);
      expect(displayText(text)).not.toMatch(/[\p{Cc}\p{Cf}\p{Cs}]/u);
    }),
  );
});

test.each([
  ['App\\Jobs\\Send', 'App\\Jobs\\Send'],
  ['caf\xc3\xa9 \xf0\x9f\x92\x80', 'café 💀'],
  ['caf\xe9', '"caf\\xe9"'],
  ['"caf\\xe9"', '"\\"caf\\\\xe9\\""'],
  ['\xef\xbf\xbd\xed\xb2\x80', '"\ufffd\\xed\\xb2\\x80"'],
  ['a\n\x1b\xc2\x9b\xe2\x80\xae', '"a\\n\\x1b\\xc2\\x9b\\xe2\\x80\\xae"'],
  ['a ', '"a "'],
  ['', '""'],
])('%j is displayed as %s', (bytes, shown) => {
  expect(displayText(decodeText(bytes))).toBe(shown);
});
