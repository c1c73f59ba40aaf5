import { describe, expect, test } from 'vitest';
import { knownScripts } from '../../src/script/known-scripts.ts';
import { shownReply } from '../harness/small-client.ts';
import { outcomeOf } from './known-script-run.ts';

/* `known-scripts.nightly.test.ts` compares the native copies with the libraries' own sources. */

const committed = [
  { db: 0, key: 'own', value: 'me', ttl: 1_000 },
  { db: 0, key: 'taken', value: 'rival', ttl: 1_000 },
  { db: 0, key: 'hash', value: 'me', ttl: 1_000, isHash: true },
];
const state = { committed, executed: [], leaseGuardPercent: 0, lagMs: 0, db: 0 };

/** The leases as `db/key owner token expiry`. Scripts run at the log time 1050. */
const before = ['0/own me 1 2000', '0/taken rival 2 2000'];
const extended = ['0/own me 1 6050', '0/taken rival 2 2000'];
const released = ['0/taken rival 2 2000'];

type Row = readonly [keys: string, argv: string, reply: unknown, leases: readonly string[]];

const rowsByScript: Readonly<Record<string, readonly Row[]>> = {
  'one-line release script': [
    ['own', 'me', 1, released],
    ['taken', 'me', 0, before],
    ['hash', 'me', 'interpreted', before],
    ['own', '', 'interpreted', before],
  ],
  'one-line extend script': [
    ['own', 'me 5000', 1, extended],
    ['taken', 'me 5000', 0, before],
    ['vacant', 'me 5000', 0, before],
    ['own taken', 'me 5000', 'interpreted', before],
    ...['', '0', '-1', '1.5', '9'.repeat(16)].map(
      (ms): Row => ['own', `me ${ms}`, 'interpreted', before],
    ),
  ],
  'node-redis-warlock 1.0.2: parityRelock': [
    ['own 5000 me', '', 'OK', extended],
    ['taken 5000 me', '', 0, before],
    ['hash 5000 me', '', 'interpreted', before],
    ['own 5000', '', 'interpreted', before],
    ['own 5000 me', 'more', 'interpreted', before],
  ],
  'redlock 5.0.0-beta.2: acquire': [
    ['x y', 'me 5000', 2, [...before, '0/x me 4 6050', '0/y me 5 6050']],
    ['x taken', 'me 5000', 0, before],
    ['x', 'me', 'interpreted', before],
    ['', 'me 5000', 'interpreted', before],
  ],
  'redlock 5.0.0-beta.2: extend': [
    ['own', 'me 5000', 1, extended],
    ['own taken', 'me 5000', 0, before],
    ['own hash', 'me 5000', 'interpreted', before],
  ],
  'redlock 5.0.0-beta.2: release': [
    ['taken own vacant', 'me', 1, released],
    ['own hash', 'me', 'interpreted', before],
    ['own', '', 'interpreted', before],
  ],
  '@sesamecare-oss/redlock 1.4.0: acquire': [
    ['taken', '1 me 5000', 1, [...before, '1/taken me 4 6050']],
    ['taken', '999 me 5000', 'interpreted', before],
  ],
};

const wordsOf = (text: string) => text.split(' ').filter(Boolean);

describe.each(Object.entries(rowsByScript))('the native copy of %s', (name, rows) => {
  const findKnown = () => knownScripts.find((script) => script.name === name);

  test.for(rows)('with the keys "%s" and the arguments "%s" returns %s', (row) => {
    const [keys, argv, ...expected] = row;
    const call = { keys: wordsOf(keys), argv: wordsOf(argv) };
    const { reply, leases } = outcomeOf("return 'interpreted'", state, call, { findKnown });
    const shown = leases
      .filter(({ type }) => type === 'string')
      .map((it) => `${it.db}/${it.key} ${it.value} ${it.token} ${it.expiresAtMs}`);
    expect([shownReply(reply), shown]).toEqual(expected);
  });
});
