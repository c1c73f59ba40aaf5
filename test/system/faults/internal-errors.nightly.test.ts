import { expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../harness/connection.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { startServer } from '../../harness/server-process.ts';
import { HttpServer } from '../../http/http-client.ts';

const preload = new URL('../../harness/buggy-command.js', import.meta.url).href;
const withBugs = { NODE_OPTIONS: `--import ${preload}` };

test('a bug in a command costs one error, and all three nodes continue', async () => {
  const env = { ...withBugs, EXIT_ON_FENCEPOST_BUG: '' };
  const group = await NodeGroup.start({ partitionCount: 1, args: ['--http-port=-1'], env });
  onTestFinished(() => group.stop());
  const follower = ((await group.leader()) % 3) + 1;
  const httpAt = (id: number) => new HttpServer(group.server(id), group.place(id).port + 1000);
  const script = "redis.call('incr', 'n') return redis.pcall('klock', KEYS[1], 'secret', 60000)";
  for (const key of ['bug:before', 'bug:within']) {
    const reply = await group.ask(follower, 'EVAL', script, '1', key);
    expect(String(reply)).toContain('INTERNAL the request hit a bug in Fencepost');
    const body = { owner: 'secret', ttlMs: 60_000 };
    const response = await httpAt(follower).ask('PUT', `/v1/locks/${key}`, { body });
    expect(response).toMatchObject({ status: 500, body: { code: 'INTERNAL' } });
  }
  let count = 0;
  for (const id of group.ids) {
    expect(await group.ask(id, 'INCR', 'n')).toBe(id);
    const { body } = await httpAt(id).ask('GET', '/metrics');
    count += Number(
      /^fencepost_internal_errors_total{source="command"} (\d+)/m.exec(`${body}`)?.[1],
    );
  }
  expect(count).toBe(4);
  const output = group.ids.map((id) => group.server(id).output).join('\n');
  expect(output).toMatch(/internal error in a command.*please report.*\n.*TypeError.*\n +at /);
  expect(output).not.toContain('quotes secret');
});

test('in any other test, the same bug ends the server', async () => {
  const server = await startServer({ env: withBugs });
  onTestFinished(async () => void (await server.stop()));
  const client = await Connection.open(server);
  await expect(client.send('KLOCK', 'bug:before', 'me', '1000')).rejects.toThrow();
  expect(await server.ended()).toMatchObject({ code: 70 });
  expect(server.output).toContain('a bug that quotes me');
});
