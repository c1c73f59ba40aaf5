import { describe, expect, test } from 'vitest';
import { findHarm, type Phase, type Trial } from './isolation.ts';

describe('findHarm', () => {
  const calm: Phase = {
    leasesLost: 0,
    extensions: { count: 100, failed: 0, medianMs: 1, longestMs: 10 },
    locks: { count: 100, failed: 0, medianMs: 40, longestMs: 200 },
    elections: 0,
  };
  const trial: Trial = {
    attack: 'scripts',
    clientsPerNode: 150,
    control: calm,
    attacked: calm,
    crashes: [],
  };
  const harmOf = (attacked: Partial<Phase>): readonly string[] =>
    findHarm({ ...trial, attacked: { ...calm, ...attacked } });

  test('reports more elections than in the control run', () => {
    expect(harmOf({})).toEqual([]);
    expect(harmOf({ elections: 2 })).toEqual(['scripts: 2 elections']);
  });

  test('reports failed requests, unless about as many failed in the control run', () => {
    const failing = { ...calm.locks, failed: 90 };
    expect(harmOf({ locks: failing })).toEqual(['scripts: 90 of 100 locks failed']);
    const control = { ...calm, locks: { ...calm.locks, failed: 85 } };
    expect(findHarm({ ...trial, control, attacked: { ...calm, locks: failing } })).toEqual([]);
  });

  test('reports waits that are much longer than in the control run', () => {
    const waiting = (medianMs: number): readonly string[] =>
      harmOf({ locks: { ...calm.locks, medianMs } });
    expect(waiting(700)).toEqual([]);
    expect(waiting(900)).toEqual(['scripts: locks took 900 ms in the median']);
  });

  test('lets only new clients wait until the hostile connections are accepted', () => {
    const waiting = (kind: 'locks' | 'extensions', longestMs: number): readonly string[] =>
      harmOf({ [kind]: { ...calm[kind], longestMs } });
    expect(waiting('locks', 6_000)).toEqual([]);
    expect(waiting('locks', 6_001)).toEqual(['scripts: locks took up to 6001 ms']);
    expect(waiting('extensions', 3_001)).toEqual(['scripts: extensions took up to 3001 ms']);
  });
});
