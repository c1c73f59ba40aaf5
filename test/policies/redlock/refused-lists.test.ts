import { describe, expect, test } from 'vitest';
import { ifOwner, owner, start } from './voting-cluster.ts';

type Step = (value: string) => readonly string[];

const acquire: Step = (value) => ['SET', 'plain', value, 'NX', 'PX', '60000'];
const releaseScript = ifOwner("return redis.call('del', KEYS[1])");
const release: Step = (value) => ['EVAL', releaseScript, '1', 'plain', value];
const extendScript = ifOwner("return redis.call('pexpire', KEYS[1], ARGV[2])");
const extend: Step = (value) => ['EVAL', extendScript, '1', 'plain', value, '60000'];
const remove: Step = () => ['DEL', 'plain'];

const remedy = expect.stringMatching(/^ERR this Redlock library lists .* give it one address/);
const ids = [1, 2, 3];

describe('a list of the client ports that uses SET NX', () => {
  function failOnce(nodeIds = ids) {
    const nodes = start(nodeIds.length);
    expect(nodes.through(nodeIds, ...acquire(owner))).not.toContainEqual(remedy);
    nodes.through(nodeIds, ...release(owner));
    return nodes;
  }

  test.each([[[1, 2, 3]], [[3, 1, 2]], [[1, 2, 3, 4, 5]]])(
    'gets the remedy in its second attempt through the nodes %j',
    (nodeIds) => {
      const { through, ask } = failOnce(nodeIds);
      const replies = through(nodeIds, ...acquire(`${owner}-2`));
      expect(replies).toEqual(['OK', null, ...nodeIds.slice(2).map(() => remedy)]);
      expect(ask(1, 'GET', 'plain')).toBe(`${owner}-2`);
    },
  );

  test('is forgotten after a minute', () => {
    const { cluster, through } = failOnce();
    cluster.run(61_000);
    expect(through(ids, ...acquire(`${owner}-2`))).toEqual(['OK', null, null]);
  });

  test('causes no error for a program with one address that finds the lock taken', () => {
    const { ask, through } = failOnce();
    ask(1, ...acquire(`${owner}-2`));
    expect(through(ids, ...acquire(`${owner}-3`))).toEqual([null, null, null]);
  });
});

test.each<[string, readonly Step[]]>([
  ['workers claim a message by its ID', [acquire, acquire, acquire, remove]],
  ['threads share an owner', [acquire, acquire, acquire, release]],
  ['such a thread repeats its release', [acquire, acquire, acquire, release, release]],
  ['such a thread extends too late', [acquire, acquire, acquire, remove, extend, extend]],
  ['a client repeats each request', [acquire, acquire, release, release]],
  ['a client repeats its release twice', [acquire, release, release, release]],
])('behind a balancer, no order of three nodes gives an error if %s', (_, steps) => {
  const { ask } = start();
  const orders = ids.flatMap((a) => ids.flatMap((b) => ids.map((c) => [a, b, c])));
  const replies = orders.flatMap((order, round) =>
    [...steps, ...steps].map((step, at) => ask(order[at % 3] ?? 1, ...step(`${owner}-${round}`))),
  );
  expect(replies).not.toContainEqual(remedy);
});
