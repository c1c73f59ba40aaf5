import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { allCommands } from '../../../src/policies/hooks.ts';
import { Connection } from '../../harness/connection.ts';
import { replyItems } from '../../harness/replies.ts';
import { lacks } from '../../harness/requirements.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';
import { runScript } from '../request-script.ts';

/* Tests the server commands whose replies differ from those of redis-server 7.0. */

let server: ServerProcess;

beforeAll(async () => {
  server = await startServer();
});

afterAll(async () => {
  await server?.stop();
});

async function ask(...lines: string[]): Promise<string> {
  return await runScript(server.port, lines);
}

function namesIn(line: string): string[] {
  return Array.from(line.matchAll(/(?:^|[ :\n])([a-z-]+)=/g), ([, name]) => name ?? '');
}

describe('CLIENT', () => {
  test('LIST shows the name, library and state of each connection', async () => {
    const other = await Connection.open(server.port);
    await other.sendRaw('HELLO', '3', 'SETNAME', 'other');
    await other.sendRaw('SUBSCRIBE', 'news');
    const me = ['CLIENT SETINFO LIB-NAME mine', 'CLIENT SETINFO lib-ver 1.2', 'SELECT 5'];
    const text = await ask(...me, 'CLIENT NO-TOUCH on', 'CLIENT LIST');
    expect(text).toMatch(
      / name= .* flags=T db=5 .* cmd=client\|list .* resp=2 lib-name=mine lib-ver=1.2\n/,
    );
    expect(text).toMatch(/ name=other .* flags=P db=0 sub=1 .* cmd=subscribe .* resp=3 /);
    expect(await ask('CLIENT LIST TYPE pubsub')).toMatch(/^\$[0-9]+\r\nid=[0-9]+ [^\n]*\n\r\n$/);
    other.close();
  });

  test('KILL closes another connection', async () => {
    const other = await Connection.open(server.port);
    const id = (await other.sendRaw('CLIENT', 'ID')).slice(1).trim();
    expect(await ask(`CLIENT LIST ID ${id}`, `CLIENT KILL ID ${id}`)).toMatch(/\n:1\r\n$/);
    expect(await ask(`CLIENT LIST ID ${id}`)).toBe('$0\r\n\r\n');
    other.close();
  });

  test('KILL MAXAGE keeps younger connections', async () => {
    expect(await ask('CLIENT KILL MAXAGE 1000 SKIPME no')).toBe(':0\r\n');
    expect(await ask('CLIENT KILL MAXAGE x')).toMatch(/^-ERR maxage is not an integer/);
    expect(await ask('CLIENT KILL MAXAGE 0')).toBe('-ERR maxage should be greater than 0\r\n');
  });

  test('SETINFO rejects values with spaces', async () => {
    expect(await ask('CLIENT SETINFO lib-name "a b"')).toBe(
      '-ERR lib-name cannot contain spaces, newlines or special characters.\r\n',
    );
    expect(await ask('CLIENT SETINFO lib-age 3')).toBe("-ERR Unrecognized option 'lib-age'\r\n");
  });

  test('SETNAME, SETINFO and HELLO reject names of more than 1 KiB', async () => {
    const name = 'n'.repeat(limits.clientNameBytesMax);
    const tooLong = (subject: string): string =>
      `-ERR ${subject} cannot be longer than ${limits.clientNameBytesMax} bytes.\r\n`;
    expect(await ask(`CLIENT SETNAME ${name}`)).toBe('+OK\r\n');
    expect(await ask(`CLIENT SETNAME ${name}n`)).toBe(tooLong('Client names'));
    expect(await ask(`HELLO 2 SETNAME ${name}n`)).toBe(tooLong('Client names'));
    expect(await ask(`CLIENT SETINFO lib-name ${name}n`)).toBe(tooLong('lib-name'));
  });

  test.skipIf(lacks('redis-7.0'))(
    'INFO has all fields from Redis 7.0, in the same order',
    async () => {
      const redis = await startServer({ kind: 'redis' });
      const theirs = namesIn(await runScript(redis.port, ['CLIENT INFO']));
      await redis.stop();
      const own = namesIn(await ask('CLIENT INFO'));
      expect(theirs.length).toBeGreaterThan(25);
      expect(own.filter((name) => theirs.includes(name))).toEqual(theirs);
    },
  );
});

describe('COMMAND', () => {
  test('COUNT, LIST, INFO and DOCS return the same commands', async () => {
    const names = allCommands.map(({ name }) => name).sort();
    const connection = await Connection.open(server.port);
    const lines = ['COUNT', 'LIST', 'INFO', 'DOCS'].map((word) => ['COMMAND', word]);
    const [count, list = '', info = '', docs = ''] = await connection.sendAllRaw(lines);
    const plain = await connection.sendRaw('COMMAND');
    connection.close();
    const bulkText = (reply = '') => reply.split('\r\n')[1];
    expect(count).toBe(`:${names.length}\r\n`);
    // Only LIST includes subcommands.
    const listed = replyItems(list).map(bulkText);
    expect(listed).toContain('config|get');
    expect(listed.filter((name) => !name?.includes('|'))).toEqual(names);
    expect(replyItems(info).map((each) => bulkText(replyItems(each)[0]))).toEqual(names);
    expect(
      replyItems(docs)
        .filter((_, at) => at % 2 === 0)
        .map(bulkText),
    ).toEqual(names);
    expect(plain).toBe(info);
  });

  test('DOCS returns arguments in the format that redis-cli expects', async () => {
    const docs = await ask('COMMAND DOCS klock');
    expect(docs).toContain('$5\r\ngroup\r\n$5\r\nlease\r\n');
    expect(docs).toContain(
      '$3\r\nkey\r\n$4\r\ntype\r\n$3\r\nkey\r\n$14\r\nkey_spec_index\r\n:0\r\n',
    );
  });

  test('every command with subcommands has a HELP subcommand', async () => {
    const listed = await ask('COMMAND LIST FILTERBY PATTERN *|help');
    for (const { name, subcommands } of allCommands) {
      if (subcommands === undefined) continue;
      expect(listed).toContain(`\r\n${name}|help\r\n`);
      if (name === 'cluster') continue;
      expect(await ask(`COMMAND INFO ${name}|help`)).toContain(`\r\n${name}|help\r\n:2\r\n`);
      expect(await ask(`COMMAND DOCS ${name}`)).toContain(`\r\n${name}|help\r\n`);
      const help = await ask(`${name} HELP`);
      expect(help, name).toContain(`+${name.toUpperCase()} <subcommand> [<arg> [value] [opt] ...]`);
      for (const { name: whole } of subcommands) {
        expect(help).toContain(`+${whole.slice(name.length + 1).toUpperCase()}`);
      }
    }
  });
});

describe('the server', () => {
  test('INFO returns a verbatim string in RESP3 and a bulk string in RESP2', async () => {
    expect(await ask('INFO server')).toMatch(/^\$[0-9]+\r\n# Server\r\nredis_version:8\.4\.0\r\n/);
    expect(await ask('HELLO 3', 'INFO server')).toMatch(/=[0-9]+\r\ntxt:# Server\r\n/);
  });

  test('TIME returns the wall clock', async () => {
    const connection = await Connection.open(server.port);
    const [seconds = '', micros = ''] = replyItems(await connection.sendRaw('TIME'));
    connection.close();
    const ms = Number(seconds.split('\r\n')[1]) * 1000 + Number(micros.split('\r\n')[1]) / 1000;
    expect(Math.abs(ms - Date.now())).toBeLessThan(5_000);
  });

  test('the slow log contains commands that exceed the threshold', async () => {
    await ask('SLOWLOG RESET', 'CONFIG SET slowlog-log-slower-than 0', 'SET slow me');
    await ask('CONFIG SET slowlog-log-slower-than 10000');
    expect(await ask('SLOWLOG GET -1')).toContain('*3\r\n$3\r\nSET\r\n$4\r\nslow\r\n$2\r\nme\r\n');
  });

  test('connections beyond maxclients are rejected, and INFO counts them', async () => {
    const only = await Connection.open(server.port);
    await only.sendRaw('CONFIG', 'SET', 'maxclients', '1');
    // A few more local connections are accepted, so that operators can still connect.
    const operators = Array.from({ length: limits.operatorSessionCountMax }, () =>
      Connection.open(server.port),
    );
    for (const operator of operators)
      expect(await (await operator).sendRaw('PING')).toBe('+PONG\r\n');
    expect(await ask('PING')).toBe('-ERR max number of clients reached\r\n<closed>');
    await only.sendRaw('CONFIG', 'SET', 'maxclients', '100');
    expect(await only.sendRaw('INFO', 'stats')).toContain('rejected_connections:1\r\n');
    await only.sendRaw('CONFIG', 'RESETSTAT');
    expect(await only.sendRaw('INFO', 'stats')).toContain('rejected_connections:0\r\n');
    for (const operator of operators) (await operator).close();
    only.close();
  });
});
