import { describe, expect, test } from 'vitest';
import { Clinic, type Patient, RANDOM_A, RANDOM_B, RELEASE } from './clinic.ts';

/** Each step is a pause in ms, or a command of `a`, its second connection `a2`, or `b`. */
const programs: Record<string, readonly (string | number)[]> = {
  'a throttle': ['a SET k 1 NX PX 1000', 'b SET k 1 NX PX 1000', 1_500, 'b SET k 1 NX PX 1000'],
  'a throttle that is read and reset': [
    ...['a SET k 1 NX PX 1000', 1_500, 'b SET k 1 NX PX 1000', 'a GET k', 'a PTTL k', 1_500],
    'a DEL k',
  ],
  'a throttle that renews its expiry after each attempt': [
    ...['a SET k 1 NX PX 1000', 1_500, 'b SET k 1 NX PX 1000'],
    ...['a SET k 1 NX PX 1000', 'a PEXPIRE k 1000'],
  ],
  'a rate limit': [
    ...['a SET k 0 NX PX 1000', 'a INCR k', 'b INCR k', 1_500, 'b SET k 0 NX PX 1000'],
    ...['b INCR k', 'a SET k 0 NX PX 1000', 'a INCR k', 950, 'a PEXPIRE k 1000'],
  ],
  'a rate limit that counts from its first request': [
    ...['a SET k 1 NX PX 1000', 1_500, 'b SET k 1 NX PX 1000', 'a SET k 1 NX PX 1000', 'a INCR k'],
    ...[1_500, 'b SET k 1 NX PX 1000', 'a DEL k'],
  ],
  'a cache that adds objects with NX': [
    ...['a SET k {"n":1} NX PX 1000', 1_500, 'b SET k a:1:{} NX PX 1000', 'a SET k [] PX 1000'],
    ...[1_500, 'b SET k {"n":3} NX PX 1000', 'a DEL k'],
  ],
  'a cache of IDs that is filled after MGET': [
    ...['a MGET k x', `a SET k ${RANDOM_A} NX PX 1000`, `b SET k ${RANDOM_B} PX 1000`, 'a DEL k'],
  ],
  // python-redis-lock sends the same commands for a lock without an expiry.
  'a cache of IDs without an expiry that two clients fill at once': [
    ...['a GET k', 'b GET k', `a SET k ${RANDOM_A} NX`, `b SET k ${RANDOM_B} NX`, 'b GET k'],
  ],
  'a counter': ['a SETNX k 0', 'b SETNX k 0', 'a INCR k', 'b SETNX k 0'],
  'a cache': [
    ...[`a SET k ${RANDOM_A} PX 1000`, 1_500, `b SET k ${RANDOM_B} PX 1000`, 'a GET k'],
    ...[`a SET k ${RANDOM_A} XX PX 1000`, 950, `a SET k ${RANDOM_A} PX 1000`, 'b DEL k', 'a DEL k'],
  ],
  'a cache that is filled with NX': [
    ...['a GET k', 'a SET k one NX PX 1000', 1_500, 'b GET k', 'b SET k two NX PX 1000'],
    ...['a GET k', 'a DEL k'],
  ],
  'a placeholder that another client replaces': [
    ...['a SET k pending NX PX 1000', 'b SET k done PX 1000', 'a GET k', 'a DEL k'],
  ],
  'a compare-and-set that fails': [
    ...[`a SET k ${RANDOM_A} NX PX 1000`, 1_500, `a SET k ${RANDOM_B} IFEQ ${RANDOM_A} PX 1000`],
  ],
  'a pool that has once let a lease expire': [
    ...['a SET k v NX PX 1000', 'a DEL k', 'a2 SET k w NX PX 1000', 'a2 DEL k'],
    ...['a SET k x NX PX 1000', 1_500, 'a2 SET k y NX PX 1000', 'a DEL k'],
    ...['a SET k z NX PX 1000', 'a2 DEL k'],
  ],
  'a lock that one client acquires and another releases': [
    ...['a SET k x NX PX 1000', 'b DEL k', 'b SET k y NX PX 1000', 'a DEL k'],
  ],
  'a fixed owner that acquires again after an expiry': [
    ...[
      'a SET k me NX PX 1000',
      1_500,
      'a SET k me NX PX 1000',
      'a release k me',
      'a release k me',
    ],
  ],
  'the clean-up after a refused attempt': [
    ...['a SET k me NX PX 1000', 1_500, 'b SET k you NX PX 1000'],
    ...['a SET k me NX PX 1000', 'a release k me'],
  ],
  'the clean-up after a lost reply': [
    ...[`a SET k ${RANDOM_A} NX PX 1000`, `a2 SET k ${RANDOM_A} NX PX 1000`, 1_500],
    ...['b SET k you NX PX 1000', `a2 release k ${RANDOM_A}`],
  ],
  'a release that is sent twice': [
    ...['a SET k x NX PX 1000', 'a release k x', 'b SET k y NX PX 1000', 'a2 release k x'],
  ],
  'a holder whose lock an operator has released': [
    ...['a SET k x NX PX 1000', 'b KFORCE k', 'b SET k y NX PX 1000', 'a release k x'],
  ],
  'the same key in another database': [
    ...['a SET k x NX PX 1000', 1_500, 'b SELECT 1', 'b SET k y NX PX 1000', 'a SELECT 1'],
    ...['a release k x', 'a DEL k'],
  ],
};

test.each(Object.entries(programs))('%s causes no finding', (_, steps) => {
  const clinic = new Clinic({ nodeCount: 3 });
  const clients = { a: clinic.billing, a2: clinic.open('billing', '10.0.0.7'), b: clinic.mailer };
  for (const step of steps) {
    if (typeof step === 'number') {
      clinic.wait(step);
      continue;
    }
    const [name = '', command, ...rest] = step.split(' ');
    const client = Reflect.get(clients, name);
    const line = rest.join(' ');
    const reply =
      command === 'release' ? client.eval(RELEASE, line) : client.say(`${command} ${line}`);
    expect(String(reply)).not.toMatch(/^ERR/);
  }
  expect(clinic.summary()).toEqual([]);
});

test.each(['GET k', 'MGET k', 'GETEX k PX 1000'])(
  'a cache that is filled after %s has missed, even in a transaction, causes no finding',
  (line) => {
    const clinic = new Clinic();
    clinic.billing.exec(line);
    clinic.billing.say('SET k Alice NX PX 1000');
    clinic.wait(1_500).mailer.say(line);
    clinic.mailer.say('SET k Alice NX PX 1000');
    clinic.wait(100).billing.say(line);
    expect(clinic.billing.say('DEL k')).toBe(1);
    expect(clinic.summary()).toEqual([]);
  },
);

test('a probe that expires at once is no close call, even on a guarded key', () => {
  const clinic = new Clinic({ guard: '*' });
  clinic.billing.say('SET probe 1 PX 1');
  clinic.cluster.timeMs += 1;
  expect(clinic.billing.say('SET probe 1 PX 1')).toBe('OK');
  expect(clinic.summary()).toEqual([]);
});

test('a script that only asks whether its owner holds the lock causes no finding', () => {
  const clinic = new Clinic().handOver();
  clinic.billing.eval("return redis.call('get',KEYS[1])==ARGV[1]", 'k a');
  expect(clinic.summary()).toEqual([]);
});

test('a script that is refused with a fixed owner causes no finding', () => {
  const script =
    "local held = redis.call('get',KEYS[1]) if held == ARGV[1] or not held then " +
    "return redis.call('set',KEYS[1],ARGV[1],'PX',1000) end";
  const clinic = new Clinic();
  clinic.billing.eval(script, `k ${RANDOM_A}`);
  clinic.wait(1_500).mailer.eval(script, `k ${RANDOM_B}`);
  expect(clinic.billing.eval(script, `k ${RANDOM_A}`)).toBeNull();
  expect(clinic.summary()).toEqual([]);
});

test.each([
  ['the leader', 1],
  ['a follower', 2],
])('a release that the failure of %s may have delayed causes no finding', (_, nodeId) => {
  const clinic = new Clinic({ nodeCount: 3 });
  clinic.open('billing', '10.0.0.7', nodeId).say('SET k a NX PX 1000');
  clinic.cluster.kill(nodeId);
  clinic.cluster.lead(nodeId === 1 ? 2 : 1);
  expect(clinic.wait(5_000).mailer.say('SET k b NX PX 9000')).toBe('OK');
  clinic.billing.eval(RELEASE, 'k a');
  expect(clinic.summary()).toEqual([]);
});

test('a DEL that a failover may have delayed is withheld, but causes no finding', () => {
  const clinic = new Clinic({ nodeCount: 3, guard: 'k' });
  clinic.billing.say('SET k a NX PX 1000');
  clinic.cluster.kill(1);
  clinic.cluster.lead(2);
  expect(clinic.wait(5_000).mailer.say('SET k b NX PX 9000')).toBe('OK');
  expect(clinic.billing.say('DEL k')).toBe(0);
  expect(clinic.summary()).toEqual([]);
});

test('an owner in a hash that has acquired again before a failover is no second holder', () => {
  const acquire = "redis.call('hset',KEYS[1],ARGV[1],1) redis.call('pexpire',KEYS[1],1000)";
  const release = "if redis.call('hexists',KEYS[1],ARGV[1])==1 then redis.call('del',KEYS[1]) end";
  const clinic = new Clinic({ nodeCount: 3 });
  for (let round = 0; round < 2; round += 1) {
    clinic.billing.eval(acquire, `k ${RANDOM_A}`);
    clinic.wait(1_500);
  }
  clinic.cluster.lead(2);
  clinic.billing.eval(release, `k ${RANDOM_A}`);
  expect(clinic.groups().filter(({ serious }) => serious)).toEqual([]);
});

test('a holder that was already late before a failover is reported', () => {
  const clinic = new Clinic({ nodeCount: 3 }).handOver().wait(200);
  clinic.cluster.lead(2);
  clinic.billing.eval(RELEASE, 'k a');
  expect(clinic.summary()).toEqual(['late-holder billing 1 !']);
});

test('a random owner that acquires again from another address does not overlap with itself', () => {
  const clinic = new Clinic();
  for (const client of [clinic.billing, clinic.mailer]) {
    client.say(`SET k ${RANDOM_A} NX PX 1000`);
    clinic.wait(1_500);
  }
  clinic.billing.eval(RELEASE, `k ${RANDOM_A}`);
  expect(clinic.groups().filter(({ serious }) => serious)).toEqual([]);
});

describe('unique jobs whose duplicates are refused', () => {
  test('are not serious if a worker enqueues a duplicate of its own job', () => {
    const clinic = new Clinic();
    const { billing, mailer } = clinic;
    billing.say(`SET k ${RANDOM_A} NX PX 9000`);
    expect(mailer.say('SET k duplicate NX PX 9000')).toBe(null);
    mailer.say('DEL k');
    mailer.say(`SET k ${RANDOM_B} NX PX 9000`);
    expect(billing.say('DEL k')).toBe(1);
    expect(clinic.groups().filter(({ serious }) => serious)).toEqual([]);
  });

  test('cause no finding if the worker only has the name of the refused client', () => {
    const clinic = new Clinic();
    const [one, other] = [clinic.open('shop', '10.0.1.1'), clinic.open('shop', '10.0.1.2')];
    one.say(`SET k ${RANDOM_A} NX PX 9000`);
    expect(one.say('SET k duplicate NX PX 9000')).toBe(null);
    other.say('DEL k');
    other.say(`SET k ${RANDOM_B} NX PX 9000`);
    expect(one.say('DEL k')).toBe(1);
    expect(clinic.summary()).toEqual([]);
  });
});

test.each([
  ['1700000010', []],
  ['1700000010.123456', []],
  ['1.70000001E9', []],
  ['1700000010123', []],
  ['1700000010123456', []],
  ['1700000010123456789', []],
  ['1700000000', ['no-expiry billing 1']],
  ['4711', ['no-expiry billing 1']],
  ['2700000010', ['no-expiry billing 1']],
  ['1700000010123-x7', ['no-expiry billing 1']],
])('a lock needs no expiry if its value may be its deadline: %s', (value, findings) => {
  const clinic = new Clinic();
  clinic.billing.say(`SETNX k ${value}`);
  clinic.mailer.say('SETNX k 1700000020');
  expect(clinic.summary()).toEqual(findings);
});

describe('a release in a transaction', () => {
  function release(client: Patient, watched = 'k'): void {
    client.say(`WATCH ${watched}`);
    client.say('GET k');
    expect(client.exec('UNLINK k')).toEqual([1]);
  }

  test.each([
    ['k', false],
    ['{k}other', true],
  ])('may use another connection if it watches the lock: WATCH %s', (watched, isReported) => {
    const clinic = new Clinic();
    const open = (): Patient => clinic.open('host(SE.Redis-v3.4.35)');
    const [one, two, rival] = [open(), open(), open()];
    for (const [round, releaser] of [two, one].entries()) {
      rival.say(`SET k ${RANDOM_B}${round} NX EX 30`);
      releaser.say(`SET k ${RANDOM_A}${round} NX EX 30`);
      release(rival, watched);
      (releaser === one ? two : one).say(`SET k ${RANDOM_A}${round} NX EX 30`);
      release(releaser, watched);
    }
    expect(clinic.summary().length > 0).toBe(isReported);
  });

  test('takes a lock away despite WATCH if it has not read the owner', () => {
    const clinic = new Clinic().handOver('k', [RANDOM_A, RANDOM_B]);
    clinic.billing.say('WATCH k');
    clinic.billing.exec('DEL k');
    expect(clinic.summary()).toContain('lock-taken-away billing 1 !');
  });

  test('may take a lock away despite WATCH if all holders have one owner', () => {
    const clinic = new Clinic().handOver('k', ['locked', 'locked']);
    release(clinic.billing);
    expect(clinic.summary()).toContain('lock-taken-away billing 1');
  });
});
