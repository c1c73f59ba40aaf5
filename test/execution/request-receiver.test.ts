import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

describe('a reply that a link rejects', () => {
  test('waits for room, while the small replies of other connections pass it', () => {
    const cluster = new SmallCluster().lead(1);
    const value = 'v'.repeat(limits.peerPieceBytesMax);
    cluster.node(1).open().run('SET', 'large', value);
    cluster.settle();
    cluster.replyBytesMax = limits.peerPieceBytesMax;
    const lines = ['APPEND k 1', 'GET large', 'GET k', 'GETSET large small', 'GET large'];
    const outcomes = lines.map((line) => cluster.node(2).open().say(line));
    cluster.settle();
    expect(outcomes.map(plainReply)).toEqual([1, 'waits', '1', 'waits', 'small']);
    cluster.run(2 * limits.leaderWaitMs);
    cluster.replyBytesMax = Number.POSITIVE_INFINITY;
    cluster.settle();
    expect(outcomes.map(plainReply)).toEqual([1, value, '1', value, 'small']);
  });

  test('is recovered like any other if the link is down', () => {
    const cluster = new SmallCluster().lead(1);
    cluster.replyBytesMax = 0;
    const outcome = cluster.node(2).open().say('APPEND k 1');
    cluster.settle();
    cluster.replyBytesMax = Number.POSITIVE_INFINITY;
    cluster.run(4 * tickMs);
    expect(plainReply(outcome)).toBe(1);
  });
});
