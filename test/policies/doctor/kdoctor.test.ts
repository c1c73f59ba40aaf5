import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { noteChannel } from '../../../src/keyspace/effect.ts';
import { patternOf } from '../../../src/policies/doctor/finding.ts';
import { GroupRates, groupOf } from '../../../src/policies/doctor/key-groups.ts';
import { decodeNote } from '../../../src/policies/doctor/note.ts';
import { Clinic, RELEASE } from './clinic.ts';

test.each([
  ['report', 'report'],
  ['order:42:lock', 'order:*:lock'],
  ['job-17', 'job-*'],
  ['lock:{user_7}', 'lock:{user_*}'],
  ['lock:deadbeef-cafe-4c89-bafb-ff5af830be8a', 'lock:*'],
  ['mail/ann@example.com', 'mail/*'],
  ['x'.repeat(300), `${'x'.repeat(limits.keyPatternBytesMax)}*`],
])('the pattern of %s is %s', (key, pattern) => {
  expect(patternOf(key)).toBe(pattern);
});

/** Makes `billing` late on each key, by 500 ms more than on the one before. */
function beLate(clinic: Clinic, keys: readonly string[]): void {
  for (const key of keys) clinic.billing.say(`SET ${key} a NX PX 1000`);
  clinic.wait(1_000);
  for (const key of keys) clinic.wait(500).billing.eval(RELEASE, `${key} a`);
}

test('every node returns the groups of all partitions, also after the leader has died', () => {
  const clinic = new Clinic({ nodeCount: 3, partitionCount: 4 });
  clinic.cluster.leadOne(2, 2);
  beLate(clinic, ['job:1', 'job:2', 'job:3', 'job:4', 'job:5']);
  const expected = [{ pattern: 'job:*', count: 5, key: 'job:5', 'worst-ms': 2_500, overlaps: 0 }];
  for (const id of [1, 2, 3])
    expect(clinic.groups(clinic.open('', 'h', id))).toMatchObject(expected);
  expect(clinic.cluster.nodes.flatMap(({ log }) => log.doctorEvents)).toHaveLength(5);
  clinic.cluster.kill(1);
  clinic.cluster.lead(3);
  expect(clinic.groups()).toMatchObject(expected);
});

test('a user sees only the findings of keys that it may read', () => {
  const clinic = new Clinic();
  beLate(clinic, ['job:1', 'job:2', 'secret']);
  clinic.cron.say('ACL SETUSER ann on >pw ~job:1 %W~secret +@all');
  clinic.cron.say('AUTH ann pw');
  expect(clinic.groups(clinic.cron)).toMatchObject([{ count: 1, key: 'job:1', 'worst-ms': 500 }]);
});

test('the count of a large group includes no key that the user may not read', () => {
  const clinic = new Clinic();
  const keys = Array.from({ length: 40 }, (_, at) => `job:1${at}`);
  beLate(clinic, [...keys.slice(1), 'job:2', 'job:10']);
  clinic.cron.say('ACL SETUSER ann on >pw ~job:1* +@all');
  clinic.cron.say('AUTH ann pw');
  expect(clinic.groups(clinic.cron)[0]?.count).toBeLessThanOrEqual(keys.length);
  expect(clinic.groups()).toMatchObject([{ count: 41 }]);
});

function wordOf(number: number): string {
  return `${number}`.replace(/./g, (digit) => String.fromCharCode(97 + Number(digit)));
}

test.each([
  ['IDs', String, 2],
  ['names', wordOf, limits.findingGroupCountMax],
])('one bug in 300 processes, with %s in its keys, displaces no other', (_, idOf, groupCount) => {
  const clinic = new Clinic().handOver('mail');
  clinic.billing.say('DEL mail');
  const late = Array.from({ length: 300 }, (_, at) => clinic.open(`shop-${at}`, `10.1.0.${at}`));
  for (const [at, each] of late.entries()) each.say(`SET order:${idOf(at)} a NX PX 1000`);
  clinic.wait(1_500);
  for (const [at, each] of late.entries()) {
    clinic.mailer.say(`SET order:${idOf(at)} b NX PX 9000`);
    each.say(`DEL order:${idOf(at)}`);
  }
  expect(clinic.summary()).toHaveLength(groupCount);
  expect(clinic.summary()).toContain('lock-taken-away billing 1 !');
  if (groupCount > 2) return;
  expect(clinic.groups()[0]).toMatchObject({
    'client-name': 'shop-*',
    'client-host': '*',
    count: 300,
  });
});

test('many groups displace no serious one', () => {
  const clinic = new Clinic().handOver();
  clinic.billing.say('DEL k');
  const count = limits.findingGroupCountMax + 10;
  for (let at = 0; at < count; at += 1) {
    clinic.cron.say(`SETNX ${wordOf(at)} a`);
    clinic.mailer.say(`SETNX ${wordOf(at)} b`);
  }
  expect(clinic.cron.say('KDOCTOR')).toMatchObject({ omitted: 11 });
  expect(clinic.summary()[0]).toBe('lock-taken-away billing 1 !');
});

test('a flood of throttles displaces the lapse of no other key', () => {
  const clinic = new Clinic({ partitionCount: 32 }).handOver('{k}');
  const script = "for at = 1, 1000 do redis.call('set', KEYS[1] .. at, 1, 'NX', 'PX', 10) end";
  for (let round = 0; round < 5; round += 1) {
    clinic.cron.eval(script, `{k}:throttle:${round}:`);
    clinic.wait(100);
  }
  const remembered = (key: string): number =>
    clinic.cluster
      .node(1)
      .partitions.flatMap(({ policies: { doctor } }) => doctor.lapses.of({ db: 0, key }, 0)).length;
  expect([remembered('{k}:throttle:0:1'), remembered('{k}:throttle:4:1000')]).toEqual([0, 1]);
  clinic.billing.say('DEL {k}');
  expect(clinic.summary()).toEqual(['lock-taken-away billing 1 !']);
});

test.each([2, 5_000])('the lapse of a set of %i members keeps none of them', (count) => {
  const clinic = new Clinic();
  const add = "redis.call('exists',KEYS[1]) return redis.call('sadd',KEYS[1],unpack(ARGV))";
  const members = Array.from({ length: count }, (_, at) => `m${at}`);
  expect(clinic.billing.eval(add, `k ${members.join(' ')}`)).toBe(count);
  clinic.billing.say('PEXPIRE k 1000');
  clinic.wait(1_500);
  const lapses = clinic.cluster
    .node(1)
    .partitions.flatMap(({ policies: { doctor } }) => doctor.lapses.of({ db: 0, key: 'k' }, 0));
  expect(lapses.map(({ lease }) => [lease.value, lease.elements?.size])).toEqual([['', undefined]]);
});

test('a flood of expiries leaves lapses only at a limited rate, and only in its own group', () => {
  const rates = new GroupRates();
  const admit = (key: string, nowMs: number): boolean => {
    const hasRoom = rates.hasRoom(groupOf(key), nowMs);
    if (hasRoom) rates.count(groupOf(key), nowMs);
    return hasRoom;
  };
  const keys = Array.from({ length: 30_000 }, (_, at) => `app${at % 7}:throttle:${at}:ann`);
  expect(keys.filter((key) => admit(key, 0))).toHaveLength(limits.lapseBurstCount);
  expect(admit('app1:lock:7:ann', 0)).toBe(true);
  expect(keys.filter((key) => admit(key, 1_000))).toHaveLength(limits.lapsesPerSecondMax);
});

test('throttles with any names displace the lapse of no guarded key', () => {
  const clinic = new Clinic({ partitionCount: 32, guard: '{k}' }).handOver('{k}');
  const script =
    "for at = 1, 1000 do local name = string.gsub(at, '.', function(digit) " +
    "return string.char(97 + digit) end) redis.call('set', KEYS[1] .. name, 1, 'NX', 'PX', 10) end";
  for (const prefix of 'abc') {
    expect(clinic.cron.eval(script, `{k}${prefix}`)).toBeNull();
    clinic.wait(100);
  }
  expect(clinic.billing.say('DEL {k}')).toBe(0);
});

test('a request with many keys is examined in part, and guarded as a whole', () => {
  const clinic = new Clinic({ guard: '*' });
  const keys = Array.from({ length: 2 * limits.observationCountMax }, (_, at) => `k:${at}`);
  clinic.billing.exec(...keys.map((key) => `SET ${key} a NX PX 1000`));
  clinic.wait(1_500).mailer.exec(...keys.map((key) => `SET ${key} b NX PX 1000`));
  expect(clinic.billing.say(`DEL ${keys.join(' ')}`)).toBe(0);
  expect(clinic.groups()).toMatchObject([{ count: limits.observationCountMax }]);
});

test('clients can neither forge notes nor receive them', () => {
  const clinic = new Clinic().handOver();
  expect(clinic.cron.say(`SPUBLISH ${noteChannel} {}`)).toMatch(/^ERR .* is reserved/);
  expect(clinic.cron.say('KDOCTOR 10.0.0.7:1')).toMatch(/^ERR wrong number of arguments/);
  clinic.billing.say('DEL k');
  expect(clinic.cluster.node(1).heard).toEqual([]);
  for (const message of ['', 'null', '{"db":0}']) expect(decodeNote(message)).toBeUndefined();
});
