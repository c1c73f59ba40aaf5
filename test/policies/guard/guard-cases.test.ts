import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import {
  admitSuspect,
  NEVER_BLOCKED,
  readHabits,
  readKeyRecord,
  UNBOUND,
} from '../../../src/policies/guard/guard-record.ts';
import { Clinic, type Patient, RANDOM_A, RANDOM_B } from '../doctor/clinic.ts';

/* The rarer cases of `guard.ts` and `guard-learner.ts`, one test for each. */

const LOCKED = expect.stringMatching(/^LOCKED /);

function start() {
  const clinic = new Clinic({ guard: 'k*' });
  const { keyspace } = clinic.cluster.node(1).partition(1);
  const { billing, mailer, cron } = clinic;
  return {
    clinic,
    keyspace,
    billing,
    mailer,
    cron,
    recordOf: (key = 'k') => readKeyRecord(keyspace, { db: 0, key }),
    habitsOf: (key = 'k') => readHabits(keyspace, { db: 0, key }),
    lose(holder: Patient, key = 'k', owner = 'a'): void {
      expect(holder.say(`SET ${key} ${owner} NX PX 100`)).toBe('OK');
      clinic.wait(300);
    },
    /** Makes handovers between clients regular for the keys `k:*`. */
    handOverJobs(): void {
      for (const key of ['k:8', 'k:9']) {
        mailer.say(`SET ${key} job NX PX 9000`);
        cron.say(`DEL ${key}`);
      }
    },
  };
}

describe('a suspect', () => {
  test.each([
    ['MSETEX 2 k a other 1 KEEPTTL', 'a', 1],
    [`DELIFEQ k ${RANDOM_B}`, RANDOM_B, 1],
    ['SET k a XX PX 50', 'a', LOCKED],
  ])('that sends %s for the owner %s', (line, owner, reply) => {
    const { clinic, billing } = start();
    clinic.handOver('k', ['a', owner]);
    expect(billing.say(line)).toEqual(reply);
  });

  test.each<[string, (client: Patient) => unknown]>([
    ['remove its field', (client) => client.say('HDEL k field')],
    ['shorten the shared expiry', (client) => client.say('PEXPIRE k 50')],
    ['delete the key in a script', (client) => client.eval("return redis.call('del','k')", 'k')],
  ])('of a hash may %s', (_, send) => {
    const { billing, mailer, lose, recordOf } = start();
    lose(billing);
    const acquire = `if redis.call('exists', 'k') == 0 then
      redis.call('hset', 'k', 'field', 1) redis.call('pexpire', 'k', 9000) end`;
    mailer.eval(acquire, 'k');
    expect(recordOf().suspects).toHaveLength(1);
    expect(send(billing)).toBe(1);
  });

  test('that has lost two leases is blocked for two, however often it retries', () => {
    const { billing, mailer, lose } = start();
    lose(billing);
    lose(billing);
    const replies = [1, 2, 3].map(() => {
      mailer.say('SET k b NX PX 9000');
      const own = [billing.say('DEL k'), billing.say('DEL k')];
      mailer.say('DEL k');
      return own.join();
    });
    expect(replies).toEqual(['0,0', '0,0', '1,0']);
  });

  test('is not blocked once handovers have become regular, and its release counts', () => {
    const { billing, mailer, lose, handOverJobs, habitsOf } = start();
    lose(billing, 'k:1');
    handOverJobs();
    mailer.say('SET k:1 b NX PX 9000');
    expect([billing.say('DEL k:1'), habitsOf('k:1').clients]).toEqual([1, 24]);
  });

  test('causes no block for another client', () => {
    const { clinic, cron } = start();
    clinic.handOver();
    expect(cron.say('DEL k')).toBe(1);
  });

  test('stays one after it has released a lease of its own', () => {
    const { clinic, lose, recordOf } = start();
    const unnamed = clinic.open();
    lose(unnamed);
    for (const line of ['SET k b NX PX 9000', 'DEL k']) unnamed.say(line);
    expect(recordOf().suspects).toMatchObject([{ protects: UNBOUND }]);
  });

  test('is cleared only by its own release of the free key', () => {
    const { billing, cron, lose, recordOf } = start();
    lose(billing);
    cron.say('DEL k');
    expect(recordOf().suspects).toHaveLength(1);
  });

  test.each([
    ['1', '1'],
    [RANDOM_A, ''],
    ['x'.repeat(limits.uniqueOwnerBytesMax + 1), ''],
  ])('is stored with its owner only if that is short and may be shared: %#', (owner, stored) => {
    const { billing, lose, recordOf } = start();
    lose(billing, 'k', owner);
    expect(recordOf().suspects).toMatchObject([{ owner: stored }]);
  });
});

describe('no suspect is stored', () => {
  test.each([
    ['for a key that is not guarded', 'SET other a NX PX 100'],
    ['for a cached value', 'SET k a PX 100'],
    ['for a very long key', `SET ${'k'.repeat(limits.uniqueKeyBytesMax + 1)} a NX PX 100`],
  ])('%s', (_, line) => {
    const { clinic, billing, recordOf } = start();
    billing.say(line);
    clinic.wait(300);
    expect(recordOf(line.split(' ')[1]).suspects).toEqual([]);
  });

  test('if memory is full', () => {
    const { clinic, keyspace, billing, recordOf } = start();
    billing.say('SET k a NX PX 100');
    Object.defineProperty(keyspace, 'isFull', { value: true });
    clinic.wait(300);
    expect([billing.say('EXISTS k'), recordOf().suspects]).toEqual([0, []]);
  });

  test('if similar keys have used up their budget', () => {
    const { keyspace, billing, lose, recordOf } = start();
    billing.say('SET other 1');
    expect(admitSuspect(keyspace, { db: 0, key: 'k' }, 0.5)).toBe(true);
    lose(billing);
    expect([billing.say('EXISTS k'), recordOf().suspects]).toEqual([0, []]);
  });

  test('where handovers are regular', () => {
    const { billing, lose, handOverJobs, recordOf } = start();
    handOverJobs();
    lose(billing, 'k:1');
    expect(recordOf('k:1').suspects).toEqual([]);
  });

  test("after the holder's own release, or one through a pool that is known", () => {
    const { clinic, billing, recordOf } = start();
    const senders = [billing, ...[1, 2, 3].map(() => clinic.open('billing', '10.0.0.7'))];
    const counts = senders.map((sender, id) => {
      billing.say(`SET k:${id} a NX PX 9000`);
      sender.say(`DEL k:${id}`);
      return recordOf(`k:${id}`).suspects.length;
    });
    expect(counts).toEqual([0, 1, 1, 0]);
  });
});

describe('an overwrite', () => {
  test('works if it compares the owner or its digest', () => {
    const { billing, mailer } = start();
    for (const key of ['k1', 'k2']) mailer.say(`SET ${key} b NX PX 9000`);
    const lines = ['SET k1 c IFEQ b', `SET k2 c IFDEQ ${billing.say('DIGEST k2')}`];
    expect(lines.map((line) => billing.say(line))).toEqual(['OK', 'OK']);
  });

  test('works for a key that is not guarded', () => {
    const { billing, mailer } = start();
    mailer.say('SET other b NX PX 9000');
    expect(billing.say('SET other c')).toBe('OK');
  });

  test('by RENAME is refused', () => {
    const { billing, mailer } = start();
    mailer.say('SET k b NX PX 9000');
    billing.say('SET other c');
    expect([billing.say('RENAME other k'), billing.say('GET k')]).toEqual([LOCKED, 'b']);
  });

  test('by the holder leaves no mark unless it shortens the lease', () => {
    const { mailer, recordOf } = start();
    mailer.say('SET k b NX PX 9000');
    mailer.say('SET k c XX PX 20000');
    expect(recordOf().mark).toBeUndefined();
  });

  test("by the holder keeps the mark of a blocked release, so the holder isn't blocked", () => {
    const { clinic, billing, mailer, recordOf } = start();
    clinic.handOver();
    billing.say('DEL k');
    mailer.say('SET k c XX PX 60000');
    mailer.say('PEXPIRE k 100');
    clinic.wait(300);
    expect(recordOf().suspects.at(-1)).toMatchObject({ name: 'mailer', protects: NEVER_BLOCKED });
  });
});

describe('no handover is counted for', () => {
  test.each([
    ['a failed increment', 'k', RANDOM_A, 'INCR k'],
    ['an increment of a key that is not guarded', 'other', '1', 'INCR other'],
    ['KUNLOCK', 'k', 'a', 'KUNLOCK k a'],
    ['a release that names a random owner', 'k', RANDOM_A, `DELIFEQ k ${RANDOM_A}`],
  ])('%s', (_, key, owner, line) => {
    const { billing, mailer, habitsOf } = start();
    mailer.say(`SET ${key} ${owner} NX PX 9000`);
    billing.say(line);
    expect(habitsOf(key).clients).toBe(0);
  });
});

describe('after a blocked lease has expired, the release of the next one', () => {
  test.each([
    ['by its holder is no handover', 'mailer', 'other', 'late', [0, 0]],
    ['by its unnamed holder on the same host is no handover', '', '', 'late', [0, 0]],
    ['by another client is a handover', 'mailer', 'other', 'cron', [8, 0]],
    ['within its named pool is a handover', 'mailer', 'mailer', 'late', [0, 8]],
  ])('%s', (_, lateName, nextName, sender, expected) => {
    const { clinic, billing, cron, lose, habitsOf } = start();
    const [late, next] = [clinic.open(lateName), clinic.open(nextName)];
    lose(billing);
    late.say('SET k b NX PX 100');
    expect(billing.say('DEL k')).toBe(0);
    clinic.wait(300);
    next.say('SET k c NX PX 9000');
    expect((sender === 'late' ? late : cron).say('DEL k')).toBe(1);
    expect([habitsOf().clients, habitsOf().connections]).toEqual(expected);
  });
});

test('the doctor repeats that the guard does not fit whenever the habits are renewed', () => {
  const { clinic, billing, mailer, handOverJobs } = start();
  const renew = (): void => {
    clinic.cluster.timeMs += limits.habitMs / 2;
    clinic.wait(100);
    mailer.say('SET k:1 a NX PX 9000');
    mailer.say('SET k:1 b XX PX 9000');
  };
  const { log } = clinic.cluster.node(1);
  const reportCount = (): number =>
    log.doctorEvents.filter(({ finding }) => finding?.kind === 'guard-does-not-fit').length;
  billing.say('INCR k:2');
  renew();
  expect(reportCount()).toBe(0);
  handOverJobs();
  expect(reportCount()).toBe(1);
  renew();
  expect(reportCount()).toBe(2);
});
