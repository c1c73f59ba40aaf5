import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { plainReply } from '../harness/small-client.ts';
import { Clinic, type Patient, RELEASE } from './clinic.ts';

const LOCKED = expect.stringMatching(/^LOCKED another owner holds this lock/);

function guarded(nodeCount = 1): Clinic {
  return new Clinic({ guard: 'k*', nodeCount });
}

function holdOf(clinic: Clinic): unknown {
  return [clinic.cron.say('GET k'), clinic.cron.say('PEXPIRETIME k')];
}

describe('the request of a late holder', () => {
  test.each([
    ['DEL k', 0],
    ['UNLINK k', 0],
    ['DELEX k', 0],
    ['DELEX k IFNE a', 0],
    ['GETDEL k', null],
    ['RENAME k other', 'ERR no such key'],
    ['APPEND k x', LOCKED],
    ['PEXPIRE k 50', 0],
    ['PEXPIRE k 0', 0],
    ['EXPIRE k 100', 0],
    ['PERSIST k', 0],
    ['GETEX k PX 50', null],
    ['GETEX k PERSIST', null],
    ['SET k a XX PX 1000', LOCKED],
  ])('%s changes nothing, also if it is sent again', (line, reply) => {
    const clinic = guarded(3).handOver();
    const before = holdOf(clinic);
    expect([clinic.billing.say(line), clinic.billing.say(line)]).toEqual([reply, reply]);
    expect(holdOf(clinic)).toEqual(before);
    expect(clinic.groups()).toMatchObject([{ kind: 'late-holder', count: 1, guarded: 1 }]);
    expect(clinic.open('mailer', '10.0.0.9').say('DEL k')).toBe(1);
  });

  test('changes nothing in a script or a transaction, whose other commands run', () => {
    const clinic = guarded().handOver();
    clinic.cron.say('SET other 1');
    expect(clinic.billing.exec('PEXPIRE k 1', 'DEL other k')).toEqual([0, 1]);
    expect(clinic.billing.eval("return redis.call('del',KEYS[1])", 'k')).toBe(0);
    expect(clinic.cron.say('GET k')).toBe('b');
  });

  test('changes nothing if it names an owner that all clients use', () => {
    const script =
      'if redis.call("get",KEYS[1]) == ARGV[1] then ' +
      'return redis.call("del",KEYS[1]) else return 0 end';
    const clinic = guarded().handOver('k', ['1', '1']);
    expect(clinic.billing.eval(script, 'k 1')).toBe(0);
    expect(clinic.mailer.eval(script, 'k 1')).toBe(1);
  });

  test('changes nothing after its script has been refused', () => {
    const clinic = guarded().handOver();
    expect([clinic.billing.eval(RELEASE, 'k a'), clinic.billing.say('DEL k')]).toEqual([0, 0]);
  });

  test('changes nothing if the lock is a hash', () => {
    const clinic = guarded();
    clinic.billing.exec('HSET k a 1', 'PEXPIRE k 1000');
    clinic.wait(1_500).mailer.exec('HSET k b 1', 'PEXPIRE k 1000');
    expect([clinic.billing.say('DEL k'), clinic.mailer.say('DEL k')]).toEqual([0, 1]);
  });

  test('changes nothing before the expiry is committed', () => {
    const clinic = guarded();
    clinic.billing.say('SET k a NX PX 1000');
    clinic.cluster.node(1).holdsWrites = true;
    clinic.wait(1_500);
    const answers = [
      clinic.mailer.client.say('SET k b NX PX 9000'),
      clinic.billing.client.say('DEL k'),
    ];
    clinic.cluster.node(1).holdsWrites = false;
    clinic.cluster.node(1).sync();
    clinic.wait(100);
    expect(answers.map(plainReply)).toEqual(['OK', 0]);
  });

  test('changes nothing under the next leader', () => {
    const clinic = guarded(3).handOver().wait(100);
    clinic.cluster.kill(1);
    clinic.cluster.lead(2);
    expect(clinic.billing.say('DEL k')).toBe(0);
    expect(clinic.mailer.say('DEL k')).toBe(1);
  });

  test('changes nothing after KFORCE has ended its lease', () => {
    const clinic = guarded();
    clinic.billing.say('SET k a NX PX 9000');
    expect(clinic.cron.say('KFORCE k')).toBe(1);
    clinic.mailer.say('SET k b NX PX 9000');
    expect(clinic.billing.say('DEL k')).toBe(0);
    expect(clinic.billing.say('KFORCE k')).toBe(1);
  });

  test('goes through if the key is not guarded, or the lease never expires', () => {
    const clinic = guarded().handOver('other').handOver();
    clinic.mailer.say('PERSIST k');
    expect(clinic.billing.say('DEL other k')).toBe(2);
  });

  test('goes through once its lease is forgotten', () => {
    const clinic = guarded().handOver();
    clinic.mailer.say(`PEXPIRE k ${2 * limits.lapseMsMin}`);
    clinic.cluster.timeMs += limits.lapseMsMin;
    expect(clinic.wait(100).billing.say('DEL k')).toBe(1);
  });
});

describe('a SET', () => {
  test.each([
    'SET k x',
    'SET k x PX 1000',
    'SET k x XX KEEPTTL',
    'SET k x IFNE y',
    'SETEX k 1 x',
    'PSETEX k 1000 x',
    'GETSET k x',
    'SET k b PX 100',
    'MSET other 1 k x',
    'MSETEX 2 other 1 k x PX 1000',
  ])('such as %s is refused as a whole if another owner holds the lock', (line) => {
    const clinic = guarded();
    clinic.mailer.say('SET k b PX 9000');
    expect(clinic.billing.say(line)).toEqual(LOCKED);
    expect(clinic.cron.say('MGET k other')).toEqual(['b', null]);
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });

  test('is refused on the connection of the holder too, which threads may share', () => {
    const { mailer } = guarded();
    mailer.say('SET k b NX PX 9000');
    expect(mailer.say('SET k c PX 9000')).toEqual(LOCKED);
  });

  test.each(['SET k b PX 9000', 'SET k c IFEQ b PX 9000', 'SET k c XX PX 100'])(
    'such as %s works for the holder',
    (line) => {
      const clinic = guarded();
      clinic.mailer.say('SET k b NX PX 9000');
      expect(clinic.open('mailer', '10.0.0.9').say(line)).toBe('OK');
      expect(clinic.summary()).toEqual([]);
    },
  );
});

describe('if the late holder and the holder are one client', () => {
  function lapse(clinic: Clinic, late: Patient, holder: Patient): void {
    late.say('SET k a NX PX 1000');
    clinic.wait(1_500);
    expect(holder.say('SET k b NX PX 1000')).toBe('OK');
  }

  test('the first DEL is withheld, and the second one releases', () => {
    const clinic = guarded();
    const { billing } = clinic;
    lapse(clinic, billing, billing);
    expect(billing.say('DEL k')).toBe(0);
    expect(clinic.summary()).toEqual([]);
    expect(billing.say('DEL k')).toBe(1);
    expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
    billing.say('SET k c NX PX 1000');
    expect(billing.say('DEL k')).toBe(1);
  });

  test.each([0, 1, 2])('a late release with its owner ends the doubt, %i leases on', (count) => {
    const clinic = guarded();
    const { billing } = clinic;
    lapse(clinic, billing, billing);
    expect(billing.say('DEL k')).toBe(0);
    for (let round = 0; round < count; round += 1) {
      clinic.wait(1_500);
      billing.say(`SET k c${round} NX PX 1000`);
      expect(billing.say('DEL k')).toBe(0);
    }
    expect(billing.eval(RELEASE, 'k a')).toBe(0);
    expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
    clinic.wait(1_500);
    billing.say('SET k d NX PX 1000');
    expect(billing.say('DEL k')).toBe(1);
  });

  test('an extension is never withheld', () => {
    const clinic = guarded();
    lapse(clinic, clinic.billing, clinic.billing);
    expect(clinic.billing.say('PEXPIRE k 5000')).toBe(1);
  });

  test('connections decide, in either order, unless they form a pool', () => {
    const clinic = guarded();
    const [late, holder] = [clinic.open(), clinic.open()];
    lapse(clinic, late, holder);
    expect(holder.say('DEL k')).toBe(1);
    holder.say('SET k c NX PX 1000');
    expect([late.say('DEL k'), holder.say('DEL k')]).toEqual([0, 1]);
    late.say('SET k d NX PX 1000');
    holder.say('DEL k');
    lapse(clinic, late, holder);
    expect([holder.say('DEL k'), late.say('DEL k')]).toEqual([0, 1]);
  });

  test.each<[string, (holder: Patient) => unknown]>([
    ['names its owner', (holder) => holder.eval(RELEASE, 'k b')],
    ['has read the owner', (holder) => holder.say('GET k') && holder.say('DEL k')],
  ])('a release works if it %s', (_, release) => {
    const clinic = guarded();
    lapse(clinic, clinic.billing, clinic.billing);
    expect(release(clinic.billing)).toBe(1);
  });

  test('a program that has crashed and restarted releases its locks', () => {
    const clinic = guarded(3);
    const restart = (): Patient => clinic.open('billing', '10.0.0.7');
    clinic.billing.say('SET k a NX PX 1000');
    clinic.billing.client.close();
    clinic.wait(1_500);
    restart().say('SET k b NX PX 1000');
    expect(restart().say('DEL k')).toBe(1);
  });

  test('a late holder that reconnects during the next lease changes nothing', () => {
    const clinic = guarded();
    const late = clinic.open();
    lapse(clinic, late, clinic.open());
    clinic.wait(50);
    late.client.close();
    expect(clinic.open().say('DEL k')).toBe(0);
  });

  test('the second DEL releases also on the connection of the late holder', () => {
    const clinic = guarded();
    const first = clinic.open();
    lapse(clinic, first, clinic.open());
    expect([first.say('DEL k'), first.say('DEL k')]).toEqual([0, 1]);
  });

  test('a constant owner is no proof of the holder', () => {
    const clinic = guarded();
    const [late, holder] = [clinic.open(), clinic.open()];
    late.say('SET k 1 NX PX 1000');
    clinic.wait(1_500);
    holder.say('SET k 1 NX PX 9000');
    expect([late.say('SET k 1 XX PX 1'), holder.say('SET k 1 XX PX 1')]).toEqual([LOCKED, 'OK']);
  });

  test("Symfony's probe works for all clients, also at the same time", () => {
    const clinic = guarded();
    const probe = 'redis.call("SET", KEYS[1], "1", "PX", 1) return 1';
    const clients = [clinic.open(), clinic.open(), clinic.open()];
    for (let round = 0; round < 6; round += 1) {
      for (const client of clients) expect(client.eval(probe, 'k')).toBe(1);
      clients.push(...clients.splice(0, 1));
      clinic.wait(100);
    }
    expect(clinic.summary()).toEqual([]);
  });

  test("a waiter that removes Symfony's last owner just before the expiry is no close call", () => {
    const clinic = guarded();
    const holder = clinic.open();
    holder.say('ZADD k 1 6c040079-5f09-4aad-bab3-ff8de3a87860');
    holder.say('PEXPIRE k 1000');
    clinic.wait(950);
    const cleanUp = "return redis.call('ZREMRANGEBYSCORE', KEYS[1], '-inf', 1)";
    expect(clinic.open().eval(cleanUp, 'k 176a4c56-040f-4625-8aa6-663b97b5b3ec')).toBe(1);
    expect(clinic.summary()).toEqual([]);
  });

  test("ShedLock's new value is accepted from any connection", () => {
    const clinic = guarded();
    clinic.open().say('SET k ADDED:1@host NX PX 9000');
    expect(clinic.open().say('SET k ADDED:2@host XX PX 1000')).toBe('OK');
  });

  test('a holder that keeps its lock for a minimum time releases the next one', () => {
    const clinic = guarded();
    const { billing } = clinic;
    billing.say('SET k a NX PX 9000');
    billing.say('SET k a2 XX PX 1000');
    clinic.wait(1_500);
    billing.say('SET k b NX PX 9000');
    expect(billing.say('DEL k')).toBe(1);
  });

  test('a lease that was abandoned delays the releases only for a while', () => {
    const clinic = guarded();
    const { billing } = clinic;
    billing.say('SET k a NX PX 1000');
    const replies = Array.from({ length: 10 }, () => {
      clinic.wait(1_500).billing.say('SET k b NX PX 1000');
      return billing.say('DEL k');
    });
    expect(replies.join('')).toBe('0000000111');
    expect(clinic.summary()).toEqual([]);
  });
});

test('a late release counts even if the lease was once reported for having no expiry', () => {
  const clinic = guarded();
  clinic.billing.say('SET k a NX');
  clinic.mailer.say('SET k b NX');
  clinic.billing.say('PEXPIRE k 1000');
  clinic.wait(1_500);
  expect(clinic.billing.eval(RELEASE, 'k a')).toBe(0);
  clinic.open('billing', '10.0.0.7').say('SET k c NX PX 1000');
  expect(clinic.billing.say('DEL k')).toBe(1);
  expect(clinic.summary().toSorted()).toEqual(['late-holder billing 1', 'no-expiry billing 1']);
});
