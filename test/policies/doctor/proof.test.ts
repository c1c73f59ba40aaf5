import { describe, expect, test } from 'vitest';
import { Clinic, type Patient, RANDOM_A, RANDOM_B, RELEASE } from './clinic.ts';

/* Requests that a correct program could have sent, and the further evidence that proves a fault. */

const PICKLED = '\x80\x05\x88.';

describe('a value that another client stores too is no proof', () => {
  test.each(['DEL k', 'DELEX k IFEQ true'])('for %s', (line) => {
    const clinic = new Clinic().handOver('k', ['true', 'true']);
    clinic.billing.say(line);
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });

  test('once the later lease has ended', () => {
    const clinic = new Clinic().handOver('k', ['true', 'true']);
    for (const client of [clinic.mailer, clinic.billing]) client.say('DELEX k IFEQ true');
    expect(clinic.summary()).toEqual(['late-holder billing 1']);
  });
});

test.each(['me', RANDOM_A])('a new leader knows that the owner %s has tried again', (owner) => {
  const clinic = new Clinic({ nodeCount: 3 }).handOver('k', [owner, RANDOM_B]).wait(200);
  expect(clinic.billing.say(`SET k ${owner} NX PX 1000`)).toBeNull();
  clinic.cluster.lead(2);
  clinic.billing.eval(RELEASE, `k ${owner}`);
  expect(clinic.summary()).toEqual([]);
});

describe('a number is no owner', () => {
  test('so the reset of a throttle is only possibly late', () => {
    const clinic = new Clinic().handOver('k', ['1', '1']);
    clinic.billing.say('DEL k');
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });

  test.each(['1', PICKLED])('so a chain of victims of %j is only possible', (value) => {
    const clinic = new Clinic().handOver('k', [value, value]);
    const { billing, mailer, cron } = clinic;
    for (const [late, next] of [
      [billing, cron],
      [mailer, billing],
      [cron, mailer],
    ] as const) {
      late.say('DEL k');
      next.say(`SET k ${value} NX PX 9000`);
    }
    billing.say('DEL k');
    mailer.say('DEL k');
    expect(clinic.summary().join()).toMatch(/^[^!]*lock-taken-away billing[^!]*$/);
  });

  test("and Laravel's timer belongs to its counter, however often it is reset", () => {
    const clinic = new Clinic();
    const { billing, mailer } = clinic;
    for (const client of [billing, mailer]) {
      clinic.wait(1_500);
      for (const line of ['SET k:timer 1700000000 NX PX 1000', 'SET k 0 NX PX 1000', 'INCR k']) {
        client.say(line);
      }
    }
    for (const client of [billing, mailer]) client.say('DEL k k:timer');
    expect(clinic.summary()).toEqual([]);
  });
});

test.each([
  [RANDOM_A, 'lock-taken-away billing 1 !'],
  ['sent', 'lock-taken-away billing 1'],
])('after three expiries in a row, the DEL of the owner %s is %s', (owner, expected) => {
  const clinic = new Clinic();
  for (let round = 0; round < 2; round += 1) {
    clinic.billing.say(`SET k ${owner}${round} NX PX 1000`);
    clinic.wait(1_500);
  }
  clinic.handOver('k', [owner, RANDOM_B]).billing.say('DEL k');
  expect(clinic.summary()).toEqual([expected]);
});

test('a flush is possibly a fault once the holder of a serialized value deletes it', () => {
  const clinic = new Clinic();
  clinic.mailer.say(`SET k ${PICKLED} NX PX 9000`);
  clinic.cron.say('FLUSHDB');
  expect(clinic.summary()).toEqual([]);
  clinic.mailer.say('DEL k');
  expect(clinic.summary()).toEqual(['lock-taken-away cron 1']);
});

describe('between unnamed connections of one host', () => {
  function deleteLate(clinic: Clinic, key: string): Patient {
    const [late, holder] = [clinic.open(), clinic.open()];
    late.say(`SET ${key} ${RANDOM_A} NX PX 1000`);
    clinic.wait(1_500);
    holder.say(`SET ${key} ${RANDOM_B} NX PX 9000`);
    late.say(`DEL ${key}`);
    return holder;
  }

  test('the connection is no proof, however often it is late', () => {
    const clinic = new Clinic();
    for (const key of ['job:1', 'job:2', 'job:3']) deleteLate(clinic, key).say(`DEL ${key}`);
    expect(clinic.summary()).toEqual(['lock-taken-away 3']);
  });

  test("a blocked release stays possible after the holder's own release", () => {
    const clinic = new Clinic({ guard: 'k', nodeCount: 3 });
    const holder = deleteLate(clinic, 'k');
    const finding = { kind: 'late-holder', count: 1, guarded: 1 };
    expect(clinic.groups()).toMatchObject([{ ...finding, serious: 0 }]);
    clinic.cluster.lead(2);
    expect(holder.say('DEL k')).toBe(1);
    expect(clinic.groups()).toMatchObject([{ ...finding, serious: 0, overlaps: 0 }]);
  });

  test("a pool's surplus release is possibly late, also soon after a failover", () => {
    const clinic = new Clinic({ nodeCount: 3 });
    clinic.wait(100).cluster.lead(2);
    const [one, two] = [clinic.open(), clinic.open()];
    for (let round = 0; round < 4; round += 1) {
      clinic.wait(1_500);
      one.say(`SET k ${RANDOM_A}${round} NX PX 1000`);
      if (round !== 2) two.say('DEL k');
    }
    expect(clinic.summary()).toEqual([]);
    two.say('DEL k');
    expect(clinic.summary()).toEqual(['late-holder 1']);
  });
});

test.each(['before', 'after'])('a DEL of a lease from %s a failover is possibly late', (time) => {
  const clinic = new Clinic({ nodeCount: 3 }).wait(100);
  if (time === 'after') clinic.cluster.lead(2);
  clinic.wait(5_000).handOver().mailer.say('DEL k');
  if (time === 'before') clinic.cluster.lead(2);
  clinic.billing.say('DEL k');
  expect(clinic.summary()).toEqual(['late-holder billing 1']);
});

describe('an overwritten random owner', () => {
  test('is possibly a lock without NX, if its key is guarded', () => {
    const clinic = new Clinic({ guard: 'k' });
    for (const key of ['k', 'other']) {
      clinic.mailer.say(`SET ${key} ${RANDOM_B} PX 9000`);
      expect(clinic.billing.say(`SET ${key} ${RANDOM_A} PX 9000`)).toBe('OK');
    }
    expect(clinic.groups()).toMatchObject([{ kind: 'lock-taken-away', key: 'k', serious: 0 }]);
  });

  test.each(['NX PX', 'PX'])("of SET %s stays possible after its holder's GET", (options) => {
    const clinic = new Clinic(options === 'PX' ? { guard: 'k' } : {});
    const acquire = `SET k ${RANDOM_B} ${options} 9000`;
    for (const line of [acquire, 'GET k', 'DEL k', acquire]) clinic.mailer.say(line);
    clinic.billing.say(`SET k ${RANDOM_A} PX 9000`);
    clinic.mailer.say('GET k');
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });
});
