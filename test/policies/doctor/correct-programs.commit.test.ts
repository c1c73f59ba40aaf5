import { describe, expect, test } from 'vitest';
import { Prng } from '../../harness/prng.ts';
import { Clinic, type Patient } from './clinic.ts';

/*
 * Correct programs under `--guard-locks '*'`, with lost jobs, crashes and failovers. None may cause
 * a serious finding or get an error, no lease may end earlier than on Redis, and each lost lease
 * may delay one release.
 */

interface Machine {
  readonly web: Patient;
  readonly worker: Patient;
}

interface Run {
  readonly prng: Prng;
  readonly key: string;
  /** Any two machines; they may be the same. */
  readonly one: Machine;
  readonly other: Machine;
  /** Returns true now and then. The program then abandons its lease. */
  crashes(): boolean;
  wait(ms: number): void;
  /** Sends a command that Redis would answer with 1, unless the guard may delay it. */
  release(client: Patient, line: string): void;
}

const ttlMs = 2_000;

const programs: Record<string, (run: Run) => void> = {
  'unique jobs'({ prng, key, one, other, crashes, wait, release }) {
    if (one.web.say(`SET ${key} job-${prng.u32()} NX PX ${ttlMs}`) !== 'OK') return;
    expect(other.web.say(`SET ${key} duplicate NX PX ${ttlMs}`)).toBeNull();
    if (crashes()) return;
    for (let beat = prng.below(3); beat > 0; beat -= 1) {
      wait(0.6 * ttlMs);
      expect(other.worker.say(`PEXPIRE ${key} ${ttlMs}`)).toBe(1);
    }
    release(other.worker, `DEL ${key}`);
  },
  'a throttle'({ key, one }) {
    one.web.say(`SET ${key} 1 NX PX ${ttlMs}`);
  },
  'a login throttle that is reset'({ prng, key, one, other }) {
    const add = "return redis.call('exists',KEYS[1])<1 and redis.call('setex',KEYS[1],2,ARGV[1])";
    one.web.eval(add, `${key}:timer 1700000000`);
    one.web.eval(add, `${key} 0`);
    one.web.say(`INCR ${key}`);
    if (prng.oneIn(3)) other.worker.say(`DEL ${key} ${key}:timer`);
  },
  'counted readers'({ key, one, other, crashes }) {
    for (const { web } of [one, other]) {
      expect(web.say(`INCR ${key}`)).toBeGreaterThan(0);
      expect(web.say(`EXPIRE ${key} 2`)).toBe(1);
    }
    if (crashes()) return;
    for (const { web } of [one, other]) {
      if (web.say(`DECR ${key}`) === 0) expect(web.say(`DEL ${key}`)).toBe(1);
    }
  },
  'a cache'({ prng, key, one, other }) {
    expect(one.web.say(`SET ${key} price-${prng.u32()} PX ${ttlMs}`)).toBe('OK');
    if (prng.oneIn(3)) expect(other.worker.say(`DEL ${key}`)).toBe(1);
  },
  'a cache that is filled with NX'({ prng, key, one, other }) {
    if (one.web.say(`GET ${key}`) === null) one.web.say(`SET ${key} price NX PX ${ttlMs}`);
    if (prng.oneIn(3)) other.web.say(`DEL ${key}`);
  },
  'idempotency keys'({ key, one, crashes }) {
    if (one.web.say(`SET ${key} pending NX PX ${ttlMs}`) !== 'OK' || crashes()) return;
    expect(one.web.say(`SET ${key} done PX ${ttlMs}`)).toBe('OK');
  },
  'a pool'({ prng, key, one, crashes, wait, release }) {
    const any = (): Patient => prng.pick([one.web, one.worker]);
    if (any().say(`SET ${key} owner-${prng.u32()} NX PX ${ttlMs}`) !== 'OK' || crashes()) return;
    wait(0.5 * ttlMs);
    expect(any().say(`PEXPIRE ${key} ${ttlMs}`)).toBe(1);
    release(any(), `DEL ${key}`);
  },
  'a pool that uses GETEX and DELEX'({ prng, key, one, crashes, wait, release }) {
    const any = (): Patient => prng.pick([one.web, one.worker]);
    const owner = `owner-${prng.u32()}`;
    if (any().say(`SET ${key} ${owner} NX PX ${ttlMs}`) !== 'OK' || crashes()) return;
    wait(0.5 * ttlMs);
    expect(any().say(`GETEX ${key} PX ${ttlMs}`)).toBe(owner);
    release(any(), `DELEX ${key}`);
  },
  ShedLock({ prng, key, one, crashes, release }) {
    const any = (): Patient => prng.pick([one.web, one.worker]);
    const value = (): string => `ADDED:${prng.u32()}@host`;
    if (any().say(`SET ${key} ${value()} NX PX ${2 * ttlMs}`) !== 'OK' || crashes()) return;
    if (prng.oneIn(2)) release(any(), `DEL ${key}`);
    else expect(any().say(`SET ${key} ${value()} XX PX 500`)).toBe('OK');
  },
};

/** The two connections of a machine are one program in a pool, and two programs otherwise. */
const namings: Record<string, (role: string, id: number, isPool: boolean) => [string, string]> = {
  'with names': (role, id, isPool) => [`${isPool ? 'app' : role}-${id}`, `10.0.1.${id}`],
  'without names': (_, id) => ['', `10.0.1.${id}`],
  'without names on one host': () => ['', '10.0.1.1'],
};

describe.each(Object.entries(programs))('%s', (name, program) => {
  test.each(Object.entries(namings))('%s', (_, naming) => {
    const prng = new Prng(Number(process.env.FENCEPOST_SEED ?? 1));
    const clinic = new Clinic({ guard: '*', nodeCount: 3 });
    const isPool = name.startsWith('a pool') || name === 'ShedLock';
    const start = (id: number): Machine => ({
      web: clinic.open(...naming('web', id, isPool)),
      worker: clinic.open(...naming('worker', id, isPool)),
    });
    const machines = [start(0), start(1)];
    let lostCount = 0;
    let delayedCount = 0;
    for (let round = 0; round < 40; round += 1) {
      program({
        prng,
        key: `app:${prng.below(2)}`,
        one: prng.pick(machines),
        other: prng.pick(machines),
        crashes: () => {
          const crashes = round === 0 || prng.oneIn(8);
          lostCount += Number(crashes);
          return crashes;
        },
        wait: (ms) => clinic.wait(ms),
        release: (client, line) => {
          delayedCount += 1 - Number(client.say(line));
        },
      });
      clinic.wait(prng.pick([10, 10, 1.2 * ttlMs]));
      if (round % 15 === 7) clinic.cluster.lead(round === 22 ? 1 : 2);
      if (prng.oneIn(15)) machines[1] = start(1);
    }
    expect(delayedCount).toBeLessThanOrEqual(lostCount);
    expect(clinic.groups().filter(({ serious }) => serious)).toEqual([]);
    expect(JSON.stringify(clinic.groups())).not.toContain('--guard-locks');
  });
});
