import { describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { createCommandTable } from '../../../src/commands/command.ts';
import { changesRequest } from '../../../src/commands/users/acl.ts';
import { loginsOf, type StartChange } from '../../../src/commands/users/start-changes.ts';
import { changeUser, type User } from '../../../src/commands/users/user.ts';
import { Users } from '../../../src/commands/users/users.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import { OK } from '../../../src/resp/reply.ts';
import { sha256Hex } from '../../harness/request.ts';
import { openSingle } from '../../harness/small-cluster.ts';

const meter = { step: () => undefined };
const context = { commands: createCommandTable(allCommands), sha256Hex, meter };

function userOf(rules: string): User | undefined {
  const user = changeUser(undefined, rules.split(' '), context);
  if ('problem' in user) throw new Error(user.problem);
  return rules === '' ? undefined : user;
}

function changeOf(line: string, version: number | undefined, oldLine = ''): StartChange {
  const oldLogins = loginsOf('app', userOf(oldLine), sha256Hex);
  return { name: 'app', version, oldLogins, user: userOf(line) };
}

/** Returns a leader whose user `app` has lost the password `leaked`, and has gained `spare`. */
function openLeader() {
  const client = openSingle();
  const { server, router, cluster } = client.node;
  client.ask('ACL', 'SETUSER', 'app', 'on', '>a', '>leaked', '+get');
  const oldVersion = server.users.findStored('app').version;
  client.ask('ACL', 'SETUSER', 'app', '<leaked', '>spare', '+set');
  const { user: before, version } = server.users.findStored('app');
  const userAfter = (change: StartChange): User | undefined => {
    let kind = '';
    router.askMeta(changesRequest([change]), (reply) => {
      kind = reply.kind;
    });
    cluster.settle();
    expect(kind).toBe(OK.kind);
    return server.users.findStored('app').user;
  };
  return { before, version, oldVersion, userAfter };
}

test.each(['on >b +ping', 'on >a', 'off >a', ''])('the line %j replaces the whole user', (line) => {
  const { version, userAfter } = openLeader();
  expect(userAfter(changeOf(line, version))).toEqual(userOf(line));
});

test('a line with a removed password leaves its user as it is', () => {
  const { before, version, userAfter } = openLeader();
  expect(userAfter(changeOf('on >b >leaked', version))).toEqual(before);
});

test.each(['on >b', ''])('a delayed request with the line %j undoes no later change', (line) => {
  const { before, oldVersion, userAfter } = openLeader();
  expect(userAfter(changeOf(line, oldVersion))).toEqual(before);
});

describe.each(['an old', 'no'])('a node of 0.11.0 that remembers %s version', (kind) => {
  test.each(['on >b +ping', ''])('replaces the whole user with the line %j', (line) => {
    const { oldVersion, userAfter } = openLeader();
    const version = kind === 'no' ? undefined : oldVersion;
    expect(userAfter(changeOf(line, version, 'on >a >leaked'))).toEqual(userOf(line));
  });

  test('brings back no removed password', () => {
    const { before, oldVersion, userAfter } = openLeader();
    const version = kind === 'no' ? undefined : oldVersion;
    expect(userAfter(changeOf('on >leaked', version, 'on >a'))).toEqual(before);
  });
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
    users.anticipate([changeOf(`on >${password}`, 0)]);
    return users.logIn('app', `${password}`) !== undefined;
  };
  expect([countPerUser - 1, countPerUser].map(comesBack)).toEqual([true, false]);
});
