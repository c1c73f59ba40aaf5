import { pino } from 'pino';
import { expect, onTestFinished, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { followUsers, UsersFileWatch } from '../../src/server/users.ts';
import { type Client, shownReply } from '../harness/small-client.ts';
import { SmallCluster } from '../harness/small-cluster.ts';
import type { SmallNode } from '../harness/small-node.ts';
import { take } from '../routing/wire.ts';

const ask = (client: Client, line: string) => shownReply(client.ask(...line.split(' ')));

/** Returns a client of the leader, and a follower that knows the user `app`. */
function open() {
  const cluster = new SmallCluster().lead(1);
  const admin = cluster.node(1).open();
  ask(admin, 'ACL SETUSER app on >old ~* &news:* +@all');
  cluster.run(500);
  return { cluster, admin, node: cluster.node(2) };
}

function follow(node: SmallNode): Promise<void> {
  const log = pino({ level: 'silent' });
  const watch = new UsersFileWatch(node.server.users, log);
  return followUsers(node, node.services, {
    loadsFile: false,
    watch,
    log,
    after: node.services.delay,
  });
}

/** Returns a follower's client that has logged in as `app`, and has then sent `line`. */
async function logInAndSend(line: string) {
  const { cluster, admin, node } = open();
  const following = follow(node);
  cluster.run(500);
  await following;
  const client = node.open();
  expect(ask(client, 'AUTH app old')).toBe('OK');
  ask(client, line);
  return { cluster, admin, node, client };
}

/** Returns a follower that accepts clients before it has learned of the leader's last command. */
async function startBefore(line: string) {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const { cluster, admin, node } = open();
  admin.say(line);
  const following = follow(node);
  vi.advanceTimersByTime(limits.usersWaitMs);
  await following;
  return { cluster, node };
}

test.each([
  ['DELUSER app', 'PING', false],
  ['SETUSER app <old >new', 'PING', false],
  ['SETUSER app >new', 'PING', true],
  ['SETUSER app resetchannels', 'SUBSCRIBE news:a', false],
  ['SETUSER app resetchannels', 'SSUBSCRIBE news:a', false],
  ['SETUSER app resetchannels &news:a', 'SUBSCRIBE news:a', true],
  ['SETUSER app resetchannels &news:?', 'PSUBSCRIBE news:*', false],
  ['SETUSER app allchannels -del', 'PSUBSCRIBE news:*', true],
])('after ACL %s, a client that has sent %s stays connected: %s', async (change, line, stays) => {
  const { cluster, admin, client } = await logInAndSend(line);
  ask(admin, `ACL ${change}`);
  cluster.run(500);
  expect(client.isOpen).toBe(stays);
});

test('an overloaded node closes a subscriber that has lost its channel', async () => {
  const { cluster, admin, node, client } = await logInAndSend('SUBSCRIBE news:a');
  vi.spyOn(node.partition(1), 'full', 'get').mockReturnValue(true);
  ask(admin, 'ACL SETUSER app resetchannels');
  cluster.run(500);
  expect(client.isOpen).toBe(false);
});

test('a deleted user gets no message after a half-close', async () => {
  const { cluster, admin, client } = await logInAndSend('SUBSCRIBE news:a');
  client.stopReading();
  ask(admin, 'PUBLISH news:a public');
  cluster.run(100);
  client.connection.endInput();
  ask(admin, 'ACL DELUSER app');
  ask(admin, 'PUBLISH news:a secret');
  cluster.run(500);
  client.read();
  cluster.run(500);
  expect(take(client).match(/public|secret/g)).toEqual(['public']);
});

test.each(['DELUSER app', 'SETUSER app <old >new'])(
  'a node that starts without a leader obeys an ACL %s that is only in its log',
  async (change) => {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const { cluster, admin, node } = open();
    const { users } = node.server;
    admin.say(`ACL ${change}`);
    cluster.node(1).endTurn();
    cluster.deliver(1, 2);
    expect(users.logIn('app', 'old')).toBeTruthy();
    const following = follow(node);
    vi.advanceTimersByTime(limits.usersWaitMs);
    await following;
    expect(users.logIn('app', 'old')).toBeFalsy();
  },
);

test('a starting node obeys a revocation that follows the changes in its log', async () => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const { cluster, admin, node } = open();
  const { users } = node.server;
  admin.say('ACL SETUSER app >new');
  cluster.node(1).endTurn();
  cluster.deliver(1, 2);
  // The node receives entries, but no answer to its question whether it has them all.
  vi.spyOn(node.router, 'catchUp').mockImplementation(() => undefined);
  const following = follow(node);
  vi.advanceTimersByTime(limits.usersWaitMs);
  await following;
  expect(users.logIn('app', 'new')).toBeTruthy();
  admin.say('ACL DELUSER app');
  cluster.run(500);
  expect(users.logIn('app', 'new')).toBeFalsy();
});

test('a starting node closes anonymous clients once it learns of a password', async () => {
  const { cluster, node } = await startBefore('ACL SETUSER default >secret');
  const client = node.open();
  cluster.run(500);
  expect(client.isOpen).toBe(false);
});

test('a starting node closes a client whose certificate names a new user', async () => {
  const { cluster, node } = await startBefore('ACL SETUSER billing on ~billing:* +@all');
  // The listener finds no user for the certificate, so the client has the rights of `default`.
  expect(node.server.users.findEnabled('billing')).toBeUndefined();
  const [named, withPassword] = [node.open(), node.open()];
  withPassword.say('AUTH app old');
  cluster.run(500);
  expect(node.server.users.findEnabled('billing')).toBeDefined();
  expect([named.isOpen, withPassword.isOpen]).toEqual([false, true]);
});

test('a starting node keeps its clients if its users were current', async () => {
  const { cluster, node } = await startBefore('PING');
  const [anonymous, withPassword] = [node.open(), node.open()];
  withPassword.say('AUTH app old');
  cluster.run(500);
  expect([anonymous.isOpen, withPassword.isOpen]).toEqual([true, true]);
});

test.each([
  ['HELLO 3', /^NOAUTH/],
  ['HELLO 3 SETNAME me', /^NOAUTH/],
  ['HELLO 3 AUTH app', /^ERR Syntax/],
  ['AUTH app old more', /^ERR syntax/],
])('%s logs no client in', (line, reply) => {
  const { admin: client } = open();
  ask(client, 'ACL SETUSER default >secret');
  ask(client, 'RESET');
  expect(ask(client, line)).toMatch(reply);
  expect(ask(client, 'GET a')).toMatch(/^NOAUTH/);
});

test("CLIENT KILL USER closes only that user's connections", () => {
  const { admin } = open();
  const [own, other] = [admin.node.open(), admin.node.open()];
  ask(own, 'AUTH app old');
  expect(ask(admin, 'CLIENT KILL USER ap')).toMatch(/No such user/);
  expect(ask(admin, 'CLIENT KILL USER app')).toBe(1);
  expect([own.isOpen, other.isOpen]).toEqual([false, true]);
});
