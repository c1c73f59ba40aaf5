import { expect, test } from 'vitest';
import { bytesOf } from '../../src/base/byte-string.ts';
import { xxh3 } from '../../src/base/xxh3.ts';

/** Fills a buffer like `XSUM_fillTestBuffer` in cli/xsum_sanity_check.c of xxHash. */
function sampleOf(length: number): Buffer {
  const bytes = Buffer.alloc(length);
  let state = 2654435761n;
  for (let at = 0; at < length; at += 1) {
    bytes[at] = Number(state >> 56n);
    state = BigInt.asUintN(64, state * 11400714785074694797n);
  }
  return bytes;
}

test.each([
  [0, '2d06800538d394c2'],
  [1, 'c44bdff4074eecdb'],
  [6, '27b56a84cd2d7325'],
  [12, 'a713daf0dfbb77e7'],
  [24, 'a3fe70bf9d3510eb'],
  [48, '397da259ecba1f11'],
  [80, 'bcdefbbb2c47c90a'],
  [195, 'cd94217ee362ec3a'],
  [403, 'cdeb804d65c6dea4'],
  [512, '617e49599013cb6b'],
  [2048, 'dd59e2c3a5f038e0'],
  [2240, '6e73a90539cf2948'],
  [2367, 'cb37aeb9e5d361ed'],
])('xxh3 matches the test vector of xxHash for %i bytes', (length, hash) => {
  expect(xxh3(sampleOf(length))).toBe(hash);
});

test('xxh3 returns the digests in the documentation and issues of Redis', () => {
  const text =
    'v8lf0c11xh8ymlqztfd3eeq16kfn4sspw7fqmnuuq3k3t75em5wdizgcdw7uc26nnf961u2jkfzkjytls2kwlj7626sd';
  expect(xxh3(bytesOf(text))).toBe('00006c38adf31777');
  expect(xxh3(bytesOf('Hello world'))).toBe('b6acb9d84a38ff74');
});
