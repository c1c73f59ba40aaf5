import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { createCommandTable } from '../../../src/commands/command.ts';
import { categories } from '../../../src/commands/users/categories.ts';
import { permissionsOf } from '../../../src/commands/users/permissions.ts';
import {
  changeUser,
  describeUser,
  joinSelectors,
  type User,
} from '../../../src/commands/users/user.ts';
import { describeUsers, parseAclFile } from '../../../src/commands/users/users.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import { bulks, NULL, OK } from '../../../src/resp/reply.ts';
import { sha256Hex } from '../../harness/request.ts';
import { seedOf } from '../../seed.ts';
import { timeLimitOf } from '../../time-limit.ts';
import { OnePartition } from '../one-partition.ts';

const commands = createCommandTable(allCommands);
const context = { commands, sha256Hex, meter: timeLimitOf() };

function userOf(rules: string): User {
  const user = changeUser(undefined, rules.split(' '), context);
  if ('problem' in user) throw new Error(`${user.rule}: ${user.problem}`);
  return user;
}

/** Returns why the user may not run the command, or undefined. */
function denialOf(rules: string, request: string): string | undefined {
  const args = request.split(' ');
  const command = commands.find(args);
  if (command === undefined) throw new Error(`unknown command ${request}`);
  const denial = permissionsOf(userOf(rules))?.findDenial(command, args, context.meter);
  return denial && `${denial.reason} ${denial.object}`;
}

test('rules of Valkey and Redis 8 work, unless they limit the databases', () => {
  expect(userOf('on alldbs +@all -@array +@array')).toEqual(userOf('on +@all'));
  for (const rule of ['db=1,2', 'resetdbs']) expect(() => userOf(rule)).toThrow('use key patterns');
});

describe('a user of +@lock ~app:*', () => {
  const rules = '+@lock ~app:* &app:*';

  test.each([
    ...['KLOCK app:a me 1000 WAIT 10', 'KEXTEND app:a me 1000', 'KUNLOCK app:a me', 'KGET app:a'],
    ...['KMLOCK 2 app:a app:b me 1000', 'KWAITERS app:a', 'KFENCE app:a 1', 'KWRITE app:a x'],
    ...['SET app:a me NX PX 1000', 'EVAL x 1 app:a me', 'EVALSHA x 1 app:a me', 'SCRIPT LOAD x'],
    ...['HINCRBY app:a me 1', 'ZADD app:a 1 me', 'SADD app:a me', 'BLPOP app:a 1', 'TTL app:a'],
    ...['MULTI', 'EXEC', 'WATCH app:a', 'SUBSCRIBE app:a', 'PUBLISH app:a x', 'PING', 'SELECT 1'],
    ...['KLOCKS', 'KSTATS', 'KHISTORY app:a', 'SUBSCRIBE __redis__:invalidate'],
    ...['HELLO 3', 'CLIENT SETNAME x', 'CLIENT SETINFO LIB-NAME x', 'INFO', 'CLUSTER SLOTS'],
  ])('may run %s', (request) => {
    expect(denialOf(rules, request)).toBeUndefined();
  });

  test.each([
    ['KLOCK other me 1000', 'key other'],
    ['KMLOCK 2 app:a other me 1000', 'key other'],
    ['EVAL x 2 app:a other', 'key other'],
    ['PUBLISH other x', 'channel other'],
    ...['KFORCE app:a', 'KEYS *', 'SCAN 0', 'FLUSHALL', 'SHUTDOWN', 'MONITOR'].map(
      (request) => [request, `command ${request.split(' ')[0]?.toLowerCase()}`] as const,
    ),
    ['CONFIG GET *', 'command config|get'],
    ['CONFIG REWRITE', 'command config|rewrite'],
    ['FENCEPOST BACKUP', 'command fencepost|backup'],
    ['PUBSUB CHANNELS', 'command pubsub|channels'],
    ['PUBLISH __redis__:invalidate x', 'channel __redis__:invalidate'],
    ['CLIENT KILL ID 1', 'command client|kill'],
    ['ACL LIST', 'command acl|list'],
    ['FENCEPOST REMOVE 1', 'command fencepost|remove'],
    ['SCRIPT FLUSH', 'command script|flush'],
  ] as const)('may not run %s', (request, denial) => {
    expect(denialOf(rules, request)).toBe(denial);
  });
});

test('a command needs read and write permissions according to its key flags', () => {
  const rules = '+@all %R~r:* %W~w:* ~a:*';
  expect(denialOf(rules, 'GET r:1')).toBeUndefined();
  expect(denialOf(rules, 'GET w:1')).toBe('key w:1');
  expect(denialOf(rules, 'DEL w:1')).toBeUndefined();
  expect(denialOf(rules, 'DEL r:1')).toBe('key r:1');
  expect(denialOf(rules, 'SET w:1 x')).toBeUndefined();
  expect(denialOf(rules, 'SET w:1 x GET')).toBe('key w:1');
  expect(denialOf(rules, 'SET a:1 x GET')).toBeUndefined();
  expect(denialOf(rules, 'EXISTS r:1 w:1')).toBeUndefined();
  expect(denialOf(rules, 'RENAME a:1 w:1')).toBeUndefined();
});

test('the last rule that matches a command decides, and `reset` withdraws everything', () => {
  expect(denialOf('+@all -@string +get', 'GET k')).toBe('key k');
  expect(denialOf('+@all ~* -@string +get', 'GET k')).toBeUndefined();
  expect(denialOf('+@all ~* +get -@string', 'GET k')).toBe('command get');
  expect(denialOf('+config -config|set', 'CONFIG SET a b')).toBe('command config|set');
  expect(denialOf('+config -config|set', 'CONFIG GET a')).toBeUndefined();
  expect(denialOf('+select|1', 'SELECT 1')).toBeUndefined();
  expect(denialOf('+select|1', 'SELECT 2')).toBe('command select');
  expect(denialOf('+@all ~* reset', 'GET k')).toBe('command get');
  expect(denialOf('-@all', 'AUTH x')).toBeUndefined();
});

const word = fc.stringMatching(/^[a-z:*?[\]\\-]{0,8}$/);

const rule = fc.oneof(
  fc.constantFrom('on', 'off', 'nopass', 'resetpass', 'reset', 'allkeys', 'RESETKEYS', '~*'),
  fc.constantFrom('allchannels', 'resetchannels', 'allcommands', 'nocommands', 'clearselectors'),
  fc.constantFrom('+get', '-get', '+client|id', '-client', '+select|0', '+config|get|x', '+nope'),
  fc.constantFrom(...categories).chain((each) => fc.constantFrom(`+@${each}`, `-@${each}`)),
  fc
    .tuple(
      fc.constantFrom('~', '%R~', '%w~', '%RW~', '%x~', '&', '>', '<', '#', '!', '+', '('),
      word,
    )
    .map((parts) => parts.join('')),
  fc
    .array(fc.constantFrom('+get', '~a*', '%R~b', '&c', '-@all', 'on'), { maxLength: 4 })
    .map((inner) => `(${inner.join(' ')})`),
  fc.string({ unit: 'binary', maxLength: 8 }),
);

test('KLOCK … GET hides the holder from users who may not read the key', () => {
  const partition = new OnePartition();
  partition.runLine('KLOCK a me 1000');
  const permissions = permissionsOf(userOf('%W~* +klock'));
  partition.session.account = { ...partition.session.account, permissions };
  expect(partition.runLine('KLOCK a you 1000 GET')).toEqual(NULL);
});

test('%RW~* replaces all other patterns, as ~* does', () => {
  for (const all of ['~*', '%RW~*', '%R~* %W~*']) {
    expect(describeUser(userOf(`~a ${all}`))).toBe(describeUser(userOf('~*')));
  }
});

test('the description of any user creates the same user again', async () => {
  await fc.assert(
    fc.property(fc.array(rule, { maxLength: 12 }), (rules) => {
      // Invalid rules are left out, so that the others are tested in all combinations.
      let user = userOf('off');
      for (const each of rules) {
        const next = changeUser(user, [each], context);
        if (!('problem' in next)) user = next;
      }
      const joined = joinSelectors(describeUser(user).split(' '));
      if (typeof joined === 'string') throw new Error(`unmatched ${joined}`);
      const again = changeUser(undefined, joined, context);
      expect('problem' in again ? again : describeUser(again)).toBe(describeUser(user));
      const file = parseAclFile(describeUsers(new Map([['bob', user]])).join('\n'), 'f', context);
      expect(typeof file === 'string' ? file : describeUsers(file)).toEqual([
        `user bob ${describeUser(user)}`,
      ]);
    }),
    { seed: seedOf(), numRuns: 500 },
  );
});

test('an ACL file may contain a user with an empty name, and other spaces, as in Redis', () => {
  const text = ' \tuser joe on  (+get  ~a) \r\n\nuser  on +ping';
  const users = parseAclFile(text, 'f', context);
  expect(typeof users === 'string' ? users : describeUsers(users)).toEqual([
    'user  on resetchannels -@all +ping',
    'user joe on resetchannels -@all (~a resetchannels -@all +get)',
  ]);
  expect(parseAclFile('user\tjoe on', 'f', context)).toContain('should start with user keyword');
});

test('the own password of `default` may be that of requirepass, and remains without it', () => {
  const partition = new OnePartition();
  const rulesWithout = (requiredPassword: string) => {
    partition.users.requirePassword('');
    const rules = partition.runLine('ACL LIST');
    partition.users.requirePassword(requiredPassword);
    return rules;
  };
  partition.users.requirePassword('secret');
  // Other changes don't store the password of `requirepass`.
  for (const change of ['SETUSER default -get', 'SETUSER bob', 'DELUSER bob']) {
    partition.runLine(`ACL ${change}`);
  }
  expect(rulesWithout('secret')).toEqual(bulks(['user default on nopass ~* &* +@all -get']));
  expect(partition.runLine('ACL SETUSER default >secret')).toEqual(OK);
  const hash = sha256Hex('secret');
  expect(rulesWithout('secret')).toEqual(bulks([`user default on #${hash} ~* &* +@all -get`]));
});
