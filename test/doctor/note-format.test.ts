import { expect, test } from 'vitest';
import { decodeNote, encodeNote } from '../../src/doctor/note.ts';

test('a note about a blocked change has the fields that nodes of 0.4.0 expect', () => {
  const subject = { db: 0, key: 'job', client: { host: '127.0.0.1', user: 'default', name: '' } };
  const note = { ...subject, isBlocked: true };
  expect(JSON.parse(encodeNote(note))).toEqual({ ...subject, isWithheld: true });
  expect(decodeNote(encodeNote(note))).toEqual(note);
});
