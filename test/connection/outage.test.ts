import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { isOpenToAll } from '../../src/connection/outage.ts';
import { allCommands } from '../../src/policies/hooks.ts';
import type { Client } from '../harness/small-client.ts';
import { SmallCluster } from '../harness/small-cluster.ts';

let cluster: SmallCluster;

beforeEach(() => {
  vi.useFakeTimers();
  cluster = new SmallCluster().lead(1);
});

afterEach(() => vi.useRealTimers());

function send(client: Client, ...lines: string[]): Client {
  for (const line of lines) client.say(line);
  cluster.settle();
  vi.runAllTimers();
  cluster.settle();
  return client;
}

const onNode = (id: number, ...lines: string[]) => send(cluster.node(id).open(), ...lines);

describe('on a node that does not know the users', () => {
  beforeEach(() => {
    onNode(1, 'ACL SETUSER app on >pw ~* &known +@all -info');
    cluster.run(500);
    cluster.node(2).server.users.isCurrent = false;
  });

  test.each([
    ...['HELLO 3', 'AUTH app pw', 'SELECT 3', 'CLIENT SETNAME a', 'CLIENT TRACKING ON', 'READONLY'],
    ...['SUBSCRIBE c', 'PSUBSCRIBE c*', 'SSUBSCRIBE c', 'UNSUBSCRIBE', 'ECHO a', 'ROLE', 'MULTI'],
  ])('%s succeeds', (line) => {
    expect(onNode(2, line)).toMatchObject({
      isOpen: true,
      received: expect.stringMatching(/^[^-]/),
    });
  });

  test.each([
    ...['AUTH new pw', 'AUTH app newer', 'AUTH pw', 'HELLO 3 AUTH new pw', 'CLIENT NO-EVICT ON'],
    ...['CONFIG GET *', 'CONFIG SET timeout 1', 'SCRIPT LOAD return', 'SCRIPT EXISTS a'],
  ])('%s closes the connection after the earlier replies, and the log says why', (line) => {
    const client = onNode(2, 'PING', line, 'ECHO later');
    expect(client).toMatchObject({ isOpen: false, received: '+PONG\r\n' });
    expect(cluster.node(2).log.events.join('\n')).toMatch(/^hung up: CLUSTERDOWN /m);
  });

  test('a denied subscription closes the connection, and other denials are replies', () => {
    const client = onNode(2, 'AUTH app pw', 'INFO', 'SUBSCRIBE newer');
    expect(client.received).toMatch(/^\+OK\r\n-NOPERM .*\r\n$/);
    expect(client.isOpen).toBe(false);
    expect(onNode(3, 'AUTH app pw', 'SUBSCRIBE newer').received).toContain('-NOPERM');
  });

  test.each([
    'GET k',
    'KCLIENTS 0 k 1',
    'PUBSUB CHANNELS',
    'CLIENT LIST',
    'MONITOR',
    'FENCEPOST BACKUP',
  ])('%s needs a password', (line) => {
    const received = expect.stringMatching(/^-CLUSTERDOWN/);
    expect(onNode(2, line)).toMatchObject({ isOpen: true, received });
  });

  test.each(['SUBSCRIBE known', 'CLIENT TRACKING ON BCAST'])(
    'after %s, only a client with a password receives data',
    (line) => {
      const [stranger, user] = [onNode(2, 'HELLO 3', line), onNode(2, 'HELLO 3 AUTH app pw', line)];
      onNode(1, 'SET secret a', 'PUBLISH known secret');
      cluster.run(500);
      expect([user.received.includes('secret'), user.isOpen]).toEqual([true, true]);
      expect([stranger.received.includes('secret'), stranger.isOpen]).toEqual([false, false]);
    },
  );

  test('a holder of a SESSION lock gets the error, and keeps its lock', () => {
    const holder = onNode(2, 'AUTH app pw', 'KLOCK job me 60000 SESSION');
    expect(send(holder, 'AUTH new pw').received).toContain('-CLUSTERDOWN');
    expect(holder.isOpen).toBe(true);
  });
});

test('of the commands for operators, only two are open without a password', () => {
  const open = allCommands
    .flatMap((command) => [command, ...(command.subcommands ?? [])])
    .filter((command) => isOpenToAll(command) && command.flags.includes('admin'));
  expect(open.map(({ name }) => name)).toEqual(['fencepost|init', 'fencepost|status']);
});

test.each([1, 2])('without a leader, SCRIPT LOAD closes its connection to node %i', (id) => {
  cluster.isolate(id);
  const [loader, reader] = [onNode(id, 'SCRIPT LOAD return', 'PING'), onNode(id, 'GET k')];
  cluster.run(3 * limits.leaderWaitMs);
  expect(send(loader)).toMatchObject({ isOpen: false, received: '' });
  expect(reader.received).toMatch(/^-CLUSTERDOWN/);
});

test.each(['AUTH new pw', 'SCRIPT LOAD (', 'SELECT 99'])(
  'a lasting error of %s is a reply',
  (line) => {
    expect(onNode(2, line)).toMatchObject({ isOpen: true, received: expect.stringMatching(/^-/) });
  },
);
