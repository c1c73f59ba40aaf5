import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import { decodeNote, encodeNote } from '../../../src/policies/doctor/note.ts';
import { Clinic, RELEASE } from './clinic.ts';

test('a note about a blocked change keeps the field names that are stored in logs', () => {
  const subject = { db: 0, key: 'job', client: { host: '127.0.0.1', user: 'default', name: '' } };
  const note = { ...subject, isBlocked: true };
  expect(JSON.parse(encodeNote(note))).toEqual({ ...subject, isWithheld: true });
  expect(decodeNote(encodeNote(note))).toEqual(note);
});

test.each([true, false])('the note of 0.8.0 about a retry excuses a release: %s', (hasNote) => {
  const note = readFileSync(new URL('retry-of-0.8.0.json', import.meta.url), 'utf8');
  const clinic = new Clinic().handOver().wait(200);
  const { policies, keyspace } = clinic.cluster.node(1).partition(1);
  if (hasNote) policies.doctor.commit(note, false, keyspace.committed);
  clinic.billing.eval(RELEASE, 'k a');
  expect(clinic.summary()).toHaveLength(hasNote ? 0 : 1);
});

describe('a late DEL, for which the note and the group of 0.4.0 are recorded', () => {
  const old = JSON.parse(readFileSync(new URL('finding-of-0.4.0.json', import.meta.url), 'utf8'));

  test('the note of 0.4.0 becomes the same group, with its fields in the same order', () => {
    const clinic = new Clinic();
    const {
      policies: { doctor },
      keyspace,
    } = clinic.cluster.node(1).partition(1);
    doctor.commit(JSON.stringify(old.note), false, keyspace.committed);
    const expected = Object.entries(old.group);
    expect(Object.entries(clinic.groups()[0] ?? {}).slice(0, expected.length)).toEqual(expected);
  });

  test.each(['message', 'key', 'atMs'])('a note whose finding lacks %s is ignored', (name) => {
    const finding = { ...old.note.finding, [name]: undefined };
    expect(decodeNote(JSON.stringify({ ...old.note, finding }))).toBeUndefined();
  });
});
