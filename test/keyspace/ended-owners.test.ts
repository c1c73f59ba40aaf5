import { expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { EndedOwners } from '../../src/keyspace/ended-owners.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { decodeNote } from '../../src/policies/doctor/note.ts';
import { Prng } from '../harness/prng.ts';
import { seedOf } from '../seed.ts';

const lockOf = (number: number) => ({ db: number % 2, key: `k${number % 7}`, owner: `o${number}` });

/** Runs a release on a leader. Returns its reply and its notes. */
function end(owners: EndedOwners, number: number, wasHeld: boolean, nowMs = 0) {
  const keyspace = new Keyspace(new CommittedState(2), { leaseGuardPercent: 0 });
  keyspace.setTime({ nowMs, horizonMs: nowMs });
  const reply = owners.end(keyspace, lockOf(number), wasHeld);
  owners.noteRun(keyspace, 0);
  return { reply, notes: keyspace.effects.flatMap((it) => ('message' in it ? it.message : [])) };
}

test('a leader and a follower agree with a list, through drops, expiries and a full table', () => {
  const prng = new Prng(seedOf());
  const capacity = 1_024;
  const partitionCount = limits.endedOwnerCountMax / capacity;
  const [leader, follower] = [new EndedOwners(partitionCount), new EndedOwners(partitionCount)];
  let list: { number: number; wasHeld: boolean; atMs: number }[] = [];
  let pending: string[] = [];
  let nowMs = 0;
  for (let step = 0; step < 6_000; step += 1) {
    const number = prng.below(4_000);
    const known = list.find((each) => each.number === number);
    expect(leader.has(lockOf(number))).toBe(known !== undefined);
    const wasHeld = prng.oneIn(2);
    const { reply, notes } = end(leader, number, wasHeld, nowMs);
    expect([reply, notes.length]).toEqual([known?.wasHeld ?? wasHeld, known ? 0 : 1]);
    if (known === undefined) list = [...list, { number, wasHeld, atMs: nowMs }].slice(-capacity);
    pending.push(...notes);
    if (!prng.oneIn(5)) continue;
    if (prng.oneIn(10)) {
      leader.dropUncommitted();
      list.length -= pending.length;
    } else {
      for (const note of pending) leader.commit(note, nowMs, true);
      for (const note of pending) follower.commit(note, nowMs, false);
      if (notes.length > 0) expect(end(follower, number, !wasHeld).reply).toBe(wasHeld);
    }
    pending = [];
    nowMs += prng.oneIn(300) ? 100_000 : 0;
    for (const owners of [leader, follower]) owners.expire(nowMs);
    list = list.filter(({ atMs }) => nowMs - atMs <= limits.endedOwnerMs);
    expect(leader.size).toBe(list.length);
    expect(leader.bytes).toBeLessThanOrEqual(20 * capacity);
  }
  leader.dropUncommitted();
  for (let tick = 0; tick < 10; tick += 1) leader.expire(nowMs + 200_000);
  expect([leader.size, leader.bytes]).toEqual([0, 20 * 256]);
});

test('the doctor of 0.11.0 ignores the note of an ended owner', () => {
  const [note = ''] = end(new EndedOwners(), 1, true).notes;
  expect([typeof JSON.parse(note), decodeNote(note)]).toEqual(['string', undefined]);
});
