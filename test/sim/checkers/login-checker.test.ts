import { expect, test } from 'vitest';
import { FIRST_USER } from '../../../src/commands/users/user.ts';
import { userDb } from '../../../src/commands/users/users.ts';
import type { AppliedEffect } from '../../../src/keyspace/effect.ts';
import { leaseOf, NEVER, tokenOf } from '../../../src/keyspace/lease.ts';
import { bulk, error } from '../../../src/resp/reply.ts';
import { type Access, type Knowledge, LoginChecker } from './login-checker.ts';

function put(db: number, key: string, value: string): AppliedEffect {
  const times = { expiresAtMs: NEVER, serverExpiresAtMs: NEVER };
  const lease = leaseOf({ type: 'string', db, key, value, token: tokenOf(1), grant: '', ...times });
  return { kind: 'put', minted: true, lease };
}

function open(): LoginChecker {
  const checker = new LoginChecker(() => 100);
  checker.add({ id: 7, db: 11 });
  return checker;
}

/** At time 100, entry 5 changes `default`. Then a client without a password reads the vault. */
function readAfter(change: object, known: Knowledge): void {
  const checker = open();
  checker.committed(0, 5, [put(userDb, 'default', JSON.stringify({ ...FIRST_USER, ...change }))]);
  const client = { user: 'default', password: undefined };
  const access: Access = { ...client, kind: 'key', atLogin: known, atRequest: known };
  checker.accessed(access, () => 'a key');
}

test.each([
  [{ isOn: false }, 'without a login'],
  [{ keys: [] }, 'without the permission'],
])('the change %j counts on a node that has applied it or started after it', (change, text) => {
  expect(() => readAfter(change, { appliedIndex: 4, startedAtMicros: 99 })).not.toThrow();
  expect(() => readAfter(change, { appliedIndex: 5, startedAtMicros: 99 })).toThrow(text);
  expect(() => readAfter(change, { appliedIndex: 0, startedAtMicros: 101 })).toThrow(text);
});

test('a setup command may be denied, but gets no other error', () => {
  expect(() => open().setUp(['AUTH'], error('WRONGPASS invalid'))).not.toThrow();
  expect(() => open().setUp(['AUTH'], error('CLUSTERDOWN later'))).toThrow('transient error');
});

test('a write in another database is a violation', () => {
  expect(() => open().committed(1, 1, [put(11, 'own:7.1', 'me')])).not.toThrow();
  expect(() => open().committed(1, 1, [put(0, 'own:7.1', 'me')])).toThrow('its own database');
});

test('another user on a connection is a violation', () => {
  expect(() => open().identified('orders', bulk('default'))).toThrow('keeps its user');
});

test('only a round that starts after the faults shows that a client works again', () => {
  const checker = open();
  checker.settle();
  checker.worked(7, 99);
  expect(() => checker.finish()).toThrow('works again');
  checker.worked(7, 100);
  expect(() => checker.finish()).not.toThrow();
});
