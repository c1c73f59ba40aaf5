import { describe, expect, test } from 'vitest';
import { indexOf, replicaIdOf, termOf } from '../../src/raft/types.ts';
import { Driver } from './replica-driver.ts';

function requestVote(term: number, lastIndex = 0, lastTerm = 0) {
  return {
    kind: 'request-vote',
    term: termOf(term),
    lastIndex: indexOf(lastIndex),
    lastTerm: termOf(lastTerm),
    transfer: false,
  } as const;
}

function preVote(term: number, lastIndex = 0, lastTerm = 0) {
  const { transfer: _, ...vote } = requestVote(term, lastIndex, lastTerm);
  return { ...vote, kind: 'pre-vote' } as const;
}

test('a replica starts as a follower without a leader (thesis 3.3)', () => {
  const { raft } = new Driver({ term: 4 });
  expect([raft.role, raft.term, raft.leader]).toEqual(['follower', 4, 0]);
});

test('a leader that sees a newer term becomes a follower (thesis 3.3)', () => {
  const driver = new Driver().elect().sync();
  driver.step(3, { kind: 'stale-term', term: termOf(7) }).sync();
  expect([driver.raft.role, driver.raft.term, driver.raft.leader]).toEqual(['follower', 7, 0]);
  expect(driver.hardStates.at(-1)).toEqual({ term: 7, votedFor: 0 });
});

test('a request from an older term is rejected with the current term (thesis 3.3)', () => {
  const driver = new Driver({ term: 5 });
  driver
    .step(2, requestVote(4, 9, 4))
    .append({ from: 3, term: 4 })
    .sync();
  expect(driver.messages.map(({ to, message }) => [to, message.kind, message.term])).toEqual([
    [2, 'request-vote-reply', 5],
    [3, 'stale-term', 5],
  ]);
  expect(driver.raft.leader).toBe(0);
});

test('a follower requests pre-votes after its election timeout (thesis 3.4, 9.6)', () => {
  const driver = new Driver({ log: [1, 2] }).tick(20).take();
  expect(driver.raft.role).toBe('pre-candidate');
  expect(driver.raft.term).toBe(2);
  expect(driver.hardStates).toEqual([]);
  expect(
    driver.sent('pre-vote').map(({ to, lastIndex, lastTerm }) => [to, lastIndex, lastTerm]),
  ).toEqual([
    [2, 2, 2],
    [3, 2, 2],
  ]);
});

test('election timeouts are between one and two times the minimum (thesis 3.4, B8)', () => {
  const seen = new Set<number>();
  for (let seed = 1; seed <= 200; seed += 1) {
    const driver = new Driver({ seed });
    let ticks = 0;
    while (driver.raft.role === 'follower') {
      driver.tick();
      ticks += 1;
    }
    seen.add(ticks);
  }
  expect(Math.min(...seen)).toBe(11);
  expect(Math.max(...seen)).toBe(19);
  expect(seen.size).toBe(9);
});

test('heartbeats prevent a follower from starting an election (thesis 3.4)', () => {
  const driver = new Driver();
  for (let round = 0; round < 20; round += 1) {
    driver.tick(9).step(2, {
      kind: 'heartbeat',
      term: termOf(1),
      commitIndex: indexOf(0),
      readId: 0,
    });
  }
  expect(driver.raft.role).toBe('follower');
  expect(driver.raft.leader).toBe(2);
});

test('a candidate increments its term and votes for itself (thesis 3.4)', () => {
  const driver = new Driver({ term: 3 });
  driver.raft.campaign();
  driver.step(2, { kind: 'pre-vote-reply', term: termOf(3), granted: true }).take();
  expect([driver.raft.role, driver.raft.term]).toEqual(['candidate', 4]);
  expect(driver.hardStates).toEqual([{ term: 4, votedFor: 1 }]);
});

test('a candidate waits until its term and vote are on disk (thesis 3.8, B1)', () => {
  const driver = new Driver();
  driver.raft.campaign();
  driver.step(2, { kind: 'pre-vote-reply', term: termOf(0), granted: true }).take();
  expect(driver.sent('request-vote')).toEqual([]);
  driver.step(2, { kind: 'request-vote-reply', term: termOf(1), granted: true });
  expect(driver.raft.role).toBe('candidate');
  driver.raft.saved({ term: termOf(1), votedFor: replicaIdOf(1) });
  expect(driver.raft.role).toBe('leader');
  expect(driver.take().sent('request-vote')).toHaveLength(2);
});

test('messages wait until the latest hard state is on disk, not an older one (thesis 3.8)', () => {
  const driver = new Driver().step(2, requestVote(1)).take();
  driver.step(3, requestVote(2)).take();
  driver.raft.saved({ term: termOf(1), votedFor: replicaIdOf(2) });
  expect(driver.take().messages).toEqual([]);
  driver.raft.saved({ term: termOf(2), votedFor: replicaIdOf(3) });
  expect(driver.take().messages).toEqual([
    { to: 3, message: { kind: 'request-vote-reply', term: 2, granted: true } },
  ]);
});

test('a replica votes once per term, for the first candidate (thesis 3.4)', () => {
  const driver = new Driver().step(2, requestVote(1)).step(3, requestVote(1)).sync();
  driver.step(2, requestVote(1)).sync();
  const replies = driver.sent('request-vote-reply').map(({ to, granted }) => [to, granted]);
  expect(replies).toEqual([
    [2, true],
    [3, false],
    [2, true],
  ]);
});

test('a vote survives a restart (thesis 3.8, B1)', () => {
  const driver = new Driver({ term: 1, votedFor: 2 }).step(3, requestVote(1, 9, 1)).sync();
  expect(driver.sent('request-vote-reply').map(({ granted }) => granted)).toEqual([false]);
});

test.each([
  { log: [1, 2], last: [1, 3], granted: true, why: 'a later last term beats a longer log' },
  {
    log: [1, 3],
    last: [9, 2],
    granted: false,
    why: 'an earlier last term loses despite a longer log',
  },
  { log: [1, 2], last: [2, 2], granted: true, why: 'an equal log is up to date' },
  { log: [1, 2], last: [3, 2], granted: true, why: 'with equal last terms, the longer log wins' },
  {
    log: [1, 2, 2],
    last: [2, 2],
    granted: false,
    why: 'with equal last terms, the shorter log loses',
  },
] as const)('$why (thesis 3.6.1, B17)', ({ log, last, granted }) => {
  const [lastIndex, lastTerm] = last;
  const driver = new Driver({ log, term: 5 });
  driver.step(2, preVote(5, lastIndex, lastTerm)).step(2, requestVote(6, lastIndex, lastTerm));
  driver.sync();
  const replies = driver.messages.map(({ message }) => 'granted' in message && message.granted);
  expect(replies).toEqual([granted, granted]);
});

test.each([
  { voters: [1], needed: 0 },
  { voters: [1, 2], needed: 1 },
  { voters: [1, 2, 3], needed: 1 },
  { voters: [1, 2, 3, 4], needed: 2 },
  { voters: [1, 2, 3, 4, 5], needed: 2 },
])(
  'among $voters, a candidate needs $needed votes in addition to its own (thesis 3.4, B18)',
  ({ voters, needed }) => {
    const driver = new Driver({ voters });
    driver.raft.campaign();
    for (const voter of voters.slice(1)) {
      driver.step(voter, { kind: 'pre-vote-reply', term: termOf(0), granted: true });
    }
    driver.sync();
    for (const [at, voter] of voters.slice(1).entries()) {
      expect(driver.raft.role === 'leader').toBe(at >= needed);
      driver.step(voter, { kind: 'request-vote-reply', term: termOf(1), granted: true });
    }
    expect(driver.raft.role).toBe('leader');
  },
);

test('repeated votes and votes from non-voters do not count (B18)', () => {
  const driver = new Driver({ voters: [1, 2, 3, 4, 5], learners: [6] });
  driver.raft.campaign();
  for (const id of [2, 2, 6, 7]) {
    driver.step(id, { kind: 'pre-vote-reply', term: termOf(0), granted: true });
  }
  expect(driver.raft.role).toBe('pre-candidate');
});

test('a candidate rejected by a majority becomes a follower (thesis 3.4)', () => {
  const driver = new Driver();
  driver.raft.campaign();
  driver.step(2, { kind: 'pre-vote-reply', term: termOf(0), granted: false });
  expect(driver.raft.role).toBe('pre-candidate');
  driver.step(3, { kind: 'pre-vote-reply', term: termOf(0), granted: false });
  expect(driver.raft.role).toBe('follower');
});

test('a candidate follows the leader of its term (thesis 3.4)', () => {
  const driver = new Driver();
  driver.raft.campaign();
  driver.step(2, { kind: 'pre-vote-reply', term: termOf(0), granted: true }).sync();
  driver.append({ from: 3, term: 1, terms: [1] });
  expect([driver.raft.role, driver.raft.leader, driver.raft.term]).toEqual(['follower', 3, 1]);
});

test('a candidate without a majority retries after another timeout (thesis 3.4)', () => {
  const driver = new Driver();
  driver.raft.campaign();
  driver.step(2, { kind: 'pre-vote-reply', term: termOf(0), granted: true }).sync();
  expect(driver.raft.role).toBe('candidate');
  driver.tick(20);
  expect(driver.raft.role).toBe('pre-candidate');
  driver.step(2, { kind: 'pre-vote-reply', term: termOf(1), granted: true }).sync();
  expect([driver.raft.role, driver.raft.term]).toEqual(['candidate', 2]);
});

test('a pre-vote does not change the term or vote of the voter (thesis 9.6)', () => {
  const driver = new Driver({ term: 2 }).tick(5).step(2, preVote(8)).step(3, preVote(8)).take();
  expect(driver.sent('pre-vote-reply').map(({ term, granted }) => [term, granted])).toEqual([
    [8, true],
    [8, true],
  ]);
  expect(driver.raft.term).toBe(2);
  expect(driver.hardStates).toEqual([]);
});

test('a pre-vote from an older term is rejected with the current term (thesis 9.6)', () => {
  const driver = new Driver({ term: 6 }).step(2, preVote(4, 9, 4)).take();
  expect(driver.sent('pre-vote-reply')).toMatchObject([{ term: 6, granted: false }]);
});

test('a follower with an active leader votes for no candidate (thesis 4.2.3)', () => {
  const driver = new Driver()
    .append({ term: 1, terms: [1] })
    .sync()
    .tick(9);
  driver.messages = [];
  driver
    .step(3, preVote(1, 9, 1))
    .step(3, requestVote(2, 9, 1))
    .sync();
  expect(driver.messages).toEqual([
    { to: 3, message: { kind: 'pre-vote-reply', term: 1, granted: false } },
  ]);
  expect(driver.raft.term).toBe(1);
  driver
    .tick()
    .step(3, requestVote(2, 9, 1))
    .sync();
  expect(driver.sent('request-vote-reply')).toMatchObject([{ term: 2, granted: true }]);
});

test('a leader ignores vote requests (thesis 4.2.3)', () => {
  const driver = new Driver()
    .elect()
    .sync()
    .step(2, requestVote(9, 9, 8))
    .sync();
  expect([driver.raft.role, driver.raft.term]).toEqual(['leader', 1]);
});

test('a replica that voted in a newer term rejects the old leader (B2)', () => {
  const driver = new Driver()
    .append({ term: 1, terms: [1] })
    .sync()
    .tick(10);
  driver.step(3, requestVote(2, 1, 1)).sync();
  driver.messages = [];
  driver.append({ term: 1, previous: [1, 1], terms: [1] }).sync();
  expect(driver.messages).toEqual([{ to: 2, message: { kind: 'stale-term', term: 2 } }]);
  expect(driver.raft.lastIndex).toBe(1);
});

test('a learner votes, but never starts an election (thesis 4.2.1, B26)', () => {
  const driver = new Driver({ self: 4, learners: [4] }).tick(50);
  driver.raft.campaign();
  expect(driver.raft.role).toBe('learner');
  driver.step(2, preVote(0)).step(2, requestVote(1)).sync();
  expect(driver.messages.map(({ message }) => 'granted' in message && message.granted)).toEqual([
    true,
    true,
  ]);
});

test('a replica that is not a member never starts an election', () => {
  const driver = new Driver({ self: 9 }).tick(50);
  expect(driver.raft.role).toBe('follower');
  expect(driver.take().messages).toEqual([]);
});

test('a leader without replies from a majority steps down within two timeouts (thesis 6.2)', () => {
  const driver = new Driver({ voters: [1, 2, 3, 4, 5], learners: [6] }).elect([2, 3]).sync();
  const reply = (from: number) =>
    driver.step(from, { kind: 'heartbeat-reply', term: termOf(1), readId: 0 });
  for (let round = 0; round < 5; round += 1) {
    reply(2);
    reply(3);
    driver.tick(10);
  }
  expect(driver.raft.role).toBe('leader');
  reply(2);
  reply(6);
  driver.tick(20);
  expect([driver.raft.role, driver.raft.term, driver.raft.leader]).toEqual(['follower', 1, 0]);
});

test('a leader sends heartbeats to all members in id order (thesis 3.4)', () => {
  const driver = new Driver({ self: 3, voters: [5, 3, 1], learners: [4, 2] });
  driver.elect([5, 1]).sync();
  driver.messages = [];
  driver.tick(2).take();
  expect(driver.sent('heartbeat').map(({ to }) => to)).toEqual([1, 2, 4, 5]);
});

describe('slow disks', () => {
  const vote = { kind: 'request-vote-reply', term: termOf(1), granted: true } as const;

  function candidate(): Driver {
    const driver = new Driver();
    driver.raft.campaign();
    return driver.step(2, { kind: 'pre-vote-reply', term: termOf(0), granted: true });
  }

  test("a candidate's timeout starts when its own vote is on disk", () => {
    const driver = candidate().tick(100);
    expect([driver.raft.role, driver.raft.term]).toEqual(['candidate', 1]);
    expect(driver.sync().tick(5).step(2, vote).raft.role).toBe('leader');
  });

  test('a vote counts even if it arrives after the timeout', () => {
    const driver = candidate().sync().tick(100);
    expect(driver.raft.role).toBe('pre-candidate');
    expect([driver.step(2, vote).raft.role, driver.raft.term]).toEqual(['leader', 1]);
  });

  test('a replica that grants a pre-vote leaves the candidate time for two writes', () => {
    const { raft } = new Driver();
    const writeTicks = 30;
    raft.tick(writeTicks);
    const log = { lastIndex: indexOf(0), lastTerm: termOf(0) };
    raft.step(replicaIdOf(2), { kind: 'pre-vote', term: termOf(0), ...log });
    for (let tick = 0; tick < 2 * writeTicks; tick += 1) raft.tick(writeTicks);
    expect(raft.role).toBe('follower');
    for (let tick = 0; tick < 20; tick += 1) raft.tick(writeTicks);
    expect(raft.role).toBe('pre-candidate');
  });
});
