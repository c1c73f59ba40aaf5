import assert from 'node:assert';
import { readFileSync } from 'node:fs';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { decodeNote, encodeNote } from '../../../src/policies/doctor/note.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import { bulk } from '../../../src/resp/reply.ts';
import { shownReply } from '../../harness/small-client.ts';
import { Clinic, RELEASE } from './clinic.ts';

const kdoctor = allCommands.find(({ name }) => name === 'kdoctor');

test('a note about a blocked change has the fields that nodes of 0.4.0 expect', () => {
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

describe('a late DEL, for which the note, the part and the group of 0.4.0 are recorded', () => {
  const old = JSON.parse(readFileSync(new URL('finding-of-0.4.0.json', import.meta.url), 'utf8'));

  assert(kdoctor?.runs === 'every');
  const command = kdoctor;

  /** Returns what this release sends to its peers after the same requests. */
  function play(): { readonly note: unknown; readonly part: unknown } {
    const clinic = new Clinic().handOver();
    const commit = vi.spyOn(clinic.cluster.node(1).partition(1).policies.doctor, 'commit');
    const merge = vi.spyOn(command, 'merge');
    onTestFinished(() => merge.mockRestore());
    clinic.billing.say('DEL k');
    clinic.groups();
    const [part] = merge.mock.calls[0]?.[0] ?? [];
    return {
      note: JSON.parse(commit.mock.calls[0]?.[0] ?? ''),
      part: part?.kind === 'bulk' && JSON.parse(part.value),
    };
  }

  /** Replaces each value by its type. */
  function typesOf(value: unknown): object {
    const text = JSON.stringify(value, (_, each) => (each instanceof Object ? each : typeof each));
    return JSON.parse(text);
  }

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

  test('the part of a leader of 0.4.0 is merged with one of this release', () => {
    const parts = [play().part, old.part].map((part) => bulk(JSON.stringify(part)));
    const times = { 'last-ms': expect.any(Number) };
    expect(shownReply(command.merge(parts))).toMatchObject({
      findings: [{ ...old.group, ...times, count: 2, overlaps: 2 }],
    });
  });

  test('the note and the part of this release have all the fields that 0.4.0 reads', () => {
    expect(typesOf(play())).toMatchObject(typesOf({ note: old.note, part: old.part }));
  });

  test.each(['message', 'key', 'atMs'])('a note whose finding lacks %s is ignored', (name) => {
    const finding = { ...old.note.finding, [name]: undefined };
    expect(decodeNote(JSON.stringify({ ...old.note, finding }))).toBeUndefined();
  });
});
