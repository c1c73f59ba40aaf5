import { expect, test, vi } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { FIRST_USER } from '../../../src/commands/users/user.ts';
import { Users } from '../../../src/commands/users/users.ts';
import { shownReply } from '../../harness/small-client.ts';
import { openSingle } from '../../harness/small-cluster.ts';
import { timeLimitOf } from '../../time-limit.ts';

test('users can be revoked although their file exceeds the limits', () => {
  const names = Array.from({ length: 2 * limits.userCountMax }, (_, at) => `t${at}`);
  names.push('n'.repeat(limits.storedKeyBytesMax + 1));
  const read = () => names.map((name) => `user ${name} off ~a:* +get\n`).join('');
  const users = new Users({
    sha256Hex: String,
    file: { path: 'users.acl', read, write: () => {} },
  });
  const large = { ...FIRST_USER, channels: ['c'.repeat(2 * limits.valueBytesMax)] };
  users.setFirst(new Map(names.map((name) => [name, name === 't1' ? large : FIRST_USER])));
  const client = openSingle({ server: { users, timeLimit: timeLimitOf(1) } });
  const acl = (...args: string[]) => shownReply(client.ask('ACL', ...args));
  const enabled = () => ['t1', 't2', 't3'].filter((name) => users.findEnabled(name));
  expect([acl('SETUSER', 't1', 'off'), acl('DELUSER', 't2'), enabled()]).toEqual(['OK', 1, ['t3']]);
  expect(acl('SETUSER', 'new')).toMatch(/at most 1024 users/);
  expect(acl('SETUSER', 't3', 'resetchannels', `&${'c'.repeat(limits.userBytesMax)}`)).toMatch(
    /are longer than/,
  );
  expect([acl('LOAD'), enabled()]).toEqual(['OK', []]);
});

test.each([
  ['DELUSER app default', '', /cannot be removed/],
  ['SETUSER app off +nonsense', '', /modifier '\+nonsense'/],
  ['SETUSER app off (+get', '', /Unmatched parenthesis/],
  ['SETUSER a\0b on', '', /Usernames can't contain/],
  ['LOAD', 'user new on\nuser new off', /Duplicate user/],
  ['LOAD', 'user a\0b on', /invalid characters/],
  ['LOAD', 'user new (+get', /Unmatched parenthesis/],
  ['LOAD', 'user new +nonsense', /operation '\+nonsense'/],
  ['LOAD', 'user new on secret', /^(?!.*secret).*rule 2 after the user name/],
  ['LOAD', undefined, /opening file 'users.acl': unreadable/],
])('ACL %j with the file %j is refused, and changes no user', (line, text, reason) => {
  const read = (): string => {
    if (text === undefined) throw new Error('unreadable');
    return text;
  };
  const file = { path: 'users.acl', read, write: () => {} };
  const client = openSingle({ server: { users: new Users({ sha256Hex: String, file }) } });
  const acl = (words: string) => shownReply(client.ask('ACL', ...words.split(' ')));
  expect(acl('SETUSER app on nopass +get')).toBe('OK');
  const before = acl('LIST');
  expect(acl(line)).toMatch(reason);
  expect([acl('USERS'), acl('LIST')]).toEqual([['app', 'default'], before]);
});

test.each([
  ['GET app:1', /^OK$/],
  ['FLUSHALL', /no permissions to run the 'flushall' command/],
  ['DEL app:1', /no permissions to access the 'app:1' key/],
  ['GET other', /no permissions to access the 'other' key/],
  ['SET read:1 a', /no permissions to access the 'read:1' key/],
  ['DEL temporary:1', /^OK$/],
  ['PUBLISH other a', /no permissions to access the 'other' channel/],
])('ACL DRYRUN predicts whether a user may send %s', (line, verdict) => {
  const client = openSingle();
  const ask = (words: string) => String(shownReply(client.ask(...words.split(' '))));
  ask('ACL SETUSER app on >secret ~app:* %R~read:* +get +set +publish (+del ~temporary:*)');
  const predicted = ask(`ACL DRYRUN app ${line}`);
  expect(predicted).toMatch(verdict);
  expect(ask('AUTH app secret')).toBe('OK');
  expect(ask(line).startsWith('NOPERM')).toBe(predicted !== 'OK');
});

test('ACL SAVE reports a file that it could not write', () => {
  const write = (): never => {
    throw new Error('read-only');
  };
  const users = new Users({
    sha256Hex: String,
    file: { path: 'users.acl', read: () => '', write },
  });
  expect(shownReply(openSingle({ server: { users } }).ask('ACL', 'SAVE'))).toMatch(/^ERR .*save/);
});

test('the leader reads no other user to change, show or delete one', () => {
  const users = new Users({ sha256Hex: String });
  const client = openSingle({ server: { users } });
  const acl = (words: string) => shownReply(client.ask('ACL', ...words.split(' ')));
  expect([acl('SETUSER a on'), acl('SETUSER b on')]).toEqual(['OK', 'OK']);
  const leases = vi.spyOn(client.node.partition(0).keyspace, 'leases');
  expect([acl('SETUSER c on'), acl('DELUSER a a x'), acl('GETUSER a')]).toEqual(['OK', 1, null]);
  expect(leases).not.toHaveBeenCalled();
  expect(acl('USERS')).toEqual(['b', 'c', 'default']);
  expect(leases).toHaveBeenCalled();
});

test.each([
  ['passwords', (at: number) => `#${String(at).padStart(64, '0')}`],
  ['selectors', () => '()'],
])('the time limit stops ACL SETUSER with thousands of %s', (_, ruleAt) => {
  const client = openSingle({ server: { timeLimit: timeLimitOf(1_000_000) } });
  const rules = Array.from({ length: 3_000 }, (_, at) => ruleAt(at));
  expect(shownReply(client.ask('ACL', 'SETUSER', 'app', ...rules))).toMatch(/command-time-limit/);
});
