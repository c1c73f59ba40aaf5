import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { sha1Hex } from '../harness/request.ts';
import { plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

const { replyBytesMax, valueBytesMax } = limits;
const tooLong = `ERR the reply is larger than ${replyBytesMax} bytes`;

/** Returns connection commands whose combined replies are too long. */
function longReplies(): string[] {
  const echo = `ECHO ${'v'.repeat(valueBytesMax)}`;
  return Array(Math.ceil(replyBytesMax / valueBytesMax)).fill(echo);
}

describe('transactions', () => {
  test('run on the leader, except for connection commands', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    const outcome = client.transaction('SET k 1', 'SELECT 2', 'PING', 'SET k 2', 'GET k');
    expect(client.session.db).toBe(2);
    cluster.settle();
    expect(plainReply(outcome)).toEqual(['OK', 'OK', 'PONG', 'OK', '2']);
    const { committed } = cluster.node(1).partition(1).keyspace;
    expect([0, 2].map((db) => committed.find(db, 'k')?.value)).toEqual(['1', '2']);
  });

  test('do nothing if a watched key was changed through another node', () => {
    const cluster = new SmallCluster().lead(1);
    const [one, other] = [cluster.node(2).open(), cluster.node(3).open()];
    const watched = one.watch('k');
    cluster.settle();
    expect(plainReply(watched)).toBe('OK');
    other.say('SET k me');
    cluster.settle();
    const outcome = one.transaction('SET other 1', 'SELECT 5');
    cluster.settle();
    expect(plainReply(outcome)).toBe(null);
    expect(one.session.db).toBe(0);
    const again = one.transaction('SET other 1');
    cluster.settle();
    expect(plainReply(again)).toEqual(['OK']);
  });

  test.each([1, 2])('stay aborted during a leadership transfer (client on node %i)', (id) => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(id).open();
    client.watch('k');
    cluster.settle();
    cluster.node(3).open().say('SET k me');
    cluster.settle();
    const outcome = client.transaction('SET other 1');
    while (cluster.deliver(id, 1));
    cluster.node(1).endTurn();
    // The leader steps down before a majority has confirmed that it still leads.
    for (const to of [2, 3]) cluster.link(1, to).packets = [];
    cluster.node(1).raft(1).transferLeadership(cluster.node(2).raft(1).self);
    cluster.run(1_000);
    expect(cluster.node(2).leads(1)).toBe(true);
    expect(outcome.isDone).toBe(true);
    expect(plainReply(outcome)).toBe(null);
  });

  test('run if nothing has changed, even when WATCH and EXEC are pipelined', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    client.watch('k', 'k', 'l');
    const outcome = client.transaction('SET k 1', 'SELECT 5');
    cluster.settle();
    expect(plainReply(outcome)).toEqual(['OK', 'OK']);
    expect(client.session.db).toBe(5);
    expect(client.session.watchedKeys).toEqual([]);
  });

  test('write nothing if the replies to connection commands are too long', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    const outcome = client.transaction('SET k 1', ...longReplies(), 'SELECT 5');
    expect(plainReply(outcome)).toBe(`${tooLong}; nothing was written`);
    cluster.settle();
    expect(cluster.node(1).partition(1).keyspace.committed.find(0, 'k')).toBe(undefined);
    expect(client.session.db).toBe(0);
  });

  test('do not change the database of their session if they fail', () => {
    const cluster = new SmallCluster().lead(1);
    cluster.node(1).partition(1).keyspace.setGrowthLimit({ bytes: -1, lockBytes: -1 });
    const client = cluster.node(2).open();
    const outcome = client.transaction('SELECT 3', 'SET k v');
    cluster.settle();
    expect(plainReply(outcome)).toMatch(/^EXECABORT .*OOM/);
    expect(client.session.db).toBe(0);
    client.transaction('SELECT 3', ...longReplies());
    expect(client.session.db).toBe(0);
  });

  test('report their applied writes if the replies to connection commands are too long', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    client.watch('k');
    const outcome = client.transaction('SET k 1', ...longReplies());
    cluster.settle();
    expect(plainReply(outcome)).toBe(`${tooLong}; its writes were applied`);
    expect(cluster.node(1).partition(1).keyspace.committed.find(0, 'k')?.value).toBe('1');
  });

  test('do nothing after a change of leaders if a WATCH is not confirmed yet', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    client.watch('k');
    cluster.settle();
    cluster.lead(3);
    client.watch('l');
    const outcome = client.transaction('SET k 1');
    cluster.run(4 * tickMs);
    expect(plainReply(outcome)).toBe(null);
  });

  test('the leader forgets watches on UNWATCH and when the link breaks', () => {
    const cluster = new SmallCluster().lead(1);
    const client = cluster.node(2).open();
    client.watch('k');
    client.say('UNWATCH');
    cluster.settle();
    expect(cluster.node(1).partition(1).keyspace.watchedVersion(0, 'k')).toBe(-1);
    client.watch('k');
    cluster.settle();
    expect(cluster.node(1).partition(1).keyspace.watchedVersion(0, 'k')).not.toBe(-1);
    cluster.cut(1, 2);
    expect(cluster.node(1).partition(1).keyspace.watchedVersion(0, 'k')).toBe(-1);
    cluster.heal();
    cluster.node(1).open().say('SET k 0');
    const outcome = client.transaction('SET k 1');
    cluster.run(4 * tickMs);
    expect(plainReply(outcome)).toBe(null);
  });
});

describe('watches', () => {
  test('are limited for each other node, but not for clients of the leader', () => {
    const cluster = new SmallCluster().lead(1);
    const keys = Array.from({ length: limits.watchedKeyCountMax }, (_, at) => `k${at}`);
    const fullCount = limits.forwardedWatchCountMax / keys.length;
    const watchOn = (node: number): unknown => {
      const outcome = cluster
        .node(node)
        .open()
        .watch(...keys);
      cluster.settle();
      return plainReply(outcome);
    };
    const others = Array.from({ length: fullCount }, () => watchOn(2));
    expect(new Set(others)).toEqual(new Set(['OK']));
    expect(watchOn(2)).toMatch(/^ERR .*more than 65536 keys/);
    expect(watchOn(3)).toBe('OK');
    const own = Array.from({ length: fullCount + 1 }, () => watchOn(1));
    expect(new Set(own)).toEqual(new Set(['OK']));
    cluster.cut(1, 2);
    cluster.heal();
    expect(watchOn(2)).toBe('OK');
  });
});

describe('scripts', () => {
  const source = "return redis.call('incr', KEYS[1])";
  const sha1 = sha1Hex(source);

  /**
   * Node 1 leads partition 0, which stores scripts. Node 2 leads partition 1, which stores keys.
   */
  const apart = (): SmallCluster => new SmallCluster().leadOne(1, 0).leadOne(2, 1);

  test('a script loaded on one node can be called by its SHA-1 on every other node', () => {
    for (const [loader, runner] of [
      [1, 3],
      [2, 1],
      [3, 2],
      [3, 3],
    ] as const) {
      const cluster = apart();
      const loaded = cluster.node(loader).open().run('SCRIPT', 'LOAD', source);
      cluster.node(loader).endTurn();
      while (!loaded.isDone) {
        for (const [from, to] of [
          [1, 2],
          [1, 3],
          [2, 1],
          [3, 1],
        ] as const)
          cluster.deliver(from, to);
      }
      expect(plainReply(loaded)).toBe(sha1);
      const outcome = cluster.node(runner).open().run('EVALSHA', sha1, '1', 'n');
      cluster.run(4 * tickMs);
      expect(plainReply(outcome), `${loader} ${runner}`).toBe(1);
    }
  });

  test('EVAL stores its script on every node', () => {
    for (const node of [1, 2, 3]) {
      const cluster = apart();
      const client = cluster.node(node).open();
      const outcomes = [client.run('EVAL', source, '1', 'n'), client.run('EVAL', source, '1', 'n')];
      cluster.settle();
      expect(outcomes.map(plainReply), `node ${node}`).toEqual([1, 2]);
      const others = cluster.nodes.map((each) => each.open().run('EVALSHA', sha1, '1', 'n'));
      cluster.run(4 * tickMs);
      expect(others.map(plainReply).sort(), `node ${node}`).toEqual([3, 4, 5]);
      for (const each of cluster.nodes) {
        expect(each.partition(0).keyspace.committed.scripts.get(sha1)).toBe(source);
      }
    }
  });

  test('an unknown script returns NOSCRIPT, even while partition 0 has no leader', () => {
    const cluster = apart();
    const client = cluster.node(3).open();
    const outcome = client.run('EVALSHA', sha1, '0');
    const later = client.say('SET k me');
    cluster.settle();
    expect(plainReply(outcome)).toMatch(/^NOSCRIPT /);
    expect(plainReply(later)).toBe('OK');
    cluster.kill(1);
    const again = client.run('EVALSHA', sha1, '0');
    cluster.run(limits.scriptCheckMs + 2_500);
    expect(plainReply(again)).toMatch(/^NOSCRIPT /);
  });

  test('a lagging leader waits for a script that others have restored from a checkpoint', () => {
    const cluster = apart();
    const send = cluster.send.bind(cluster);
    let isLagging = true;
    cluster.send = (from, to, packet) => {
      const isEntry = packet.kind === 'raft' && packet.message.kind === 'append-entries';
      if (isLagging && to === 2 && isEntry && packet.partition === 0) return true;
      return send(from, to, packet);
    };
    cluster.node(1).open().run('SCRIPT', 'LOAD', source);
    cluster.run(4 * tickMs);
    const restored = cluster.node(3).partition(0);
    const { appliedIndex: index, appliedTerm: term, appliedTimeMs: timeMs } = restored;
    restored.replaceCommitted(restored.keyspace.committed, { index, term, timeMs });
    cluster.leadOne(3, 0);
    const outcome = cluster.node(3).open().run('EVALSHA', sha1, '1', 'n');
    cluster.run(4 * tickMs);
    expect(plainReply(outcome)).toBe('waits');
    isLagging = false;
    cluster.run(20 * tickMs);
    expect(plainReply(outcome)).toBe(1);
  });

  test('a script that was flushed is unknown to the session that flushed it', () => {
    const cluster = apart();
    const client = cluster.node(2).open();
    client.run('EVAL', source, '1', 'n');
    cluster.settle();
    const flushed = client.run('SCRIPT', 'FLUSH');
    while (!flushed.isDone) {
      for (const [from, to] of [
        [2, 1],
        [1, 3],
        [3, 1],
      ] as const)
        cluster.deliver(from, to);
      const [next] = cluster.link(1, 2).packets;
      if (next?.kind === 'reply') cluster.deliver(1, 2);
      else if (next !== undefined)
        cluster.link(1, 2).packets.push(...cluster.link(1, 2).packets.splice(0, 1));
    }
    const outcome = client.run('EVALSHA', sha1, '1', 'n');
    expect(plainReply(outcome)).toBe('waits');
    cluster.run(4 * tickMs);
    expect(plainReply(outcome)).toMatch(/^NOSCRIPT /);
  });
});
