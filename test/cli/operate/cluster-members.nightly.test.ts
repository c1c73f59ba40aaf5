import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Connection } from '../../harness/connection.ts';
import { NodeGroup } from '../../harness/node-group.ts';

/*
 * Changes the members of a real cluster from the command line: a fourth node joins and the first
 * one leaves. Meanwhile, a client acquires and releases locks through a node that stays.
 */

const partitionCount = 4;
const lockNames = Array.from({ length: 16 }, (_, at) => `lock:${at}`);
/** The outcome of some commands may be unknown, because of elections and membership changes. */
const uncertainShareMax = 0.2;

/**
 * Acquires and releases locks until `stop` is called. Checks that the tokens of each lock never
 * decrease.
 */
class Load {
  grantCount = 0;
  readonly uncertain: string[] = [];
  readonly #tokens = new Map<string, number>();
  readonly #connection: Connection;
  #stopping = false;
  readonly #ended: Promise<void>;

  constructor(connection: Connection) {
    this.#connection = connection;
    this.#ended = this.#run();
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#ended;
    this.#connection.close();
  }

  async #run(): Promise<void> {
    for (let at = 0; !this.#stopping; at += 1) {
      const name = lockNames[at % lockNames.length] ?? '';
      this.#note(name, await this.#connection.sendRaw('KLOCK', name, 'me', '60000'));
      const released = await this.#connection.sendRaw('KUNLOCK', name, 'me');
      if (released.startsWith('-')) this.uncertain.push(released);
    }
  }

  #note(name: string, reply: string): void {
    if (reply.startsWith('-')) {
      this.uncertain.push(reply);
      return;
    }
    const token = Number(/^:(\d+)\r\n$/.exec(reply)?.[1]);
    // After a failed release, the same owner gets the same token again.
    if (!(token >= (this.#tokens.get(name) ?? 1))) throw new Error(`${name} got ${reply}`);
    this.#tokens.set(name, token);
    this.grantCount += 1;
  }
}

describe('changing members while clients hold locks', () => {
  let group: NodeGroup;
  let load: Load | undefined;

  beforeAll(async () => {
    group = await NodeGroup.start({ partitionCount });
    load = new Load(await Connection.open(group.place(2).port));
  });

  afterAll(async () => {
    await load?.stop();
    await group?.stop();
  });

  test('transfer makes a node the leader of all partitions', async () => {
    expect(await group.runClusterCommand(3, 'transfer', 'all', '1')).toMatchObject({
      code: 0,
      stdout: 'node 1 is the leader\n',
    });
  });

  test('a node joins as a learner and is promoted, and another node is removed', async () => {
    const peerAddress = `127.0.0.1:${(await group.addPlace(4)).peerPort}`;
    await group.start(4, group.joiningFlags(4));
    expect(await group.runClusterCommand(1, 'add', '4', peerAddress)).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('a new node votes once it is promoted'),
    });
    const learning = await group.runClusterCommand(1, 'status');
    const learner = new RegExp(`^4 +${peerAddress} +\\S+ +up +learner +0 +[\\d.]+$`, 'm');
    expect(learning.stdout).toMatch(learner);
    expect(learning.stdout.match(/1\/2\/3, learning 4$/gm)).toHaveLength(partitionCount + 1);

    const promoted = await group.runClusterCommand(4, 'promote', '4');
    const again = await group.runClusterCommand(4, 'add', '4', peerAddress);
    expect(again.stdout).toBe('node 4 is a member of the cluster\n');
    expect(promoted).toMatchObject({ code: 0, stdout: 'node 4 is a voter\n' });
    const removed = await group.runClusterCommand(4, 'remove', '1');
    expect(removed).toMatchObject({ code: 0, stdout: 'node 1 is not a member of the cluster\n' });
    const left = await group.runClusterCommand(4, 'status');
    expect(left.stdout.match(/ 2\/3\/4$/gm)).toHaveLength(partitionCount + 1);
    expect(left.stdout).not.toMatch(/^1 +127/m);
  });

  test('the removed node reports its status, and clients still acquire locks', async () => {
    const server = group.server(1);
    const ask = async (): Promise<readonly string[]> => {
      const connection = await Connection.open(group.place(1).port);
      const statusCommands = ['CLUSTER SLOTS', 'CLUSTER NODES', 'FENCEPOST STATUS'];
      const replies = await connection.sendAllRaw(
        statusCommands.map((command) => command.split(' ')),
      );
      connection.close();
      return replies;
    };
    // If the removed node reconnects to a peer, it learns that it was removed, and exits.
    const replies = await ask().catch((failure) => {
      expect(server.output, failure).toContain('was removed');
    });
    if (replies !== undefined) expect(replies.map(([kind]) => kind)).toEqual(['*', '$', '*']);
    await group.end(1, 'SIGTERM');
    const { code } = await server.ended();
    if (code !== 0) expect(server.output).toContain('was removed from the cluster');
    const before = load?.grantCount ?? 0;
    await expect.poll(() => load?.grantCount, { timeout: 20_000 }).toBeGreaterThan(before + 50);
  });

  test('the outcome of most lock commands was known', async () => {
    await load?.stop();
    const { grantCount = 0, uncertain = [] } = load ?? {};
    console.log(`${grantCount} grants, uncertain: ${[...new Set(uncertain)].join(' ')}`);
    for (const reply of uncertain) expect(reply).toMatch(/^-(UNCERTAIN|CLUSTERDOWN) /);
    expect(uncertain.length).toBeLessThan(grantCount * uncertainShareMax);
  });
});
