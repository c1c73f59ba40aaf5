import { expect, test } from 'vitest';
import { shownReply } from '../../harness/small-client.ts';
import { openSingle } from '../../harness/small-cluster.ts';

const script = "redis.call('hincrby', KEYS[1], 'me', 1) redis.pcall('incr', KEYS[1])";

function open(): (...args: string[]) => unknown {
  const client = openSingle({ keepsObserver: true, settings: { 'slowlog-log-slower-than': '0' } });
  return (...args) => shownReply(client.ask(...args));
}

test('SLOWLOG has the commands of a script, with their arguments and in order', () => {
  const ask = open();
  ask('EVAL', script, '1', 'k');
  const commands = [
    ['EVAL', script, '1', 'k'],
    ['incr', 'k'],
    ['hincrby', 'k', 'me', '1'],
  ];
  expect(ask('SLOWLOG', 'GET')).toEqual(commands.map((args) => expect.arrayContaining([args])));
});

test('INFO commandstats counts each command of a script once, and its failure', () => {
  const ask = open();
  ask('EVAL', script, '1', 'k');
  expect(ask('EVAL', "return redis.call('info', 'commandstats')", '0')).toSatisfy(
    (text) =>
      /hincrby:calls=1,.*failed_calls=0/.test(text) && /incr:calls=1,.*failed_calls=1/.test(text),
  );
});

test.each([
  ["KEYS[1] = 'b' return KEYS[1]", 'b'],
  ['table.remove(ARGV, 1) return ARGV[1]', 'y'],
  ['_G.ARGV[1] = nil return ARGV[1]', null],
  ["setmetatable(KEYS, {__index = function() return 'm' end}) return KEYS[2]", 'm'],
  ["local KEYS = {'own'} return KEYS[1]", 'own'],
  ['return ARGV[0] or ARGV[1.5] or ARGV[3]', null],
])('KEYS and ARGV are ordinary tables: %s', (source, expected) => {
  expect(open()('EVAL', source, '1', 'a', 'x', 'y')).toBe(expected);
});

test.each([
  ['blpop q 0', 'rpush q x', ['q', 'x']],
  ['brpop q 0', 'rpush q x', ['q', 'x']],
  ['blmove q to left left 0', 'rpush q x', 'x'],
  ['brpoplpush q to 0', 'rpush q x', 'x'],
  ['bzpopmin q 0', 'zadd q 1 x', ['q', 'x', '1']],
  ['bzpopmax q 0', 'zadd q 1 x', ['q', 'x', '1']],
])('a script can call %s, which does not wait, as in Redis 8', (command, fill, popped) => {
  const ask = open();
  const call = () => ask('EVAL', 'return server.call(unpack(ARGV))', '0', ...command.split(' '));
  expect(call()).toBeNull();
  ask(...fill.split(' '));
  expect(call()).toEqual(popped);
});

test('a script can call WAIT, as in Redis 8', () => {
  expect(open()('EVAL', "return server.call('wait', 1, 0)", '0')).toBe(0);
});
