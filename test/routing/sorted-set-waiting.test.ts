import { expect, test } from 'vitest';
import { plainReply } from '../harness/small-client.ts';
import { SmallCluster, tickMs } from '../harness/small-cluster.ts';

const pops = [
  ['BZPOPMIN y z 0', ['z', 'a', 1]],
  ['BZPOPMAX y z 0', ['z', 'c', 3]],
  [
    'BZMPOP 0 2 y z MAX COUNT 2',
    [
      'z',
      [
        ['c', 3],
        ['b', 2],
      ],
    ],
  ],
] as const;

test.each(pops)('%s on a follower returns as soon as members are added', (line, reply) => {
  const cluster = new SmallCluster().lead(1);
  const outcome = cluster.node(2).open().say(line);
  cluster.settle();
  expect(plainReply(outcome)).toBe('waits');
  cluster.node(3).open().say('ZADD z 1 a 2 b 3 c');
  cluster.settle();
  expect(plainReply(outcome)).toEqual(reply);
});

test.each(pops)('%s keeps waiting at the next leader', (line, reply) => {
  const cluster = new SmallCluster().lead(3);
  const outcome = cluster.node(1).open().say(line);
  cluster.settle();
  cluster.kill(3);
  cluster.run(2_000);
  cluster.node(2).open().say('ZADD z 1 a 2 b 3 c');
  cluster.settle();
  expect(plainReply(outcome)).toEqual(reply);
});

test.each(['BZPOPMIN z 0.5', 'BZMPOP 0.5 1 z MIN'])('%s removes nothing after its time', (line) => {
  const cluster = new SmallCluster().lead(1);
  const outcome = cluster.node(2).open().say(line);
  cluster.run(500 + 3 * tickMs);
  expect(plainReply(outcome)).toBe(null);
  const client = cluster.node(3).open();
  client.say('ZADD z 1 a');
  const size = client.say('ZCARD z');
  cluster.settle();
  expect(plainReply(size)).toBe(1);
});
