import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { Connection } from '../../test/harness/connection.ts';
import type { ServerProcess } from '../../test/harness/server-process.ts';
import { startTarget, targetKind } from '../harness/target.ts';
import { configurationChannel as channel, handshakeOf, inferredMode, tracer } from './handshake.ts';

/*
 * Sends the same commands as StackExchange.Redis 2.x and 3.x, and checks the replies that they
 * depend on. Unlike the tests in compat/dotnet, this works without .NET.
 */

const handshake = handshakeOf({ version: '2.13.17' });

const hasIfEq = targetKind === 'fencepost';

describe('commands of StackExchange.Redis', () => {
  let server: ServerProcess;
  let older: ServerProcess;

  beforeAll(async () => {
    server = await startTarget();
    older = hasIfEq ? await startTarget(['--redis-version', '7.2.0']) : server;
  });

  afterAll(async () => {
    await server.stop();
    await older.stop();
  });

  async function withConnection(
    to: ServerProcess,
    use: (connection: Connection) => Promise<void>,
  ): Promise<void> {
    const connection = await Connection.open(to.port);
    try {
      await use(connection);
    } finally {
      connection.close();
    }
  }

  test('the pipelined handshake gets the expected replies', async () => {
    await withConnection(server, async (connection) => {
      const replies = await send(connection, ...handshake);
      // The library closes the connection if the tracer is not returned as a bulk string.
      expect(replies.endsWith(`\r\n$-1\r\n$16\r\n${tracer}\r\n`)).toBe(true);
      // Only an error keeps version 2 from taking the server for a Sentinel.
      expect(await connection.sendRaw('SENTINEL', 'MASTERS')).toMatch(/^-ERR /);
      // Without this error, it would take the server for a cluster node.
      expect(replies).toContain('-ERR This instance has cluster support disabled\r\n');
      expect(replies).toContain('$9\r\ndatabases\r\n$2\r\n16\r\n');
      expect(replies).toMatch(/\r\nrole:master\r\n/);
      expect(replies).toMatch(/\r\nredis_version:\d+\.\d+\.\d+\r\n/);
    });
  });

  test('a user that may not run INFO does not take the server for a Sentinel', async () => {
    await withConnection(server, async (connection) => {
      await connection.sendRaw('ACL', 'SETUSER', 'app', 'on', '>pw', '~*', '+@all', '-@dangerous');
    });
    await withConnection(server, async (connection) => {
      const requests = handshakeOf({ version: '2.13.17', login: ['app', 'pw'], isAnonymous: true });
      expect(inferredMode(requests, await connection.sendAllRaw(requests))).toBe('standalone');
    });
  });

  test('every command of the handshake gets exactly one reply', async () => {
    await withConnection(server, async (connection) => {
      for (const command of handshake) {
        // ECHO shows whether the command has exactly one reply.
        const [reply, end] = await connection.sendAllRaw([command, ['ECHO', 'end']]);
        expect(reply).toMatch(/^[-+:$*]/);
        expect(end, command.join(' ')).toBe('$3\r\nend\r\n');
      }
    });
  });

  test('RESP3: HELLO, the handshake and a subscription on the same connection', async () => {
    await withConnection(server, async (connection) => {
      const hello = await connection.sendRaw('HELLO', '3');
      expect(hello).toMatch(/^%\d+\r\n/);
      expect(hello).toContain('$5\r\nproto\r\n:3\r\n');
      expect(hello).toMatch(/\$7\r\nversion\r\n\$\d+\r\n\d+\.\d+\.\d+\r\n/);
      const replies = await send(connection, ...handshake);
      expect(replies.endsWith(`\r\n_\r\n$16\r\n${tracer}\r\n`)).toBe(true);
      const subscribed = `>3\r\n$9\r\nsubscribe\r\n$${channel.length}\r\n${channel}\r\n:1\r\n`;
      const reply = await connection.sendRaw('SUBSCRIBE', channel);
      expect(reply).toBe(subscribed);
      expect(await connection.sendRaw('GET', 'lock:resp3')).toBe('_\r\n');
    });
  });

  test('RESP2: the second connection can subscribe and send PING', async () => {
    await withConnection(server, async (connection) => {
      expect(await connection.sendRaw('ECHO', tracer)).toContain(tracer);
      await connection.sendRaw('SUBSCRIBE', channel);
      const pong = await connection.sendRaw('PING');
      expect(pong).toBe('*2\r\n$4\r\npong\r\n$0\r\n\r\n');
    });
  });

  test('LockTake: SET with EX and NX', async () => {
    await withConnection(server, async (connection) => {
      const take = (owner: string): string[] => ['SET', 'lock:take', owner, 'EX', '30', 'NX'];
      expect(await send(connection, take('me'), take('you'), ['GET', 'lock:take'])).toBe(
        '+OK\r\n$-1\r\n$2\r\nme\r\n',
      );
    });
  });

  test.skipIf(!hasIfEq)('LockExtend and LockRelease since 8.4: IFEQ and DELEX', async () => {
    await withConnection(server, async (connection) => {
      expect(await connection.sendRaw('INFO', 'server')).toMatch(/redis_version:8\.[4-9]\./);
      const extend = (owner: string, seconds: string): string[] => {
        return ['SET', 'lock:8', owner, 'EX', seconds, 'IFEQ', owner];
      };
      const release = (owner: string): string[] => ['DELEX', 'lock:8', 'IFEQ', owner];
      await connection.sendRaw('SET', 'lock:8', 'me', 'EX', '30', 'NX');
      expect(
        await send(connection, extend('me', '60'), extend('you', '90'), ['TTL', 'lock:8']),
      ).toMatch(/^\+OK\r\n\$-1\r\n:(60|59)\r\n$/);
      expect(await send(connection, release('you'), release('me'), release('me'))).toBe(
        ':0\r\n:1\r\n:0\r\n',
      );
      expect(await send(connection, extend('me', '60'), ['EXISTS', 'lock:8'])).toBe(
        '$-1\r\n:0\r\n',
      );
    });
  });

  test('LockExtend and LockRelease before 8.4: WATCH, MULTI and EXEC', async () => {
    await withConnection(older, async (connection) => {
      await connection.sendRaw('SET', 'lock:7', 'me', 'EX', '30', 'NX');
      const check: string[][] = [
        ['WATCH', 'lock:7'],
        ['GET', 'lock:7'],
      ];
      expect(await send(connection, ...check)).toBe('+OK\r\n$2\r\nme\r\n');
      expect(await send(connection, ['MULTI'], ['PEXPIRE', 'lock:7', '60500'], ['EXEC'])).toBe(
        '+OK\r\n+QUEUED\r\n*1\r\n:1\r\n',
      );
      await send(connection, ...check);
      expect(await connection.sendRaw('UNWATCH')).toBe('+OK\r\n');
      await send(connection, ...check);
      expect(await send(connection, ['MULTI'], ['DEL', 'lock:7'], ['EXEC'])).toBe(
        '+OK\r\n+QUEUED\r\n*1\r\n:1\r\n',
      );
    });
  });

  test('a lock whose owner changes between WATCH and EXEC is not released', async () => {
    await withConnection(older, async (former) => {
      await withConnection(older, async (next) => {
        await former.sendRaw('SET', 'lock:race', 'me', 'EX', '30', 'NX');
        await send(former, ['WATCH', 'lock:race'], ['GET', 'lock:race']);
        await send(next, ['DEL', 'lock:race'], ['SET', 'lock:race', 'you', 'EX', '30', 'NX']);
        expect(await send(former, ['MULTI'], ['DEL', 'lock:race'], ['EXEC'])).toBe(
          '+OK\r\n+QUEUED\r\n*-1\r\n',
        );
        expect(await next.sendRaw('GET', 'lock:race')).toBe('$3\r\nyou\r\n');
      });
    });
  });
});

/** Sends all commands in one write, and returns the raw replies. */
async function send(
  connection: Connection,
  ...commands: readonly (readonly string[])[]
): Promise<string> {
  return (await connection.sendAllRaw(commands)).join('');
}
