import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import {
  type ClusterGroup,
  type ClusterView,
  slotRangeOf,
} from '../../../src/commands/server/cluster-view.ts';
import { Connection } from '../../harness/connection.ts';
import { lacks } from '../../harness/requirements.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';
import { ClusterServer, groupsOf, nodeOf, viewOf } from './cluster-server.ts';

/*
 * Compares the replies to CLUSTER commands with those from redis-server in cluster mode. Node IDs
 * are ignored.
 */

const withoutIds = (reply: string): string => reply.replace(/[0-9a-f]{40}/g, '<id>');

/** Masks node IDs, addresses, offsets, events and times. */
function shapeOf(reply: string): string {
  return withoutIds(reply)
    .replace(/\$\d+\r\n[0-9.]*\r\n/g, '<host>')
    .replace(/\$\d\r\nrw?\r\n/g, '<events>')
    .replace(/:\d+\r\n/g, '<number>');
}

/**
 * Returns the view of a single node that owns all slots. Like redis-server, the node knows its own
 * port but not its host.
 */
function viewLike({ port }: ServerProcess): ClusterView {
  const group: Partial<ClusterGroup> = { term: 0, commit: 0, voters: [1], ...slotRangeOf(1, 1) };
  const groups = groupsOf([1, 1], group).slice(1);
  const node = { clientHost: '', clientPort: port, peerAddress: `:${port + 10_000}` };
  return viewOf(groups, { nodes: [nodeOf(1, node)] });
}

const forOneNode = [
  'SLOTS',
  'SHARDS',
  'NODES',
  'INFO',
  'LINKS',
  'MYID',
  'SAVECONFIG',
  'KEYSLOT {a}b',
  'KEYSLOT a b',
  'COUNTKEYSINSLOT 15495',
  'COUNTKEYSINSLOT 16384',
  'COUNTKEYSINSLOT -1',
  'COUNTKEYSINSLOT x',
  'GETKEYSINSLOT 15495 1',
  'GETKEYSINSLOT 15495 9',
  'GETKEYSINSLOT 15495 0',
  'GETKEYSINSLOT 15495 -1',
  'GETKEYSINSLOT 15495 x',
  'GETKEYSINSLOT 16384 1',
  'GETKEYSINSLOT 1',
  'REPLICAS x',
  'SLAVES x',
  'COUNT-FAILURE-REPORTS x',
  'NOTHING',
].map((line) => `CLUSTER ${line}`);

const around = ['SET a 1', 'READONLY', 'READWRITE', 'ASKING', 'READONLY x', 'INFO cluster'];

describe.skipIf(lacks('redis-7.0'))('compared with redis-server in cluster mode', () => {
  const servers: ServerProcess[] = [];
  const connections: Connection[] = [];

  beforeAll(async () => {
    for (let count = 0; count < 2; count += 1) {
      const args = ['--cluster-enabled', 'yes'];
      const server = await startServer({ kind: 'redis', args });
      servers.push(server);
      connections.push(await Connection.open(server.port));
    }
    const slots = ['CLUSTER', 'ADDSLOTSRANGE', '0', '16383'];
    expect(await first().sendRaw(...slots)).toBe('+OK\r\n');
  });

  afterAll(async () => {
    for (const connection of connections) connection.close();
    await Promise.all(servers.map((server) => server.stop()));
  });

  function first(): Connection {
    const [connection] = connections;
    if (connection === undefined) throw new Error('redis-server has not started');
    return connection;
  }

  test.for([2, 3])('a single node returns the same replies in RESP%i', async (protocol) => {
    const [server] = servers;
    if (server === undefined) throw new Error('redis-server has not started');
    await expect
      .poll(() => first().sendRaw('CLUSTER', 'INFO'), { timeout: 20_000 })
      .toContain('cluster_state:ok');
    const own = new ClusterServer(viewLike(server)).connect();
    await first().sendRaw('HELLO', String(protocol));
    await own.ask(`HELLO ${protocol}`);
    for (const line of [...around, ...forOneNode]) {
      const theirs = await first().sendRaw(...line.split(' '));
      expect(withoutIds(await own.ask(line)), line).toBe(withoutIds(theirs));
    }
    await first().sendRaw('HELLO', '2');
  });

  test.for([2, 3])(
    'a node with a replica returns replies with the same structure in RESP%i',
    async (protocol) => {
      const [master, replica] = servers;
      const [, second] = connections;
      if (master === undefined || replica === undefined)
        throw new Error('both servers must be running');
      const id = (await first().sendRaw('CLUSTER', 'MYID')).split('\r\n')[1] ?? '';
      await second?.sendRaw('CLUSTER', 'MEET', '127.0.0.1', String(master.port));
      await expect.poll(() => second?.sendRaw('CLUSTER', 'NODES')).toContain(`${id} 127.0.0.1`);
      await expect
        .poll(() => second?.sendRaw('CLUSTER', 'REPLICATE', id), { timeout: 20_000 })
        .toBe('+OK\r\n');
      await first().sendRaw('HELLO', String(protocol));
      const isComplete = (reply: string): boolean => reply.match(/[0-9a-f]{40}/g)?.length === 2;
      const theirs = async (subcommand: string): Promise<string> => {
        let reply = '';
        const isReady = async () => {
          reply = await first().sendRaw('CLUSTER', subcommand);
          return isComplete(reply);
        };
        await expect.poll(isReady, { timeout: 30_000, interval: 100 }).toBe(true);
        return reply;
      };
      const nodes = [1, 2].map((nodeId) => nodeOf(nodeId, { clientHost: '127.0.0.1' }));
      const groups = groupsOf([1, 1], { voters: [1, 2] });
      const own = new ClusterServer(viewOf(groups, { nodes })).connect();
      await own.ask(`HELLO ${protocol}`);
      for (const subcommand of ['SLOTS', 'LINKS']) {
        const wanted = shapeOf(await theirs(subcommand));
        expect(shapeOf(await own.ask(`CLUSTER ${subcommand}`)), subcommand).toBe(wanted);
      }
      await first().sendRaw('HELLO', '2');
    },
  );
});
