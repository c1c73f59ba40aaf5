import { describe, expect, test } from 'vitest';
import { FreezingCluster } from '../../harness/freezing-cluster.ts';
import { plainReply } from '../../harness/small-client.ts';

function start() {
  const cluster = new FreezingCluster({ nodeCount: 3 }).lead(2);
  const client = cluster.node(1).open();
  const run = (line: string) => {
    const answer = client.run(...line.split(' '));
    cluster.settle();
    return plainReply(answer);
  };
  const runIn = (db: number, line: string) => [run(`SELECT ${db}`), run(line)][1];
  const fields = (reply: unknown) => reply as { token: number; 'ttl-ms': number } | null;
  /** Returns the token of the new copy. */
  const take = (db: number, line = 'SET k a NX PX 60000') => {
    runIn(db, line);
    return fields(run('KGET k'))?.token;
  };
  const read = (owner = 'a', list = '1 2 3') =>
    fields(run(`KGET k OWNER ${owner} DATABASES ${list}`));
  return { cluster, run, runIn, take, read };
}

describe('KGET with OWNER alone', () => {
  test.each(['ZADD k 1 a', 'SADD k a', 'HSET k a b'])('finds the owner of %s', (line) => {
    const { run, take } = start();
    const token = take(0, line);
    run('PEXPIRE k 60000');
    expect(run('KGET k OWNER a')).toMatchObject({ owner: 'a', token, 'ttl-ms': 60_000 });
    expect(run('KGET k OWNER b')).toBeNull();
  });

  test('finds no owner in a list, or in another database', () => {
    const { run, runIn, take } = start();
    take(1, 'HSET k a 1');
    runIn(0, 'RPUSH k a');
    expect(run('KGET k OWNER a')).toBeNull();
  });
});

describe('KGET with DATABASES', () => {
  test.each(['SET k a NX', 'ZADD k 1 a', 'SADD k a', 'HSET k a 1', 'KLOCK k a 60000 LIMIT 2'])(
    'returns the token of the copy that completes the majority of %s',
    (line) => {
      const { take, read } = start();
      take(3, line);
      expect(read()).toBeNull();
      const token = take(1, line);
      take(2, line);
      expect(read()).toMatchObject({ owner: 'a', token, holders: [{ owner: 'a', token }] });
      expect(read('b')).toBeNull();
    },
  );

  test.each([
    [1, 1],
    [2, 2],
    [4, 3],
    [5, 3],
    [16, 9],
  ])('a list of %i needs %i copies', (length, majority) => {
    const { take, read } = start();
    const list = Array.from({ length }, (_, db) => db);
    const replies = list.map((db) => take(db) && read('a', list.join(' ')));
    expect(replies.filter((reply) => reply === null)).toHaveLength(majority - 1);
  });

  test('ignores databases that the list does not name, and the items of lists', () => {
    const { take, read } = start();
    for (const db of [1, 0, 4]) take(db);
    take(2, 'RPUSH k a');
    expect(read()).toBeNull();
  });

  test("the next holder's token is larger, although one of its copies is older", () => {
    const { take, read, runIn } = start();
    take(1, 'SET k b NX');
    take(2);
    const first = take(3) ?? 0;
    expect([read()?.token, read('b')]).toEqual([first, null]);
    runIn(2, 'DEL k');
    take(2, 'SET k b NX');
    expect([read(), read('b')?.token]).toEqual([null, first + 1]);
  });

  test('the time to live ends with the majority', () => {
    const { cluster, take, read } = start();
    take(1, 'SET k a PX 5000');
    take(2, 'SET k a');
    take(3, 'SET k a PX 1000');
    expect(read()?.['ttl-ms']).toBe(5000);
    cluster.run(6_000);
    expect(read()).toBeNull();
  });

  test.each([
    ['OWNER a DATABASES', /wrong number/],
    ['OWNER a DATABASES 1 1 2', /each database of the list once/],
    ['OWNER a DATABASES 1 2 16', /out of range/],
    ['OWNER a DATABASES -1', /out of range/],
    ['OWNER a DATABASES 1,2,3', /not an integer/],
    ['DETAILS a DATABASES 1', /syntax/],
  ])('%s is an error', (options, message) => {
    expect(start().run(`KGET k ${options}`)).toMatch(message);
  });

  test('a user reads only the databases that it may select', () => {
    const { cluster, run, read } = start();
    run('ACL SETUSER app on >secret ~* +kget +select|1');
    cluster.run(200);
    expect([run('AUTH app secret'), read('a', '0 1')]).toEqual(['OK', null]);
    expect(read()).toMatch(/^NOPERM .*select/);
  });
});
