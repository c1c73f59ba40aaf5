import { expect, onTestFinished, test, vi } from 'vitest';
import { Attempt } from '../../../src/commands/attempt.ts';
import { digestOf } from '../../../src/commands/keys/set-options.ts';
import { changesOf } from '../../../src/keyspace/key-changes.ts';
import { verdictOf } from '../../../src/policies/verdict/verdict.ts';
import { loadRedlockScripts } from '../../comparison/scripts.ts';
import { plainReply } from '../../harness/small-client.ts';
import { SmallCluster } from '../../harness/small-cluster.ts';
import {
  type Args,
  enter,
  extend,
  leave,
  redlock as lock,
  permit,
  recover,
  renewPermit,
  script,
  spring,
} from '../recovery/recovering-cluster.ts';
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

const free = 'PING';

/**
 * What the holder has sent, what another client sends, and the verdict on its last request. If that
 * has removed the whole key, the table has the `end` in the history instead.
 */
const cases: readonly (readonly [string, Args, readonly Args[], string])[] = [
  ['SET with NX', free, [string], 'acquired'],
  ['KLOCK', free, ['KLOCK k A 9000'], 'acquired'],
  ['a script that finds the key free', free, [script(lock, 'A', '9000')], 'acquired'],
  ["Redisson's lock", free, [redisson], 'acquired'],

  ['a first permit', free, ['ZADD k 1 A'], 'entered'],
  ['a further permit', 'ZADD k 1 A', [script(permit, 'B', '9000')], 'entered'],
  ['a further reader', 'KLOCK k A 9000 SHARED', ['KLOCK k B 9000 SHARED'], 'entered'],
  ['a swap of two owners', 'SADD k A C', ['MULTI', 'SREM k A', 'SADD k B', 'EXEC'], 'entered'],

  ['PEXPIRE', string, ['PEXPIRE k 20000'], 'extended'],
  ['a shorter expiry', string, ['PEXPIRE k 1000'], 'extended'],
  ['an extension by script', string, [script(extend, 'A', '20000')], 'extended'],
  ["Spring's acquisition by the holder", string, [script(spring, 'A', '20000')], 'extended'],
  ["a counter's expiry", 'INCR k', ['PEXPIRE k 1000'], 'extended'],

  ["Redisson's second entry", redisson, [redisson], 'updated'],
  ["a permit's new score", 'ZADD k 1 A', [script(renewPermit, 'A', '9000')], 'updated'],
  [
    "the unlock of Redisson's writer that also reads",
    'HSET k mode write A 1 A:write 1',
    ['MULTI', 'HDEL k A:write', 'HSET k mode read', 'EXEC'],
    'updated',
  ],

  ['INCR', free, ['INCR k'], 'counted'],
  ['INCR of a number with an expiry', 'SET k 0 NX PX 9000', ['INCR k'], 'counted'],
  ['a rate limit', free, ['CL.THROTTLE k 5 5 60'], 'counted'],

  ['a plain SET', free, ['SET k A PX 9000'], 'unknown'],
  ['GETSET', string, ['GETSET k B'], 'unknown'],
  ['another value in a field', 'HSET k owner A', ['HSET k owner B'], 'unknown'],

  ['ZREM of one of two permits', 'ZADD k 1 A 1 B', ['ZREM k A'], 'removed'],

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

test.each(cases)('%s', (_name, take, lines, expected) => {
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
  const { policies, keyspace } = cluster.node(2).partition(1);
  let verdicts: readonly string[] = [];
  vi.spyOn(policies.recovery, 'judge').mockImplementation((_context, _work, firstEffect) => {
    const changes = changesOf(keyspace, firstEffect).filter(({ key }) => key === 'k');
    verdicts = changes.map(verdictOf);
    return undefined;
  });
  for (const line of lines) other(line);
  const end = ['released', 'deleted'].find((each) => each === expected);
  expect(verdicts).toEqual([end === undefined ? expected : 'removed']);
  if (end === undefined) return;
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

test('both rules of a recovery period share one dry run', () => {
  const { ask } = recover(script(permit, 'A', '600000'));
  const dryRun = vi.spyOn(Attempt.prototype, 'postponing');
  onTestFinished(() => dryRun.mockRestore());
  expect(ask(script(renewPermit, 'A', '600000'))).toBe(1);
  expect(dryRun).toHaveBeenCalledOnce();
});
