import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { connect, createServer } from 'node:net';
import { Redis as Redis5 } from 'ioredis5';
import { Redis as Redis6 } from 'ioredis6';
import { describe, expect, onTestFinished, test } from 'vitest';
import { findFreePort } from '../../test/harness/free-port.ts';
import { NodeGroup } from '../../test/harness/node-group.ts';
import { releaseScript } from '../adapters/plain-recipe.ts';
import { targetKind } from '../harness/target.ts';

/*
 * ioredis with its default settings uses node 2 through a load balancer. The node runs its
 * commands, and dies before the replies arrive. ioredis sends them again, and reaches node 3.
 */

const host = '127.0.0.1';
const ttlMs = 300_000;

describe.skipIf(targetKind !== 'fencepost')('ioredis sends its commands again', () => {
  test.each([
    {
      version: 5,
      open: (port: number): Client => new Redis5(port, host),
      role: 'a follower',
      leader: 1,
    },
    {
      version: 6,
      open: (port: number): Client => new Redis6(port, host),
      role: 'the leader',
      leader: 2,
    },
  ])('version $version gets the first replies after $role died', async ({ open, leader }) => {
    const args = ['--unique-owners', 'unique:*'];
    const group = await NodeGroup.start({ partitionCount: 1, args });
    onTestFinished(() => group.stop());
    await group.ask(1, 'FENCEPOST', 'TRANSFER', 'ALL', String(leader));
    const balancer = await startBalancer(group.place(2).port);
    const redis = open(balancer.port);
    redis.on('error', () => {});
    onTestFinished(() => redis.disconnect());
    const [owner, rival] = [randomUUID(), randomUUID()];
    const acquire = (key: string) => redis.call('SET', key, owner, 'PX', ttlMs, 'NX');
    const release = (key: string) => redis.call('EVAL', releaseScript, 1, key, owner);
    for (const key of ['unique:kept', 'unique:released', 'unique:taken', 'other:released']) {
      expect(await acquire(key)).toBe('OK');
    }

    balancer.dropReplies();
    const unique = [
      acquire('unique:acquired'),
      release('unique:released'),
      release('unique:taken'),
    ];
    const others = [release('other:released'), acquire('other:acquired')];
    await expect.poll(() => group.ask(1, 'GET', 'other:acquired')).toBe(owner);
    const token: unknown = await group.ask(1, 'KEXTEND', 'unique:acquired', owner, String(ttlMs));
    expect(await group.ask(1, 'SET', 'unique:taken', rival, 'PX', String(ttlMs), 'NX')).toBe('OK');
    balancer.switchTo(group.place(3).port);
    await group.end(2, 'SIGKILL');

    expect(await Promise.all(unique)).toEqual(['OK', 1, 1]);
    // The negative control: keys outside the pattern get the replies of Redis.
    expect(await Promise.all(others)).toEqual([0, null]);
    const lock: unknown = await group.ask(1, 'KGET', 'unique:acquired', 'OWNER', owner);
    expect(lock).toEqual(expect.arrayContaining(['token', token]));
    expect(await Promise.all(['unique:acquired', 'unique:kept'].map(release))).toEqual([1, 1]);
    const keys = ['unique:acquired', 'unique:kept', 'unique:released', 'unique:taken'];
    const owners: unknown = await group.ask(1, 'MGET', ...keys);
    expect(owners).toEqual([null, null, null, rival]);
  });
});

/** The methods that ioredis 5 and 6 have in common. */
interface Client {
  on(event: 'error', listener: () => void): unknown;
  call(name: string, ...args: (string | number)[]): Promise<unknown>;
  disconnect(): void;
}

interface Balancer {
  readonly port: number;
  /** Drops the replies on all current connections. */
  dropReplies(): void;
  /** Sends new connections to another node. */
  switchTo(nodePort: number): void;
}

async function startBalancer(firstPort: number): Promise<Balancer> {
  let nodePort = firstPort;
  const mutes: (() => void)[] = [];
  const server = createServer((client) => {
    const node = connect(nodePort, host);
    client.pipe(node).pipe(client);
    mutes.push(() => node.unpipe(client).resume());
    for (const socket of [client, node]) {
      socket.on('error', () => {});
      socket.on('close', () => {
        client.destroy();
        node.destroy();
      });
    }
  });
  const port = await findFreePort();
  await once(server.listen(port, host), 'listening');
  onTestFinished(() => void server.close());
  return {
    port,
    dropReplies: () => {
      for (const mute of mutes) mute();
    },
    switchTo: (nextPort) => {
      nodePort = nextPort;
    },
  };
}
