import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import type { Outcome } from '../../src/partition/outcome.ts';
import { type Client, plainReply, SmallCluster, tickMs } from './small-cluster.ts';

const ttlMs = 3_000;
const lock = `KLOCK a me ${ttlMs} SESSION`;

/** Runs a command on its own connection to node 1, and returns the reply. */
function ask(cluster: SmallCluster, line: string): unknown {
  return askAs(cluster, cluster.node(1).open(), line);
}

function askAs(cluster: SmallCluster, client: Client, line: string): unknown {
  const outcome = client.say(line);
  cluster.settle();
  return plainReply(outcome);
}

describe('KLOCK with SESSION', () => {
  test.each([1, 2])('holds the lock until the connection to node %i closes', (id) => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(id).open();
    expect(askAs(cluster, client, lock)).toBe(1);
    cluster.run(5 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('holds the lock while leadership moves, and lets it expire if its node dies', () => {
    const cluster = new SmallCluster().lead(1);
    expect(askAs(cluster, cluster.node(2).open(), lock)).toBe(1);
    cluster.lead(3).run(2 * ttlMs);
    cluster.lead(2).run(2 * ttlMs);
    cluster.lead(1).run(2 * ttlMs);
    cluster.kill(2);
    cluster.run((ttlMs * 2) / 3 - tickMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    cluster.run(ttlMs / 3 + 2 * tickMs);
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('releases the lock of a client that disconnects before it gets the reply', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    client.say(lock);
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
    expect(ask(cluster, 'SET a you')).toBe('OK');
  });

  test.each([1, 2])('keeps the lock if node %i cannot release it', (id) => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(id).open();
    askAs(cluster, client, lock);
    expect(askAs(cluster, client, 'KUNLOCK a me WRONG')).toMatch(/syntax error/);
    cluster.run(2 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('extends the lock in time if --max-ttl becomes shorter than its time to live', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, `KLOCK a me ${3 * ttlMs} SESSION`);
    cluster.ttlMsMax = ttlMs;
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'KLOCK a other 1000')).toBeNull();
    cluster.ttlMsMax = ttlMs / 2;
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'KLOCK a other 1000')).toBeNull();
    expect(client.isOpen).toBe(true);
  });

  test('waits for the lock, and then holds it until the connection closes', () => {
    const cluster = new SmallCluster().lead(1);
    ask(cluster, 'KLOCK a other 60000');
    const client = cluster.node(2).open();
    const outcome: Outcome = client.say(`${lock} WAIT 60000`);
    cluster.run(4 * ttlMs);
    expect(plainReply(outcome)).toBe('waits');
    ask(cluster, 'KUNLOCK a other');
    expect(plainReply(outcome)).toBe(2);
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test.each(['SHARED', 'LIMIT 2'])('releases only the hold of its client with %s', (mode) => {
    const cluster = new SmallCluster().lead(1);
    const [client, other] = [cluster.node(2).open(), cluster.node(3).open()];
    askAs(cluster, client, `${lock} ${mode}`);
    askAs(cluster, other, `KLOCK a other ${ttlMs} SESSION ${mode}`);
    cluster.run(4 * ttlMs);
    expect(ask(cluster, `KLOCK a third ${ttlMs}`)).toBeNull();
    client.close();
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'KUNLOCK a me')).toBe(0);
    expect(ask(cluster, `KLOCK a third ${ttlMs}`)).toBeNull();
    other.close();
    cluster.settle();
    expect(ask(cluster, 'EXISTS a')).toBe(0);
  });

  test.each([
    ['extended', 'KEXTEND a me 9000'],
    ['acquired again', 'KLOCK a me 9000'],
    ['released and acquired again', 'KUNLOCK a me, KLOCK a me 9000'],
  ])('neither extends nor releases a lock that its owner has %s', (_, lines) => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, lock);
    for (const line of lines.split(', ')) ask(cluster, line);
    cluster.run(ttlMs);
    expect(Number(ask(cluster, 'PTTL a'))).toBeLessThanOrEqual(9_000 - ttlMs);
    expect(client.isOpen).toBe(true);
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBe('me');
    cluster.run(9_000);
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('binds the lock to the last connection on which the owner used SESSION', () => {
    const cluster = new SmallCluster().lead(1);
    const [first, second] = [cluster.node(2).open(), cluster.node(3).open()];
    expect(askAs(cluster, first, lock)).toBe(1);
    expect(askAs(cluster, second, lock)).toBe(1);
    first.close();
    cluster.run(4 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('me');
    second.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBeNull();
  });

  test('never acquires a lost lock again, and leaves that of another owner alone', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, lock);
    ask(cluster, 'DEL a');
    cluster.run(ttlMs);
    expect(ask(cluster, 'GET a')).toBeNull();
    askAs(cluster, client, lock);
    ask(cluster, 'KUNLOCK a me');
    ask(cluster, 'KLOCK a you 9000');
    cluster.run(ttlMs);
    client.close();
    cluster.settle();
    expect(ask(cluster, 'GET a')).toBe('you');
    expect(Number(ask(cluster, 'PTTL a'))).toBeLessThanOrEqual(9_000 - ttlMs);
  });

  test('closes the connection if the node cannot extend the lock in time', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    askAs(cluster, client, lock);
    const released = cluster.node(2).open();
    askAs(cluster, released, `KLOCK b me ${ttlMs} SESSION`);
    askAs(cluster, released, 'KUNLOCK b me');
    cluster.isolate(2);
    cluster.run(ttlMs - tickMs);
    expect(client.isOpen).toBe(true);
    cluster.run(tickMs);
    expect(client.isOpen).toBe(false);
    // This client held no lock.
    expect(released.isOpen).toBe(true);
    cluster.run(2 * tickMs);
    expect(ask(cluster, 'KLOCK a you 60000')).toBe(3);
    cluster.heal();
    cluster.run(2 * ttlMs);
    expect(ask(cluster, 'GET a')).toBe('you');
  });

  test('closes the connection if the lock has expired while its node was paused', () => {
    const cluster = new SmallCluster().lead(1);
    const node = cluster.node(2);
    const client = node.open();
    askAs(cluster, client, lock);
    node.alive = false;
    cluster.run(2 * ttlMs);
    expect(ask(cluster, 'GET a')).toBeNull();
    node.alive = true;
    cluster.run(4 * tickMs);
    expect(client.isOpen).toBe(false);
  });

  test('is refused above the limit of a connection, except for a lock that it holds', () => {
    const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
    const client = cluster.node(1).open();
    const acquire = (at: number): Outcome => client.say(`KLOCK ${at} me ${ttlMs} SESSION`);
    for (let at = 0; at < limits.sessionLocksPerConnectionMax; at += 1) acquire(at);
    cluster.settle();
    expect(acquire(-1).reply).toMatchObject({ text: expect.stringContaining('too many locks') });
    const repeated = acquire(0);
    client.say('KUNLOCK 1 me');
    const next = acquire(-1);
    cluster.settle();
    expect(plainReply(repeated)).toBe(1);
    expect(plainReply(next)).toBe(limits.sessionLocksPerConnectionMax + 1);
    client.close();
    cluster.settle();
    expect(cluster.node(1).partition(1).keyspace.size(0)).toBe(0);
  });

  test('is refused if the node would have to extend the locks of a connection too often', () => {
    const cluster = new SmallCluster({ nodeCount: 1 }).lead(1);
    const client = cluster.node(1).open();
    const countMax = Math.floor(limits.sessionExtensionsPerConnectionMax / 3);
    for (let at = 0; at < countMax; at += 1) client.say(`KLOCK ${at} me 1000 SESSION`);
    cluster.settle();
    expect(askAs(cluster, client, 'KLOCK last me 1000 SESSION')).toMatch(/^ERR .* too often/);
    expect(askAs(cluster, client, 'KLOCK last me 60000 SESSION')).toBe(countMax + 1);
    expect(askAs(cluster, client, 'KLOCK last me 1000 SESSION')).toMatch(/^ERR .* too often/);
    expect(askAs(cluster, client, 'KLOCK 0 me 1000 SESSION')).toBe(1);
  });

  test('is refused above the limit of extensions even if many requests arrive at once', () => {
    const cluster = new SmallCluster().lead(1);
    expect(askAs(cluster, cluster.node(2).open(), 'KLOCK a me x SESSION')).toMatch(
      /not an integer/,
    );
    const acquire = (_: unknown, at: number): Outcome[] => {
      const client = cluster.node(2).open();
      const keys = Array.from({ length: 1_000 }, (_, key) => `${at}:${key}`);
      return keys.map((key) => client.say(`KLOCK ${key} me 1000 SESSION`));
    };
    const outcomes = Array.from({ length: 4 }, acquire).flat();
    cluster.settle();
    const grantedCount = outcomes.filter((each) => each.reply.kind === 'integer').length;
    expect(grantedCount).toBe(Math.floor(limits.sessionExtensionsMax / 3));
    expect(ask(cluster, 'KLOCK a me 60000 SESSION')).toBeTypeOf('number');
  });

  test('is refused in a transaction, and with a very short time to live', () => {
    const cluster = new SmallCluster().lead(1);
    const text = "ERR KLOCK with SESSION can't be used in a script or transaction";
    const transaction = cluster.node(1).open().transaction(lock);
    cluster.settle();
    expect(plainReply(transaction)).toEqual([text]);
    expect(ask(cluster, 'KLOCK a me 999 SESSION')).toMatch(/must be at least 1000 ms/);
    expect(ask(cluster, 'KLOCK a me 0 SESSION')).toMatch(/invalid expire time/);
    expect(ask(cluster, 'GET a')).toBeNull();
  });
});
