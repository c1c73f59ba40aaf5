import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { effectVersions, leaseVersions } from '../../src/base/versions.ts';
import {
  beginRestore,
  endRestore,
  restoreRow,
  takeCheckpoint,
} from '../../src/keyspace/checkpoint.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import {
  decodeEffects,
  decodeLease,
  type Effect,
  encodeEffects,
} from '../../src/keyspace/effect.ts';
import { packedGrantOf } from '../../src/keyspace/grant.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { leaseOf, NEVER, tokenOf, valueTypes } from '../../src/keyspace/lease.ts';
import { seedOf } from '../seed.ts';
import { putElements } from './collections/put-elements.ts';

fc.configureGlobal({ seed: seedOf() });

const byteString = fc
  .uint8Array({ maxLength: 40 })
  .map((bytes) => Buffer.from(bytes).toString('latin1'));
const db = fc.integer({ min: 0, max: 15 });
const token = fc.integer({ min: 1, max: 2 ** 50 }).map(tokenOf);
const lease = fc
  .record({
    db,
    key: byteString,
    type: fc.constantFrom(...valueTypes),
    value: byteString,
    token,
    grant: byteString.map(packedGrantOf),
    // Times above 2^53 are rounded, and every replica must round them in the same way.
    expiresAtMs: fc.oneof(
      fc.integer({ min: 1, max: 2 ** 45 }),
      fc.bigInt({ min: 1n, max: 2n ** 63n }).map(Number),
    ),
    guardPercent: fc.integer({ min: 0, max: 100 }),
    expires: fc.boolean(),
  })
  .map(({ expires, guardPercent, ...fields }) =>
    leaseOf(
      expires
        ? {
            ...fields,
            serverExpiresAtMs:
              fields.expiresAtMs + Math.ceil((fields.expiresAtMs * guardPercent) / 100),
          }
        : { ...fields, expiresAtMs: NEVER, serverExpiresAtMs: NEVER },
    ),
  );
const effect: fc.Arbitrary<Effect> = fc.oneof(
  fc.record({ kind: fc.constant('put'), lease, minted: fc.boolean() }),
  fc.record({ kind: fc.constant('set-expiry'), lease }),
  fc.record({ kind: fc.constant('delete'), db, key: byteString }),
  fc.record({ kind: fc.constant('expire'), db, key: byteString, token }),
  fc.record({ kind: fc.constant('flush'), db }),
  fc.record({
    kind: fc.constantFrom('publish', 'spublish'),
    channel: byteString,
    message: byteString,
  }),
  fc.record({ kind: fc.constant('script'), sha1: byteString, source: byteString }),
  fc.record({ kind: fc.constant('author'), author: byteString }),
  fc.record({
    kind: fc.constant('force'),
    peerAddress: byteString,
    name: byteString,
    reason: byteString,
  }),
  fc.record({ kind: fc.constant('flush-scripts') }),
  fc.record({ kind: fc.constantFrom('raise-token', 'token-ceiling'), token }),
) as fc.Arbitrary<Effect>;

test('effects can be encoded and decoded', async () => {
  await fc.assert(
    fc.property(fc.array(effect, { maxLength: 20 }), (effects) => {
      expect(decodeEffects(encodeEffects(effects))).toEqual(effects);
    }),
  );
});

const versionOneBytes =
  '010103026bff056f776e6572ac02a08d06640272310203026bff056f776e6572ac02a08d0664027231' +
  '0303026bff056f776e6572ac02a08d066402723104010164050f0165070602070163016d' +
  '080235610872657475726e2031090a808080808020';

test('every kind of effect is still encoded in the same way in format version 1', () => {
  const lease = leaseOf({
    db: 3,
    key: 'k\xff',
    type: 'string',
    value: 'owner',
    token: tokenOf(300),
    expiresAtMs: 100_000,
    serverExpiresAtMs: 100_100,
    grant: packedGrantOf('r1'),
  });
  const effects: Effect[] = [
    { kind: 'put', lease, minted: true },
    { kind: 'put', lease, minted: false },
    { kind: 'set-expiry', lease },
    { kind: 'delete', db: 1, key: 'd' },
    { kind: 'expire', db: 15, key: 'e', token: tokenOf(7) },
    { kind: 'flush', db: 2 },
    { kind: 'publish', channel: 'c', message: 'm' },
    { kind: 'script', sha1: '5a', source: 'return 1' },
    { kind: 'flush-scripts' },
    { kind: 'raise-token', token: tokenOf(2 ** 40) },
  ];
  expect(decodeEffects(Buffer.from(versionOneBytes, 'hex'))).toEqual(effects);
  expect(encodeEffects(effects).toString('hex')).toBe(versionOneBytes);
});

test('collections are encoded with their own codes, which older builds reject', () => {
  const hash = leaseOf({
    db: 3,
    key: 'k',
    type: 'hash',
    value: '\x01f\x011',
    token: tokenOf(300),
    expiresAtMs: NEVER,
    serverExpiresAtMs: NEVER,
    grant: '',
  });
  const effects: Effect[] = [
    { kind: 'put', lease: hash, minted: true },
    { kind: 'put', lease: { ...hash, type: 'zset' }, minted: false },
    { kind: 'set-expiry', lease: { ...hash, type: 'list' } },
  ];
  const rest = '03016b0401660131ac02000000';
  expect(encodeEffects(effects).toString('hex')).toBe(`010b01${rest}0c04${rest}0d02${rest}`);
});

test('a message to a shard channel is encoded with its own code', () => {
  const effects: Effect[] = [{ kind: 'spublish', channel: 'c', message: 'm' }];
  expect(encodeEffects(effects).toString('hex')).toBe('010e0163016d');
});

test('the author of changes is encoded with its own code', () => {
  expect(encodeEffects([{ kind: 'author', author: 'o' }]).toString('hex')).toBe('010f016f');
});

test('a token ceiling is encoded with its own code', () => {
  const effects: Effect[] = [{ kind: 'token-ceiling', token: tokenOf(300) }];
  expect(encodeEffects(effects).toString('hex')).toBe('0111ac02');
});

test('an unknown kind of effect is rejected, not skipped', () => {
  expect(() => decodeEffects(Buffer.from([1, 200]))).toThrow(
    expect.objectContaining({ code: 'DATA_FORMAT' }),
  );
});

test('effects and leases from a newer version are rejected', () => {
  const rejection = expect.objectContaining({
    code: 'DATA_FORMAT',
    message: expect.stringContaining('written by a newer version of Fencepost'),
  });
  expect(() => decodeEffects(Buffer.from([effectVersions.current + 1]))).toThrow(rejection);
  expect(() => decodeLease(0, 'k', Buffer.from([leaseVersions.current + 1]))).toThrow(rejection);
});

/** Runs turns on a keyspace, commits each immediately, and stores the rows of its checkpoints. */
class CheckpointedKeyspace {
  readonly committed = new CommittedState(16);
  readonly keyspace = new Keyspace(this.committed, { leaseGuardPercent: 0 });
  readonly rows = new Map<string, Buffer>();
  #index = 0;

  turn(run: () => void): void {
    run();
    this.#index += 1;
    this.keyspace.seal(this.#index);
    this.keyspace.commit(this.#index, this.#index * 10);
  }

  /** Writes at most `count` changes, and returns how many it wrote. */
  write(
    changes: Iterator<readonly [Buffer, Buffer | undefined, boolean?]>,
    count = 10_000,
  ): number {
    for (let at = 0; at < count; at += 1) {
      const next = changes.next();
      if (next.done === true) return at;
      const [key, value, isNew = false] = next.value;
      expect(isNew && this.rows.has(key.toString('latin1')), 'a new key has a row').toBe(false);
      if (value === undefined) this.rows.delete(key.toString('latin1'));
      else this.rows.set(key.toString('latin1'), value);
    }
    return count;
  }

  restore(meta: Buffer, rows: Iterable<readonly [string, Buffer]> = this.rows): CommittedState {
    const restored = new CommittedState(16);
    beginRestore(restored, meta);
    for (const [key, value] of rows) restoreRow(restored, [Buffer.from(key, 'latin1'), value]);
    endRestore(restored, meta);
    return restored;
  }
}

test('consecutive checkpoints restore the same state, and contain only changed rows', () => {
  const store = new CheckpointedKeyspace();
  const { committed, keyspace } = store;
  store.turn(() => {
    for (let at = 0; at < 99; at += 1) keyspace.put(at % 16, `k${at}`, 'o', 1_000 + at);
    putElements(keyspace, [3, 'hash'], 'hash', 'f');
    keyspace.addScript('a'.repeat(40), 'return 1');
  });
  expect(store.write(takeCheckpoint(committed).changes[Symbol.iterator]())).toBe(101);
  store.turn(() => {
    for (let at = 0; at < 1_000; at += 1) keyspace.put(0, `short${at}`, 'o', 5_000);
  });
  store.turn(() => {
    for (let at = 0; at < 1_000; at += 1) keyspace.delete(0, `short${at}`);
    keyspace.delete(1, 'k1');
    keyspace.put(2, 'k2', 'another', NEVER);
  });
  const { meta, changes } = takeCheckpoint(committed);
  expect(store.write(changes[Symbol.iterator]())).toBe(2);

  const restored = store.restore(meta);
  expect(restored.stateDigest).toBe(committed.stateDigest);
  expect(restored.lastToken).toBe(committed.lastToken);
  expect(restored.find(2, 'k2')?.value).toBe('another');
  expect(restored.find(1, 'k1')).toBeUndefined();
  expect(restored.find(3, 'hash')).toEqual(committed.find(3, 'hash'));
  expect(restored.scripts.get('a'.repeat(40))).toBe('return 1');

  expect(() => store.restore(meta, [...store.rows].slice(1))).toThrow(
    expect.objectContaining({ code: 'DATA_DAMAGED' }),
  );
});

test('a checkpoint marks the keys that have no row yet', () => {
  const store = new CheckpointedKeyspace();
  const { committed, keyspace } = store;
  store.turn(() => keyspace.put(0, 'old', 'me', NEVER));
  store.write(takeCheckpoint(committed).changes[Symbol.iterator]());
  store.turn(() => keyspace.delete(0, 'old'));
  for (const key of ['old', 'new']) store.turn(() => keyspace.put(0, key, 'me', NEVER));
  const marks = [...takeCheckpoint(committed).changes].map(([key, , isNew]) => [
    key.toString('latin1', 2),
    isNew,
  ]);
  expect(Object.fromEntries(marks)).toEqual({ old: false, new: true });
});

test('a checkpoint contains the token ceiling, and only then needs a newer format', () => {
  const store = new CheckpointedKeyspace();
  const { committed, keyspace } = store;
  store.turn(() => keyspace.put(0, 'k', 'me', NEVER));
  const first = takeCheckpoint(committed);
  store.write(first.changes[Symbol.iterator]());
  expect([first.meta[0], store.restore(first.meta).tokenCeiling]).toEqual([2, 0]);
  store.turn(() => keyspace.raiseTokenCeiling(tokenOf(500)));
  const { meta } = takeCheckpoint(committed);
  expect([meta[0], store.restore(meta).tokenCeiling]).toEqual([3, 500]);
});

test('a checkpoint contains the state as it was when taken, even if it is read later', () => {
  const store = new CheckpointedKeyspace();
  const { committed, keyspace } = store;
  const everyKind = (owner: string): void => {
    for (let at = 0; at < 40; at += 1) {
      const db = at % 3;
      const lease = keyspace.find(db, `k${at}`);
      if (at % 4 === 0) keyspace.put(db, `k${at}`, owner, 1_000 + at);
      else if (at % 4 === 1) keyspace.delete(db, `k${at}`);
      else if (at % 4 === 2 && lease !== undefined) keyspace.setExpiry(lease, 9_000);
      else keyspace.put(db, `k${at}`, owner, NEVER);
    }
  };
  store.turn(() => everyKind('first'));
  const first = takeCheckpoint(committed);
  const digest = committed.stateDigest;
  const changes = first.changes[Symbol.iterator]();
  store.write(changes, 7);
  store.turn(() => everyKind('second'));
  store.turn(() => keyspace.put(0, 'new', 'me', NEVER));
  store.write(changes, 7);
  store.turn(() => everyKind('third'));
  store.turn(() => keyspace.flush(2));
  // Take another checkpoint before the first one has been read completely.
  const second = takeCheckpoint(committed);
  const secondDigest = committed.stateDigest;
  store.turn(() => keyspace.flush(0));
  store.turn(() => everyKind('fourth'));
  store.write(changes);
  expect(store.restore(first.meta).stateDigest).toBe(digest);
  store.write(second.changes[Symbol.iterator]());
  expect(store.restore(second.meta).stateDigest).toBe(secondDigest);
});

test('rows of flushed leases are obsolete, and a restore skips them', () => {
  const store = new CheckpointedKeyspace();
  const { committed, keyspace, rows } = store;
  store.turn(() => {
    for (let at = 0; at < 60; at += 1) keyspace.put(at % 3, `k${at}`, 'before', 1_000 + at);
  });
  store.write(takeCheckpoint(committed).changes[Symbol.iterator]());
  store.turn(() => keyspace.flush(1));
  store.turn(() => {
    for (let at = 0; at < 30; at += 1) keyspace.put(at % 3, `k${at}`, 'after', NEVER);
    keyspace.delete(1, 'k1');
  });
  expect(committed.changedRowCount).toBe(20 + 29);
  const { meta, changes, isObsolete } = takeCheckpoint(committed);
  store.write(changes[Symbol.iterator]());
  const obsolete = [...rows].filter(([key, value]) =>
    isObsolete?.([Buffer.from(key, 'latin1'), value]),
  );
  // Ten keys of the flushed database are acquired again, and one of them is released.
  expect(obsolete.map(([, value]) => value.toString('latin1').includes('before'))).toEqual(
    new Array(11).fill(true),
  );

  // A crash can interrupt the deletion of obsolete rows. A restore ignores the remaining ones.
  rows.delete(obsolete[0]?.[0] ?? '');
  const restored = store.restore(meta);
  expect(restored.stateDigest).toBe(committed.stateDigest);
  expect([0, 1, 2].map((db) => restored.size(db))).toEqual([20, 9, 20]);
  expect(takeCheckpoint(restored).isObsolete).toBeDefined();
  for (const [key] of obsolete) rows.delete(key);
  expect(takeCheckpoint(store.restore(meta)).isObsolete).toBeUndefined();
});
