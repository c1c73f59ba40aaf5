import { expect, test } from 'vitest';
import { type ErrorKind, findErrorKind } from '../../src/base/error-kind.ts';
import { TimeLimitExceeded } from '../../src/base/meter.ts';
import { timeLimitReply } from '../../src/commands/context.ts';
import type { Reply } from '../../src/resp/reply.ts';
import { openSingle } from '../harness/small-cluster.ts';

function kindOf(reply: Reply | undefined): ErrorKind | 'no error' | undefined {
  return reply?.kind === 'error' ? findErrorKind(reply.text) : 'no error';
}

const login = ['ACL SETUSER reader on nopass +get ~own:*', 'AUTH reader any'];

test.each<[ErrorKind | undefined, readonly string[]]>([
  ['unknown-command', ['KFUTURE on the leader']],
  ['other-lock-mode', ['KLOCK job me 1000', 'KLOCK job me 1000 SHARED']],
  ['command-denied', [...login, 'KDOCTOR']],
  ['access-denied', [...login, 'GET other']],
  [undefined, ['SET job me NX XX']],
])('the kind is %s after %j', (kind, lines) => {
  const client = openSingle();
  expect(kindOf(lines.map((line) => client.ask(...line.split(' '))).at(-1))).toBe(kind);
});

test('the reply to a command that takes too long has the kind time-limit', () => {
  expect(kindOf(timeLimitReply(new TimeLimitExceeded(100)))).toBe('time-limit');
});

test("Redis' reply to one client too many has the kind too-many-clients", () => {
  expect(findErrorKind('ERR max number of clients reached')).toBe('too-many-clients');
});
