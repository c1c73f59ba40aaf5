import { expect, test } from 'vitest';
import { leaseOf, NEVER, tokenOf } from '../../../src/keyspace/lease.ts';
import { array, error, integer, NULL, QUEUED } from '../../../src/resp/reply.ts';
import { smallBuffers } from '../profile.ts';
import { runSeed } from '../run.ts';
import { AsyncWaitChecker } from './async-wait-checker.ts';

const cancellation = 'a wait that has ended neither holds nor gets the lock';
const unwritten = 'a grant that was never written is released';
const command = ['KLOCK', 'a', 'x', '1000', 'WAIT', '1000', 'ASYNC', '0'];

/** The owner `x` has waited for `a` at node 1, with id 0. */
function checkerOf(holder: string): AsyncWaitChecker {
  const times = { expiresAtMs: NEVER, serverExpiresAtMs: NEVER };
  const fields = { db: 0, key: 'a', value: holder, token: tokenOf(1), grant: '' } as const;
  const lease = leaseOf({ type: 'string', ...fields, ...times });
  const checker = new AsyncWaitChecker({ leaseAt: () => lease });
  checker.sent({ keys: ['a'], owner: 'x', nodeId: 1 });
  return checker;
}

test('detects an owner that holds the lock after its release has been answered', () => {
  expect(() => checkerOf('x').ended('x', { isCancelled: true })).toThrow(cancellation);
});

test('detects a grant after the release has been answered', () => {
  const checker = checkerOf('other');
  checker.granted('x');
  checker.ended('x', { isCancelled: true });
  expect(() => checker.granted('x')).toThrow(cancellation);
});

test.each([
  ['nothing', ['KPOLL'], array([])],
  ['QUEUED', command, QUEUED],
  ['CLUSTERDOWN', command, error('CLUSTERDOWN no leader')],
  ['nil', ['KPOLL'], array([array([integer(0), NULL])])],
  ['the token of another wait', ['KPOLL'], array([array([integer(1), integer(1)])])],
])('detects a lock that a closed connection keeps after %s', (_, args, reply) => {
  const checker = checkerOf('x');
  checker.written(args, reply);
  checker.nodeDied(2);
  checker.closed('x', 5);
  checker.settle(5);
  expect(() => checker.settle(6)).toThrow(unwritten);
});

test.each<[string, (checker: AsyncWaitChecker) => void]>([
  ['its token was written', (checker) => checker.written(command, integer(1))],
  ['UNCERTAIN was written', (checker) => checker.written(command, error('UNCERTAIN timeout'))],
  ['its node has died', (checker) => checker.nodeDied(1)],
])('counts a lock as left behind if %s', (_, excuse) => {
  const checker = checkerOf('x');
  excuse(checker);
  checker.closed('x', 5);
  checker.settle(6);
  expect(checker.leftCount).toBe(1);
});

test('a short simulation serves, cancels and revokes waits while leaders change', {
  tags: 'nightly',
}, async () => {
  const options = { seed: 1, nodeCount: 3, focus: 'async-waits', trace: undefined } as const;
  const pace = { faults: ['crash', 'transfer', 'link-reset'], faultEveryMs: 10_000 } as const;
  const fields = { ...pace, safetyMs: 61_000, thinkMs: 400, connectionLimits: smallBuffers };
  const { violation, counts } = await runSeed({ ...options, fields }, 60_000);
  expect(violation).toBeUndefined();
  const { asyncServed, asyncCancelledGrants, asyncRevoked, faults } = counts;
  expect([asyncServed, asyncCancelledGrants, asyncRevoked, faults]).not.toContain(0);
});
