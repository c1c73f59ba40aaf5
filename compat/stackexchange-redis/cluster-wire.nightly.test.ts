import { randomUUID } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../test/harness/connection.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { canCutLinks } from '../../test/harness/loopback.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { releaseScript } from '../../test/harness/request.ts';
import { findToken } from '../harness/lock-observer.ts';
import { targetKind } from '../harness/target.ts';
import {
  clusterHandshakesOf,
  configurationChannel,
  handshakeOf,
  inferredMode,
  type Request,
  sentinelHandshake,
  tracer,
} from './handshake.ts';

/* Sends the commands of StackExchange.Redis to a cluster, without .NET. */

const login = ['app', 'secret'] as const;

describe.skipIf(targetKind !== 'fencepost' || !canCutLinks)('StackExchange.Redis', () => {
  let group: NodeGroup;

  beforeAll(async () => {
    const flagsOf = (port: number): string[] => ['--sentinel-port', String(port)];
    group = await NodeGroup.start({ isCuttable: true, partitionCount: 1, flagsOf });
    const rules = ['on', '>secret', '~*', 'resetchannels', '+@all', '-@dangerous'];
    await group.ask(1, 'ACL', 'SETUSER', 'app', ...rules);
    for (const id of group.ids) {
      await eventually('the node knows the user', 30_000, async () => {
        return String(await group.ask(id, 'ACL', 'USERS')).includes('app') || undefined;
      });
    }
  });

  afterAll(() => group?.stop());

  test.each(['1.2.6', '2.2.88', '2.13.17', '3.1.31'] as const)(
    '%s finds a standalone server, with any name, and also without the right to run INFO',
    async (version) => {
      for (const isAnonymous of [false, true]) {
        for (const user of [undefined, login]) {
          const handshake = handshakeOf({ version, isAnonymous, login: user });
          for (const id of group.ids) {
            expect(await modeAt(group.portOf(id), handshake)).toBe('standalone');
          }
        }
      }
    },
  );

  test('negative control: another client finds a cluster', async () => {
    const handshake = [['PING'], ...handshakeOf({ version: '2.13.17' })];
    expect(await modeAt(group.portOf(1), handshake)).toBe('cluster');
  });

  test('with serviceName finds a Sentinel on both ports, and all nodes', async () => {
    for (const port of [group.portOf(1), group.sparePortOf(1)]) {
      const handshake = [['HELLO', '3'], ...sentinelHandshake];
      const connection = await open(port);
      expect(inferredMode(handshake, await connection.sendAllRaw(handshake))).toBe('sentinel');
      const replies = await connection.sendAllRaw([
        ['SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'any'],
        ['SENTINEL', 'SLAVES', 'any'],
      ]);
      for (const id of group.ids) expect(replies.join()).toContain(`\n${group.portOf(id)}\r`);
    }
  });

  test('can use a database, and keys in several slots', async () => {
    const connection = await open(group.portOf(2));
    await connection.sendAllRaw(handshakeOf({ version: '3.1.31' }));
    const script = "redis.call('set', KEYS[1], 1) return redis.call('incr', KEYS[2])";
    const replies = await connection.sendAllRaw([
      ['SELECT', '2'],
      ['EVAL', script, '2', 'k', 'k:fence'],
      ['UNLINK', 'k', 'k:fence'],
    ]);
    expect(replies).toEqual(['+OK\r\n', ':1\r\n', ':2\r\n']);
  });

  test('is led from a node that is cut off to the others', async () => {
    const cutId = await group.leader();
    const healthyPort = group.portOf((cutId % 3) + 1);
    const subscriber = await open(healthyPort);
    const subscribed = await subscriber.sendAllRaw([
      ['AUTH', ...login],
      ['CLIENT', 'SETINFO', 'lib-name', 'SE.Redis'],
      ['SUBSCRIBE', configurationChannel],
    ]);
    expect(subscribed.at(-1)).toContain('subscribe');
    await group.inject('cut off', cutId);
    await subscriber.takeMessages(configurationChannel);

    const handshake = handshakeOf({ version: '2.13.17' });
    const checkAt = async (port: number): Promise<string | undefined> => {
      const connection = await Connection.open(port);
      // The node may close the connection.
      const replies = await connection.sendAllRaw(handshake).catch(() => []);
      connection.close();
      return replies.at(-1);
    };
    await expect.poll(() => checkAt(group.portOf(cutId))).toMatch(/^-CLUSTERDOWN/);
    expect(await checkAt(healthyPort)).toContain(tracer);
    await group.heal();
    await expect.poll(() => checkAt(group.portOf(cutId))).toContain(tracer);
  });

  test('is sent to another node before the leader stops', async () => {
    const id = await group.leader();
    const [data, subscriber] = [await open(group.portOf(id)), await open(group.portOf(id))];
    const handshake = handshakeOf({ version: '2.13.17' });
    await data.sendAllRaw([...handshake, ['GET', 'lock']]);
    await subscriber.sendAllRaw([...handshake.slice(0, 3), ['SUBSCRIBE', configurationChannel]]);
    void group.ask(id, 'SHUTDOWN').catch(() => 'the connection closes without a reply');
    await subscriber.takeMessages(configurationChannel);

    const check = [['GET', '__Booksleeve_TieBreak'], ['PING']];
    const ports = group.ids.filter((other) => other !== id).map((other) => group.portOf(other));
    // The first message may still belong to an earlier failure.
    await expect
      .poll(async () => (await data.sendAllRaw(check)).join(''))
      .toMatch(new RegExp(`:(${ports.join('|')})\r\n\\+PONG`));
    expect((await data.sendAllRaw(check)).join('')).toMatch(/^\$-1\r\n-TRYAGAIN/);
  });
});

describe.skipIf(targetKind !== 'fencepost')('with --cluster-enabled yes', () => {
  let group: NodeGroup;

  beforeAll(async () => {
    const flagsOf = (port: number) => ['--redlock-port', String(port), '--cluster-enabled', 'yes'];
    group = await NodeGroup.start({ partitionCount: 1, flagsOf });
  });

  afterAll(() => group?.stop());

  // RedLock.net and DistributedLock.Redis send these commands. In a cluster, they can't SELECT.
  test.each(['2.2.88', '2.13.17'] as const)(
    'a list of %s uses its databases on the Redlock ports',
    async (version) => {
      const handshake = handshakeOf({ version });
      expect(await modeAt(group.portOf(1), handshake)).toBe('cluster');
      const list = await Promise.all(group.ids.map((id) => open(group.sparePortOf(id))));
      for (const [at, connection] of list.entries()) {
        expect(inferredMode(handshake, await connection.sendAllRaw(handshake))).toBe('standalone');
        expect(await connection.send('SELECT', String(at + 1))).toBe('OK');
      }
      const key = `redlock:${version}`;
      const askAll = (...args: Request) => Promise.all(list.map((each) => each.send(...args)));
      const tokenOf = async (owner: string) =>
        findToken(await list[0]?.send('KGET', key, 'OWNER', owner, 'DATABASES', '1', '2', '3'));
      let lastToken = 0;
      for (const owner of [randomUUID(), randomUUID()]) {
        const rival = randomUUID();
        expect(await askAll('SET', key, owner, 'EX', '300', 'NX')).toEqual(['OK', 'OK', 'OK']);
        expect(await askAll('SET', key, rival, 'EX', '300', 'NX')).toEqual([null, null, null]);
        expect(await askAll('EVAL', releaseScript, '1', key, rival)).toEqual([0, 0, 0]);
        const token = (await tokenOf(owner)) ?? 0;
        expect(token).toBeGreaterThan(lastToken);
        lastToken = token;
        expect(await askAll('EVAL', releaseScript, '1', key, owner)).toEqual([1, 1, 1]);
        expect(await tokenOf(owner)).toBeUndefined();
      }
    },
  );

  test.each([
    ['a new client', false],
    ['a reconnected client', true],
  ])('a leader that stops prompts %s, and keeps serving it', async (_, isReconnected) => {
    const id = await group.leader();
    const handshakes = clusterHandshakesOf({ isReconnected });
    const [data, subscriber] = [await open(group.portOf(id)), await open(group.portOf(id))];
    await data.sendAllRaw([...handshakes.data, ['GET', 'lock']]);
    await subscriber.sendAllRaw(handshakes.subscriber);
    const ended = group.end(id, 'SIGTERM');
    // The node closes its port, and the connections that it doesn't hand over, at the same time.
    await eventually('the port is closed', 30_000, () =>
      open(group.portOf(id)).then(
        () => undefined,
        () => true,
      ),
    );
    await subscriber.takeMessages(configurationChannel);
    expect(await data.sendRaw('GET', 'lock')).toBe('_\r\n');
    for (const connection of [data, subscriber]) connection.close();
    await ended;
    await group.start(id);
  });
});

async function open(port: number): Promise<Connection> {
  const connection = await Connection.open(port);
  onTestFinished(() => connection.close());
  return connection;
}

async function modeAt(port: number, handshake: readonly Request[]): Promise<string> {
  return inferredMode(handshake, await (await open(port)).sendAllRaw(handshake));
}
