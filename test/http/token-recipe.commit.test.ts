import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { runInNewContext } from 'node:vm';
import { expect, test, vi } from 'vitest';
import { addressOf } from '../../src/server/listener.ts';

test('the documented service rejects late writes, and survives an aborted one', async () => {
  const page = readFileSync(new URL('../../docs/use/tokens.md', import.meta.url), 'utf8');
  let stored = { body: '', token: 0 };
  const saveReport = async (body: string, token: number): Promise<boolean> => {
    if (stored.token <= token) stored = { body, token };
    return stored.token === token;
  };
  const console = { error: vi.fn() };
  const source = /```js\n(.*?)```/s.exec(page)?.[1] ?? '';
  const server: Server = runInNewContext(source, { createServer, text, saveReport, console });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const { port } = addressOf(server);

  const worker = connect(port, '127.0.0.1');
  worker.write('PUT / HTTP/1.1\r\nHost: a\r\nFencing-Token: 11\r\nContent-Length: 9\r\n\r\nab');
  await once(server, 'request');
  worker.destroy();
  await expect.poll(() => console.error.mock.calls).toHaveLength(1);

  const statuses: number[] = [];
  for (const token of ['10', '9', '10', 'Infinity', '']) {
    const options = { method: 'PUT', headers: { 'fencing-token': token }, body: `by ${token}` };
    statuses.push((await fetch(`http://127.0.0.1:${port}`, options)).status);
  }
  expect(statuses).toEqual([204, 409, 204, 400, 400]);
  expect(stored).toEqual({ body: 'by 10', token: 10 });
  server.close();
});
