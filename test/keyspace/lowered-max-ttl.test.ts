import { expect, test } from 'vitest';
import { ExpiryRules } from '../../src/keyspace/expiry-rules.ts';
import { NEVER, tokenOf } from '../../src/keyspace/lease.ts';

test.for([60_000, NEVER])('a repeated KLOCK keeps the expiry %d after max-ttl is lowered', (ms) => {
  let ttlMsMax = 0;
  const rules = new ExpiryRules({ leaseGuardPercent: 'auto', ttlMsMax: () => ttlMsMax });
  const expiry = rules.at(ms, 0, 'fencepost');
  const hold = { ...expiry, token: tokenOf(1), grant: '' } as never;
  ttlMsMax = 5_000;
  expect(rules.move(hold, ms, 0, 'fencepost')).toEqual(expiry);
  expect(rules.move(hold, 70_000, 0, 'fencepost').expiresAtMs).toBe(5_000);
});
