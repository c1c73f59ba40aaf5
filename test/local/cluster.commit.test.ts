import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { type AddressInfo, createServer, Server } from 'node:net';
import { join } from 'node:path';
import { Redis } from 'ioredis';
import { afterEach, beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { type LocalServerOptions, startLocalCluster } from '../../src/local/cluster.ts';
import { findFreePort } from '../harness/free-port.ts';
import { repositoryFolder } from '../harness/product.ts';
import { noNodes, TemporaryNodes } from '../harness/temporary-nodes.ts';
import { documentedFloorAt } from '../harness/token-floor.ts';

const root = repositoryFolder();
const program = join(root, 'dist/cli/local-node.js');
let nodes: TemporaryNodes;

beforeEach(() => {
  nodes = new TemporaryNodes();
  vi.stubEnv('TMPDIR', nodes.folder);
});

afterEach(() => {
  vi.useRealTimers();
  vi.restoreAllMocks();
  vi.unstubAllEnvs();
  nodes.remove();
});

async function start(options: LocalServerOptions = {}) {
  const { server } = await startLocalCluster(program, options);
  onTestFinished(server.stop);
  return server;
}

async function lockAt(url: string, password = ''): Promise<unknown> {
  const redis = new Redis(url, { password });
  return await redis.call('KLOCK', 'report', 'me', 60_000).finally(() => redis.disconnect());
}

async function takePort(): Promise<AddressInfo> {
  const other = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1');
  onTestFinished(() => void other.close());
  await once(other, 'listening');
  return other.address() as AddressInfo;
}

test('servers that start together have their own data, and stop leaves nothing', async () => {
  const servers = await Promise.all([start(), start(), start()]);
  for (const { url } of servers) expect(await lockAt(url)).toBeGreaterThan(0);
  for (const { port, url, httpUrl } of servers) {
    expect(url).toBe(`redis://127.0.0.1:${port}`);
    expect((await fetch(`${httpUrl}/v1/locks/report`)).status).toBe(200);
  }
  expect(nodes.list().folders).toHaveLength(3);
  await Promise.all(servers.flatMap(({ stop }) => [stop(), stop()]));
  expect(nodes.list()).toEqual(noNodes);
});

test("settings apply, but the application's variables and fake timers don't", {
  tags: 'nightly',
}, async () => {
  vi.stubEnv('FENCEPOST_TOKENS_ABOVE', '0');
  vi.stubEnv('NODE_OPTIONS', '--require ./missing-loader.js');
  const floor = documentedFloorAt(Date.now());
  vi.useFakeTimers();
  const server = await start({ settings: { requirepass: 'secret' } });
  vi.useRealTimers();
  expect(await lockAt(server.url, 'secret')).toBeGreaterThan(floor);
  expect((await fetch(`${server.httpUrl}/v1/locks/report`)).status).toBe(401);
});

test('a cluster starts again on other ports if a free one is taken first', {
  tags: 'nightly',
}, async () => {
  const taken = await takePort();
  const { address } = Server.prototype;
  let count = 0;
  vi.spyOn(Server.prototype, 'address').mockImplementation(function (this: Server) {
    count += 1;
    // The third port is the peer port of node 1.
    return count === 3 ? taken : address.call(this);
  });
  const server = await start({ nodes: 2 });
  expect(count).toBeGreaterThanOrEqual(12);
  expect(nodes.list().folders).toHaveLength(2);
  const tokens = await Promise.all(server.nodes.map((node) => lockAt(`redis://${node}`)));
  expect(tokens).toEqual([expect.any(Number), tokens[0]]);
});

test('a chosen port that is taken is reported', { tags: 'nightly' }, async () => {
  const { port } = await takePort();
  const message = expect.stringContaining(`port ${port} `);
  await expect(start({ port })).rejects.toMatchObject({ code: 'ADDRESS_IN_USE', message });
  expect(nodes.list()).toEqual(noNodes);
});

test.each([
  [7379, 'the options must be an object, got 7379'],
  [{ node: 3 }, "unknown option 'node'"],
  [{ nodes: 0 }, 'nodes must be a whole number from 1 to 9, got 0'],
  [{ nodes: '3' }, "got '3'"],
  [{ nodes: 3, port: 65_534 }, 'port must be a whole number from 0 to 65533'],
  [{ settings: { data: './data' } }, "the setting 'data' is fixed"],
  [{ settings: { requirepass: undefined } }, 'must be a string or a number'],
  [{ settings: { password: 'secret' } }, "unknown setting 'password'"],
  [{ settings: { partitions: 'many' } }, "got 'many'"],
])('%j is refused', async (options, text) => {
  const expected = { code: 'BAD_OPTION', message: expect.stringContaining(text) };
  await expect(start(options as LocalServerOptions)).rejects.toMatchObject(expected);
  expect(nodes.list()).toEqual(noNodes);
});

test.each([
  ['returns without stop', 'startServer()', 0],
  ['is killed', "startServer().then(() => process.kill(process.pid, 'SIGKILL'))", null],
  ['is killed with its group', "startServer().then(() => process.kill(0, 'SIGKILL'))", null],
  [
    'is killed while the server writes its first files',
    `startServer();
    const isWriting = () => fs.readdirSync(os.tmpdir(), { recursive: true }).length > 1;
    setInterval(() => isWriting() && process.kill(process.pid, 'SIGKILL'))`,
    null,
  ],
  [
    'is killed during the start',
    `startServer();
    setInterval(() => fs.readdirSync(os.tmpdir()).length && process.kill(process.pid, 'SIGKILL'))`,
    null,
  ],
])(
  'the server and its folder disappear if the parent %s',
  { tags: 'nightly' },
  async (_, code, exitCode) => {
    const script = `const { startServer } = require('fencepost/server'); ${code}`;
    const options = { cwd: root, detached: true, stdio: 'ignore' } as const;
    const [ended] = await once(spawn(process.execPath, ['-e', script], options), 'exit');
    expect(ended).toBe(exitCode);
    await expect.poll(() => nodes.list()).toEqual(noNodes);
  },
);

test('a Redlock port that is taken is replaced with a free one', async () => {
  const port = await findFreePort();
  // If another process has that port, it is taken all the same.
  const other = createServer().listen(port + 2_000, '127.0.0.1');
  onTestFinished(() => void other.close());
  await once(other, 'listening').catch(() => undefined);
  const { redlockNodes } = await start({ port });
  expect(redlockNodes).not.toContain(`127.0.0.1:${port + 2_000}`);
  expect(await lockAt(`redis://${redlockNodes[0]}`)).toBeGreaterThan(0);
});
