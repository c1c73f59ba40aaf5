import { expect, test } from 'vitest';
import { isPackable, pack, unpack } from '../../../src/keyspace/collections/packed.ts';
import { findField, withField } from '../../../src/keyspace/collections/packed-hash.ts';
import { type Lease, leaseOf, tokenOf } from '../../../src/keyspace/lease.ts';
import { Prng } from '../../harness/prng.ts';
import { seedOf } from '../../seed.ts';
import { timeLimitOf } from '../../time-limit.ts';

const short = ['', '0', '1', '2', '-1', '1.5', 'a', 'ab', '\x01a', '\x00', '\xff'];
const long = [60, 125, 126, 127, 128, 400].map((length) => 'x'.repeat(length));

function hashOf(value: string): Lease {
  const terms = { token: tokenOf(1), expiresAtMs: 0, serverExpiresAtMs: 0 };
  return leaseOf({ db: 0, key: 'k', type: 'hash', value, grant: '', ...terms });
}

test('a packed hash is read and changed exactly as its collection', () => {
  const prng = new Prng(seedOf());
  const meter = timeLimitOf();
  const pick = (): string => {
    const texts = prng.below(15) === 0 ? long : short;
    return texts[prng.below(texts.length)] ?? '';
  };
  let hash = hashOf('');
  let packedCount = 0;
  for (let step = 0; step < 5_000; step += 1) {
    const [name, value] = [pick(), pick()];
    const draft = unpack(hash);
    expect(findField(hash, name, meter)).toBe(draft.find(name)?.value);
    draft.set(name, value);
    const changed = withField(hash, { name, value, isCounter: false });
    if (changed !== undefined) {
      const { addsOwner, removesOwner } = draft;
      expect(changed).toMatchObject({ packed: pack(draft), addsOwner, removesOwner });
      expect(isPackable(draft)).toBe(true);
      packedCount += 1;
    }
    hash = hashOf(isPackable(draft) ? pack(draft) : '');
  }
  expect(packedCount).toBeGreaterThan(1_000);
});
