import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { pino } from 'pino';
import { expect, onTestFinished, test, vi } from 'vitest';
import { Config } from '../../src/config/config.ts';
import { createUsers, followUsers, UsersFileWatch } from '../../src/server/users.ts';
import { openSingle } from '../harness/small-cluster.ts';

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
  return { users, read, watch, stateWith, storeFile, passwords };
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

/** Returns a node with the users of a file, and a function that applies them as a start does. */
function openNode() {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const opened = open();
  const { users, watch } = opened;
  const { node } = openSingle({ server: { users } });
  const run = (): void => {
    vi.runOnlyPendingTimers();
    node.cluster.run(200);
  };
  const start = async (loadsFile: boolean): Promise<void> => {
    const log = pino({ level: 'silent' });
    const following = followUsers(node, node.services, {
      loadsFile,
      watch,
      log,
      after: node.services.delay,
    });
    node.cluster.run(200);
    await following;
    run();
  };
  return { ...opened, start, run };
}

test('a file that breaks during the first start is stored only after its repair', async () => {
  const { users, stateWith, passwords, start, run } = openNode();
  stateWith('nonsense');
  await start(false);
  expect(users.areStored).toBe(false);
  stateWith(textOf('new'));
  run();
  expect([users.areStored, passwords()]).toEqual([true, ['new']]);
});

test('a new node replaces the stored users with those of its file only on request', async () => {
  const { users, read, passwords, stateWith, start } = openNode();
  await start(false);
  stateWith(textOf('new'));
  users.setFirst(read().first);
  await start(false);
  expect(passwords()).toEqual(['old']);
  await start(true);
  expect(passwords()).toEqual(['new']);
});
