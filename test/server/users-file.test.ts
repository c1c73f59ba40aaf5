import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pino } from 'pino';
import { expect, onTestFinished, test } from 'vitest';
import { Config } from '../../src/config/config.ts';
import { createUsers, UsersFileWatch } from '../../src/server/users.ts';

const textOf = (password: string) => `user default off\nuser app on >${password} ~* +@lock\n`;

function open() {
  const folder = mkdtempSync(join(tmpdir(), 'fencepost-users-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const file = join(folder, 'users.acl');
  writeFileSync(file, textOf('old'));
  const read = () => createUsers(new Config(new Map([['aclfile', file]])));
  const users = read();
  const watch = new UsersFileWatch(users, pino({ level: 'silent' }));
  const stateWith = (text?: string) => {
    if (text === undefined) rmSync(file);
    else writeFileSync(file, text);
    watch.readNow();
    return watch.state;
  };
  const storeFile = () => {
    const leases = [...read().first].map(([key, user]) => ({ key, value: JSON.stringify(user) }));
    users.follow({ list: () => leases } as unknown as Parameters<typeof users.follow>[0]);
  };
  const passwords = () => ['old', 'new'].filter((each) => users.logIn('app', each));
  return { users, watch, stateWith, storeFile, passwords };
}

test('a changed file applies until the cluster has users, unless it is empty', () => {
  const { users, stateWith, passwords } = open();
  expect([stateWith(''), users.areOpen]).toEqual(['unreadable', false]);
  expect([stateWith(textOf('new')), passwords()]).toEqual([undefined, ['new']]);
});

test('a changed file is only reported once the cluster has users', () => {
  const { watch, stateWith, storeFile, passwords } = open();
  storeFile();
  expect(stateWith(`# a comment\n${textOf('old')}`)).toBeUndefined();
  expect([stateWith(textOf('new')), passwords()]).toEqual(['differs', ['old']]);
  storeFile();
  expect(watch.state).toBeUndefined();
});

test.each([undefined, 'nonsense'])('a file with the content %s is reported', (text) => {
  const { stateWith, storeFile } = open();
  storeFile();
  const states = [textOf('old'), text, textOf('old')].map(stateWith);
  expect(states).toEqual([undefined, 'unreadable', undefined]);
});

test.each(['>new\t-flushall', '>new ~*\u00a0-flushall'])(
  'a file in which %j would swallow a rule is not applied',
  (rules) => {
    const { stateWith, passwords } = open();
    expect([stateWith(`user app on +@all ${rules}`), passwords()]).toEqual(['unreadable', ['old']]);
  },
);
