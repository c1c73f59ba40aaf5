import { once } from 'node:events';
import { Redis, type RedisOptions } from 'ioredis';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { canCutLinks } from '../../harness/loopback.ts';
import { NodeGroup } from '../../harness/node-group.ts';

const host = '127.0.0.1';

describe.skipIf(!canCutLinks)('ioredis, configured for Sentinel', () => {
  let group: NodeGroup;

  beforeAll(async () => {
    const flagsOf = (port: number) => ['--sentinel-port', String(port)];
    group = await NodeGroup.start({ isCuttable: true, partitionCount: 1, flagsOf });
    const rules = ['on', '>secret', '+@lock', '~orders:*'];
    expect(await group.ask(1, 'ACL', 'SETUSER', 'orders', ...rules)).toBe('OK');
  });

  afterAll(() => group?.stop());

  function open(options: Omit<RedisOptions, 'replyMapping'>): Redis {
    const client = new Redis(options).on('error', () => {});
    onTestFinished(() => client.disconnect());
    return client;
  }

  test('each node lists the same port of the other nodes as Sentinels', async () => {
    for (const portOf of [
      (id: number) => group.portOf(id),
      (id: number) => group.sparePortOf(id),
    ]) {
      const reply = await open({ host, port: portOf(1) }).call('SENTINEL', 'SENTINELS', 'any');
      const ports = (reply as string[][]).map((fields) => fields[fields.indexOf('port') + 1]);
      expect(ports).toEqual([String(portOf(2)), String(portOf(3))]);
    }
  });

  test('keeps its lock and gets +switch-master when its node is killed', async () => {
    for (const id of group.ids) {
      await expect.poll(() => group.ask(id, 'ACL', 'USERS')).toContain('orders');
    }
    const login = { name: 'any-name', username: 'orders', password: 'secret' };
    const detecting = open({
      ...login,
      sentinelUsername: 'orders',
      sentinelPassword: 'secret',
      failoverDetector: true,
      sentinels: group.ids.map((id) => ({ host, port: group.portOf(id) })),
    });
    await once(detecting, 'failoverSubscribed');
    const sentinels = group.ids.map((id) => ({ host, port: group.sparePortOf(id) }));
    const clients = [detecting, open({ ...login, sentinels })];
    for (const [at, client] of clients.entries()) {
      expect(await client.set(`orders:${at}`, 'me', 'PX', 600_000, 'NX')).toBe('OK');
    }
    const master = await group.leader();
    const survivor = group.ids.find((id) => id !== master) ?? 0;
    const messages: string[] = [];
    const listener = open({ host, port: group.sparePortOf(survivor) });
    await listener.call('SENTINEL', 'MASTER', 'any-name');
    await listener.subscribe('+switch-master');
    listener.on('message', (_channel, message) => messages.push(message));

    await group.inject('killed', master);
    for (const [at, client] of clients.entries()) {
      await expect.poll(() => client.get(`orders:${at}`).catch(String)).toBe('me');
    }
    const start = `any-name ${host} ${group.portOf(master)} ${host} `;
    await expect.poll(() => messages.find((each) => each.startsWith(start))).toBeDefined();
    await expect
      .poll(async () => messages.at(-1)?.endsWith(` ${group.portOf(await group.leader())}`))
      .toBe(true);
  });
});
