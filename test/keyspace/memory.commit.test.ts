import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { type Lease, NEVER } from '../../src/keyspace/lease.ts';
import { bytesOfLease } from '../../src/keyspace/lease-rows.ts';
import { collectGarbage } from '../harness/garbage.ts';
import { seedOf } from '../seed.ts';
import { putElements } from './collections/put-elements.ts';

const seed = seedOf();

function keyspaceOf(committed = new CommittedState(2)): { keyspace: Keyspace; commit: () => void } {
  const keyspace = new Keyspace(committed, { leaseGuardPercent: 0 });
  let index = 0;
  const commit = (): void => {
    index += 1;
    keyspace.seal(index);
    keyspace.commit(index, keyspace.nowMs);
  };
  return { keyspace, commit };
}

function bytesOf({ key, value, grant }: Lease): number {
  return bytesOfLease(key.length + value.length + grant.length);
}

describe('the memory use of a keyspace', () => {
  const text = fc.oneof(
    fc.string({ maxLength: 20 }),
    fc.integer({ min: 400, max: 3_000 }).map((length) => 'x'.repeat(length)),
  );
  const step = fc.record({
    kind: fc.constantFrom('put', 'put', 'put', 'set-expiry', 'delete', 'rename', 'flush'),
    db: fc.nat(1),
    key: fc.constantFrom('a', 'b', 'c', 'd'),
    value: text,
  });

  test('equals the sum over all leases after any changes', async () => {
    await fc.assert(
      fc.property(fc.array(step), (steps) => {
        const { keyspace, commit } = keyspaceOf();
        for (const { kind, db, key, value } of steps) {
          const lease = keyspace.find(db, key);
          if (kind === 'put') keyspace.put(db, key, value, NEVER);
          else if (kind === 'flush') keyspace.flush(db);
          else if (kind === 'delete') keyspace.delete(db, key);
          else if (lease !== undefined && kind === 'set-expiry') keyspace.setExpiry(lease, 5);
          else if (lease !== undefined) keyspace.rename(lease, 'a');
          commit();
        }
        const { committed } = keyspace;
        const leases = [...committed.list(0), ...committed.list(1)];
        const long = leases.filter(({ key, value }) => key.length + value.length > 512);
        const total = (some: readonly Lease[]) =>
          some.reduce((sum, lease) => sum + bytesOf(lease), 0);
        expect(committed.leaseBytes).toBe(total(leases));
        expect(committed.longLeaseBytes).toBe(total(long));
        expect(keyspace.byteCount).toBe(total(leases));
      }),
      { seed },
    );
  });

  test('includes uncommitted effects and scripts', () => {
    const { keyspace, commit } = keyspaceOf();
    keyspace.put(0, 'k', 'x'.repeat(1_000), NEVER);
    expect(keyspace.byteCount).toBeGreaterThan(1_000);
    keyspace.seal(1);
    expect(keyspace.byteCount).toBeGreaterThan(1_000);
    keyspace.drop();
    expect(keyspace.byteCount).toBe(0);
    keyspace.addScript('sha1', 'return 1');
    commit();
    expect(keyspace.byteCount).toBe('return 1'.length + 1024);
  });
});

test('locks with several holders take little memory after their release', () => {
  const heapBytes = (): number => {
    collectGarbage();
    return process.memoryUsage().heapUsed;
  };
  const { keyspace, commit } = keyspaceOf();
  const before = heapBytes();
  for (let at = 0; at < 100; at += 1) {
    keyspace.join(0, 'k', `${at}`.padEnd(1_000_000), NEVER, 'limit');
    commit();
    keyspace.delete(0, 'k');
    commit();
  }
  expect(heapBytes() - before).toBeLessThan(4 * limits.unpackedBytesMax);
});

describe('a keyspace at its memory limit', () => {
  function full(lockBytes: number): Keyspace {
    const { keyspace, commit } = keyspaceOf();
    keyspace.put(0, 'held', 'me', 1_000);
    commit();
    keyspace.setGrowthLimit({ bytes: -1, lockBytes });
    return keyspace;
  }

  /** Returns whether the effects of `act` are allowed. */
  function fits(keyspace: Keyspace, act: () => void): boolean {
    const savepoint = keyspace.savepoint();
    act();
    return keyspace.fitsReserve(savepoint);
  }

  test('is full once it has grown past its limit, but not after a rollback', () => {
    const { keyspace } = keyspaceOf();
    keyspace.setGrowthLimit({ bytes: 100, lockBytes: 100 });
    const savepoint = keyspace.savepoint();
    keyspace.put(0, 'k', 'x'.repeat(50), NEVER);
    expect(keyspace.isFull).toBe(false);
    keyspace.put(0, 'l', 'x'.repeat(50), NEVER);
    expect(keyspace.isFull).toBe(true);
    keyspace.rollback(savepoint);
    expect(keyspace.isFull).toBe(false);
  });

  test('grants small leases that expire, until the reserve is used up', () => {
    const keyspace = full(200);
    expect(keyspace.isFull).toBe(true);
    expect(fits(keyspace, () => keyspace.put(0, 'lock', 'owner', 5_000))).toBe(true);
    expect(fits(keyspace, () => keyspace.put(0, 'leak', 'value', NEVER))).toBe(false);
    expect(fits(keyspace, () => keyspace.put(0, 'large', 'x'.repeat(2_000), 5_000))).toBe(false);
    expect(fits(keyspace, () => keyspace.put(0, 'late', 'owner', 5_000))).toBe(false);
  });

  test('allows a lease without an expiry if it then gets one or is released', () => {
    const keyspace = full(1_000);
    const setThenExpire = () => keyspace.setExpiry(keyspace.put(0, 'lock', 'owner', NEVER), 5_000);
    expect(fits(keyspace, setThenExpire)).toBe(true);
    const setThenDelete = () => {
      keyspace.put(0, 'leak', 'value', NEVER);
      keyspace.delete(0, 'leak');
    };
    expect(fits(keyspace, setThenDelete)).toBe(true);
  });

  test('removes elements from a collection even without a reserve, but keeps its expiry', () => {
    const { keyspace, commit } = keyspaceOf();
    putElements(keyspace, [0, 'forever'], 'set', 'long');
    keyspace.setExpiry(putElements(keyspace, [0, 'expires'], 'set', 'long'), 5_000);
    commit();
    keyspace.setGrowthLimit({ bytes: -1, lockBytes: -1 });
    const put = (key: string, value: string) => () => putElements(keyspace, [0, key], 'set', value);
    expect(fits(keyspace, put('forever', 'longer'))).toBe(false);
    expect(fits(keyspace, put('expires', 'longer'))).toBe(false);
    expect(fits(keyspace, put('forever', 'x'))).toBe(true);
    expect(fits(keyspace, put('expires', 'x'))).toBe(true);
    const persist = () => keyspace.setExpiry(put('expires', 'x')(), NEVER);
    expect(fits(keyspace, persist)).toBe(false);
  });

  test('grants a small lock from the reserve, even if it is no longer packed', () => {
    const keyspace = full(10_000);
    keyspace.setExpiry(putElements(keyspace, [0, 'k'], 'hash', ...'abcdefghi'), 5_000);
    expect(keyspace.find(0, 'k')?.elements?.size).toBe(9);
    expect(fits(keyspace, () => putElements(keyspace, [0, 'k'], 'hash', 'a', 'b'))).toBe(true);
    expect(fits(keyspace, () => putElements(keyspace, [0, 'k'], 'hash', 'a'.repeat(500)))).toBe(
      false,
    );
  });

  test('extends and releases leases even without a reserve', () => {
    const keyspace = full(-1);
    expect(fits(keyspace, () => keyspace.put(0, 'lock', 'owner', 5_000))).toBe(false);
    expect(fits(keyspace, () => keyspace.put(0, 'held', 'me', 9_000))).toBe(true);
    expect(fits(keyspace, () => keyspace.delete(0, 'held'))).toBe(true);
  });
});
