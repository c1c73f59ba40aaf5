import { expect, test } from 'vitest';
import { Prng } from '../../harness/prng.ts';
import { seedOf } from '../../seed.ts';
import { compareWithRedis } from '../redis-comparison.ts';

const texts = [
  ...['0', '-0', '+1', '.5', '5.', '.', '-', '1e', '1e+2', '1E-2', 'e1', '0x10', '0X.8p1', '0x'],
  ...[
    '0x1p',
    '0x1e',
    '""',
    '" 1"',
    '"1 "',
    '1\x00',
    '1x',
    '1,5',
    'inf',
    '-Infinity',
    'infin',
    'nan',
  ],
  ...['1e4932', '1.18973149535723176502e4932', '1.2e4932', '1e-4950', '1e-4951', '0e99999999999'],
  ...['1e99999999999', '1e-99999999999', '0x1p16383', '0x1p16384', '0x1p-16445', '0x1p-16446'],
  ...['5e-18', '5.1e-18', '-4e-18', '0x1p-18', '0x3p-18', '9223372036854775807'],
  ...['18446744073709551617', '18446744073709551619', '18446744073709551617.0000000000000001'],
  ...[5_119, 5_120].map((length) => `1.${'0'.repeat(length - 2)}`),
];

/** Random decimal numbers, most of which a long double can't represent exactly. */
function randomTexts(count: number): readonly string[] {
  const prng = new Prng(seedOf());
  const digits = (): string =>
    Array.from({ length: prng.between(1, 22) }, () => prng.below(10)).join('');
  return Array.from({ length: count }, () => {
    const exponent = prng.oneIn(2) ? `e${prng.between(-40, 10)}` : '';
    return `${prng.pick(['', '-'])}${digits()}.${digits()}${exponent}`;
  });
}

compareWithRedis(
  'float increments',
  {
    'as an increment': texts.flatMap((text) => [
      'DEL s',
      `INCRBYFLOAT s ${text}`,
      `INCRBYFLOAT s ${text}`,
    ]),
    'as a stored value': texts.flatMap((text) => [`SET s ${text}`, 'INCRBYFLOAT s 0.1', 'GET s']),
    'types and expiries': [
      ...[
        'FLUSHALL',
        'HSET h f 1',
        'INCRBYFLOAT h x',
        'INCRBYFLOAT s',
        'INCRBYFLOAT s x',
        'TYPE s',
      ],
      ...['SET s 0.1 EXAT 9000000000', 'INCRBYFLOAT s 0.2', 'INCRBYFLOAT s -0.3', 'PERSIST s'],
    ],
  },
  (askBoth) => {
    test('random sums are rounded in the same way', async () => {
      const lines = randomTexts(2_000).flatMap((text, at) => [
        ...(at % 3 === 0 ? ['DEL s'] : []),
        `INCRBYFLOAT s ${text}`,
      ]);
      const [own, theirs] = await askBoth(lines);
      expect(own).toBe(theirs);
    });
  },
);
