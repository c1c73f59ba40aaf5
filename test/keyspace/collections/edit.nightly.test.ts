import { describe, expect, test } from 'vitest';
import {
  beginRestore,
  endRestore,
  restoreRow,
  takeCheckpoint,
} from '../../../src/keyspace/checkpoint.ts';
import { Draft } from '../../../src/keyspace/collections/collection.ts';
import { collectionOf, pack } from '../../../src/keyspace/collections/packed.ts';
import { CommittedState } from '../../../src/keyspace/committed-state.ts';
import { decodeEffects, encodeEffects } from '../../../src/keyspace/effect.ts';
import { findHold, findOwnerOfRequest, holdersOf } from '../../../src/keyspace/holders.ts';
import { Keyspace } from '../../../src/keyspace/keyspace.ts';
import type { CollectionType } from '../../../src/keyspace/lease.ts';
import { callerWith } from '../../caller.ts';
import { Prng } from '../../harness/prng.ts';
import { seedOf } from '../../seed.ts';

/** A leader, a follower that applies its encoded log, and the leader's rows on disk. */
class Replicas {
  readonly leader = new Keyspace(new CommittedState(1), { leaseGuardPercent: 1 });
  readonly follower = new Keyspace(new CommittedState(1), { leaseGuardPercent: 1 });
  readonly rows = new Map<string, Buffer>();
  readonly sealed: Buffer[] = [];
  #index = 0;

  change(key: string, type: CollectionType, change: (draft: Draft) => void): void {
    const source = this.leader.find(0, key);
    const draft = source === undefined ? new Draft(type) : collectionOf(source).draft();
    change(draft);
    if (draft.size === 0) this.leader.delete(0, key);
    else this.leader.putCollection(0, key, draft, source);
  }

  /** Ends the turn, and returns the size of its entry. */
  seal(): number {
    const payload = encodeEffects(this.leader.effects);
    this.leader.seal(this.#index + this.sealed.push(payload));
    return payload.length;
  }

  commit(count = this.sealed.length): void {
    for (const payload of this.sealed.splice(0, count)) {
      this.#index += 1;
      this.leader.commit(this.#index, this.leader.nowMs);
      this.follower.apply(decodeEffects(payload), this.leader.nowMs);
    }
  }

  /** Writes a checkpoint, while `meanwhile` continues. Returns the rows written, and its state. */
  checkpoint(meanwhile = () => {}): {
    readonly count: number;
    readonly restore: () => CommittedState;
  } {
    const { meta, changes, isObsolete } = takeCheckpoint(this.leader.committed);
    const written = new Set<string>();
    for (const [key, value] of changes) {
      const name = key.toString('latin1');
      if (written.size === 1) meanwhile();
      if (written.has(name)) throw new Error('a row is written twice');
      written.add(name);
      if (value === undefined) this.rows.delete(name);
      else this.rows.set(name, value);
    }
    // The store may be interrupted while it deletes obsolete rows.
    for (const [at, [name, value]] of [...this.rows].entries()) {
      if (at % 2 === 0 && isObsolete?.([Buffer.from(name, 'latin1'), value]))
        this.rows.delete(name);
    }
    return { count: written.size, restore: () => this.#restore(meta) };
  }

  #restore(meta: Buffer): CommittedState {
    const committed = new CommittedState(1);
    beginRestore(committed, meta);
    for (const [name, value] of [...this.rows].sort(([a], [b]) => (a < b ? -1 : 1))) {
      restoreRow(committed, [Buffer.from(name, 'latin1'), value]);
    }
    endRestore(committed, meta);
    return committed;
  }
}

const types = ['hash', 'list', 'set', 'zset'] as const;

function contentOf(source: Pick<CommittedState, 'find'>): string {
  const keys = [...types.flatMap((type) => [`${type}0`, `${type}1`]), 'lock'];
  return JSON.stringify(
    keys.map((key) => {
      const lease = source.find(0, key);
      if (lease === undefined) return null;
      const isScored = lease.type === 'zset' || lease.type === 'holders';
      const elements = collectionOf(lease).slice();
      const parts = elements.map(({ name, value, score }) => [name, value, isScored && score]);
      return [lease.token, lease.expiresAtMs, lease.serverExpiresAtMs, parts];
    }),
  );
}

function changeAtRandom(replicas: Replicas, prng: Prng): void {
  const { leader } = replicas;
  const type = prng.pick(types);
  const [key, name] = [`${type}${prng.below(2)}`, `m${prng.below(60)}`];
  const [lease, lock] = [leader.find(0, key), leader.find(0, 'lock')];
  const untilMs = leader.nowMs + 1 + prng.below(3_000);
  if (prng.oneIn(400)) return leader.flush(0);
  if (prng.oneIn(60)) return void leader.delete(0, key);
  if (lease !== undefined && prng.oneIn(30)) return void leader.setExpiry(lease, untilMs);
  if (lease !== undefined && key.endsWith('0') && prng.oneIn(20)) {
    return leader.rename(lease, `${type}1`);
  }
  if (prng.oneIn(4)) {
    if (lock === undefined || !findHold(lock, name)) leader.join(0, 'lock', name, untilMs, 'limit');
    else if (prng.oneIn(2)) leader.extend(lock, name, untilMs);
    else leader.release(lock, name);
    return;
  }
  replicas.change(key, type, (draft) => {
    for (let count = prng.pick([1, 1, 1, 12]); count > 0; count -= 1) {
      const [rank, member] = [prng.below(draft.size + 1), `m${prng.below(60)}`];
      if (prng.oneIn(6)) draft.deleteRange(rank, rank + prng.below(5));
      else if (type === 'list') draft.insert(rank, member);
      else if (prng.oneIn(5)) draft.delete(member);
      else if (type === 'zset') draft.setScore(member, prng.below(40) / 4);
      else draft.set(member, type === 'hash' ? `${prng.below(9)}` : '');
    }
  });
}

test.each([1, 2, 3, 4, 5, 6].map((offset) => seedOf() + offset))(
  'followers, rollbacks and checkpoints agree with the leader (seed %i)',
  (seed) => {
    const [replicas, prng] = [new Replicas(), new Prng(seed)];
    const { leader, follower } = replicas;
    const runTurn = (): void => {
      const nowMs = follower.nowMs + 20;
      for (const each of [leader, follower]) each.setTime({ nowMs, horizonMs: nowMs });
      for (let count = prng.below(4); count >= 0; count -= 1) {
        const [before, savepoint] = [contentOf(leader), leader.savepoint()];
        for (let left = prng.below(6); left >= 0; left -= 1) changeAtRandom(replicas, prng);
        if (!prng.oneIn(4)) continue;
        leader.rollback(savepoint);
        expect(contentOf(leader)).toBe(before);
      }
      replicas.seal();
      replicas.commit(prng.below(3));
    };
    for (let turn = 0; turn < 300; turn += 1) {
      runTurn();
      if (prng.oneIn(50)) {
        replicas.sealed.length = 0;
        leader.drop();
      }
      expect(follower.committed.stateDigest).toBe(leader.committed.stateDigest);
      if (!prng.oneIn(10)) continue;
      const [content, bytes] = [contentOf(leader.committed), leader.committed.leaseBytes];
      expect(contentOf(follower.committed)).toBe(content);
      const restored = replicas.checkpoint(runTurn).restore();
      expect([contentOf(restored), restored.leaseBytes]).toEqual([content, bytes]);
    }
    replicas.commit();
    leader.flush(0);
    replicas.seal();
    replicas.commit();
    expect([leader.committed.leaseBytes, leader.committed.stateDigest]).toEqual([
      0,
      '0'.repeat(16),
    ]);
  },
);

function filled(count: number): Replicas {
  const replicas = new Replicas();
  replicas.change('z', 'zset', (draft) => {
    for (let at = 0; at < count; at += 1) draft.setScore(`member ${at}`, at);
  });
  for (let at = 0; at < count; at += 1) {
    replicas.leader.enter(callerWith(), `w${at}`);
    replicas.leader.join(0, 'lock', `owner ${at}`, 1_000 + at, 'limit');
  }
  replicas.seal();
  replicas.commit();
  return replicas;
}

function leaseOf({ leader }: Replicas, key: string) {
  const lease = leader.find(0, key);
  if (lease === undefined) throw new Error(`${key} is missing`);
  return lease;
}

describe('with 5,000 elements', () => {
  test.each<[string, number, (replicas: Replicas) => unknown]>([
    ['a new score', 2, (all) => all.change('z', 'zset', (set) => set.setScore('member 7', 0.5))],
    ['a removal', 4, (all) => all.change('z', 'zset', (set) => set.deleteRange(5, 8))],
    ['a new expiry', 1, (all) => all.leader.setExpiry(leaseOf(all, 'z'), 9_000)],
    ['an extension', 2, (all) => all.leader.extend(leaseOf(all, 'lock'), 'owner 7', 9_000)],
    ['a release', 2, (all) => all.leader.release(leaseOf(all, 'lock'), 'owner 7')],
  ])('%s logs a few bytes, and the checkpoint writes %i rows', (_name, rowCount, change) => {
    const replicas = filled(5_000);
    expect(replicas.checkpoint().count).toBe(10_002);
    change(replicas);
    expect(replicas.seal()).toBeLessThan(64);
    replicas.commit();
    const { count, restore } = replicas.checkpoint();
    expect(count).toBe(rowCount);
    expect(restore().stateDigest).toBe(replicas.follower.committed.stateDigest);
  });

  test('a hold is found by its request, and only due holds expire', () => {
    const replicas = filled(5_000);
    expect(findOwnerOfRequest(leaseOf(replicas, 'lock'), 'w12')).toBe('owner 12');
    expect(findOwnerOfRequest(leaseOf(replicas, 'lock'), 'w')).toBeUndefined();
    replicas.leader.setTime({ nowMs: 5_050, horizonMs: 5_050 });
    const holders = holdersOf(leaseOf(replicas, 'lock'));
    expect([holders.length, holders[0]?.owner]).toEqual([999, 'owner 4001']);
    expect(replicas.seal()).toBeLessThan(64);
  });

  test('a checkpoint that lacks the row of an element or of its lease is damaged', () => {
    const replicas = filled(5_000);
    const { restore } = replicas.checkpoint();
    for (const name of [[...replicas.rows.keys()][9] ?? '', 'l\0z']) {
      const value = replicas.rows.get(name) ?? Buffer.alloc(0);
      replicas.rows.delete(name);
      expect(restore).toThrow(expect.objectContaining({ code: 'DATA_DAMAGED' }));
      replicas.rows.set(name, value);
    }
  });

  test('deleting a collection deletes all its rows', () => {
    const replicas = filled(5_000);
    replicas.checkpoint();
    for (const key of ['z', 'lock']) replicas.leader.delete(0, key);
    replicas.seal();
    replicas.commit();
    expect(replicas.leader.committed.changedRowCount).toBe(10_002);
    replicas.checkpoint();
    expect(replicas.rows.size).toBe(0);
  });
});

test('a large collection that an earlier release has packed can be edited', () => {
  const replicas = new Replicas();
  const { leader, follower } = replicas;
  replicas.change('s', 'set', (set) => set.set('first'));
  const draft = new Draft('set');
  for (let at = 0; at < 10_000; at += 1) draft.set(`${at}`);
  const lease = { ...leaseOf(replicas, 's'), value: pack(draft) };
  for (const each of [leader, follower]) {
    each.drop();
    each.apply([{ kind: 'put', lease, minted: true }], 0);
    each.drop();
  }
  leader.setExpiry(leaseOf(replicas, 's'), 9_000);
  replicas.change('s', 'set', (set) => set.set('last'));
  expect(replicas.seal()).toBeLessThan(200);
  replicas.commit();
  expect(follower.committed.find(0, 's')?.elements?.size).toBe(10_001);
  expect(follower.committed.stateDigest).toBe(leader.committed.stateDigest);
});

test.each([
  [20, true],
  [5_000, false],
])('after %i uncommitted edits, the leader commits the version it made: %s', (count, isKept) => {
  const replicas = new Replicas();
  for (let at = 0; at < count; at += 1) {
    replicas.change('hash0', 'hash', (hash) => hash.set(`field ${at}`, '1'));
  }
  replicas.seal();
  const made = replicas.leader.find(0, 'hash0')?.elements;
  replicas.change('hash0', 'hash', (hash) => hash.set('later', '1'));
  replicas.seal();
  replicas.commit(1);
  const committed = replicas.leader.committed.find(0, 'hash0')?.elements;
  expect([committed === made, committed?.size]).toEqual([isKept, count]);
  expect(committed?.digest).toBe(replicas.follower.committed.find(0, 'hash0')?.elements?.digest);
});
