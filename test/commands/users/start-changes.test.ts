import { expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { createCommandTable } from '../../../src/commands/command.ts';
import { changesRequest } from '../../../src/commands/users/acl.ts';
import { afterChange, loginsOf } from '../../../src/commands/users/start-changes.ts';
import { changeUser, type User } from '../../../src/commands/users/user.ts';
import { parseAclFile, Users } from '../../../src/commands/users/users.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import { sha256Hex } from '../../harness/request.ts';
import { openSingle } from '../../harness/small-cluster.ts';

const meter = { step: () => undefined };
const context = { commands: createCommandTable(allCommands), sha256Hex, meter };

function userOf(rules: string): User | undefined {
  const user = changeUser(undefined, rules.split(' '), context);
  if ('problem' in user) throw new Error(user.problem);
  return rules === '' ? undefined : user;
}

function changeOf(lines: { readonly old: string; readonly next: string }, version?: number) {
  const oldLogins = loginsOf('app', userOf(lines.old), sha256Hex);
  return { name: 'app', version, oldLogins, user: userOf(lines.next) };
}

test.each([
  ['on >a', 'on >b +get', 'on >a +set', 'on >b +set'],
  ['on >a', 'on >b', 'off >a', 'off >b'],
  ['on >a', 'on >b', 'on >c', 'on >c'],
  ['on >a', 'on >b', '', ''],
  ['on >a >b', 'on >b >c', 'on >a', 'on'],
  ['on >a', '', 'on >a >c', 'on >c'],
  ['on >a', 'off >a', 'on >a +get', 'on +get'],
  ['on nopass', 'on >a', 'on nopass +get', 'on >a +get'],
  ['', 'on >a', 'on >c', 'on >c'],
])('a line from %j to %j turns the newer user %j into %j', (old, next, stored, expected) => {
  const change = changeOf({ old, next }, 1);
  const result = afterChange({ user: userOf(stored), version: 2 }, change, sha256Hex);
  expect(result).toEqual(userOf(expected));
});

test('a leader that takes the request for an ACL file refuses it', () => {
  const [, , path = '', text = ''] = changesRequest([changeOf({ old: '', next: 'on >a' })]);
  expect(parseAclFile(text, path, context)).toContain('should start with user keyword');
});

test('the cluster remembers a limited number of removed passwords, the latest ones', () => {
  const users = new Users({ sha256Hex });
  const client = openSingle({ server: { users } });
  const countPerUser = 512;
  for (let first = 0; first <= limits.retiredLoginCountMax; first += countPerUser) {
    const rules = Array.from({ length: countPerUser }, (_, at) => `>${first + at}`);
    client.ask('ACL', 'SETUSER', 'app', 'on', ...rules);
    client.ask('ACL', 'DELUSER', 'app');
  }
  const comesBack = (password: number): boolean => {
    users.anticipate([changeOf({ old: '', next: `on >${password}` }, 0)]);
    return users.logIn('app', `${password}`) !== undefined;
  };
  expect([countPerUser - 1, countPerUser].map(comesBack)).toEqual([true, false]);
});
