import { expect, test } from 'vitest';
import { fingerprintVersion } from '../../src/base/versions.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { PendingDigest, StateHash } from '../../src/keyspace/digest.ts';
import { decodeEffects, encodeEffects } from '../../src/keyspace/effect.ts';
import { packedGrantOf } from '../../src/keyspace/grant.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import { leaseOf, tokenOf } from '../../src/keyspace/lease.ts';
import { Prng } from '../harness/prng.ts';

const lease = leaseOf({
  db: 1,
  key: 'k',
  type: 'string',
  value: 'worker-1',
  token: tokenOf(5),
  expiresAtMs: 1_000,
  serverExpiresAtMs: 1_010,
  grant: '',
});
const longLease = leaseOf({ ...lease, value: 'v\xff'.repeat(20_000) });

test('hashes match those in existing checkpoints', () => {
  const hash = new StateHash();
  hash.add(lease);
  expect(hash.digest).toBe('6de5cd241d04f28a');
  hash.remove(lease);
  hash.add(longLease);
  expect(hash.digest).toBe('3ac47083a465b07e');
});

test('a digest that is computed in steps equals the one that is computed at once', () => {
  const [hash, pending] = [new StateHash(), new PendingDigest()];
  for (const key of 'abcde') {
    hash.add({ ...lease, key });
    pending.addGroup(() => [{ ...lease, key }]);
  }
  pending.advance(2);
  expect(pending.isComplete).toBe(false);
  expect(pending.finish().digest).toBe(hash.digest);
});

test('a hash and a string with the same bytes have different hashes', () => {
  const string = new StateHash();
  string.add(lease);
  const other = new StateHash();
  other.add({ ...lease, type: 'hash' });
  expect(other.digest).not.toBe(string.digest);
  string.remove(lease);
  string.add({ ...lease, type: 'hash' });
  expect(string.digest).toBe(other.digest);
});

test('replacing a lease gives the same hash as adding only the new one', () => {
  for (const value of [longLease.value, lease.value]) {
    const next = leaseOf({ ...longLease, value, serverExpiresAtMs: 2_000 });
    const replaced = new StateHash();
    replaced.add(longLease);
    replaced.remove(longLease);
    replaced.add(next);
    const added = new StateHash();
    added.add(next);
    expect(replaced.digest).toBe(added.digest);
  }
});

function put(state: CommittedState, key: string, grant: string) {
  const token = tokenOf(state.lastToken + 1);
  const fields = { ...lease, key, token, grant: packedGrantOf(grant) };
  state.apply({ kind: 'put', minted: true, lease: leaseOf(fields) }, 0);
}

test('a fingerprint changes only with its version, so that upgrades raise no alarm', () => {
  const state = new CommittedState(16);
  put(state, 'k', 'n 5 10.0.0.7:5000 worker');
  state.restoreScript('sha', 'return 1');
  state.apply({ kind: 'token-ceiling', token: tokenOf(9) }, 0);
  expect(`${fingerprintVersion} ${state.takeDigest().finish().fingerprint}`).toMatchInlineSnapshot(
    `"1 6de5cd246a5c4a409c14cbcf"`,
  );
});

test('a fingerprint depends neither on packing, nor on changes after it was taken', () => {
  const prng = new Prng(1);
  const [young, packed] = [new CommittedState(16, 1), new CommittedState(16, 2)];
  young.objectCountMax = 1_000;
  packed.objectCountMax = 0;
  const taken: [PendingDigest, string][] = [];
  for (let step = 1; step <= 6_000; step += 1) {
    const key = `key${prng.below(1_500)}`;
    const isDeleted = prng.oneIn(3) && young.find(lease.db, key) !== undefined;
    for (const state of [young, packed]) {
      if (isDeleted) state.apply({ kind: 'delete', db: lease.db, key }, 0);
      else put(state, key, `n ${step} 10.0.0.7:5000 \u0416`);
      if (step % 5 === 0) state.packUnused();
    }
    if (step % 20 === 0) taken.push([young.takeDigest(), packed.takeDigest().finish().fingerprint]);
    if (step % 7 === 0) taken.at(-1)?.[0].advance(1);
  }
  for (const [pending, expected] of taken) expect(pending.finish().fingerprint).toBe(expected);
});

test('a follower can apply a record of votes that outlasts the longest possible lease', () => {
  const open = () => new Keyspace(new CommittedState(1), { leaseGuardPercent: 'auto' });
  const [leader, follower] = [open(), open()];
  leader.putInternal(1, 'votes:k', '', 1.001 * 2 ** 63);
  follower.apply(decodeEffects(encodeEffects(leader.effects)), 1);
  leader.seal(1);
  leader.commit(1, 1);
  expect(follower.committed.stateDigest).toBe(leader.committed.stateDigest);
});
