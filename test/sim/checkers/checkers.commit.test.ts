import { describe, expect, test } from 'vitest';
import { NOT_REPORTED } from '../../../src/commands/connection/work.ts';
import { packStrings } from '../../../src/keyspace/collections/packed.ts';
import { encodeEffects } from '../../../src/keyspace/effect.ts';
import { acquiredId, encodeClientGrant } from '../../../src/keyspace/grant.ts';
import { leaseOf, NEVER, tokenOf } from '../../../src/keyspace/lease.ts';
import { encodeConfiguration } from '../../../src/raft/configuration.ts';
import {
  type Configuration,
  type Entry,
  indexOf,
  replicaOf,
  termOf,
} from '../../../src/raft/types.ts';
import { array, bulk, integer, NULL, type Reply } from '../../../src/resp/reply.ts';
import {
  type CollectionRequest,
  popFrom,
  pushTo,
  queueKeys,
} from '../clients/collection-request.ts';
import { ReplicaLog } from '../world/replica-log.ts';
import { Scheduler } from '../world/scheduler.ts';
import { CollectionChecker } from './collection-checker.ts';
import { EphemeralChecker } from './ephemeral-checker.ts';
import { GroupChecker } from './group-checker.ts';
import { LeaseBook } from './lease-book.ts';
import { checkLeases } from './liveness.ts';
import { MemberChecker } from './member-checker.ts';
import { MessageChecker } from './message-checker.ts';
import { QueueChecker } from './queue-checker.ts';
import { TransactionChecker } from './transaction-checker.ts';

const [one, two, three, four] = [1, 2, 3, 4].map((nodeId) => replicaOf(nodeId, 1));
const ids = [one, two, three, four].filter((id) => id !== undefined);
const founders = ids.slice(0, 3);
const later = ids.slice(1);
const joint: Configuration = { voters: later, outgoing: founders, learners: [] };
const final: Configuration = { voters: later, outgoing: [], learners: [] };

function entryOf(index: number, configuration: Configuration): Entry {
  const payload = encodeConfiguration(configuration);
  return { index: indexOf(index), term: termOf(1), timeMs: 0, kind: 'configuration', payload };
}

function logOf(checker: MemberChecker, ...configurations: readonly Configuration[]): ReplicaLog {
  const log = new ReplicaLog();
  for (const [at, configuration] of configurations.entries()) {
    const entry = entryOf(at + 1, configuration);
    log.written([entry]);
    checker.appended(log, entry);
  }
  return log;
}

describe('GroupChecker', () => {
  const configuration: Configuration = { voters: founders, outgoing: [], learners: [] };
  const entry: Entry = {
    index: indexOf(1),
    term: termOf(1),
    timeMs: 0,
    kind: 'time',
    payload: Buffer.alloc(0),
  };
  const hardState = { term: termOf(1), votedFor: replicaOf(1, 1) };

  /** Commits an entry whose leader, node 1, hasn't stored it yet. */
  function commitOn(storedBy: readonly number[], lostBy: readonly number[]): void {
    const book = new LeaseBook(new Scheduler(), 1);
    const checker = new GroupChecker({ partition: 1, founders, book, onCommitted: () => {} });
    for (const nodeId of [1, 2, 3]) {
      const self = replicaOf(nodeId, 1);
      checker.started(nodeId, { hardState: undefined, baseIndex: 0, entries: [], self });
      checker.durable(nodeId, { partition: 1, hardState, entries: [] });
      checker.written(nodeId, { partition: 1, entries: [entry] }, 0);
      if (storedBy.includes(nodeId)) checker.durable(nodeId, { partition: 1, entries: [entry] });
    }
    for (const nodeId of lostBy) checker.forget(nodeId);
    const raft = {
      self: replicaOf(1, 1),
      term: 1,
      role: 'leader',
      commitIndex: 1,
      hasOutput: false,
      configuration,
      configurationAt: () => configuration,
    };
    const committed = { stateDigest: '', lastToken: 0 };
    checker.observe(1, { appliedIndex: 0, raft, keyspace: { committed } });
  }

  test('counts the acknowledgement of a replica whose disk was lost later', () => {
    commitOn([2, 3], [2]);
    commitOn([2, 3], [2, 2]);
  });

  test('detects a commit without a majority of the disks', () => {
    expect(() => commitOn([3], [2])).toThrow('on a majority of the disks');
  });
});

describe('MemberChecker', () => {
  const leading = { self: replicaOf(2, 1), term: 1, configuration: final };

  test('accepts a change through a joint configuration', () => {
    const checker = new MemberChecker('a group', founders);
    const log = logOf(checker, joint, final);
    checker.checkOneChange(log, 1);
    checker.removed(1);
    checker.checkMembers(leading, log);
  });

  test('detects a change of voters without a joint configuration', () => {
    const checker = new MemberChecker('a group', founders);
    expect(() => logOf(checker, final)).toThrow('through a joint configuration');
  });

  test('lets a leader withdraw a committed change only if a successor has committed it', () => {
    const withdrawAfterCommitIn = (term: number) => (): void => {
      const checker = new MemberChecker('a group', founders);
      const log = logOf(checker, joint);
      checker.committed(entryOf(1, joint), term);
      const withdrawal = entryOf(2, { voters: founders, outgoing: [], learners: [] });
      log.written([withdrawal]);
      checker.appended(log, withdrawal);
    };
    expect(withdrawAfterCommitIn(2)).not.toThrow();
    expect(withdrawAfterCommitIn(1)).toThrow('through a joint configuration');
  });

  test('detects two uncommitted changes', () => {
    const checker = new MemberChecker('a group', founders);
    const log = logOf(checker, joint, final);
    expect(() => checker.checkOneChange(log, 0)).toThrow('one membership change at a time');
  });

  test('detects a leader without the votes of both majorities', () => {
    const checker = new MemberChecker('a group', founders);
    const log = logOf(checker, joint);
    const { self } = leading;
    for (const id of later) {
      if (id !== replicaOf(3, 1)) checker.voted(id, { term: termOf(2), votedFor: self });
    }
    const elect = (): void => checker.checkElected({ self, term: 2, configuration: joint }, log);
    expect(elect).toThrow('a leader has the votes of a majority');
    checker.voted(replicaOf(1, 1), { term: termOf(2), votedFor: self });
    expect(elect).not.toThrow();
  });

  test('counts the votes without the configurations that the leader has appended since', () => {
    const electedBy = (nodeIds: readonly number[]) => (): void => {
      const checker = new MemberChecker('a group', founders);
      const vote = { term: termOf(1), votedFor: leading.self };
      for (const nodeId of nodeIds) checker.voted(replicaOf(nodeId, 1), vote);
      checker.checkElected(leading, logOf(checker, joint, final));
    };
    expect(electedBy([1, 2])).not.toThrow();
    expect(electedBy([2, 4])).toThrow('a leader has the votes of a majority');
  });

  test('detects a replica that votes twice in a term', () => {
    const checker = new MemberChecker('a group', founders);
    checker.voted(leading.self, { term: termOf(1), votedFor: replicaOf(2, 1) });
    const again = { term: termOf(1), votedFor: replicaOf(3, 1) };
    expect(() => checker.voted(leading.self, again)).toThrow('one vote per term');
  });

  test('detects a removed node in a quorum, and a configuration that differs from the log', () => {
    const checker = new MemberChecker('a group', founders);
    const log = logOf(checker, joint);
    checker.removed(1);
    const members = { ...leading, configuration: joint };
    expect(() => checker.checkMembers(members, log)).toThrow('a removed node counts in no quorum');
    expect(() => checker.checkMembers(leading, log)).toThrow('configuration matches the log');
  });
});

describe('MessageChecker', () => {
  function checkerOf(): MessageChecker {
    const checker = new MessageChecker(() => 0);
    for (const message of ['x', 'y', 'z']) {
      checker.committed({ kind: 'publish', channel: 'c', message });
    }
    return checker;
  }

  test.each([
    [['x', 'x'], 'once and in order'],
    [['y', 'x'], 'once and in order'],
    [['x', 'z'], 'no message is skipped'],
    [['w'], 'only committed messages are delivered'],
  ])('detects that %j is wrong', (messages, invariant) => {
    const checker = checkerOf();
    const listener = checker.listens(1, 'c');
    for (const message of messages) checker.heard(listener, message);
    expect(() => checker.settle()).toThrow(invariant);
  });

  test('accepts messages in order, and a gap after a snapshot', () => {
    const checker = checkerOf();
    const listener = checker.listens(1, 'c');
    checker.heard(listener, 'x');
    checker.settle();
    checker.skipped(1);
    checker.heard(listener, 'z');
    checker.settle();
    expect(checker.heardCount).toBe(2);
  });

  test('detects a missing confirmed message, and a rejected message that was published', () => {
    expect(() => checkerOf().acknowledged('c', 'w', 1)).toThrow('is committed');
    expect(() => checkerOf().refused('c', 'x')).toThrow('never published');
  });
});

function bookOf(): LeaseBook {
  const scheduler = new Scheduler();
  const book = new LeaseBook(scheduler, 1);
  const commit = (atMs: number, key: string, value: string, token: number): void => {
    while (scheduler.step(atMs * 1_000));
    const fields = { db: 0, key, value, token: tokenOf(token), grant: '' } as const;
    const lease = leaseOf({
      type: 'string',
      ...fields,
      expiresAtMs: 9_000,
      serverExpiresAtMs: 9_000,
    });
    const entry = { ...entryOf(token, final), timeMs: atMs };
    const effects = [{ kind: 'put', lease, minted: true } as const];
    book.committed(1, entry, { effects, appendedAtMicros: atMs * 1_000 });
  };
  commit(100, 'a', 'x', 1);
  commit(200, 'b', 'y', 2);
  return book;
}

describe('TransactionChecker', () => {
  const span = { readAtMicros: 150_000, answeredAtMicros: 250_000 };
  const queue = [
    { kind: 'read', key: 'a' },
    { kind: 'acquire', key: 'b', owner: 'y' },
  ] as const;
  const unwatched = { queue, watched: [], watchedAtMicros: 0 };
  const checker = new TransactionChecker(bookOf());

  test('accepts replies that match the state at some moment', () => {
    checker.executed(unwatched, [bulk('x'), integer(2)], span);
    checker.executed(
      { ...unwatched, watched: ['a'], watchedAtMicros: 120_000 },
      [...[bulk('x'), integer(2)]],
      span,
    );
    expect(checker.executedCount).toBe(2);
  });

  test.each([
    ['a stale read', [NULL, integer(2)]],
    ['a wrong token', [bulk('x'), integer(7)]],
    ['a rejected acquisition of a free lock', [bulk('z'), NULL]],
    ['too few replies', [bulk('x')]],
    ['a reply of the wrong type', [bulk('x'), array([])]],
  ])('detects %s', (_, replies) => {
    expect(() => checker.executed(unwatched, replies, span)).toThrow('is atomic');
  });

  test('detects a transaction that ran although a watched key had changed', () => {
    const watched = { queue, watched: ['a'], watchedAtMicros: 50_000 };
    const run = (): void => checker.executed(watched, [bulk('x'), integer(2)], span);
    expect(run).toThrow('no watched key changed');
  });

  test('detects the effect of an aborted transaction', () => {
    expect(() => checker.aborted({ queue }, 300_000)).toThrow('aborted transaction has no effect');
  });
});

describe('CollectionChecker', () => {
  const span = { readAtMicros: 50_000, answeredAtMicros: 950_000 };
  const [key = ''] = queueKeys;

  /** Returns the checker of a queue with these contents, each committed after 100 ms. */
  function checkerOf(...contents: readonly (readonly string[])[]): CollectionChecker {
    const scheduler = new Scheduler();
    const book = new LeaseBook(scheduler, 1);
    for (const [at, strings] of contents.entries()) {
      const timeMs = 100 * (at + 1);
      while (scheduler.step(timeMs * 1_000));
      const value = packStrings(strings);
      const times = { expiresAtMs: NEVER, serverExpiresAtMs: NEVER };
      const fields = { db: 0, key, value, token: tokenOf(at + 1), grant: '', ...times } as const;
      const lease = leaseOf({ type: 'list', ...fields });
      const effects = [{ kind: 'put', lease, minted: true } as const];
      const entry = { ...entryOf(at + 1, final), timeMs };
      book.committed(1, entry, { effects, appendedAtMicros: timeMs * 1_000 });
    }
    return new CollectionChecker(book);
  }

  test('accepts replies that match the committed changes', () => {
    const checker = checkerOf(['x'], ['x', 'y'], ['y']);
    checker.sent(popFrom(key));
    checker.check(popFrom(key), NULL, { ...span, answeredAtMicros: 90_000 });
    checker.check(pushTo(key, 'x'), integer(1), span);
    checker.check(pushTo(key, 'y'), integer(2), span);
    // The reply to this request, which removed x, was lost.
    checker.sent(popFrom(key));
    checker.finish();
    expect(checker.checkedCount).toBe(3);
  });

  test.each<[string, CollectionRequest, Reply]>([
    ['a change that was not committed', pushTo(key, 'z'), integer(2)],
    ['a reply to another change', pushTo(key, 'y'), integer(1)],
    ['a removal that was not committed', popFrom(key), bulk('x')],
  ])('detects %s', (_, request, reply) => {
    const checker = checkerOf(['x'], ['x', 'y']);
    expect(() => checker.check(request, reply, span)).toThrow('is committed');
  });

  test('detects an element that is delivered twice', () => {
    const checker = checkerOf(['x', 'x', 'y'], ['x', 'y'], ['y']);
    checker.check(popFrom(key), bulk('x'), span);
    expect(() => checker.check(popFrom(key), bulk('x'), span)).toThrow('delivers an element once');
  });

  test('detects a lost element', () => {
    const checker = checkerOf(['x'], ['x', 'y'], ['x']);
    checker.check(pushTo(key, 'y'), integer(2), span);
    expect(() => checker.finish()).toThrow('a queue loses no element');
  });
});

test('checkLeases detects a replica that lost a lease', () => {
  const book = bookOf();
  const seen = { partition: 1, where: 'node 4', applied: 2, committed: { find: () => undefined } };
  expect(() => checkLeases(book, seen)).toThrow('no lease is lost');
});

test('EphemeralChecker detects a token that is granted twice', () => {
  const checker = new EphemeralChecker();
  checker.granted(1, { token: 5, key: 'a', owner: 'x' });
  checker.granted(1, { token: 5, key: 'a', owner: 'x' });
  checker.granted(2, { token: 5, key: 'a', owner: 'y' });
  expect(() => checker.granted(1, { token: 5, key: 'a', owner: 'y' })).toThrow('granted twice');
});

describe('QueueChecker', () => {
  const work = { kind: 'command', caller: NOT_REPORTED, db: 0 } as const;

  /**
   * Writes the grant of the lock `a` to `owner` while these requests wait for it, in order. Their
   * ids are also their owners.
   */
  function grant(
    owner: string,
    requestId: string,
    ids: readonly string[],
    term = 1,
    checker = new QueueChecker(bookOf()),
  ): void {
    const waiting = ids.map((id, sequence) => ({
      work: { ...work, requestId: id, args: ['KLOCK', 'a', id] },
      ticket: { term: 1, sequence, sinceMs: 0 },
    }));
    checker.observe('node 1', { waiting, nowMs: 1 });
    // While the disk is busy, a request leaves the queue before its grant is written.
    const others = waiting.filter((_, at) => ids[at] !== requestId && ids[at] !== owner);
    checker.observe('node 1', { waiting: others, nowMs: 2 });
    const token = tokenOf(2);
    const times = { expiresAtMs: NEVER, serverExpiresAtMs: NEVER };
    const fields = {
      db: 0,
      key: 'a',
      type: 'string',
      value: owner,
      token,
      grant: encodeClientGrant(requestId, 2, NOT_REPORTED),
    } as const;
    const lease = leaseOf({ ...fields, ...times });
    const payload = encodeEffects([{ kind: 'put', lease, minted: true }]);
    const entry = {
      index: indexOf(1),
      term: termOf(term),
      timeMs: 0,
      kind: 'effects',
      payload,
    } as const;
    checker.written('node 1', [entry], others);
  }

  test('accepts a grant to the first client in the queue', () => {
    expect(() => grant('w1', 'w1', ['w1', 'w2'])).not.toThrow();
  });

  test('accepts a grant to an unknown waiter just after a failover', () => {
    expect(() => grant('first', 'w0', ['w1', 'w2'], 2)).not.toThrow();
  });

  test('accepts a grant to the first waiter, which has returned as a new request', () => {
    expect(() => grant('w1', 'w3', ['w1', 'w2'])).not.toThrow();
  });

  test.each([
    ['a client that overtakes another one', 'w2', 'w2'],
    ['a newcomer with WAIT that overtakes the queue', 'second', 'w3'],
    ['a waiter that returns and overtakes an earlier one', 'w2', 'w3'],
  ])('detects %s', (_, owner, requestId) => {
    expect(() => grant(owner, requestId, ['w1', 'w2'])).toThrow('in the order of the queue');
  });

  test('accepts one poller that passes the queue, but no second one', () => {
    const checker = new QueueChecker(bookOf());
    grant('poller', acquiredId, ['w1'], 1, checker);
    expect(() => grant('other', acquiredId, ['w1'], 1, checker)).toThrow('twice in a row');
    grant('w1', 'w1', ['w1', 'w2'], 1, checker);
    expect(() => grant('third', acquiredId, ['w2'], 1, checker)).not.toThrow();
  });

  test('detects a lock that stays free although a client waits', () => {
    const checker = new QueueChecker(bookOf());
    const waiting = [{ work: { requestId: 'w1', db: 0, args: ['KLOCK', 'a'] } }] as never;
    const view = { waiting, tickMs: 50, isFree: () => true, wasFlawlessSince: () => true };
    const observe = (nowMicros: number) => checker.observeFree('node 1', { ...view, nowMicros });
    observe(0);
    observe(1_200_000);
    expect(() => observe(1_500_000)).toThrow('never free for long');
  });

  test('detects a lock of a client that has stopped waiting', () => {
    const checker = new QueueChecker(bookOf());
    expect(() => checker.left('a', 'x')).toThrow('a client that has stopped waiting gets no lock');
  });
});
