import { expect, test } from 'vitest';
import { compareWithRedis } from '../redis-comparison.ts';

const cases: Readonly<Record<string, readonly string[]>> = {
  'CONFIG GET': [
    'CONFIG GET timeout',
    'CONFIG GET TIMEOUT',
    'CONFIG GET databases',
    'CONFIG GET databases nothing',
    'CONFIG GET nothing*',
    'CONFIG GET sav?',
    'CONFIG GET replica-read-only',
    'CONFIG GET slave-read-only',
    'CONFIG GET maxmemory-policy',
    'CONFIG GET slowlog-max*',
    'CONFIG GET tcp-keepaliv[e]',
    'CONFIG GET',
  ],
  'CONFIG SET with invalid arguments': [
    'CONFIG SET',
    'CONFIG SET timeout',
    'CONFIG SET timeout 1 x',
    'CONFIG SET nothing 1',
    'CONFIG SET timeout x nothing 1',
    'CONFIG SET databases 3',
    'CONFIG SET timeout -1',
    'CONFIG SET timeout x',
    'CONFIG SET protected-mode maybe',
    'CONFIG SET maxclients 10 maxclients 11',
    'CONFIG SET timeout 5 protected-mode maybe',
    'CONFIG GET timeout',
  ],
  'CONFIG SET with several settings': [
    'CONFIG SET timeout 5 TCP-KEEPALIVE 60',
    'CONFIG GET tcp-keepalive',
    'CONFIG GET timeout',
    'CONFIG SET tcp-keepalive 300 timeout 0',
    'CONFIG SET requirepass ""',
  ],
  'CONFIG SET notify-keyspace-events': [
    'CONFIG SET notify-keyspace-events KEA',
    'CONFIG GET notify-keyspace-events',
    'CONFIG SET notify-keyspace-events nmxEK$g',
    'CONFIG GET notify-keyspace-events',
    'CONFIG SET notify-keyspace-events KEtdezxhsl$g',
    'CONFIG GET notify-keyspace-events',
    'CONFIG SET notify-keyspace-events KEq',
    'CONFIG SET notify-keyspace-events ""',
    'CONFIG GET notify-keyspace-events',
  ],
  'other CONFIG subcommands': [
    'CONFIG RESETSTAT',
    'CONFIG REWRITE',
    'CONFIG FOO',
    'CONFIG',
    'CONFIG HELP x',
  ],
  // Any command can be slow on a busy machine, so only an empty log is the same on both servers.
  SLOWLOG: [
    'CONFIG SET slowlog-log-slower-than -1',
    'SLOWLOG RESET',
    'SLOWLOG GET 1 2',
    'slowlog get a',
    'SLOWLOG LEN',
    'SLOWLOG GET x',
    'SLOWLOG GET -2',
    'SLOWLOG RESET',
    'SLOWLOG GET',
    'SLOWLOG GET -1',
    'SLOWLOG FOO',
  ],
  'ROLE, MODULE, TIME and INFO': [
    'ROLE',
    'ROLE x',
    'MODULE LIST',
    'MODULE FOO',
    'TIME x',
    'INFO nothing',
  ],
  'INFO sections': ['INFO modules', 'INFO CLUSTER', 'INFO cluster modules'],
  WAIT: ['WAIT 0 0', 'WAIT x 0', 'WAIT 0 x', 'WAIT 0 -1', 'WAIT -1 0', 'WAIT 0'],
  'SHUTDOWN with invalid arguments': [
    'SHUTDOWN ABORT',
    'SHUTDOWN foo',
    'SHUTDOWN SAVE NOSAVE',
    'SHUTDOWN ABORT NOW',
    'MULTI',
    'SHUTDOWN',
    'DISCARD',
  ],
  'CLUSTER without cluster mode': [
    'CLUSTER INFO',
    'CLUSTER NODES',
    'CLUSTER SLOTS',
    'CLUSTER SHARDS',
    'CLUSTER KEYSLOT k',
    'CLUSTER KEYSLOT',
    'CLUSTER HELP',
    'CLUSTER FOO',
    'CLUSTER',
    'READONLY',
    'READWRITE',
    'ASKING',
  ],
  LATENCY: ['LATENCY LATEST', 'LATENCY RESET', 'LATENCY HISTORY x', 'LATENCY FOO'],
  ACL: ['ACL WHOAMI', 'ACL USERS', 'ACL CAT transaction x', 'ACL CAT nothing', 'ACL FOO'],
  'COMMAND GETKEYS': [
    'COMMAND GETKEYS get a',
    'COMMAND GETKEYS get',
    'COMMAND GETKEYS mset a 1 b 2',
    'COMMAND GETKEYS eval x 2 a b c',
    'COMMAND GETKEYS eval x 0',
    'COMMAND GETKEYS eval x 1',
    'COMMAND GETKEYS eval x -1 a',
    'COMMAND GETKEYS evalsha x a b',
    'COMMAND GETKEYSANDFLAGS eval_ro x 0 a',
    'COMMAND GETKEYS nothing a',
    'COMMAND GETKEYS ping a',
    'COMMAND GETKEYS spublish a b',
    'COMMAND GETKEYS set a b c d e',
    'COMMAND GETKEYSANDFLAGS mget a b',
    'COMMAND GETKEYSANDFLAGS eval x 2 a b',
  ],
  'COMMAND INFO': [
    'COMMAND INFO get nothing echo',
    'COMMAND INFO del rename mget pttl',
    'COMMAND INFO client|id',
    'COMMAND INFO CLIENT|SETNAME',
  ],
  'COMMAND LIST': [
    'COMMAND LIST FILTERBY',
    'COMMAND LIST FILTERBY foo bar',
    'COMMAND LIST FILTERBY MODULE nothing',
    'COMMAND LIST FILTERBY ACLCAT nothing',
    'COMMAND LIST FILTERBY PATTERN ech*',
    'COMMAND LIST FILTERBY PATTERN ECHO x',
    'COMMAND DOCS nothing',
    'COMMAND FOO',
  ],
};

/** Fencepost has a native implementation of this script. */
const wellKnownScript =
  "if redis.call('get', KEYS[1]) == ARGV[1] then " +
  "return redis.call('del', KEYS[1]) else return 0 end";

/** Commands that succeed or fail, some of them in scripts and transactions. */
const requests = [
  ...[
    "redis.call('set', 'k', 'v') redis.pcall('incr', 'k') return redis.call('get', 'k')",
    "redis.pcall('foo') redis.pcall('get') return redis.call('incr', 'k')",
    "return redis.pcall('incr', 'k')",
    "return redis.error_reply('MY error')",
    'return nothing',
  ].map((script) => `EVAL "${script}" 0`),
  `EVAL "${wellKnownScript}" 1 k v`,
  ...['MULTI', 'SET k 1', 'INCR k', 'PING', 'GETRANGE k x 1', 'EXEC'],
  ...['MULTI', 'SET k 1', 'INCR k x', 'EXEC'],
  ...['SET k v', 'INCR k', 'INCR', 'FOO', 'DEL k'],
];

compareWithRedis('server commands', cases, (askBoth) => {
  test('INFO counts every command and every error once', async () => {
    const lines = ['CONFIG RESETSTAT', ...requests, 'INFO commandstats', 'INFO errorstats'];
    const [own, theirs] = (await askBoth(lines)).map((answer) =>
      [...answer.matchAll(/^(?:cmdstat|errorstat)_.*$/gm)]
        .map(([line]) => line.trim().replace(/usec=\d+,usec_per_call=[0-9.]+,/, ''))
        .sort(),
    );
    expect(theirs?.length).toBeGreaterThan(10);
    expect(own).toEqual(theirs);
  });

  test('SLOWLOG lists the commands in scripts and transactions, but not EXEC', async () => {
    const own = "redis.call('set', 'k', 'v') return redis.call('keys', '*')";
    const answers = await askBoth([
      ...['CONFIG SET slowlog-log-slower-than 0', 'SLOWLOG RESET'],
      ...['MULTI', 'SET k v', 'PING', 'EXEC', `EVAL "${own}" 0`],
      ...['SLOWLOG GET 7', 'CONFIG SET slowlog-log-slower-than -1'],
    ]);
    const [ours, theirs] = answers.map((answer) =>
      [...answer.matchAll(/\*6\r\n(?::\d+\r\n){3}\*\d+\r\n\$\d+\r\n(\w+)/g)].map(
        ([, name]) => name,
      ),
    );
    expect(theirs).toEqual(['EVAL', 'keys', 'set', 'PING', 'SET', 'MULTI', 'SLOWLOG']);
    expect(ours).toEqual(theirs);
  });
});
