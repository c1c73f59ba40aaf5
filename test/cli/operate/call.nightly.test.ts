import { once } from 'node:events';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { limits } from '../../../src/base/limits.ts';
import { Connection } from '../../harness/connection.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { type CommandResult, runFencepost } from '../../harness/run-command.ts';
import { runMain } from '../../harness/run-main.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

let folder = '';
let passwordFile = '';
let server: ServerProcess;
/** Nothing listens on these ports. */
let closed: number;
let alsoClosed: number;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'fencepost-call-'));
  [closed, alsoClosed] = [await findFreePort(), await findFreePort()];
  passwordFile = join(folder, 'password');
  await writeFile(passwordFile, 'secret\n');
  server = await startServer({ args: ['--requirepass-file', passwordFile] });
});

afterAll(async () => {
  await server.stop();
  await rm(folder, { recursive: true, force: true });
});

/** Runs `fencepost call`, configured by the same environment variables as the server. */
function call(words: readonly string[], env: Readonly<Record<string, string>> = {}) {
  return runMain(['call', ...words], {
    env: {
      FENCEPOST_PORT: String(server.port),
      FENCEPOST_REQUIREPASS_FILE: passwordFile,
      ...env,
    },
  });
}

function printed(stdout: string): CommandResult {
  return { code: 0, stdout, stderr: '' };
}

test('call prints replies as redis-cli does', async () => {
  expect(await call(['SET', 'k', '--host', 'NX'])).toEqual(printed('"OK"\n'));
  expect(await call(['GET', 'k'])).toEqual(printed('"--host"\n'));
  expect(await call(['EVAL', 'return {1, {"a", false}}', '0'])).toEqual(
    printed('1) (integer) 1\n2) 1) "a"\n   2) (nil)\n'),
  );
});

test('call prints the first reply unchanged, whatever the command is', async () => {
  await call(['HSET', 'hash', 'field', 'value']);
  expect(await call(['hgetall', 'hash'])).toEqual(printed('1) "field"\n2) "value"\n'));
  expect(await call(['SUBSCRIBE', 'a', 'b'])).toEqual(
    printed('1) "subscribe"\n2) "a"\n3) (integer) 1\n'),
  );
});

test('call rounds no integer', async () => {
  await call(['SET', 'id', '1877000000000000001']);
  expect(await call(['INCR', 'id'])).toEqual(printed('(integer) 1877000000000000002\n'));
});

test('after --, call sends its own flags as arguments', async () => {
  expect(await call(['--', 'RPUSH', 'list', 'a', '--port', '1'])).toEqual(printed('(integer) 3\n'));
});

test('call prints error replies to standard error and returns exit code 1', async () => {
  const stderr = "fencepost: ERR wrong number of arguments for 'get' command\n";
  expect(await call(['GET'])).toEqual({ code: 1, stdout: '', stderr });
});

test('call returns exit code 69 if there is no leader', async () => {
  const script = "return redis.error_reply('CLUSTERDOWN no leader')";
  const { code, stderr } = await call(['EVAL', script, '0']);
  expect({ code, stderr }).toEqual({ code: 69, stderr: 'fencepost: CLUSTERDOWN no leader\n' });
});

test('call sends no command if the server refuses the password', async () => {
  const open = await startServer();
  try {
    const env = { FENCEPOST_PORT: String(open.port) };
    const { code, stdout, stderr } = await call(['SET', 'k', 'me'], env);
    expect({ code, stdout }).toEqual({ code: 1, stdout: '' });
    expect(stderr).toMatch(/^fencepost: ERR AUTH <password> called without any password/);
    const connection = await Connection.open(open.port);
    expect(await connection.send('EXISTS', 'k')).toBe(0);
    connection.close();
  } finally {
    await open.stop();
  }
});

test('call reports a missing reply on standard error and returns exit code 69', async () => {
  const { code, stdout, stderr } = await call(['--port', `${closed}`, 'PING']);
  expect({ code, stdout }).toEqual({ code: 69, stdout: '' });
  expect(stderr).toMatch(/^fencepost: no reply from 127\.0\.0\.1:\d+: [^\n]+\n$/);
});

test('call tries the nodes in order until one replies', async () => {
  const ping = (ports: readonly number[]) => {
    const nodes = ports.map((port) => `127.0.0.1:${port}`).join();
    const env = { FENCEPOST_NODES: nodes, FENCEPOST_REQUIREPASS_FILE: passwordFile };
    return runMain(['call', 'PING'], { env });
  };
  expect(await ping([closed, server.port, alsoClosed])).toEqual(printed('"PONG"\n'));
  const { code, stderr } = await ping([closed, alsoClosed]);
  expect(code).toBe(69);
  expect(stderr).toMatch(
    new RegExp(`from 127.0.0.1:${closed}: .*; no reply from .*:${alsoClosed}: `),
  );
});

test('call sends a command only once, even if the reply is lost', async () => {
  let sentCount = 0;
  const failing = createServer((socket) => {
    socket.on('data', (request) => {
      if (request.includes('PING')) return void socket.write('+PONG\r\n');
      if (request.includes('INCR')) sentCount += 1;
      socket.destroy();
    });
  }).listen(0, '127.0.0.1');
  await once(failing, 'listening');
  const address = `127.0.0.1:${(failing.address() as AddressInfo).port}`;
  const env = { FENCEPOST_NODES: `${address},127.0.0.1:${server.port}` };
  const { code } = await runFencepost(['call', 'INCR', 'k'], { env });
  failing.close();
  expect({ code, sentCount }).toEqual({ code: 69, sentCount: 1 });
});

test.for(['*', '0.0.0.0', '* -::1', '192.0.2.1,127.0.0.1'])(
  'call finds a local server that listens on %s',
  async (host) => {
    expect(await call(['PING'], { FENCEPOST_HOST: host })).toEqual(printed('"PONG"\n'));
  },
);

test('call finds a server that listens on all IPv6 addresses', async () => {
  const { stderr } = await call(['--port', `${closed}`, 'PING'], { FENCEPOST_HOST: '::' });
  expect(stderr).toContain(`no reply from ::1:${closed}`);
});

test('call prints the error if the server rejects the connection', async () => {
  // The server accepts a few local connections beyond `maxclients`, so use these up as well.
  const connections = await Promise.all(
    Array.from({ length: 1 + limits.operatorSessionCountMax }, () => Connection.open(server.port)),
  );
  for (const connection of connections) await connection.send('AUTH', 'secret');
  await connections[0]?.send('CONFIG', 'SET', 'maxclients', '1');
  const stderr = 'fencepost: ERR max number of clients reached\n';
  expect(await call(['PING'])).toEqual({ code: 1, stdout: '', stderr });
  await connections[0]?.send('CONFIG', 'SET', 'maxclients', '100');
  for (const connection of connections) connection.close();
});

describe('call returns exit code 64 and prints one line for', () => {
  test.for([
    [['call', '--timeout', 'soon', 'PING'], "--timeout: argument must be a number, got 'soon'"],
    [['call', '--port', 'many', 'PING'], '--port: '],
    [['call', 'DEL', 'foo', '--port', '7301'], '--port follows the command'],
    [['call', 'DEL', '--port', '7301', 'foo'], '--port follows the command'],
    [['call', 'FLUSHDB', '--db=1'], '--db follows the command'],
    [['call', 'DEL', 'foo', '-p', '7301'], '-p follows the command'],
    [['call', 'DEL', 'foo', '-p7301'], '-p follows the command'],
    [['call', 'DEL', 'foo', '-uredis://127.0.0.1:7301'], '-u follows the command'],
    [['call'], "missing required argument 'command'"],
    [['--port', '7500'], "unknown option '--port': did you mean 'fencepost serve --port'?"],
  ] as const)('%j', async ([args, reason]) => {
    const env = { FENCEPOST_PORT: String(server.port) };
    const { code, stdout, stderr } = await runMain(args, { env });
    expect({ code, stdout }).toEqual({ code: 64, stdout: '' });
    expect(stderr).toMatch(/^fencepost: [^\n]+\n$/);
    expect(stderr).toContain(reason);
  });
});
