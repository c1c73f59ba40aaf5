import { describe, expect, test } from 'vitest';
import { limits } from '../../src/base/limits.ts';
import { requestOf } from '../harness/request.ts';
import { TestServer } from '../server/test-server.ts';

describe("a rejected request gets Redis' error message", () => {
  test.each([
    ['foo', "-ERR unknown command 'foo', with args beginning with: \r\n"],
    ['Foo bar baz', "-ERR unknown command 'Foo', with args beginning with: 'bar' 'baz' \r\n"],
    ['"" a', "-ERR unknown command '', with args beginning with: 'a' \r\n"],
    ['foo "a\\r\\nb"', "-ERR unknown command 'foo', with args beginning with: 'a  b' \r\n"],
    [
      `foo a ${'c'.repeat(200)} d`,
      `-ERR unknown command 'foo', with args beginning with: 'a' '${'c'.repeat(124)}' \r\n`,
    ],
    [
      `${'x'.repeat(200)} ${'y'.repeat(100)} ${'z'.repeat(50)} q`,
      `-ERR unknown command '${'x'.repeat(128)}', with args beginning with: ` +
        `'${'y'.repeat(100)}' '${'z'.repeat(25)}' \r\n`,
    ],
    ['get', "-ERR wrong number of arguments for 'get' command\r\n"],
    ['GET a b', "-ERR wrong number of arguments for 'get' command\r\n"],
    ['client', "-ERR wrong number of arguments for 'client' command\r\n"],
    ['client kill', "-ERR wrong number of arguments for 'client|kill' command\r\n"],
    ['CLIENT ID x', "-ERR wrong number of arguments for 'client|id' command\r\n"],
    ['client foo bar', "-ERR unknown subcommand 'foo'. Try CLIENT HELP.\r\n"],
    ['client "a\\nb"', "-ERR unknown subcommand 'a b'. Try CLIENT HELP.\r\n"],
    ['client help x', "-ERR wrong number of arguments for 'client|help' command\r\n"],
  ])('%.40s', async (line, reply) => {
    expect(await new TestServer().connect().ask(line)).toBe(reply);
  });
});

test('command and subcommand names are case-insensitive', async () => {
  const client = new TestServer().connect();
  expect(await client.ask('pInG\r\nPING\r\ncLiEnT iD\r\nclient id')).toBe(
    '+PONG\r\n+PONG\r\n:1\r\n:1\r\n',
  );
});

test('every capitalization of a command name is accepted, whether cached or not', async () => {
  const client = new TestServer().connect();
  const spellings = Array.from({ length: 2 ** 11 }, (_, bits) =>
    [...'unsubscribe'].map((one, at) => (bits & (1 << at) ? one.toUpperCase() : one)).join(''),
  );
  client.send(spellings.map((name) => `${name}\r\n`).join(''));
  const replies = '*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n'.repeat(spellings.length);
  expect(await client.read(replies)).toBe(replies);
});

test('HELP lists the subcommands with their arguments', async () => {
  const help = await new TestServer().connect().ask('client HELP');
  const lines = help.split('\r\n');
  expect(lines[1]).toBe('+CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:');
  const at = lines.findIndex((line) => line.startsWith('+TRACKING '));
  expect(lines.slice(at, at + 2)).toEqual([
    expect.stringMatching(/^\+TRACKING \(ON\|OFF\) \[REDIRECT <client-id>\] \[PREFIX <prefix> /),
    expect.stringContaining('Sets whether the connection is notified'),
  ]);
  expect(lines.slice(-3)).toEqual(['+HELP', '+    Prints this help.', '']);
});

describe('keys', () => {
  const longest = 'k'.repeat(limits.keyBytesMax);

  test('a key of the maximum length is accepted', async () => {
    const client = new TestServer().connect();
    client.send(requestOf(['SET', longest, 'v']) + requestOf(['GET', longest]));
    expect(await client.read('+OK\r\n$1\r\nv\r\n')).toBe('+OK\r\n$1\r\nv\r\n');
  });

  test('a longer key is rejected, both alone and in a transaction', async () => {
    const client = new TestServer().connect();
    const tooLong = requestOf(['SET', `${longest}k`, 'v']);
    const error = '-ERR key is longer than 16000 bytes\r\n';
    client.send(`${tooLong}MULTI\r\n${tooLong}EXEC\r\n`);
    const aborted = '-EXECABORT Transaction discarded because of previous errors.\r\n';
    const replies = `${error}+OK\r\n${error}${aborted}`;
    expect(await client.read(replies)).toBe(replies);
  });

  test('a value may exceed the maximum length of a key', async () => {
    const client = new TestServer().connect();
    client.send(requestOf(['SET', 'k', 'v'.repeat(limits.valueBytesMax)]));
    expect(await client.read('+OK\r\n')).toBe('+OK\r\n');
  });
});

test('the observer is notified of all executed and rejected commands', async () => {
  const server = new TestServer();
  await server.connect().ask('SET k v\r\nSET k v BAD\r\nGET\r\nfoo\r\nclient id');
  expect(server.log.lines).toEqual([
    'set',
    'set: ERR syntax error',
    "get refused: ERR wrong number of arguments for 'get' command",
    "undefined refused: ERR unknown command 'foo', with args beginning with: ",
    'client|id',
    'echo',
  ]);
});

test('a session stores the full name of its last command', async () => {
  const client = new TestServer().connect();
  client.send('CLIENT ID\r\n');
  await client.read(':1\r\n');
  expect(client.session.lastCommandName).toBe('client|id');
});
