import { expect, test } from 'vitest';
import {
  type Change,
  findMissingNode,
  memberChanges,
  remainingUsers,
  userChanges,
} from '../../../src/cli/setup/differences.ts';
import { membersOf } from '../../../src/cli/setup/members.ts';
import type { Target } from '../../../src/cli/setup/target.ts';
import type { ClusterStatus } from '../../../src/inspection/cluster-status.ts';

const shown = (changes: readonly Change[]) =>
  changes
    .map(({ command, isForeign }) => `${isForeign ? 'foreign ' : ''}${command.slice(1).join(' ')}`)
    .join(', ');

test.for([
  ['a #1 #2', 'a #1 #2', 'a #2 #1', ''],
  ['a #1', 'a #2', 'a #1', 'SETUSER a reset #2'],
  ['a #1', 'a #1', 'a #2', 'foreign SETUSER a reset #1'],
  ['a on,b on', 'a on', 'a on,b on', 'DELUSER b'],
  ['a on', 'a on', 'a on,b on', 'foreign DELUSER b'],
  ['a on,b on', 'a on,b on', 'a on', 'foreign SETUSER b reset on'],
  ['admin on', 'admin off,z on', 'admin on', 'SETUSER z reset on, SETUSER admin reset off'],
])('users change from "%s" to "%s", and the cluster has "%s"', (row) => {
  const [before, now, actual = []] = row.map((text) => text.split(',').map((it) => `user ${it}`));
  const target = { current: { users: [now] }, history: { users: [before, now] }, userRules: now };
  expect(shown(userChanges(target as unknown as Target, actual))).toBe(row[3]);
});

test.for([
  ['1=a:1', '1=b:1', '1=a:1', 'ADD 1 b:1'],
  ['1=a:1', '1=a:1', '1=b:1', 'foreign ADD 1 a:1'],
  ['1=a:1,2=b:1', '1=a:1,3=c:1', '1=a:1,2=b:1', 'ADD 3 c:1, REMOVE 2'],
  ['1=a:1', '1=a:1,2=b:1', '1=a:1,2=b:1=learner', 'PROMOTE 2'],
  ['1=a:1', '1=a:1', '1=a:1,2=b:1', 'foreign REMOVE 2'],
  ['1=a:1,2=b:1', '1=a:1,2=b:1', '1=a:1', 'foreign ADD 2 b:1'],
] as const)(
  'members change from %s to %s, and the cluster has %s',
  ([before, now, actual, expected]) => {
    const target = {
      members: membersOf(now),
      history: { peers: [before, now] },
    } as unknown as Target;
    const nodes = actual
      .split(',')
      .map((it) => it.split('='))
      .map(([id, peer, role = 'voter']) => ({ id, peer, role }));
    expect(shown(memberChanges(target, { nodes } as unknown as ClusterStatus))).toBe(expected);
  },
);

test("a user's old version explains nothing once the cluster has had the new one", () => {
  const [before, now] = [['user a #1'], ['user a #2', 'user b on']];
  const first = {
    current: { users: [now] },
    history: { users: [before, now] },
    userRules: now,
  } as unknown as Target;
  const history = remainingUsers(first, userChanges(first, ['user a #1', 'user b on']));
  const changes = userChanges({ ...first, history } as Target, before);
  expect(shown(changes)).toBe('SETUSER a reset #2, foreign SETUSER b reset on');
});

test.for([
  ['remove', 'remove', '1 2 3', false],
  ['remove', 'promote remove', '1 2 3', true],
  ['remove', 'add remove', '1 2 3', true],
  ['remove', 'remove', '1 2', true],
  ['add', 'add', '1 2', true],
  ['promote', 'promote', '1 2', true],
  ['promote', 'promote', '1 3', false],
  ['move', 'move', '1 2', false],
] as const)('%s among "%s", with nodes %s of three, waits: %s', ([kind, all, ids, waits]) => {
  const change = (kind: string) => ({ kind, subject: kind === 'remove' ? '4' : '3' }) as Change;
  const membership = { ofMembers: all.split(' ').map(change), running: ids.split(' '), count: 3 };
  expect(findMissingNode(change(kind), membership) !== undefined).toBe(waits);
});
