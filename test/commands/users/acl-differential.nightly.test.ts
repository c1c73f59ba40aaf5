import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { categories } from '../../../src/commands/users/categories.ts';
import { seedOf } from '../../seed.ts';
import { compareWithRedis } from '../redis-comparison.ts';

/** Errors about `<password` differ, because Fencepost shows its hash. */
const unknownHash = '0'.repeat(64);

const cases: Readonly<Record<string, readonly string[]>> = {
  'a new user': ['ACL SETUSER alice', 'ACL GETUSER alice', 'ACL LIST', 'ACL USERS'],
  'changing and deleting users': [
    ...['ACL SETUSER alice on >one >two ~app:* %R~read:* &news:* +get', 'ACL GETUSER alice'],
    ...['ACL SETUSER alice <one %W~read:*', `ACL SETUSER alice !${unknownHash}`],
    'ACL GETUSER alice',
    ...['ACL SETUSER alice nopass', 'ACL GETUSER alice', 'ACL SETUSER alice resetpass'],
    ...['ACL LIST', 'ACL DELUSER alice bob alice', 'ACL DELUSER bob', 'ACL GETUSER alice'],
    ...['ACL DELUSER alice default', 'ACL DELUSER', 'ACL GETUSER', 'ACL SETUSER', 'ACL USERS x'],
  ],
  selectors: [
    ...['ACL SETUSER bob (+get ~a*) "(+set %W~b* &c)"', 'ACL GETUSER bob', 'ACL LIST'],
    ...['ACL SETUSER bob (+get', 'ACL SETUSER bob (on)', 'ACL SETUSER bob (+get ~a*)x'],
    ...['ACL SETUSER bob clearselectors', 'ACL GETUSER bob', 'ACL DELUSER bob'],
  ],
  'invalid rules': [
    ...['foo', '+nope', '-nope', '+@nope', '+config|nope', '-config|nope', '+config|get|x'],
    ...[
      '+get|',
      '+get|a|b',
      '-select|1',
      '#abc',
      '!abc',
      `!${unknownHash}`,
      '"~a b"',
      '%~a',
      '%RR~a',
      '%X~a',
    ],
    ...['"&a b"', '"~* ~a"', '"&* &a"', '>'],
  ].map((rule) => `ACL SETUSER eve ${rule}`),
  'patterns after all patterns': [
    ...['ACL SETUSER eve allkeys ~a', 'ACL SETUSER eve ~* %R~a', 'ACL SETUSER eve allchannels &a'],
    ...[
      'ACL SETUSER eve ~* resetkeys ~a &* resetchannels &b',
      'ACL GETUSER eve',
      'ACL DELUSER eve',
    ],
    ...[
      'ACL SETUSER "a b"',
      'ACL SETUSER a\x00b',
      'ACL SETUSER "" on',
      'ACL LIST',
      'ACL DELUSER ""',
    ],
  ],
  'other subcommands': [
    ...['ACL WHOAMI', 'ACL GENPASS 0', 'ACL GENPASS 4097', 'ACL GENPASS x', 'ACL GENPASS 1 2'],
    ...['ACL LOAD', 'ACL SAVE', 'ACL LOG x', 'ACL LOG RESET', 'ACL LOG', 'ACL LOG 1 2', 'ACL FOO'],
    ...['ACL DRYRUN nobody get k', 'ACL DRYRUN default nope', 'ACL DRYRUN default get'],
    ...['ACL DRYRUN default get k', 'ACL DRYRUN default', 'ACL CAT nope', 'ACL'],
  ],
};

/** Redis 7.0 words these errors differently than later versions, which Fencepost follows. */
function withoutWording(replies: string): string {
  return replies
    .replaceAll(/-NOPERM [^\r]*/g, '-NOPERM')
    .replaceAll(/(The user executing the script|ACL failure in script)[^\r]*/g, 'denied')
    .replaceAll(/\$\d+\r\n(This user|User \w+) has/g, 'User has');
}

const rules = fc.array(
  fc.oneof(
    fc.constantFrom('~a*', '%R~b*', '%W~c*', '&a', '&b*', '+@all', '-@all', '+select|0'),
    fc
      .constantFrom(...categories.filter((each) => each !== 'lock'))
      .chain((each) => fc.constantFrom(`+@${each}`, `-@${each}`)),
    fc.constantFrom('+get', '-get', '+set', '-config', '+config|get', '-client|kill', '+eval'),
  ),
  { minLength: 1, maxLength: 8 },
);

const requests = [
  ...[
    'get a',
    'get b',
    'get c',
    'set a x',
    'set c x',
    'set c x get',
    'del a b',
    'del c',
    'mget a b',
  ],
  ...[
    'exists b c',
    'type d',
    'rename a c',
    'eval x 1 a',
    'eval_ro x 1 b',
    'hset c f v',
    'hget b f',
  ],
  ...[
    'zadd a 1 m',
    'lpush c x',
    'blpop a 1',
    'sadd c m',
    'smove a c m',
    'sinterstore a b c',
    'zunionstore a 1 c',
    'zunionstore c 2 a b',
    'zrangestore c a 0 1',
    'zmpop 2 a c min',
    'publish a x',
    'publish c x',
    'spublish b x',
  ],
  ...[
    'subscribe a b',
    'psubscribe b*',
    'psubscribe b',
    'unsubscribe c',
    'select 0',
    'select 1',
    'ping',
  ],
  ...[
    'config get x',
    'config set x y',
    'client id',
    'client kill id 1',
    'multi',
    'watch b',
    'info',
  ],
  ...[
    'flushall',
    'keys *',
    'scan 0',
    'script load x',
    'cluster slots',
    'command',
    'auth x',
    'quit',
  ],
];

compareWithRedis('ACL commands', cases, (askBoth) => {
  test('a restricted user gets the same refusals', async () => {
    const user = 'ACL SETUSER carol on >secret ~app:* &app:* +@string +eval +multi +exec +@pubsub';
    expect(await askBoth([user])).toEqual(['+OK\r\n', '+OK\r\n']);
    const [own, theirs] = await askBoth([
      ...['AUTH carol secret', 'SET app:1 x', 'SET other x', 'DEL app:1', 'PUBLISH other x'],
      ...['EVAL "return redis.call(\'get\', KEYS[1])" 1 app:1', 'ACL WHOAMI', 'CLIENT LIST'],
      ...[
        "EVAL \"return redis.call('get', 'other')\" 0",
        "EVAL \"return redis.call('ttl', 'a')\" 0",
      ],
      ...["EVAL \"return redis.acl_check_cmd('get', 'app:1')\" 0"],
      ...["EVAL \"return redis.acl_check_cmd('get', 'other')\" 0"],
      ...['MULTI', 'SET app:1 y', 'SET other y', 'EXEC', 'MULTI', 'SET app:1 z', 'EXEC'],
      ...['PSUBSCRIBE app:*', 'RESET', 'ACL DELUSER carol'],
    ]);
    expect(withoutWording(own)).toBe(withoutWording(theirs));
  });

  test('the same rules allow the same commands', async () => {
    await fc.assert(
      fc.property(rules, async (given) => {
        const [own, theirs] = await askBoth([
          `ACL SETUSER dave ${given.join(' ')}`,
          ...requests.map((request) => `ACL DRYRUN dave ${request}`),
          'ACL DELUSER dave',
        ]);
        expect(withoutWording(own)).toBe(withoutWording(theirs));
      }),
      { seed: seedOf(), numRuns: 100 },
    );
  });
});
