import { expect, test } from 'vitest';
import { digestOf } from '../../../src/commands/keys/set-options.ts';
import { loadRedlockScripts } from '../../comparison/scripts.ts';
import { plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';
import { type Args, enter, leave, script } from '../recovery/recovering-cluster.ts';
import { start as startVoting } from '../redlock/voting-cluster.ts';

type Fields = Readonly<Record<string, unknown>>;

const ifOwner = (then: string, value = "redis.call('get', KEYS[1])", owner = 'ARGV[1]') =>
  `if ${value} == ${owner} then return ${then} end return 0`;
const del = "redis.call('del', KEYS[1])";
const release = ifOwner(del);
const leaveSet = `redis.call('zrem', KEYS[1], ARGV[1])
  if redis.call('zcard', KEYS[1]) == 1 then ${del} end`;
const releaseHash = ifOwner(del, "redis.call('hget', KEYS[1], 'owner')");
const redlock = loadRedlockScripts();
const exec = (line: string) => ['MULTI', line, 'EXEC'];

const string = 'SET k A NX PX 9000';
const redisson = script(enter, 'A', '9000');

/** How the lock is taken, what another client sends, and the `end` in the history. */
const cases: readonly (readonly [string, Args, readonly Args[], string])[] = [
  ['the usual script', string, [script(release, 'A')], 'released'],
  ['a native script', string, [['EVAL', redlock.five.release, '1', 'k', 'A']], 'released'],
  ['UNLINK in a script', string, [script(ifOwner(del.replace('del', 'unlink')), 'A')], 'released'],
  ['pcall in a script', string, [script(release.replaceAll('call', 'pcall'), 'A')], 'released'],
  [
    'an owner that is passed as a key',
    string,
    [['EVAL', ifOwner(del, undefined, 'KEYS[2]'), '2', 'k', 'A']],
    'released',
  ],
  ['a script in a transaction', string, ['MULTI', script(release, 'A'), 'EXEC'], 'released'],
  ['a script with many arguments', string, [script(release, ...'A'.padEnd(40, 'x'))], 'released'],
  ['DELIFEQ', string, ['DELIFEQ k A'], 'released'],
  ['DELEX with IFEQ', string, ['DELEX k ifeq A'], 'released'],
  ['DELEX with IFDEQ', string, [`DELEX k IFDEQ ${digestOf('A', { step() {} })}`], 'released'],
  ['WATCH with GET', string, ['WATCH k', 'GET k', ...exec('UNLINK k')], 'released'],
  ["Redisson's unlock", redisson, [script(leave, 'A', '9000')], 'released'],
  ["Symfony's release", 'ZADD k 1 A 2 __write__', [script(leaveSet, 'A')], 'released'],
  ['an owner in a field', 'HSET k owner A', [script(releaseHash, 'A')], 'released'],
  ['ZREM of the last permit', 'ZADD k 1 A', ['ZREM k A'], 'released'],

  ['DEL', string, ['DEL k'], 'deleted'],
  ['DEL of a further key that is named like the owner', string, ['DEL k A'], 'deleted'],
  ['DEL after GET', string, ['GET k', 'DEL k'], 'deleted'],
  ['DEL after a refused release', string, ['MULTI', 'DELIFEQ k B', 'DEL k', 'EXEC'], 'deleted'],
  ['GETDEL', string, ['GETDEL k'], 'deleted'],
  ['DELEX with IFNE', string, ['DELEX k IFNE B'], 'deleted'],
  ['an expiry that equals the owner', 'SET k 0 NX PX 9000', ['PEXPIRE k 0'], 'deleted'],
  ["a late holder's script that compares nothing", string, [script(del, 'B')], 'deleted'],
  ['a script whose `numkeys` equals the owner', 'SET k 1 NX PX 9000', [script(del)], 'deleted'],
  ['WATCH without GET', string, ['WATCH k', ...exec('DEL k')], 'deleted'],
  ['WATCH of another key', string, ['WATCH j', 'GET k', ...exec('DEL k')], 'deleted'],
  ["Redisson's forceUnlock", redisson, [script(del, '1')], 'deleted'],
  ['ZPOPMIN', 'ZADD k 1 A', ['ZPOPMIN k'], 'deleted'],
  ['a script that deletes all readers', 'KLOCK k A 9000 SHARED', [script(del, 'A')], 'deleted'],
];

test.each(cases)('%s', (_name, take, lines, end) => {
  const cluster = new SmallCluster().lead(2);
  const open = (name: string) => {
    const client = cluster.node(1).open();
    client.session.name = name;
    return (args: Args) =>
      plainReply({
        isDone: true,
        reply: client.ask(...(typeof args === 'string' ? args.split(' ') : args)),
      });
  };
  const [holder, other] = [open('web'), open('worker')];
  holder(take);
  for (const line of lines) other(line);
  const last = () => (holder('KHISTORY k') as Fields[]).at(-1);
  expect(last()).toMatchObject({ event: 'released', end, 'actor-name': 'worker' });
  // The other replicas derive the same from the log.
  cluster.lead(3);
  expect(last()).toMatchObject({ end });
});

test('a Redlock list releases its lock through other connections', () => {
  const { acquire, release, ask } = startVoting();
  acquire([1, 2, 3]);
  release([3, 2, 1]);
  const ends = (ask(1, 'KHISTORY', 'k') as Fields[]).flatMap(({ end }) => end ?? []);
  expect(ends).toEqual(['released']);
});
