import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { protocolVersions } from '../../src/base/versions.ts';
import { AddressBook } from '../../src/cluster/address-book.ts';
import { sortedPeers } from '../../src/cluster/admission.ts';
import { movedListenAddress, textOf } from '../../src/cluster/cluster-identity.ts';
import { type Member, membersOf, recordMember } from '../../src/cluster/member-record.ts';
import { startsMove } from '../../src/cluster/move.ts';
import { CommittedState } from '../../src/keyspace/committed-state.ts';
import { Keyspace } from '../../src/keyspace/keyspace.ts';
import type { Partition } from '../../src/partition/partition.ts';
import { noMembers } from '../../src/raft/configuration.ts';
import { NO_REPLICA, replicaOf } from '../../src/raft/types.ts';
import type { PeerHello } from '../../src/transport/handshake.ts';

/** Returns the addresses of nodes 1, 2, … on the hosts with these letters. */
function peersAt(hosts: string): ReadonlyMap<number, string> {
  return new Map([...hosts].map((host, at) => [at + 1, `${host}:1`]));
}

describe('a node whose folder stores the hosts a, b and c', () => {
  function start(hosts: string, { hasMoved = false, secret = 'ours' } = {}) {
    const warnings: string[] = [];
    const flags = { peers: peersAt(hosts), secret: Buffer.from(secret), hasMoved };
    const stored = { peers: peersAt('abc'), secret: Buffer.from('ours') };
    const moves = startsMove(flags, stored, (message) => warnings.push(message));
    return { moves, warning: warnings.join() };
  }

  test('moves without a flag if all addresses are new', () => {
    expect(start('xyz')).toEqual({ moves: true, warning: expect.stringContaining('moving') });
    expect(start('xyz', { secret: 'next\nours' }).moves).toBe(true);
  });

  test.each(['abc', 'ab', 'abcd', ''])('stays without a warning with --peers %j', (hosts) => {
    expect(start(hosts)).toEqual({ moves: false, warning: '' });
  });

  test('keeps its addresses if only some differ, and names the flags for a move', () => {
    const { moves, warning } = start('xyc');
    expect(moves).toBe(false);
    expect(warning).toContain('"--peers 1=x:1,2=y:1,3=c:1 --moved yes"');
    expect(start('xyc', { hasMoved: true }).moves).toBe(true);
  });

  test("needs the flag to dial another node's old address, or with another secret", () => {
    for (const [hosts, secret] of [
      ['bca', 'ours'],
      ['xya', 'ours'],
      ['xyz', 'theirs'],
    ] as const) {
      expect(() => start(hosts, { secret })).toThrow(/belongs to the cluster 1=a:1.*--moved yes/);
      expect(start(hosts, { secret, hasMoved: true }).moves).toBe(true);
    }
  });

  test.each([false, true])('refuses a move without all members (flag: %s)', (hasMoved) => {
    expect(() => start('xy', { hasMoved })).toThrow('--peers 1=x:1,2=y:1,3=HOST:PORT --moved');
  });

  test('reports a flag that has nothing to do', () => {
    expect(start('abc', { hasMoved: true }).warning).toContain('remove --moved');
    expect(() => start('', { hasMoved: true })).toThrow('--moved yes requires --peers');
  });

  test('listens at its new address, unless it listens on all or a flag names one', () => {
    const listen = (peerAddress: string, more = {}) => {
      const flags = { nodeId: 1, peers: new Map([[1, 'x:2']]), peerHost: '', peerPort: 0, ...more };
      const cluster = { ...flags, secret: undefined, clientAddress: () => '' };
      return textOf(movedListenAddress(cluster, { peers: peersAt('abc'), peerAddress }));
    };
    expect(listen('a:1')).toBe('x:2');
    expect(listen('0.0.0.0:1')).toBe('0.0.0.0:2');
    expect(listen('a:1', { peerHost: 'inner', peerPort: 3 })).toBe('inner:3');
    expect(listen('inner:3', { peers: peersAt('ayz') })).toBe('inner:3');
  });
});

describe('the address book', () => {
  /** Returns node 1, which dials x, y and z while its record has a, b and c. */
  function nodeOf(isMoving: boolean, more: readonly Member[] = []) {
    const keyspace = new Keyspace(new CommittedState(limits.databaseCount), {
      leaseGuardPercent: 1,
    });
    for (const [nodeId, address] of peersAt('abc')) {
      recordMember(keyspace, { nodeId, role: 'voter', incarnation: 1, address });
    }
    for (const member of more) recordMember(keyspace, member);
    const raft = {
      lastIndex: 0,
      leader: replicaOf(1, 1),
      firstReportedCommitIndex: undefined as number | undefined,
      configuration: noMembers,
    };
    const meta = { keyspace, raft, ready: true, appliedIndex: 0 };
    const stored: unknown[] = [];
    const lines: string[] = [];
    const book = new AddressBook({
      nodeId: 1,
      partitions: [meta as unknown as Partition],
      peers: peersAt('xyz'),
      isMoving,
      onPeers: (peers) => stored.push(peers),
      log: (line) => lines.push(line),
    });
    const update = (): void => {
      meta.appliedIndex += 1;
      keyspace.seal(meta.appliedIndex);
      keyspace.commit(meta.appliedIndex, 0);
      book.update(membersOf(keyspace.committed));
    };
    return { book, meta, stored, lines, update };
  }

  function hello(nodeId: number, hosts: string): PeerHello {
    const who = { clusterId: 'c0'.repeat(16), nodeId, incarnation: 1, protocolVersions };
    return { ...who, partitionCount: 1, peers: sortedPeers(peersAt(hosts)), clientAddress: '' };
  }

  test('stores a move only once it is recorded, and never dials a removed node afterwards', () => {
    const removed = { nodeId: 4, role: 'removed', incarnation: 1, address: 'd:1' } as const;
    const { book, stored, update } = nodeOf(true, [removed]);
    update();
    expect([book.peers, stored]).toEqual([peersAt('xyz'), []]);
    update();
    update();
    expect([book.peers, stored]).toEqual([peersAt('xyz'), [peersAt('xyz')]]);
  });

  test("doesn't complete a move that leaves a member at its old address", () => {
    const added = { nodeId: 4, role: 'learner', incarnation: 0, address: 'd:1' } as const;
    const { book, stored, lines, update } = nodeOf(true, [added]);
    for (let count = 0; count < 3; count += 1) update();
    expect([book.peers, stored]).toEqual([peersAt('xyz'), []]);
    expect(lines).toEqual([expect.stringContaining('node 4 is a member; add it to --peers')]);
  });

  test('refuses peers with other addresses, but only during a move', () => {
    const { book, update } = nodeOf(true);
    const refusalOf = (peer: PeerHello) => book.refusalOf(peer, hello(1, 'xyz'))?.text;
    expect(refusalOf(hello(2, 'xyz'))).toBeUndefined();
    expect(refusalOf(hello(2, 'xyc'))).toContain('node 3 at z:1, not at c:1');
    expect(refusalOf(hello(4, 'xyzd'))).toContain('no node 4');
    update();
    update();
    expect(refusalOf(hello(2, 'xyc'))).toBeUndefined();
  });

  test('ignores the addresses in a record that it is still copying', () => {
    const { book, meta, update } = nodeOf(false);
    meta.raft.leader = NO_REPLICA;
    update();
    meta.raft.firstReportedCommitIndex = 3;
    update();
    expect(book.peers).toEqual(peersAt('xyz'));
    update();
    expect(book.peers).toEqual(peersAt('abc'));
  });
});
