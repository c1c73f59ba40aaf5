import { expect, test } from 'vitest';
import {
  decodeGrant,
  encodeGrant,
  type Grant,
  grantAfterUse,
  grantedAtMs,
  isRateLimit,
  packedGrantOf,
  requestIdOf,
} from '../../src/keyspace/grant.ts';

function grantOf(requestId: string, user: string, name = 'a job'): Grant {
  const holder = { peerAddress: '[::1]:5000', name, account: { name: user } };
  return { kind: 'client', requestId, sinceMs: 7, holder };
}

/** Releases have stored these strings. */
const stored: readonly (readonly [string, Grant])[] = [
  ['r1 7 [::1]:5000 a job', grantOf('r1', 'default')],
  ['r1 7 ann@[::1]:5000 a job', grantOf('r1', 'ann')],
  ['r1 7 ann@example@[::1]:5000 a job', grantOf('r1', 'ann@example')],
  [' 7 [::1]:5000 ', grantOf('', 'default', '')],
  [' 7 [::1]:5000 rate-limit', grantOf('', 'default', 'rate-limit')],
  ['r1', { kind: 'anonymous', requestId: 'r1' }],
  ['', { kind: 'anonymous', requestId: '' }],
  ['rate-limit', { kind: 'rate-limit' }],
];

test.each(stored)('"%s" is decoded, and encoded to the same bytes', (text, grant) => {
  expect(decodeGrant(packedGrantOf(text))).toEqual(grant);
  expect(encodeGrant(grant)).toBe(text);
});

test.each(stored)('the shortcuts agree with the codec on "%s"', (text, grant) => {
  const lease = { grant: packedGrantOf(text) };
  expect(isRateLimit(lease)).toBe(grant.kind === 'rate-limit');
  expect(grantedAtMs(lease)).toBe(grant.kind === 'client' ? grant.sinceMs : 0);
  expect(requestIdOf(lease)).toBe(grant.kind === 'rate-limit' ? '' : grant.requestId);
});

test.each([
  ['1', '2', '1'],
  ['w1', '2', 'n'],
  ['s1', '', 'n'],
  ['s1', 's1', 's1'],
  ['s10', 's1', 's1'],
  ['1', 's2', 's2'],
])('a lease of the request "%s" that "%s" uses has the id "%s"', (first, next, kept) => {
  const grant = encodeGrant(grantOf(first, 'ann'));
  expect(decodeGrant(grantAfterUse({ grant }, next))).toEqual(grantOf(kept, 'ann'));
});
