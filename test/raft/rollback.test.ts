import { describe, expect, test } from 'vitest';
import type { Message } from '../../src/raft/message.ts';
import { indexOf, termOf } from '../../src/raft/types.ts';
import { Driver } from './replica-driver.ts';

function heartbeat(term: number, commit: number): Message {
  return { kind: 'heartbeat', term: termOf(term), commitIndex: indexOf(commit), readId: 0 };
}

function proof(text: string): unknown {
  return expect.objectContaining({
    code: 'DATA_ROLLED_BACK',
    message: expect.stringContaining(text),
  });
}

describe('a replica has proof of a rollback if', () => {
  test.each([1, 2, 3])('a heartbeat of term %s commits past the end of its log', (term) => {
    const driver = new Driver({ log: [1, 1], term: 2 });
    expect(() => driver.step(2, heartbeat(term, 3))).toThrow(proof('entry 3, but its log ends at'));
    expect([driver.raft.term, driver.raft.hasOutput]).toEqual([2, false]);
  });

  test('it has acknowledged entries in a term that it has never entered', () => {
    const driver = new Driver({ log: [1, 1, 1] });
    expect(() => driver.step(2, heartbeat(2, 2))).toThrow(proof('in term 2, but its term is 1'));
  });

  test.each([
    { previous: [3, 2], terms: [2] },
    { previous: [1, 1], terms: [2, 2, 2] },
  ] as const)('it has other entries than the acknowledged ones: %j', (append) => {
    const driver = new Driver({ log: [1, 1, 1, 1], term: 2 }).step(2, heartbeat(2, 3));
    expect(driver.sync().committed).toEqual([]);
    expect(() => driver.append({ term: 2, ...append })).toThrow(proof('entry 3 of term 2'));
  });

  const [term, session, index] = [termOf(2), 1, indexOf(1)];

  test.each<Message>([
    { kind: 'heartbeat-reply', term, readId: 0 },
    { kind: 'append-accepted', term, session, matchIndex: index },
    { kind: 'request-vote-reply', term, granted: true },
  ])('it gets a $kind for a term that it has never entered', (reply) => {
    expect(() => new Driver({ log: [1] }).step(2, reply)).toThrow(proof('election in term 2'));
  });

  test('it leads, and a follower has more of its entries than it does', () => {
    const driver = new Driver().elect().sync();
    const { session = 0 } = driver.sent('append-entries')[0] ?? {};
    expect(() => driver.accept(2, 2, session)).toThrow(proof('it had sent entry 2'));
  });
});

describe('it is no proof if', () => {
  test('a new leader has entries that the replica never acknowledged', () => {
    const driver = new Driver({ log: [1, 1, 1] }).step(2, heartbeat(1, 1));
    driver.step(3, heartbeat(2, 0)).append({ from: 3, term: 2, previous: [9, 2], commit: 9 });
    expect(driver.sync().sent('append-rejected')).toHaveLength(1);
    driver.append({ from: 3, term: 2, previous: [1, 1], terms: [2], commit: 9 }).sync();
    expect(driver.raft.commitIndex).toBe(2);
  });

  test('messages arrive late', () => {
    const driver = new Driver({ log: [1, 3, 3], compacted: 2 }).step(2, heartbeat(3, 3));
    driver.step(3, heartbeat(2, 1)).append({ from: 3, term: 2, previous: [1, 1], terms: [2] });
    driver.append({ term: 3, terms: [1] });
    expect(driver.sync().sent('stale-term')).toHaveLength(2);
  });

  test('a voter in a later term refuses its vote', () => {
    const driver = new Driver({ log: [1] });
    driver.step(2, { kind: 'request-vote-reply', term: termOf(5), granted: false });
    expect(driver.raft.term).toBe(5);
  });
});

describe('after a fork', () => {
  test.each([
    [9, 4, 9, true],
    [9, 2, 9, true],
    [9, 4, 2, false],
    [9, 1, 1, false],
    [9, 5, 9, false],
    [1, 4, 1, false],
  ])(
    'a leader of term %i whose entry %i has the term %i is refused: %s',
    (led, index, term, is) => {
      const { raft } = new Driver({ log: [1, 1, 2, 2, 2], compacted: 4 });
      const proof = raft.findFork(termOf(led), { index: indexOf(index), term: termOf(term) });
      expect(proof !== undefined).toBe(is);
    },
  );

  test('the next candidacy skips terms, and later ones continue from there', () => {
    const driver = new Driver({ log: [1] });
    driver.raft.leapTerm(termOf(1_000));
    expect([driver.raft.term, driver.elect().raft.term]).toEqual([1, 1_000]);
    driver.step(2, { kind: 'stale-term', term: termOf(1_001) }).sync();
    expect(driver.elect().raft.term).toBe(1_002);
  });
});

test('an only voter sends an entry to a learner only after it has written it', () => {
  const driver = new Driver({ voters: [1], learners: [2] }).elect([]).sync();
  const { session = 0 } = driver.sent('append-entries')[0] ?? {};
  driver.accept(2, 1, session).sync().sent('append-entries');
  driver.raft.propose('effects', Buffer.from('grant'), 1);
  expect(driver.take().sent('append-entries')).toEqual([]);
  driver.raft.appended(indexOf(2), termOf(1));
  expect(driver.take().sent('append-entries')).toMatchObject([{ entries: [{ index: 2 }] }]);
});
