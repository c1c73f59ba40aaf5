import { expect, test } from 'vitest';
import { isCandidate } from '../../src/base/candidate.ts';
import { findValue, generateCandidateOwner, generateOwner } from '../../src/client/owners.ts';

test.each([undefined, '', 'http://10.0.0.7'])('a candidate with the value %j is known', (value) => {
  const owner = generateCandidateOwner('web-1', value);
  expect([isCandidate(owner), findValue(owner)]).toEqual([true, value]);
});

test.each(['web-1', 'hiring:candidate', 'a:value(b)'])('a client %s is no candidate', (name) => {
  expect(isCandidate(generateOwner(name))).toBe(false);
});
