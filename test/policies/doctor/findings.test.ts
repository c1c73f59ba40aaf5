import { describe, expect, test } from 'vitest';
import { Clinic, EXTEND, type Patient, RANDOM_A, RANDOM_B, RELEASE } from './clinic.ts';

type Send = (patient: Patient) => unknown;

const HASH_ACQUIRE =
  "if redis.call('exists',KEYS[1])==0 or redis.call('hexists',KEYS[1],ARGV[2])==1 then " +
  "redis.call('hincrby',KEYS[1],ARGV[2],1) redis.call('pexpire',KEYS[1],ARGV[1]) return nil end " +
  "return redis.call('pttl',KEYS[1])";

const HASH_RELEASE =
  "if redis.call('hexists',KEYS[1],ARGV[1])==0 then return end return redis.call('del',KEYS[1])";

describe('a late holder', () => {
  const requests: Record<string, Send> = {
    'a release script': (late) => late.eval(RELEASE, 'k a'),
    'an extension script': (late) => late.eval(EXTEND, 'k a 5000'),
    'DELEX IFEQ': (late) => late.say('DELEX k IFEQ a'),
    DELIFEQ: (late) => late.say('DELIFEQ k a'),
    'SET IFEQ': (late) => late.say('SET k a IFEQ a PX 5000'),
    KUNLOCK: (late) => late.say('KUNLOCK k a'),
    KEXTEND: (late) => late.say('KEXTEND k a 5000'),
    KMUNLOCK: (late) => late.say('KMUNLOCK 1 k a'),
    'a transaction': (late) => late.exec('INCR other', 'DELEX k IFEQ a'),
  };

  describe.each([1, 3])('on %i nodes', (nodeCount) => {
    test('is suspected after WATCH and GET, once', () => {
      const clinic = new Clinic({ nodeCount }).handOver();
      for (const line of ['WATCH k', 'GET k', 'GET k']) clinic.billing.say(line);
      expect(clinic.summary()).toEqual(['late-holder billing 1']);
    });

    test.each(Object.entries(requests))('is found by %s, once', (_, send) => {
      const clinic = new Clinic({ nodeCount }).handOver();
      send(clinic.billing);
      send(clinic.billing);
      expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
      expect(clinic.mailer.say('GET k')).toBe('b');
    });
  });

  test('is described with both clients and the times', () => {
    const clinic = new Clinic();
    clinic.billing.say('SET report a NX PX 30000');
    clinic.wait(31_000).mailer.say('SET report b NX PX 30000');
    clinic.wait(3_200).billing.eval(RELEASE, 'report a');
    expect(clinic.messages).toEqual([
      'report: billing (10.0.0.7) tried to release the lock 4.2 s after its own lease had ended, ' +
        'when mailer (10.0.0.9) held the lock. First, the 30 s lease of billing expired. Then ' +
        'mailer took the lock.',
    ]);
  });

  test('with a random owner is found by a DEL of the free key', () => {
    const clinic = new Clinic();
    clinic.billing.say(`SET k ${RANDOM_A} NX PX 1000`);
    clinic.wait(1_500).billing.say('DEL k');
    expect(clinic.summary()).toEqual(['late-holder billing 1']);
  });

  test('is not serious if no other lease began', () => {
    const clinic = new Clinic();
    clinic.billing.say('SET k a NX PX 1000');
    expect(clinic.wait(1_500).billing.say('SET k a XX PX 1000')).toBeNull();
    expect(clinic.summary()).toEqual(['late-holder billing 1']);
    expect(clinic.messages[0]).toMatch(/No other lease began meanwhile\.$/);
  });

  test.for(['KEXTEND k a 1000', 'KUNLOCK k a'])(
    'becomes serious with %s if another lease has begun since its first finding',
    (line) => {
      const clinic = new Clinic();
      clinic.billing.say('KLOCK k a 1000');
      clinic.wait(1_500).billing.say('KEXTEND k a 1000');
      clinic.billing.say('KEXTEND k a 1000');
      expect(clinic.summary()).toEqual(['late-holder billing 1']);
      clinic.wait(300).mailer.say('KLOCK k b 60000');
      clinic.wait(300).billing.say(line);
      clinic.billing.say(line);
      expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
      expect(clinic.messages.at(-1)).toMatch(/Then mailer took the lock\.$/);
    },
  );

  test('overlaps with a released lease, although another database has used the name since', () => {
    const clinic = new Clinic().handOver();
    for (const line of ['DEL k', 'SELECT 3', 'SET k c NX PX 1000', 'DEL k'])
      clinic.mailer.say(line);
    clinic.billing.eval(RELEASE, 'k a');
    expect(clinic.summary()).toContain('late-holder billing 1 !');
  });

  test('overlaps with a lease that is already released', () => {
    const clinic = new Clinic().handOver();
    clinic.mailer.say('DEL k');
    clinic.billing.eval(RELEASE, 'k a');
    expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
    expect(clinic.messages[0]).toMatch(/mailer \S+ had held the lock since/);
  });

  test.each(['abc', '111'])('among threads with the owners %s has a release left', (owners) => {
    const clinic = new Clinic();
    const { billing } = clinic;
    billing.say(`SET k ${owners[0]} NX PX 1000`);
    clinic.wait(1_500);
    for (const owner of owners.slice(1)) {
      billing.say(`SET k ${owner} NX PX 9000`);
      billing.say('DEL k');
    }
    expect(clinic.summary()).toEqual([]);
    billing.say('DEL k');
    expect(clinic.summary()).toEqual(['late-holder billing 1']);
  });

  test('is found if the lock is a hash, whose acquisitions name the owner too', () => {
    const clinic = new Clinic();
    const { billing, mailer } = clinic;
    billing.eval(HASH_ACQUIRE, `k 1000 ${RANDOM_A}:1`);
    clinic.wait(1_500);
    mailer.eval(HASH_ACQUIRE, `k 1000 ${RANDOM_B}:1`);
    billing.eval(HASH_RELEASE, `k ${RANDOM_A}:1`);
    expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
    clinic.wait(1_500);
    billing.eval(HASH_ACQUIRE, `k 9000 ${RANDOM_A}:1`);
    expect(mailer.eval(HASH_ACQUIRE, `k 1000 ${RANDOM_B}:1`)).toBe(9_000);
    expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
  });

  test('of a semaphore overlaps with no other permit', () => {
    const clinic = new Clinic();
    clinic.billing.say('KLOCK k a 1000 LIMIT 2');
    clinic.mailer.say('KLOCK k b 9000 LIMIT 2');
    expect(clinic.wait(1_500).billing.say('KUNLOCK k a')).toBe(0);
    expect(clinic.summary()).toEqual(['late-holder billing 1']);
  });

  test('is found by its GET, once it is known to compare owners itself', () => {
    const clinic = new Clinic();
    for (const line of [`SET job:1 ${RANDOM_A} NX PX 1000`, 'GET job:1', 'DEL job:1']) {
      clinic.billing.say(line);
    }
    clinic.handOver('job:2', [RANDOM_A, RANDOM_B]).billing.say('GET job:2');
    expect(clinic.summary()).toEqual(['late-holder billing 1']);
  });

  test('leaves no trace of the dry run of its request', () => {
    const clinic = new Clinic().handOver();
    const { node } = clinic.billing.client;
    const script = `redis.call('incr','runs') redis.call('publish','c','m') ${RELEASE}`;
    clinic.mailer.say('WATCH k');
    const { hitCount } = node.partition(1).keyspace.counts;
    clinic.billing.eval(script, 'k a');
    expect(node.partition(1).keyspace.counts.hitCount).toBe(hitCount + 1);
    expect(node.heard).toHaveLength(1);
    expect(clinic.mailer.exec('GET runs', 'GET k')).toEqual(['1', 'b']);
    expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
  });
});

describe('a lock is taken away', () => {
  test.each<[string, Send]>([
    ['DEL', (late) => late.say('DEL k')],
    ['UNLINK', (late) => late.say('UNLINK x k')],
    ['GETDEL', (late) => late.say('GETDEL k')],
    ['SET', (late) => late.say('SET k new PX 1000')],
    ['a script', (late) => late.eval("return redis.call('del',KEYS[1])", 'k')],
    ['a transaction', (late) => late.exec('DEL k', 'DEL k')],
  ])('by %s from a late holder', (_, send) => {
    const clinic = new Clinic({ nodeCount: 3 }).handOver();
    send(clinic.billing);
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1 !']);
  });

  test.each(['PEXPIRE k 50', 'EXPIRE k 60', 'PERSIST k'])('possibly, by a late %s', (line) => {
    const clinic = new Clinic({ nodeCount: 3 }).handOver();
    for (const each of [line, 'PEXPIRE k 60']) clinic.billing.say(each);
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });

  test('from a lock that a script acquires after EXISTS', () => {
    const script =
      "return redis.call('exists',KEYS[1])==0 and redis.call('set',KEYS[1],ARGV[1],'PX',1000)";
    const clinic = new Clinic();
    clinic.billing.eval(script, 'k a');
    clinic.wait(1_500).mailer.eval(script, 'k b');
    clinic.billing.say('DEL k');
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1 !']);
  });

  test('by SET XX with the owner of the late holder', () => {
    const clinic = new Clinic().handOver();
    clinic.billing.say('SET k a XX PX 1000');
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1 !']);
  });

  test('possibly by a script, if all clients use the same owner', () => {
    const clinic = new Clinic().handOver('k', ['1', '1']);
    expect(clinic.billing.eval(RELEASE, 'k 1')).toBe(1);
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });

  test('by each victim in turn', () => {
    const clinic = new Clinic().handOver();
    clinic.billing.say('DEL k');
    clinic.cron.say('SET k c NX PX 30000');
    clinic.wait(100).mailer.say('DEL k');
    expect(clinic.messages).toEqual([
      expect.stringMatching(/^k: billing \S+ released the lock of mailer /),
      expect.stringMatching(/^k: mailer \S+ released the lock of cron .* billing took it away/),
    ]);
  });

  test('without blame for a victim whose lease was shortened', () => {
    const clinic = new Clinic().handOver();
    clinic.billing.say('PEXPIRE k 50');
    clinic.wait(500).mailer.eval(RELEASE, 'k b');
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });

  test('through another connection of a pool', () => {
    const clinic = new Clinic().handOver();
    clinic.open('billing', '10.0.0.7').say('DEL k');
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1 !']);
  });

  test.each(['', 'web1(SE.Redis-v2.8.0)'])('between programs on one host named "%s"', (name) => {
    const clinic = new Clinic();
    const [first, second] = [clinic.open(name), clinic.open(name)];
    first.say('SET k 1 NX PX 1000');
    clinic.wait(1_500);
    second.say('SET k 1 NX PX 1000');
    first.say('DEL k');
    const finding = { kind: 'lock-taken-away', 'client-name': name, count: 1 };
    expect(clinic.groups()).toMatchObject([{ ...finding, serious: 0 }]);
    second.say('DEL k');
    expect(clinic.groups()).toMatchObject([{ ...finding, serious: 0 }]);
  });

  test('possibly, if the late holder shares only its host with the sender', () => {
    const clinic = new Clinic();
    const holder = clinic.open('', '10.0.0.9');
    clinic.open().say('SET k a NX PX 1000');
    clinic.wait(1_500);
    holder.say('SET k b NX PX 9000');
    clinic.open().say('DEL k');
    const message = expect.stringMatching(
      /^k: Possible, not proven: .* may be connections of one program/,
    );
    const remedy = expect.not.stringContaining('--guard-locks');
    expect(clinic.groups()).toMatchObject([{ serious: 0, overlaps: 0, message, remedy }]);
    holder.eval(RELEASE, 'k b');
    expect(clinic.summary()).toEqual(['lock-taken-away 1 !']);
  });

  test('by a worker that was refused, once the holder releases the free key', () => {
    const clinic = new Clinic();
    clinic.mailer.say('SET k b NX PX 9000');
    for (const line of ['SET k a NX PX 9000', 'DEL k']) clinic.billing.say(line);
    for (const line of ['SET k c NX PX 9000', 'DEL k']) clinic.cron.say(line);
    expect(clinic.summary()).toEqual([]);
    clinic.wait(200).mailer.say('DEL k');
    expect(clinic.summary()).toContain('lock-taken-away billing 1');
    expect(clinic.messages).toContain(
      'k: Possible, not proven: ' +
        'billing (10.0.0.7) ended the lease of mailer (10.0.0.9). First, ' +
        'mailer took the lock. Then billing was refused the lock, and released it anyway. Then ' +
        'cron (10.0.0.5) held the lock for a while. Then mailer ' +
        'tried to release the lock 200 ms after its own lease had ended.',
    );
  });

  test('by a worker that was refused, in a chain of victims', () => {
    const clinic = new Clinic();
    const { mailer, billing, cron } = clinic;
    for (const key of ['k:1', 'k:2']) {
      mailer.say(`SET ${key} b NX PX 9000`);
      for (const line of [`SET ${key} a NX PX 9000`, `DEL ${key}`]) billing.say(line);
      cron.say(`SET ${key} c NX PX 9000`);
      for (const victim of [mailer, cron]) victim.say(`DEL ${key}`);
    }
    expect(clinic.summary()).toContain('lock-taken-away billing 2');
  });

  test("from Django's cache.add, once the holder releases", () => {
    const clinic = new Clinic().handOver('k', ['\x80\x05\x88.', '\x80\x05\x88.']);
    clinic.billing.say('DEL k');
    expect(clinic.summary()).toEqual([]);
    clinic.mailer.say('DEL k');
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });

  test.each(['FLUSHDB', 'FLUSHALL', 'DEL k'])('by %s, once the holder names its owner', (line) => {
    const clinic = new Clinic({ nodeCount: 3 });
    clinic.mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
    clinic.cron.say(line);
    expect(clinic.summary()).toEqual([]);
    clinic.cluster.lead(2);
    clinic.mailer.eval(RELEASE, `k ${RANDOM_B}`);
    expect(clinic.summary()).toEqual(['lock-taken-away cron 1 !']);
  });

  test('by a client that overwrites a random owner with its own', () => {
    const clinic = new Clinic();
    clinic.mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
    clinic.billing.say(`SET k ${RANDOM_A} PX 9000`);
    clinic.mailer.eval(RELEASE, `k ${RANDOM_B}`);
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1 !']);
  });

  test.each([
    ['b NX', 'a', 'lock-taken-away billing 1 !'],
    [RANDOM_B, RANDOM_A, 'lock-taken-away billing 1'],
  ])('from SET %s, once the victim names its owner', (held, written, finding) => {
    const clinic = new Clinic();
    clinic.mailer.say(`SET k ${held} PX 9000`);
    clinic.billing.say(`SET k ${written} PX 9000`);
    expect(clinic.summary()).toEqual([]);
    clinic.mailer.say(`DELEX k IFEQ ${held.split(' ')[0]}`);
    expect(clinic.summary()).toEqual([finding]);
  });
});

describe('a lock without an expiry', () => {
  test.each(['SETNX k a', 'SET k a NX'])('is reported once, when a rival meets %s', (line) => {
    const clinic = new Clinic({ nodeCount: 3 });
    clinic.billing.say(line);
    expect(clinic.summary()).toEqual([]);
    for (let count = 0; count < 3; count += 1) clinic.mailer.say('SET k b NX PX 1000');
    expect(clinic.summary()).toEqual(['no-expiry billing 1']);
  });
});

describe('a close call', () => {
  test.each<[string, Send]>([
    ['DEL', (holder) => holder.say('DEL k')],
    ['a release script', (holder) => holder.eval(RELEASE, 'k a')],
    ['an extension', (holder) => holder.say('KEXTEND k a 10000')],
  ])('is %s with under a tenth of the time left', (_, send) => {
    for (const [waitMs, expected] of [
      [8_900, []],
      [9_100, ['close-call billing 1']],
    ] as const) {
      const clinic = new Clinic();
      clinic.billing.say('SET k a NX PX 10000');
      send(clinic.wait(waitMs).billing);
      expect(clinic.summary()).toEqual(expected);
    }
  });

  test('is measured against the last extension', () => {
    const clinic = new Clinic();
    clinic.billing.say('KLOCK k a 1000');
    for (let count = 0; count < 40; count += 1) clinic.wait(500).billing.say('KEXTEND k a 1000');
    expect(clinic.summary()).toEqual([]);
    clinic.wait(950).billing.say('KUNLOCK k a');
    expect(clinic.messages).toEqual([
      expect.stringContaining('a lease of 1 s. Then it released the lock with only 50 ms left.'),
    ]);
  });
});
