import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { UNLIMITED, Users } from '../../src/commands/users/users.ts';
import { holderOf } from '../../src/keyspace/grant.ts';
import { partitionOfSlot, slotOf } from '../../src/keyspace/slot.ts';
import { array, bulk, integer, type Reply } from '../../src/resp/reply.ts';
import { sha256Hex } from '../harness/request.ts';
import { type Answer, type Client, plainReply, shownReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';
import type { SmallNode } from '../harness/small-node.ts';

const uncertain = 'UNCERTAIN the leader was lost; the command may or may not have taken effect';
const noLeader = 'CLUSTERDOWN The partition of the key has no leader';

/** Returns a key in the partition that starts with `name`. */
function keyOf(partition: number, partitionCount: number, name = 'k'): string {
  for (let at = 0; ; at += 1) {
    const key = `${name}${at}`;
    if (partitionOfSlot(slotOf(key), partitionCount) === partition) return key;
  }
}

describe('a command', () => {
  test('is reported once, by the node that runs it, with the client that sent it', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    client.session.name = 'n'.repeat(100);
    client.session.noTouch = true;
    client.session.author = 'o';
    client.session.account = { ...UNLIMITED, name: 'ann' };
    for (const line of ['SET k v', 'INCR k', 'SCAN 0']) client.say(line);
    client.transaction('SET k 1', 'PING', 'GET k');
    cluster.settle();
    const [one, two] = [1, 2].map((id) => cluster.node(id).log);
    expect(one?.lines).toEqual([
      ...['set', 'incr: ERR value is not an integer or out of range'],
      ...['scan', 'set', 'get'],
    ]);
    const { peerAddress } = client.session;
    const account = { name: 'ann' };
    const sender = { peerAddress, name: 'n'.repeat(64), account, noTouch: true, author: 'o' };
    expect(one?.senders).toEqual(one?.lines.map(() => sender));
    expect(two?.lines).toEqual(['multi', 'ping', 'exec']);
  });

  test('is reported once if it runs in every partition, with its total time', () => {
    const cluster = new SmallCluster({ partitionCount: 3 });
    for (const id of [1, 2, 3]) cluster.leadOne(id, id);
    cluster.node(3).open().say('DBSIZE');
    cluster.settle();
    const logs = cluster.nodes.map(({ log }) => log.lines);
    expect(logs).toEqual([['dbsize'], ['part of dbsize'], ['part of dbsize']]);
  });
});

test("a user's rules apply to forwarded scripts, and the leader's ACL LOG names the client", () => {
  const cluster = new SmallCluster().lead(1);
  const [admin, client] = [cluster.node(1).open(), cluster.node(2).open()];
  admin.ask('ACL', 'SETUSER', 'ann', 'on', 'nopass', '+eval');
  cluster.run(4 * tickMs);
  client.ask('AUTH', 'ann', 'any');
  expect(shownReply(client.ask('EVAL', "redis.call('ping')", '0'))).toMatch(/ACL failure/);
  const [entry] = shownReply(admin.ask('ACL', 'LOG')) as Record<string, string>[];
  expect(entry?.['client-info']).toMatch(`addr=${client.session.peerAddress} `);
  const { value = '' } = admin.ask('CLIENT', 'INFO') as { value?: string };
  expect(entry?.['client-info']?.match(/\S+=/g)).toEqual(value.match(/\S+=/g));
});

test('TOUCH in a script leaves CLIENT NO-TOUCH on for its other commands', () => {
  const cluster = new SmallCluster().lead(1);
  const client = cluster.node(2).open();
  client.ask('MSET', 'a', '1', 'b', '2');
  client.ask('SET', 'clock', '1', 'EX', '60');
  client.ask('CLIENT', 'NO-TOUCH', 'ON');
  cluster.run(3_000);
  client.ask('EVAL', "redis.call('touch', 'a') redis.call('get', 'b')", '0');
  const idleSeconds = ['a', 'b'].map((key) => shownReply(client.ask('OBJECT', 'IDLETIME', key)));
  expect(idleSeconds.map((seconds) => seconds === 0)).toEqual([true, false]);
});

test('passwords of users are sent to other nodes only as hashes', () => {
  const file = { path: 'users.acl', read: () => 'user ann on >from-file', write: () => undefined };
  const cluster = new SmallCluster({ server: { users: new Users({ sha256Hex, file }) } }).lead(1);
  cluster.node(2).open().run('ACL', 'SETUSER', 'bob', 'on', '>secret', '<former');
  cluster.node(2).open().run('ACL', 'LOAD');
  cluster.node(2).endTurn();
  const { packets } = cluster.link(2, 1);
  const sent = packets.map((each) => (each.kind === 'request' ? each.body.toString('latin1') : ''));
  for (const password of ['secret', 'former', 'from-file']) {
    expect(sent.join()).toContain(sha256Hex(password));
    expect(sent.join()).not.toContain(password);
  }
});

describe('PUBLISH', () => {
  /** Gives the node two subscribers, and makes counting them as slow as matching long patterns. */
  function slowDown({ server }: SmallNode, patternCount: number): void {
    server.subscriptions.receiverCount = (_, meter) => {
      for (let at = 0; at < patternCount; at += 1) meter?.step(limits.stepsPerClockRead);
      return 2;
    };
  }

  test.each([1, 2, 3])('counts the subscribers of the node that received it: %i', (asked) => {
    const cluster = new SmallCluster().lead(1);
    for (const node of cluster.nodes) {
      for (let count = 0; count < node.id; count += 1) node.open().say('SUBSCRIBE a');
    }
    const client = cluster.node(asked).open();
    const outcomes = [
      client.say('PUBLISH a m'),
      client.transaction('SET k v', 'PUBLISH a m', 'PING'),
    ];
    cluster.settle();
    expect(outcomes.map(plainReply)).toEqual([asked, ['OK', asked, 'PONG']]);
  });

  test('has its own time limit on a node that does not lead', () => {
    const cluster = new SmallCluster().lead(1);
    const node = cluster.node(2);
    slowDown(node, 500);
    const client = node.open();
    const outcomes = Array.from({ length: 20 }, () => client.say('PUBLISH a m'));
    cluster.settle();
    expect(outcomes.map(plainReply)).toEqual(Array(20).fill(2));
  });

  test('publishes nothing if there are too many patterns to count the subscribers', () => {
    const cluster = new SmallCluster().lead(1);
    const node = cluster.node(2);
    const client = node.open();
    client.watch('k');
    cluster.settle();
    slowDown(node, 500);
    const publications = Array<string>(20).fill('PUBLISH a m');
    const outcomes = [client.transaction(...publications), client.transaction(...publications)];
    slowDown(node, 5_000);
    outcomes.push(client.say('PUBLISH a m'));
    cluster.run(4 * tickMs);
    const refusal = expect.stringMatching(/^ERR execution took longer .*; nothing was written$/);
    expect(outcomes.map(plainReply)).toEqual([refusal, refusal, refusal]);
    expect(node.heard).toEqual([]);
    expect(cluster.node(1).partition(1).keyspace.watchedVersion(0, 'k')).toBe(-1);
  });
});

describe('a node that does not lead', () => {
  test('forwards a command to the leader and returns its reply', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    const outcomes = ['SET k me', 'GET k', 'INCR n', 'GET'.padEnd(3), 'KGET k'].map((line) =>
      line === 'GET' ? client.say('STRLEN k') : client.say(line),
    );
    expect(outcomes.map(plainReply)).toEqual(Array(5).fill('waits'));
    cluster.settle();
    expect(outcomes.slice(0, 4).map(plainReply)).toEqual(['OK', 'me', 1, 2]);
    expect(outcomes[4]?.reply.kind).toBe('map');
  });

  test("runs a command in the session's database on the leader", () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    client.session.db = 3;
    client.say('SET k me');
    cluster.settle();
    expect(cluster.node(1).partition(1).keyspace.committed.find(3, 'k')?.value).toBe('me');
    expect(cluster.node(3).open().say('GET k').isDone).toBe(false);
  });

  test('asks the leaders of all partitions, and merges their replies', () => {
    const cluster = new SmallCluster({ partitionCount: 3 });
    for (const id of [1, 2, 3]) cluster.leadOne(id, id);
    cluster.leadOne(1, 0);
    const client = cluster.node(2).open();
    const keys = [1, 2, 3].map((partition) => keyOf(partition, 3));
    for (const key of keys) client.say(`SET ${key} me`);
    const size = client.say('DBSIZE');
    const names = client.say('KEYS *');
    cluster.settle();
    expect(plainReply(size)).toBe(3);
    expect([...(plainReply(names) as string[])].sort()).toEqual([...keys].sort());
    const seen: string[] = [];
    let cursor = '0';
    do {
      const step = client.say(`SCAN ${cursor} COUNT 1`);
      cluster.settle();
      const [next, found] = plainReply(step) as [string, string[]];
      cursor = next;
      seen.push(...found);
    } while (cursor !== '0');
    expect(seen.sort()).toEqual([...keys].sort());
  });

  test('delivers a message that was published on another node', () => {
    const cluster = new SmallCluster().lead(1);
    cluster.node(2).open().say('PUBLISH channel released');
    cluster.run(4 * tickMs);
    expect(cluster.nodes.map(({ heard }) => heard)).toEqual(Array(3).fill(['released']));
  });

  test('delivers messages to followers without waiting for a heartbeat', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(1).open();
    for (const message of ['first', 'second']) {
      client.say(`PUBLISH channel ${message}`);
      cluster.settle();
      expect(cluster.nodes.map(({ heard }) => heard.at(-1))).toEqual(Array(3).fill(message));
    }
  });

  test('keeps the order of its commands whether they wait, are forwarded or run locally', () => {
    const cluster = new SmallCluster();
    const client = cluster.node(2).open();
    const outcomes = [1, 2, 3].map((at) => client.say(`APPEND k ${at}`));
    cluster.lead(1);
    outcomes.push(client.say('APPEND k 4'), client.say('GET k'));
    cluster.lead(2);
    outcomes.push(client.say('APPEND k 5'), client.say('GET k'));
    cluster.settle();
    expect(outcomes.map(plainReply)).toEqual([1, 2, 3, 4, '1234', 5, '12345']);
  });
});

describe('without a leader', () => {
  test('a command waits until its deadline and is then refused', () => {
    const cluster = new SmallCluster();
    cluster.tick();
    cluster.isolate(1);
    const outcomes = ['SET k me NX', 'GET k', 'DEL k'].map((line) =>
      cluster.node(1).open().say(line),
    );
    cluster.run(limits.leaderWaitMs - 2 * tickMs);
    expect(outcomes.map(plainReply)).toEqual(['waits', 'waits', 'waits']);
    cluster.run(3 * tickMs);
    expect(outcomes.map(plainReply)).toEqual([noLeader, noLeader, noLeader]);
    // INFO counts the errors, although no leader has seen the commands.
    const refusals = Array.from(outcomes, () => `undefined refused: ${noLeader}`);
    expect(cluster.node(1).log.lines).toEqual(refusals);
  });

  test('an isolated leader returns no result', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(1).open();
    cluster.isolate(1);
    const outcomes = ['SET k me NX PX 60000', 'GET k', 'DEL k'].map((line) => client.say(line));
    cluster.run(limits.leaderWaitMs + 2 * tickMs);
    const [set, get, del] = outcomes.map(plainReply);
    expect(set).toMatch(/^UNCERTAIN /);
    expect(get).toBe(noLeader);
    expect(del).toMatch(/^UNCERTAIN /);
  });
});

describe('when the leader dies', () => {
  test('a read is answered by the next leader', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    client.say('SET k me');
    cluster.settle();
    const outcome = client.say('GET k');
    cluster.deliver(2, 1);
    cluster.kill(1);
    cluster.run(2_000);
    expect(plainReply(outcome)).toBe('me');
  });

  test('an acquisition that took effect keeps its token under the next leader', () => {
    for (const line of [
      'SET k me NX PX 60000',
      'SET k me NX GET',
      'SETNX k me',
      'KLOCK k me 60000',
    ]) {
      const cluster = new SmallCluster().lead(1);
      const client = cluster.node(2).open();
      client.say('SET other me');
      cluster.settle();
      const outcome = client.say(line);
      cluster.deliver(2, 1);
      // Node 3 stores the entry, but the reply is lost with the leader.
      while (cluster.deliver(1, 3));
      cluster.deliver(3, 1);
      expect(cluster.node(1).partition(1).keyspace.committed.find(0, 'k')?.token).toBe(2);
      cluster.kill(1);
      cluster.run(2_000);
      const expected = { KLOCK: 2, SETNX: 1 }[line.split(' ')[0] ?? ''];
      expect(plainReply(outcome), line).toBe(expected ?? (line.includes('GET') ? null : 'OK'));
      const leader = cluster.nodes.find((node) => node.alive && node.leads(1));
      expect(leader?.partition(1).keyspace.committed.find(0, 'k')?.token).toBe(2);
      expect(plainReply(client.say('SET k other NX'))).not.toBe('OK');
    }
  });

  test('an acquisition by another client is not mistaken for a retry', () => {
    const cluster = new SmallCluster().lead(1);
    const [one, other] = [cluster.node(2).open(), cluster.node(2).open()];
    const outcomes = [one.say('SET k me NX'), other.say('SET k me NX'), other.say('SETNX k me')];
    cluster.settle();
    expect(outcomes.map(plainReply)).toEqual(['OK', null, 0]);
  });

  test('commands that have not been sent yet run on the next leader', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    cluster.kill(1);
    const outcomes = ['SET k me', 'APPEND k !', 'GET k'].map((line) => client.say(line));
    cluster.run(2_000);
    expect(outcomes.map(plainReply)).toEqual(['OK', 3, 'me!']);
  });

  test('lost commands from its own clients run again', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(1).open();
    cluster.isolate(1);
    const outcomes = ['SET k me NX', 'INCR n', 'GET k'].map((line) => client.say(line));
    cluster.run(1_500);
    expect(outcomes.map(plainReply)).toEqual(['waits', 'waits', 'waits']);
    cluster.heal();
    cluster.run(1_500);
    expect(outcomes.map(plainReply)).toEqual(['OK', 1, 'me']);
    // The lease names its client, even though another node granted it.
    const lease = cluster.node(2).partition(1).keyspace.committed.find(0, 'k');
    expect(lease && holderOf(lease)?.peerAddress).toBe(client.session.peerAddress);
  });
});

describe('during a planned leadership transfer', () => {
  test('clients only notice a delay', () => {
    const cluster = new SmallCluster().lead(1);
    const clients = cluster.nodes.map((node) => node.open());
    const outcomes = clients.map((client) => client.say('INCR n'));
    cluster.node(1).raft(1).transferLeadership(cluster.node(2).raft(1).self);
    outcomes.push(...clients.map((client) => client.say('INCR n')));
    cluster.run(1_000);
    outcomes.push(...clients.map((client) => client.say('INCR n')));
    cluster.settle();
    expect(cluster.node(2).leads(1)).toBe(true);
    expect(
      outcomes
        .map(plainReply)
        .map(Number)
        .sort((a, b) => a - b),
    ).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9]);
  });

  const script = "return redis.call('incr',KEYS[1])";
  const asked: readonly (readonly [string, (client: Client) => Answer, Reply])[] = [
    ['a script', (client) => client.run('EVAL', script, '1', 'n'), integer(2)],
    ['a read', (client) => client.say('GET n'), bulk('1')],
    ['a transaction', (client) => client.transaction('INCR n'), array([integer(2)])],
  ];
  const cases = asked.flatMap((each) => [1, 2].map((id) => [...each, id] as const));

  test.each(cases)(
    '%s runs on the next leader, even while the meta group waits',
    (_, ask, reply, id) => {
      const cluster = new SmallCluster().lead(1);
      const client = cluster.node(id).open();
      cluster.node(1).open().run('EVAL', script, '1', 'n');
      cluster.settle();
      // The effects of the command can't be proposed, but those of the meta group can.
      cluster.node(1).partition(0).keyspace.put(0, 'record', 'new', 0);
      cluster.node(1).raft(1).transferLeadership(cluster.node(2).raft(1).self);
      const outcome = ask(client);
      cluster.run(1_000);
      expect(cluster.node(2).leads(1)).toBe(true);
      expect([outcome.isDone, outcome.reply]).toMatchObject([true, reply]);
    },
  );

  test.each([1, 2])('a command that changes nothing runs again (client on node %i)', (id) => {
    const cluster = new SmallCluster().lead(1);
    const outcome = cluster.node(id).open().say('DEL n');
    while (cluster.deliver(id, 1));
    cluster.node(1).endTurn();
    // The leader steps down before a majority has confirmed that it still leads.
    for (const to of [2, 3]) cluster.link(1, to).packets = [];
    cluster.node(1).raft(1).transferLeadership(cluster.node(2).raft(1).self);
    cluster.run(1_000);
    expect(cluster.node(2).leads(1)).toBe(true);
    expect(plainReply(outcome)).toBe(0);
  });
});

describe('if only the meta group loses its leader', () => {
  const script = "return redis.call('incr',KEYS[1])";

  /** Its meta group has a turn that can't be proposed. */
  function startTransfer(): { readonly cluster: SmallCluster; readonly client: Client } {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(3).open();
    client.run('EVAL', script, '1', 'n');
    cluster.run(4 * tickMs);
    cluster.node(1).partition(0).keyspace.put(0, 'record', 'new', 0);
    cluster.node(1).raft(0).transferLeadership(cluster.node(2).raft(0).self);
    return { cluster, client };
  }

  test('scripts still return their reply', () => {
    const { cluster, client } = startTransfer();
    const outcome = client.run('EVAL', script, '1', 'n');
    while (cluster.deliver(3, 1));
    cluster.run(1_000);
    expect(cluster.node(1).leads(1)).toBe(true);
    expect(plainReply(outcome)).toBe(2);
  });

  test('the partition stays reachable', () => {
    const { cluster, client } = startTransfer();
    const outcome = client.transaction('SCRIPT LOAD return', 'INCR n');
    while (cluster.deliver(3, 1));
    cluster.run(1_000);
    expect(cluster.node(1).leads(1)).toBe(true);
    expect(plainReply(outcome)).toBe(uncertain);
    const read = client.say('GET n');
    cluster.run(1_000);
    expect(plainReply(read)).toBe('2');
  });
});

describe('when a link breaks', () => {
  test('requests whose replies were lost get them from the log', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    const outcomes = ['SET k me NX', 'INCR n'].map((line) => client.say(line));
    while (cluster.deliver(2, 1));
    while (cluster.deliver(1, 3));
    while (cluster.deliver(3, 1));
    cluster.cut(1, 2);
    cluster.run(4 * tickMs);
    cluster.heal();
    cluster.run(4 * tickMs);
    expect(outcomes.map(plainReply)).toEqual(['OK', 1]);
  });

  test.each([
    ['sent together with it', true],
    ['sent after the link has recovered', false],
  ])('an acquisition does not run again after its own release, %s', (_, together) => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    const taken = client.say('SET k me NX');
    cluster.link(1, 2).up = false;
    // The reply to the acquisition is lost, but the reply to the release arrives.
    const release = (): Answer => client.say('DEL k');
    const early = together ? release() : undefined;
    cluster.deliver(2, 1);
    while (cluster.deliver(1, 3));
    while (cluster.deliver(3, 1));
    cluster.link(1, 2).up = true;
    const released = early ?? release();
    cluster.settle();
    cluster.run(4 * tickMs);
    expect([taken, released].map(plainReply)).toEqual(['OK', 1]);
    expect(cluster.node(1).partition(1).keyspace.committed.find(0, 'k')).toBeUndefined();
  });

  test('an old request does not run after a request from a newer link', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    const first = client.say('SET k me NX');
    const stale = cluster.link(2, 1).packets.filter(({ kind }) => kind === 'request');
    expect(stale).toHaveLength(1);
    cluster.cut(2, 1);
    cluster.heal();
    cluster.run(2 * tickMs);
    expect(plainReply(first)).toBe('OK');
    const released = client.say('DEL k');
    cluster.settle();
    expect(plainReply(released)).toBe(1);
    cluster.link(2, 1).packets.push(...stale);
    cluster.settle();
    expect(cluster.node(1).partition(1).keyspace.committed.find(0, 'k')).toBeUndefined();
  });

  test('a request for an earlier term is rejected, and then runs on the current leader', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    const outcome = client.say('INCR n');
    const held = cluster.link(2, 1).packets.filter(({ kind }) => kind === 'request');
    cluster.link(2, 1).packets = [];
    cluster.node(1).raft(1).transferLeadership(cluster.node(3).raft(1).self);
    cluster.settle();
    expect(cluster.node(3).leads(1)).toBe(true);
    cluster.link(2, 1).packets.push(...held);
    cluster.run(4 * tickMs);
    expect(plainReply(outcome)).toBe(1);
  });
});

describe('when a former leader is elected again', () => {
  test('a request for its first term does not run in its second term', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    const taken = client.say('SET k me NX');
    const { packets } = cluster.link(2, 1);
    const stale = packets.splice(0).filter(({ kind }) => kind === 'request');
    expect(stale).toHaveLength(1);
    cluster.leadOne(3, 1);
    cluster.run(limits.formerLeaderMs + 4 * tickMs);
    const released = client.say('DEL k');
    cluster.settle();
    expect([taken, released].map(plainReply)).toEqual(['OK', 1]);
    cluster.leadOne(1, 1);
    cluster.link(2, 1).packets.push(...stale);
    cluster.settle();
    expect(cluster.node(1).partition(1).keyspace.committed.find(0, 'k')).toBeUndefined();
  });

  test('a new leader first runs the commands that it had sent to the former leader', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    const sent = client.say('SET k first NX');
    cluster.link(2, 1).packets = [];
    cluster.node(1).raft(1).transferLeadership(cluster.node(2).raft(1).self);
    while (cluster.deliver(1, 2));
    const own = client.say('SET k second NX');
    cluster.run(2 * tickMs);
    expect(cluster.node(2).leads(1)).toBe(true);
    expect([sent, own].map(plainReply)).toEqual(['OK', null]);
  });
});
