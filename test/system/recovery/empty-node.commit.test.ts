import { afterAll, beforeAll, expect, test } from 'vitest';
import { exitCodes } from '../../../src/cli/exit-codes.ts';
import { eventually } from '../../harness/eventually.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { runMain } from '../../harness/run-main.ts';
import { startServer } from '../../harness/server-process.ts';

const printListens = `import { Server } from 'node:net';
  const { listen } = Server.prototype;
  Server.prototype.listen = function (...args) {
    if (args[0]?.port) console.log('opens port', args[0].port);
    return listen.apply(this, args);
  };`;
const env = { NODE_OPTIONS: `--import=data:text/javascript,${encodeURIComponent(printListens)}` };

function expectEachPortOnce({ output, port }: { output: string; port: number }): void {
  const lines = output.match(/opens port \d+/g) ?? [];
  expect(lines).toContain(`opens port ${port}`);
  expect(lines).toEqual([...new Set(lines)]);
}

let group: NodeGroup;

beforeAll(async () => {
  group = await NodeGroup.choose({ nodeCount: 1, env });
  group.launch(1);
  await eventually('the node listens', 60_000, () => group.ask(1, 'PING').catch(() => undefined));
});

afterAll(() => group.stop());

test('a node without a cluster sets up connections, and already presents a cluster', async () => {
  const connection = await group.connect(1);
  const lines = ['SELECT 3', 'ECHO a', 'TIME', 'ROLE', 'READONLY', 'ACL WHOAMI', 'SUBSCRIBE c'];
  const replies = await connection.sendAll(lines.map((line) => line.split(' ')));
  expect(replies.filter((reply) => reply instanceof Error)).toEqual([]);
  expect(await group.ask(1, 'INFO')).toContain('redis_mode:cluster');
  for (const line of ['GET k', 'MULTI', 'CLUSTER SLOTS', 'SENTINEL MASTERS', 'FENCEPOST STATUS'])
    expect(String(await group.ask(1, ...line.split(' ')))).toContain('CLUSTERDOWN');
  // The subscriber gets no messages here, so it should try another node.
  await expect.poll(() => connection.isOpen).toBe(false);
});

test.each([
  ['cluster status --user app', 'may not know this user or password yet'],
  ['get job --user app', 'may not know this user or password yet'],
  ['call SCRIPT LOAD return', 'fencepost cluster status'],
])('"%s" and the log say why the connection closed', { tags: 'nightly' }, async (line, reason) => {
  const result = await runMain(line.split(' '), { env: { FENCEPOST_PORT: `${group.portOf(1)}` } });
  expect(result.stderr).toContain(reason);
  expect(result.code).toBe(exitCodes.unavailable);
  expect(group.findProcess(1)?.output).toMatch(/closed a connection.*CLUSTERDOWN/);
});

test('a node that enters its cluster opens each port once', async () => {
  await group.init(1);
  await group.untilServing(1);
  expect(await group.ask(1, 'SET', 'job', 'me', 'NX')).toBe('OK');
  expectEachPortOnce(group.server(1));
});

test('a new single server opens each port once', async () => {
  const server = await startServer({ env });
  await server.stop();
  expectEachPortOnce(server);
});
