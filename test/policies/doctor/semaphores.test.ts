import { describe, expect, test } from 'vitest';
import { Clinic, RANDOM_A, RANDOM_B } from './clinic.ts';

const types = [
  { size: 'zcard', add: "'zadd',KEYS[1],1,ARGV[1]", remove: 'ZREM k', trim: 'ZPOPMIN k 999' },
  { size: 'scard', add: "'sadd',KEYS[1],ARGV[1]", remove: 'SREM k', trim: 'SPOP k 999' },
  { size: 'hlen', add: "'hset',KEYS[1],ARGV[1],1", remove: 'HDEL k', trim: 'HDEL k a mine' },
  { size: 'llen', add: "'rpush',KEYS[1],ARGV[1]", remove: 'LREM k 1', trim: 'LPOP k 999' },
];

describe.each(types)('a client whose permit has once expired ($size)', (type) => {
  const take =
    `if redis.call('${type.size}',KEYS[1]) > 300 then return end ` +
    `redis.call(${type.add}) redis.call('pexpire',KEYS[1],5000)`;

  /** Returns a clinic in which billing has joined a semaphore that mailer has created. */
  function rejoin(clinic: Clinic, otherCount: number) {
    clinic.billing.eval(take, `k ${RANDOM_A}`);
    clinic.wait(6_000).mailer.eval(take, `k ${RANDOM_B}`);
    for (let at = 0; at < otherCount; at += 1) clinic.mailer.eval(take, `k ${RANDOM_B}${at}`);
    clinic.billing.eval(take, 'k mine');
    clinic.mailer.say(`${type.remove} ${RANDOM_B}`);
    return clinic;
  }

  test.each([`${type.remove} mine`, type.trim, 'PEXPIRE k 9000', 'PEXPIRE k 3000'])(
    'may join again and send %s, also with the guard',
    (request) => {
      for (const otherCount of [0, 20]) {
        const clinic = rejoin(new Clinic({ guard: '*' }), otherCount);
        const reply = clinic.billing.say(request);
        if (request.includes('POP')) expect(clinic.mailer.say('EXISTS k')).toBe(0);
        else expect(reply).toBe(1);
        expect(clinic.summary()).toEqual([]);
      }
    },
  );

  test('proves no overlap by deleting all permits', () => {
    const clinic = rejoin(new Clinic(), 2);
    clinic.billing.say('DEL k');
    expect(clinic.summary()).toEqual(['lock-taken-away billing 1']);
  });
});
