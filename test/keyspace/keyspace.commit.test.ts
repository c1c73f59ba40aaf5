import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { decodeEffects, encodeEffects } from '../../src/keyspace/effect.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { type Lease, leaseOf, NEVER, tokenOf } from '../../src/keyspace/lease.ts';
import { callerWith } from '../caller.ts';
import { checksRealTime, expectRealTimeBelow } from '../harness/real-time.ts';
import { seedOf } from '../seed.ts';
import { putElements } from './collections/put-elements.ts';
import { KeyspaceModel, type ModelLease } from './keyspace-model.ts';

const seed = seedOf();
const runCount = Number(process.env.FENCEPOST_TEST_RUNS ?? 300);
const parameters = { seed, numRuns: runCount };
const databaseCount = 2;
const guardPercent = 10;

const db = fc.integer({ min: 0, max: databaseCount - 1 });
const key = fc.constantFrom('a', 'b', 'c', 'd', 'e');
const value = fc.constantFrom('me', 'you');
const ttlMs = fc.constantFrom(0, 1, 3, 10, 40);

const change = fc.oneof(
  fc.record({ kind: fc.constant('put'), db, key, value, ttlMs }),
  fc.record({ kind: fc.constant('put-keeping-expiry'), db, key, value }),
  fc.record({ kind: fc.constant('set-expiry'), db, key, ttlMs }),
  fc.record({ kind: fc.constant('rename'), db, key, newKey: key }),
  fc.record({ kind: fc.constant('delete'), db, key }),
  fc.record({ kind: fc.constant('find'), db, key }),
);
const flush = fc.record({ kind: fc.constant('flush'), db });
const step = fc.oneof(
  { weight: 12, arbitrary: change },
  { weight: 1, arbitrary: flush },
  {
    weight: 2,
    arbitrary: fc.record({
      kind: fc.constant('rollback'),
      changes: fc.array(
        fc.oneof({ weight: 8, arbitrary: change }, { weight: 1, arbitrary: flush }),
      ),
    }),
  },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant('seal') }) },
  { weight: 3, arbitrary: fc.record({ kind: fc.constant('commit') }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('drop') }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constant('expire') }) },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant('pass'), ms: fc.nat(12), late: fc.boolean() }),
  },
);

type StepOf<Arbitrary> = Arbitrary extends fc.Arbitrary<infer Item> ? Item : never;
type Change = StepOf<typeof change> | StepOf<typeof flush>;
type Step = StepOf<typeof step>;

/** A keyspace, its model, and a follower that applies every committed entry. */
class Trio {
  readonly committed = new CommittedState(databaseCount);
  readonly keyspace = new Keyspace(this.committed, { leaseGuardPercent: guardPercent });
  readonly model = new KeyspaceModel(databaseCount, guardPercent);
  readonly follower = new CommittedState(databaseCount);
  #index = 0;
  readonly #sealed: { readonly index: number; readonly timeMs: number }[] = [];
  #logTimeMs = 0;

  constructor() {
    this.pass(1, false);
  }

  run(one: Step): void {
    switch (one.kind) {
      case 'rollback':
        return this.#runAndRollBack(one.changes);
      case 'seal':
        return this.seal();
      case 'commit':
        return this.commit();
      case 'drop':
        return this.#drop();
      case 'expire':
        return this.#expire();
      case 'pass':
        return this.pass(one.ms, one.late);
      default:
        return this.change(one);
    }
  }

  change(one: Change): void {
    const { keyspace, model } = this;
    switch (one.kind) {
      case 'put': {
        const expiresAtMs = one.ttlMs === 0 ? NEVER : keyspace.nowMs + one.ttlMs;
        keyspace.put(one.db, one.key, one.value, expiresAtMs);
        return model.put(one.db, one.key, one.value, expiresAtMs);
      }
      case 'put-keeping-expiry':
        keyspace.putKeepingExpiry(one.db, one.key, one.value);
        return model.putKeepingExpiry(one.db, one.key, one.value);
      case 'set-expiry': {
        const expiresAtMs = one.ttlMs === 0 ? NEVER : keyspace.nowMs + one.ttlMs;
        const lease = keyspace.find(one.db, one.key);
        if (lease !== undefined) keyspace.setExpiry(lease, expiresAtMs);
        return model.setExpiry(one.db, one.key, expiresAtMs);
      }
      case 'rename': {
        if (one.key === one.newKey) return;
        const lease = keyspace.find(one.db, one.key);
        if (lease !== undefined) keyspace.rename(lease, one.newKey);
        return model.rename(one.db, one.key, one.newKey);
      }
      case 'delete':
        expect(keyspace.delete(one.db, one.key)).toBe(model.delete(one.db, one.key));
        return;
      case 'find':
        expect(modelLeaseOf(keyspace.find(one.db, one.key))).toEqual(model.find(one.db, one.key));
        return;
      case 'flush':
        keyspace.flush(one.db);
        return model.flush(one.db);
    }
  }

  seal(): void {
    if (this.keyspace.effectCount === 0) return;
    this.#index += 1;
    this.#sealed.push({ index: this.#index, timeMs: this.keyspace.nowMs });
    this.keyspace.seal(this.#index);
    this.model.seal();
  }

  commit(): void {
    const entry = this.#sealed.shift();
    if (entry === undefined) return;
    expect(this.keyspace.oldestPendingIndex).toBe(entry.index);
    const effects = this.keyspace.commit(entry.index, entry.timeMs);
    this.model.commit();
    for (const effect of decodeEffects(encodeEffects(effects))) {
      this.follower.apply(effect, entry.timeMs);
    }
    this.#logTimeMs = entry.timeMs;
  }

  pass(ms: number, late: boolean): void {
    const nowMs = this.model.nowMs + ms;
    this.model.nowMs = nowMs;
    if (!late) this.model.horizonMs = nowMs;
    this.keyspace.setTime({ nowMs, horizonMs: this.model.horizonMs });
  }

  #runAndRollBack(changes: readonly Change[]): void {
    const own = this.keyspace.savepoint();
    const modelled = this.model.savepoint();
    for (const one of changes) this.change(one);
    this.keyspace.rollback(own);
    this.model.rollback(modelled);
  }

  /** A new leader continues from the log time of the last committed entry. */
  #drop(): void {
    this.keyspace.drop();
    this.model.drop();
    this.#sealed.length = 0;
    this.model.nowMs = this.#logTimeMs;
    this.model.horizonMs = this.#logTimeMs;
    this.pass(1, false);
  }

  #expire(): void {
    let count = 0;
    for (;;) {
      const expired = this.keyspace.expireDue(2, Number.POSITIVE_INFINITY);
      count += expired;
      if (expired < 2) break;
    }
    expect(count).toBe(this.model.expireDue());
  }

  check(): void {
    const { keyspace, model, committed, follower } = this;
    expect(keyspace.lastToken).toBe(model.lastToken);
    for (let number = 0; number < databaseCount; number += 1) {
      expect(keyspace.size(number)).toBe(model.size(number));
      expect(modelLeasesOf(keyspace.leases(number))).toEqual(model.leases(number));
      expect(modelLeasesOf(committed.list(number))).toEqual(model.committedLeases(number));
      expect(committed.size(number)).toBe(committed.list(number).size);
    }
    expect(follower.stateDigest).toBe(committed.stateDigest);
    expect(follower.lastToken).toBe(committed.lastToken);
  }
}

describe('the idle time of a key', () => {
  function at(keyspace: Keyspace, seconds: number): number {
    keyspace.setTime({ nowMs: seconds * 1_000, horizonMs: seconds * 1_000 });
    return keyspace.idleSeconds(0, 'k');
  }

  function commit(keyspace: Keyspace, index: number): void {
    keyspace.seal(index);
    keyspace.commit(index, keyspace.nowMs);
  }

  test('is reset by each write and each read, except with CLIENT NO-TOUCH', () => {
    const keyspace = new Keyspace(new CommittedState(16), { leaseGuardPercent: 0 });
    at(keyspace, 1_000);
    keyspace.put(0, 'k', 'v', NEVER);
    expect(at(keyspace, 1_001)).toBe(0);
    commit(keyspace, 1);
    expect(at(keyspace, 1_010)).toBe(9);
    keyspace.find(0, 'k');
    expect(at(keyspace, 1_015)).toBe(5);
    keyspace.enter(callerWith({ noTouch: true }), '');
    keyspace.find(0, 'k');
    expect(at(keyspace, 1_020)).toBe(10);
  });

  test('starts at 0 for a lease restored from a checkpoint', () => {
    const committed = new CommittedState(16);
    const token = tokenOf(1);
    committed.restoreTokens({ lastToken: token, tokenCeiling: tokenOf(0), flushedTokens: [] });
    const fields = { db: 0, key: 'k', type: 'string', value: 'v', grant: '', token } as const;
    committed.restoreLease({ ...fields, expiresAtMs: NEVER, serverExpiresAtMs: NEVER });
    const keyspace = new Keyspace(committed, { leaseGuardPercent: 0 });
    expect(at(keyspace, 5_000)).toBe(0);
    expect(at(keyspace, 5_007)).toBe(7);
  });
});

describe('a keyspace', () => {
  test('behaves like the model, in every layer and on a follower', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
        const trio = new Trio();
        for (const one of steps) {
          trio.run(one);
          trio.check();
        }
      }),
      parameters,
    );
  });

  test('returns every key that exists throughout a whole SCAN at least once', async () => {
    const inDatabase0 = change.map((one) => ({ ...one, db: 0 }));
    const scanned = fc.record({
      steps: fc.array(step, { maxLength: 20 }),
      keys: fc.array(fc.tuple(key, ttlMs)),
      meanwhile: fc.array(fc.array(fc.oneof(inDatabase0, fc.constant({ kind: 'seal' } as const)))),
      count: fc.integer({ min: 1, max: 3 }),
    });
    await fc.assert(
      fc.property(scanned, ({ steps, keys, meanwhile, count }) => {
        const trio = new Trio();
        for (const one of steps) if (one.kind !== 'drop') trio.run(one);
        for (const [name, ms] of keys) {
          trio.run({ kind: 'put', db: 0, key: name, value: 'me', ttlMs: ms });
        }
        trio.seal();
        for (let count = 0; count < steps.length + 1; count += 1) trio.commit();
        const held = (): Set<string> => new Set([...trio.keyspace.leases(0)].map(({ key }) => key));
        let always = held();
        const ever = new Set(always);
        const found = new Set<string>();
        let position = 0;
        let round = 0;
        do {
          const page = trio.keyspace.scan(0, { position, count });
          for (const lease of page.leases) {
            expect(trio.keyspace.find(0, lease.key)).toEqual(lease);
            found.add(lease.key);
          }
          position = page.position;
          for (const one of meanwhile[round] ?? []) {
            trio.run(one);
            if (round % 2 === 1) trio.commit();
            const now = held();
            always = new Set([...always].filter((name) => now.has(name)));
            for (const name of now) ever.add(name);
          }
          round += 1;
        } while (position !== 0);
        for (const name of always) expect(found).toContain(name);
        for (const name of found) expect(ever).toContain(name);
      }),
      parameters,
    );
  });

  test('changes the version of a watched key when that key changes, and only then', async () => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 30 }), db, key, (steps, number, name) => {
        const trio = new Trio();
        for (const one of steps) trio.run(one);
        const { keyspace } = trio;
        const version = keyspace.watch(number, name);
        const other = keyspace.watch(number, 'other');
        expect(keyspace.watchedVersion(number, name)).toBe(version);
        keyspace.put(number, name, 'someone', NEVER);
        keyspace.delete(number, name);
        const later = keyspace.watchedVersion(number, name);
        expect(later).not.toBe(version);
        keyspace.flush(number);
        expect(keyspace.watchedVersion(number, name)).toBe(later);
        keyspace.put(number, name, 'someone', NEVER);
        keyspace.flush(number);
        expect(keyspace.watchedVersion(number, name)).not.toBe(later);
        expect(keyspace.watchedVersion(number, 'other')).toBe(other);
        keyspace.unwatch(number, name);
        expect(keyspace.watchedVersion(number, name)).toBe(-1);
      }),
      parameters,
    );
  });

  test('changes the version of a watched key when its lease expires', () => {
    const trio = new Trio();
    trio.keyspace.put(0, 'a', 'me', trio.keyspace.nowMs + 10);
    const version = trio.keyspace.watch(0, 'a');
    trio.pass(11, false);
    expect(trio.keyspace.watchedVersion(0, 'a')).not.toBe(version);
  });

  test('restores the version of a watched key when its changes are rolled back', () => {
    const { keyspace } = new Trio();
    keyspace.watch(0, 'a');
    keyspace.put(0, 'a', 'me', NEVER);
    const version = keyspace.watchedVersion(0, 'a');
    const savepoint = keyspace.savepoint();
    keyspace.put(0, 'a', 'other', NEVER);
    keyspace.flush(0);
    expect(keyspace.watchedVersion(0, 'a')).not.toBe(version);
    keyspace.rollback(savepoint);
    expect(keyspace.watchedVersion(0, 'a')).toBe(version);
  });

  test('changes the versions of all watched keys when leadership is lost', () => {
    const trio = new Trio();
    const version = trio.keyspace.watch(0, 'a');
    trio.keyspace.drop();
    expect(trio.keyspace.watchedVersion(0, 'a')).not.toBe(version);
  });

  test('rolls back added and flushed scripts', () => {
    const { keyspace } = new Trio();
    keyspace.addScript('1', 'return 1');
    const savepoint = keyspace.savepoint();
    const { scriptBytes } = keyspace;
    keyspace.addScript('2', 'return 2');
    keyspace.flushScripts();
    keyspace.publish('channel', 'message');
    expect(keyspace.scriptCount).toBe(0);
    keyspace.rollback(savepoint);
    expect(keyspace.findScript('1')).toBe('return 1');
    expect(keyspace.findScript('2')).toBeUndefined();
    expect(keyspace.scriptBytes).toBe(scriptBytes);
    expect(keyspace.effectCount).toBe(1);
  });
});

function modelLeaseOf(lease: Lease | undefined): ModelLease | undefined {
  if (lease === undefined) return undefined;
  const { key: name, value: owner, token, expiresAtMs, serverExpiresAtMs } = lease;
  return { key: name, value: owner, token, expiresAtMs, serverExpiresAtMs };
}

function modelLeasesOf(leases: Iterable<Lease>): readonly ModelLease[] {
  const modelLeases = [...leases].map(
    ({ key: name, value: owner, token, expiresAtMs, serverExpiresAtMs }) => ({
      key: name,
      value: owner,
      token,
      expiresAtMs,
      serverExpiresAtMs,
    }),
  );
  return modelLeases.sort((first, second) => (first.key < second.key ? -1 : 1));
}

test.skipIf(!checksRealTime)('a flush of 50,000 leases takes less than 2 ms', () => {
  const cpuMicros = (): number => process.cpuUsage().user;
  const times = Array.from({ length: 5 }, () => {
    const committed = new CommittedState(databaseCount);
    for (let token = 1; token <= 50_000; token += 1) {
      const text = { key: `lock:${token}`, value: 'me', grant: '' } as const;
      const end = { expiresAtMs: token, serverExpiresAtMs: token };
      const lease = leaseOf({ db: 0, type: 'string', ...text, ...end, token: tokenOf(token) });
      committed.apply({ kind: 'put', lease, minted: true }, 0);
    }
    const startMicros = cpuMicros();
    committed.apply({ kind: 'flush', db: 0 }, 0);
    expect(committed.size(0)).toBe(0);
    return cpuMicros() - startMicros;
  });
  expectRealTimeBelow(Math.min(...times), 2_000);
});

describe('the longest time to live', () => {
  let ttlMsMax = 0;
  const start = (): Keyspace => {
    const options = { leaseGuardPercent: 10, ttlMsMax: () => ttlMsMax };
    const keyspace = new Keyspace(new CommittedState(1), options).withCommitted(
      new CommittedState(1),
    );
    keyspace.setTime({ nowMs: 50, horizonMs: 50 });
    ttlMsMax = 100;
    return keyspace;
  };
  const held = (keyspace: Keyspace): Lease => {
    const lease = keyspace.find(0, 'k');
    if (lease === undefined) throw new Error('the lock is held');
    return lease;
  };

  test.each<[string, (keyspace: Keyspace) => unknown]>([
    ['a lock', (keyspace) => keyspace.put(0, 'k', 'me', 1_000)],
    ['a lock without an expiry', (keyspace) => keyspace.put(0, 'k', 'me', NEVER)],
    ['a new value that keeps its expiry', (keyspace) => keyspace.putKeepingExpiry(0, 'k', 'me')],
    ['a new collection', (keyspace) => putElements(keyspace, [0, 'k'], 'hash', 'x')],
    ['a shared lock', (keyspace) => keyspace.join(0, 'k', 'me', 1_000, 'shared')],
  ])('limits %s', (_, grant) => {
    const keyspace = start();
    grant(keyspace);
    expect(held(keyspace)).toMatchObject({ expiresAtMs: 150, serverExpiresAtMs: 160 });
  });

  test('does not apply to hidden data, such as the tokens of KFENCE', () => {
    const keyspace = start();
    const hiddenDb = keyspace.committed.hiddenDatabaseOf(0);
    expect(keyspace.put(hiddenDb, 'fence:a', '7', NEVER).expiresAtMs).toBe(NEVER);
  });

  test('does not apply to rate limits', () => {
    const keyspace = start();
    keyspace.putRateLimit(0, 'k', '7', 1_000);
    expect(held(keyspace).expiresAtMs).toBe(1_000);
  });

  test('limits extensions, and the removal of an expiry', () => {
    const keyspace = start();
    keyspace.put(0, 'k', 'me', 60);
    expect(keyspace.setExpiry(held(keyspace), 1_000).expiresAtMs).toBe(150);
    expect(keyspace.setExpiry(held(keyspace), NEVER).expiresAtMs).toBe(150);
    expect(keyspace.setExpiry(held(keyspace), 70).expiresAtMs).toBe(70);
  });

  test('can be changed at any time', () => {
    const keyspace = start();
    ttlMsMax = 0;
    keyspace.put(0, 'k', 'me', NEVER);
    expect(held(keyspace).expiresAtMs).toBe(NEVER);
  });
});
