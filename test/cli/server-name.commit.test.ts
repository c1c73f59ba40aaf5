import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:tls';
import { afterAll, expect, onTestFinished, test } from 'vitest';
import { addressOf } from '../../src/server/listener.ts';
import { TestAuthority } from '../harness/certificates.ts';
import { runFencepost } from '../harness/run-command.ts';

const authority = new TestAuthority();
const files = authority.issue('proxy', 30, 'DNS:localhost,DNS:locks.example,IP:127.0.0.1');

afterAll(() => authority.remove());

/** Runs `call` against a server that answers with the name that it got in the handshake. */
async function call(...flags: readonly string[]) {
  const options = { cert: readFileSync(files.cert), key: readFileSync(files.key) };
  const server = createServer(options, (socket) => {
    socket.on('error', () => undefined);
    socket.on('data', (data) => {
      socket.write(`+${socket.servername}\r\n`.repeat(String(data).split(/^\*/m).length - 1));
    });
  });
  onTestFinished(() => void server.close());
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return await runFencepost(['call', '--port', `${addressOf(server).port}`, ...flags, 'PING']);
}

test.for([
  [['--host', 'localhost'], 'localhost'],
  [['--host', '127.0.0.1'], 'false'],
  [['--host', '127.0.0.1', '--sni', 'locks.example'], 'locks.example'],
] as const)('with %s, the server gets the name %s', async ([flags, name]) => {
  expect(await call('--cacert', authority.cert, ...flags)).toMatchObject({ stdout: `"${name}"\n` });
});

test('the certificate must have the name of --sni', async () => {
  const { code, stderr } = await call('--cacert', authority.cert, '--sni', 'other.example');
  expect([code, stderr]).toEqual([64, expect.stringContaining('other.example')]);
});

test("the advice for an unknown authority names our flag, not one of Node's", async () => {
  const { stderr } = await call('--tls');
  expect(stderr).toContain('--cacert');
  expect(stderr).not.toContain('--use-system-ca');
});
