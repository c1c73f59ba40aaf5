import { expect, test } from 'vitest';
import { seedOf } from '../seed.ts';
import { getFault } from './faults.ts';
import { runChaos } from './run.ts';
import { concludeFrom, describeVerdict } from './verdict.ts';

/* Runs a few rounds of `npm run chaos`, and a negative control, which must report violations. */

const cluster = { nodes: 3, partitions: 4, lanes: 6, loopback: false, seed: seedOf() };
const minutes = Number.POSITIVE_INFINITY;
const timeout = 180_000;

const tell = (line: string): void => void process.stderr.write(`${line}\n`);

test('three nodes uphold all guarantees while nodes crash and pause', { timeout }, async () => {
  const faults = ['kill', 'pause', 'kill-all'].map(getFault);
  const verdict = await runChaos({ ...cluster, minutes, faults, rounds: faults.length }, tell);
  tell(describeVerdict(verdict));
  expect(verdict.violations).toEqual([]);
  expect(concludeFrom(verdict)).toBe('passed');
});

test('negative control: independent servers cause violations', { timeout }, async () => {
  const faults = [getFault('kill')];
  const verdict = await runChaos({ ...cluster, minutes, faults, rounds: 1, areAlone: true }, tell);
  expect(concludeFrom(verdict)).toBe('failed');
  expect(verdict.violations.join('\n')).toMatch(/partition 1: \d and \d led term 1/);
});
