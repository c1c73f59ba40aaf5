import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { plainReply } from '../../harness/small-client.ts';
import { Clinic, type Patient, RANDOM_A, RANDOM_B, RELEASE } from '../doctor/clinic.ts';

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
    ['GETEX k PX 50', null],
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
    const acquire =
      "if redis.call('exists',KEYS[1])==0 then redis.call('hset',KEYS[1],ARGV[1],1) " +
      "redis.call('pexpire',KEYS[1],1000) end";
    clinic.billing.eval(acquire, 'k a');
    clinic.wait(1_500).mailer.eval(acquire, 'k b');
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

  test('changes nothing if its script has votes', () => {
    const clinic = guarded(3);
    clinic.cluster.uniqueOwners = () => true;
    clinic.handOver('k', [RANDOM_A, RANDOM_B]);
    expect(clinic.billing.eval("return redis.call('del',KEYS[1])", `k ${RANDOM_A}`)).toBe(0);
    expect(clinic.mailer.eval(RELEASE, `k ${RANDOM_B}`)).toBe(1);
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

  test('goes through only if one of its many arguments is the unique owner', () => {
    const { billing } = guarded().handOver('k', [RANDOM_A, RANDOM_B]);
    const replies = [RANDOM_A, RANDOM_B].map((owner) =>
      billing.eval("return redis.call('del',KEYS[1])", `k ${owner}${' x'.repeat(100)}`),
    );
    expect(replies).toEqual([0, 1]);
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
    'MSET other 1 k x',
    'MSETEX 2 other 1 k x PX 1000',
  ])('such as %s is refused as a whole if another owner holds the lock', (line) => {
    const clinic = guarded();
    clinic.mailer.say('SET k b NX PX 9000');
    expect(clinic.billing.say(line)).toEqual(LOCKED);
    expect(clinic.cron.say('MGET k other')).toEqual(['b', null]);
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });

  test('replaces a value that was stored without a condition, as in a cache', () => {
    const clinic = guarded();
    clinic.mailer.say('SET k b PX 9000');
    expect(clinic.billing.say('SET k c PX 9000')).toBe('OK');
  });

  test('works in a script and after WATCH, which can compare the owner', () => {
    const { mailer, billing } = guarded();
    mailer.say('SET k1 b NX PX 9000');
    mailer.say('SET k2 b NX PX 9000');
    expect(billing.eval("return redis.call('set',KEYS[1],'c')", 'k1')).toBe('OK');
    billing.say('WATCH k2');
    expect(billing.exec('SET k2 c')).toEqual(['OK']);
  });

  test("is refused although another client watches the key, which isn't replicated", () => {
    const { mailer, billing, cron } = guarded();
    mailer.say('SET k b NX PX 9000');
    cron.say('WATCH k');
    expect(billing.say('SET k c PX 9000')).toEqual(LOCKED);
  });

  test('is no longer refused once two holders have left their leases to expire', () => {
    const clinic = guarded();
    const replies = [1, 2, 3].map((id) => {
      clinic.wait(1_500).mailer.say(`SET k:${id} pending NX PX 1000`);
      return clinic.billing.say(`SET k:${id} done PX 1000`);
    });
    expect(replies).toEqual([LOCKED, LOCKED, 'OK']);
  });

  test('is not refused again while such overwrites continue', () => {
    const clinic = guarded();
    const replies = [1, 2, 3, 4, 5, 6].map((id) => {
      if (id > 3) clinic.cluster.timeMs += limits.habitMs / 2;
      clinic.wait(1_500).mailer.say(`SET k:${id} pending NX PX 1000`);
      return clinic.billing.say(`SET k:${id} done PX 1000`);
    });
    expect(replies.slice(2)).toEqual(['OK', 'OK', 'OK', 'OK']);
  });

  test.each(['SET k b PX 9000', 'SET k c IFEQ b PX 9000', 'SET k c XX PX 100', 'SET k c PX 100'])(
    'such as %s works for the holder',
    (line) => {
      const clinic = guarded();
      clinic.mailer.say('SET k b NX PX 9000');
      expect(clinic.open('mailer', '10.0.0.9').say(line)).toBe('OK');
      expect(clinic.summary()).toEqual([]);
    },
  );
});

describe('promise 1: no lease ends earlier than on Redis', () => {
  test.each([
    ['EXPIRE k 100', 1],
    ['PERSIST k', 1],
    ['GETEX k PERSIST', 'b'],
    ['SET k b XX PX 100000', 'OK'],
  ])('%s works for a suspect', (line, reply) => {
    expect(guarded().handOver().billing.say(line)).toEqual(reply);
  });

  test.each(['SET k c XX PX 100', 'SET k b XX PX 100', 'SET k c XX PX 100000'])(
    '%s works for a pool, on the connection that has lost a lease',
    (line) => {
      const clinic = guarded();
      const late = clinic.open();
      lapse(clinic, late, clinic.open());
      expect(late.say(line)).toBe('OK');
    },
  );
});

describe('promise 2: an expired lease prolongs at most one later lease', () => {
  function repliesOf(clinic: Clinic, taker: (round: number) => readonly [Patient, Patient]) {
    return Array.from({ length: 4 }, (_, round) => {
      const [web, worker] = taker(round);
      clinic.wait(1_500);
      expect(web.say('SET k job NX PX 1000')).toBe('OK');
      return worker.say('DEL k');
    });
  }

  test('if two machines release the leases of each other', () => {
    const clinic = guarded();
    const { billing, mailer } = clinic;
    billing.say('SET k job NX PX 1000');
    const turn = (round: number) => (round % 2 ? [billing, mailer] : [mailer, billing]);
    expect(repliesOf(clinic, turn as never)).toEqual([0, 1, 1, 1]);
  });

  test('if a shorter expiry is blocked', () => {
    const clinic = guarded().handOver();
    expect(clinic.billing.say('PEXPIRE k 10')).toBe(0);
    clinic.mailer.say('DEL k');
    expect(repliesOf(clinic, () => [clinic.mailer, clinic.billing])).toEqual([1, 1, 1, 1]);
  });

  test('however long the prolonged lease is extended', () => {
    const clinic = guarded().handOver();
    clinic.billing.say('DEL k');
    clinic.mailer.say(`PEXPIRE k ${3 * limits.lapseMsMin}`);
    for (let step = 0; step < 4; step += 1) {
      clinic.cluster.timeMs += limits.lapseMsMin;
      clinic.wait(100);
    }
    expect(repliesOf(clinic, () => [clinic.cron, clinic.mailer])).toEqual([1, 1, 1, 1]);
  });

  test.each(['PEXPIRE k 1000', 'SET k a XX PX 1000', 'SET k a2 XX PX 1000'])(
    'and none if its holder has shortened it with %s, also under the next leader',
    (line) => {
      const clinic = guarded(3);
      clinic.billing.say('SET k a NX PX 3600000');
      clinic.billing.say(line);
      clinic.cluster.lead(2);
      expect(repliesOf(clinic, () => [clinic.mailer, clinic.billing])).toEqual([1, 1, 1, 1]);
    },
  );

  test('and none if its holder has shortened it with a well-known script', () => {
    const script =
      'if redis.call("get",KEYS[1]) == ARGV[1] then ' +
      'return redis.call("pexpire",KEYS[1],ARGV[2]) else return 0 end';
    const clinic = guarded();
    clinic.billing.say(`SET k ${RANDOM_A} NX PX 3600000`);
    expect(clinic.billing.eval(script, `k ${RANDOM_A} 1000`)).toBe(1);
    expect(repliesOf(clinic, () => [clinic.mailer, clinic.billing])).toEqual([1, 1, 1, 1]);
  });

  test('if an operator forces the prolonged lease', () => {
    const clinic = guarded().handOver();
    expect(clinic.billing.say('DEL k')).toBe(0);
    clinic.cron.say('KFORCE k');
    clinic.billing.say('SET k c NX PX 9000');
    expect(clinic.mailer.say('DEL k')).toBe(1);
  });

  test('and none if its holder has shortened it before KFORCE', () => {
    const clinic = guarded();
    clinic.billing.say('SET k a NX PX 9000');
    clinic.billing.say('PEXPIRE k 1000');
    clinic.cron.say('KFORCE k');
    clinic.mailer.say('SET k b NX PX 9000');
    expect(clinic.billing.say('DEL k')).toBe(1);
  });

  test.each(['DEL k', 'UNLINK k', 'GETDEL k', 'DELEX k'])(
    'and none after its late %s has found the key free',
    (line) => {
      const clinic = guarded();
      clinic.billing.say('SET k a NX PX 1000');
      clinic.wait(1_500).billing.say(line);
      expect(repliesOf(clinic, () => [clinic.mailer, clinic.billing])).toEqual([1, 1, 1, 1]);
    },
  );

  test.each(['PEXPIRE k 50', 'GETEX k PX 50', 'DELIFEQ k a', 'DELEX k IFEQ a'])(
    'and still one after its late %s, which a plain DEL may follow',
    (line) => {
      const clinic = guarded();
      clinic.billing.say('SET k a NX PX 1000');
      clinic.wait(1_500).billing.say(line);
      expect(repliesOf(clinic, () => [clinic.mailer, clinic.billing])).toEqual([0, 1, 1, 1]);
    },
  );
});

describe('promise 4: keys that are handed over or counted have no suspects', () => {
  function isProtected(clinic: Clinic): boolean {
    // A new leader keeps leases beyond their expiry for a moment.
    expect(clinic.wait(5_000).handOver('k:0').cron.say('GET k:0')).toBe('b');
    return clinic.billing.say('DEL k:0') === 0;
  }

  function handOverJobs(clinic: Clinic, count: number): void {
    for (let id = 1; id <= count; id += 1) {
      clinic.mailer.say(`SET k:${id} job NX PX 9000`);
      clinic.cron.say(`DEL k:${id}`);
    }
  }

  test('also under the next leader, and the doctor says so', () => {
    const clinic = guarded(3);
    handOverJobs(clinic, 3);
    clinic.cluster.kill(1);
    clinic.cluster.lead(2);
    expect(isProtected(clinic)).toBe(false);
    expect(clinic.summary()).toEqual(['guard-does-not-fit cron 1']);
    expect(JSON.stringify(clinic.groups())).not.toContain('--guard-locks');
  });

  test('also if their releases name an owner that all jobs have', () => {
    const clinic = guarded();
    for (let id = 1; id <= 5; id += 1) {
      clinic.mailer.say(`SET k:${id} 1 NX PX 9000`);
      expect(clinic.cron.say(`DELIFEQ k:${id} 1`)).toBe(1);
    }
    expect(isProtected(clinic)).toBe(false);
  });

  test('counters', () => {
    const clinic = guarded();
    for (const line of ['INCR k:1', 'DECR k:1']) clinic.cron.say(line);
    expect(isProtected(clinic)).toBe(false);
  });

  test('other patterns stay protected', () => {
    const clinic = guarded();
    handOverJobs(clinic, 3);
    expect(clinic.handOver('k:payout').billing.say('DEL k:payout')).toBe(0);
  });

  test("one DEL by an operator doesn't count, however many keys it has", () => {
    const clinic = guarded();
    const keys = Array.from({ length: 50 }, (_, id) => `k:${id + 1}`);
    for (const key of keys) clinic.mailer.say(`SET ${key} b NX PX 9000`);
    expect(clinic.cron.say(`DEL ${keys.join(' ')}`)).toBe(50);
    expect(isProtected(clinic)).toBe(true);
  });

  test("a DEL doesn't count if the holder then releases the lock too, under any leader", () => {
    const clinic = guarded(3);
    for (const leader of [2, 1, 2]) {
      clinic.mailer.say('SET k:1 b NX PX 9000');
      for (const line of ['SET k:1 c NX PX 9000', 'DEL k:1']) clinic.cron.say(line);
      clinic.cluster.lead(leader);
      clinic.mailer.say('DEL k:1');
    }
    expect(isProtected(clinic)).toBe(true);
    expect(clinic.summary().join()).not.toContain('guard-does-not-fit');
  });

  test('two machines that release the leases of each other in turn', () => {
    const clinic = guarded();
    const { mailer, cron } = clinic;
    for (const [web, worker] of [
      [mailer, cron],
      [cron, mailer],
    ] as const) {
      web.say('SET k:1 job NX PX 9000');
      worker.say('DEL k:1');
    }
    expect(isProtected(clinic)).toBe(false);
  });

  test('the guard returns once holders release their own leases again', () => {
    const clinic = guarded();
    handOverJobs(clinic, 100);
    for (let round = 0; round < 60; round += 1) {
      for (const line of ['SET k:1 b NX PX 9000', 'DEL k:1']) clinic.mailer.say(line);
    }
    expect(isProtected(clinic)).toBe(true);
  });

  test("the releases that follow two late holders in a row don't count", () => {
    const clinic = guarded().handOver('k:1');
    const { billing, mailer, cron } = clinic;
    billing.say('DEL k:1');
    clinic.wait(31_000);
    for (const [next, late] of [
      [cron, mailer],
      [mailer, cron],
      [cron, mailer],
    ] as const) {
      next.say('SET k:1 c NX PX 9000');
      expect(late.say('DEL k:1')).toBe(1);
    }
    expect(isProtected(clinic)).toBe(true);
  });

  test('a pool without a name stays protected from other hosts', () => {
    const clinic = guarded();
    const [one, two] = [clinic.open(), clinic.open()];
    for (let round = 0; round < 3; round += 1) {
      one.say('SET k a NX PX 1000');
      two.say('DEL k');
    }
    lapse(clinic, one, two);
    expect(one.say('DEL k')).toBe(1);
    lapse(clinic, one, clinic.mailer);
    expect(two.say('DEL k')).toBe(0);
  });
});

function lapse(clinic: Clinic, late: Patient, holder: Patient): void {
  late.say('SET k a NX PX 1000');
  clinic.wait(1_500);
  expect(holder.say('SET k b NX PX 1000')).toBe('OK');
}

describe('if the late holder and the holder are one client', () => {
  test('their connections decide, in either order', () => {
    const clinic = guarded();
    const [late, holder] = [clinic.open(), clinic.open()];
    lapse(clinic, late, holder);
    expect(holder.say('DEL k')).toBe(1);
    holder.say('SET k c NX PX 1000');
    expect([late.say('DEL k'), holder.say('DEL k')]).toEqual([0, 1]);
  });

  test('the connection of the holder releases, whatever it has lost before', () => {
    const clinic = guarded();
    lapse(clinic, clinic.billing, clinic.billing);
    expect(clinic.billing.say('DEL k')).toBe(1);
  });

  test('a release works if it names its owner', () => {
    const clinic = guarded();
    const late = clinic.open();
    lapse(clinic, late, clinic.open());
    expect(late.eval(RELEASE, 'k b')).toBe(1);
  });

  test('a program that has crashed and restarted releases its locks', () => {
    const clinic = guarded(3);
    const restart = (): Patient => clinic.open('billing', '10.0.0.7');
    lapse(clinic, clinic.billing, restart());
    expect(restart().say('DEL k')).toBe(1);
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

  test("ShedLock's new value stays protected from other hosts", () => {
    const clinic = guarded().handOver();
    clinic.mailer.say('SET k ADDED:2@host XX PX 60000');
    expect(clinic.billing.say('DEL k')).toBe(0);
  });
});
