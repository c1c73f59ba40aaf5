import { expect, test } from 'vitest';
import { patternIdOf } from '../../../src/policies/doctor/habits.ts';
import { RANDOM_A, RANDOM_B } from './clinic.ts';

test.each([
  ['job1', 'job22'],
  ['report-2024', 'report-2025-03'],
  [`job-${RANDOM_A}`, `job-${RANDOM_B}`],
  ['order:xK3jq9Zt:lock', 'order:Pw8aa1Lm:lock'],
  ['login:ann.lee@example.com', 'login:bob@example.org'],
  ['login:17', 'login:18:timer'],
])('%s and %s share their habits', (one, other) => {
  expect(patternIdOf(one)).toBe(patternIdOf(other));
});

test.each([
  ['job1', 'report-2024'],
  ['job1', 'report1'],
  [`app:job.${RANDOM_A}`, `app:report.${RANDOM_A}`],
  ['order:17', 'order:17:lock'],
])('%s and %s have their own habits', (one, other) => {
  expect(patternIdOf(one)).not.toBe(patternIdOf(other));
});
