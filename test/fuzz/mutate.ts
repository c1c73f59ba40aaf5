import type { ByteString } from '../../src/base/byte-string.ts';
import type { Prng } from '../harness/prng.ts';

const numbers = ['0', '-1', '255', '65536', '2147483648', '9007199254740993', '1e308', '0x7f'];

const bytes = [
  '\0',
  '\r',
  '\n',
  '\r\n',
  '"',
  "'",
  '\\',
  '#',
  ' ',
  '\x80',
  '\xff',
  '\xff\xff\xff\x7f',
];

/** Returns a sample with a few random changes, which may take pieces of the other samples. */
export function mutate(samples: readonly ByteString[], prng: Prng): ByteString {
  let text = prng.pick(samples);
  for (let count = prng.pick([1, 1, 2, 3, 8]); count > 0; count -= 1) {
    const start = prng.below(text.length + 1);
    const end = start + prng.pick([0, 1, 1, 1, 2, 4, 30]);
    text = text.slice(0, start) + pieceFor(text.slice(start, end), samples, prng) + text.slice(end);
  }
  return prng.oneIn(20) ? text.slice(0, prng.below(text.length + 1)) : text;
}

function pieceFor(old: ByteString, samples: readonly ByteString[], prng: Prng): ByteString {
  const other = prng.pick(samples);
  const start = prng.below(other.length + 1);
  const flipped = String.fromCharCode((old.charCodeAt(0) || 0) ^ (1 << prng.below(8)));
  return prng.pick([
    '',
    flipped + old.slice(1),
    String.fromCharCode(prng.below(256)),
    old.repeat(prng.pick([2, 3, 300])),
    prng.pick(numbers),
    prng.pick(bytes),
    other.slice(start, start + prng.below(40)),
  ]);
}
