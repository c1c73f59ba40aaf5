import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { afterEach, beforeEach, expect, onTestFinished, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { RunningProcess } from '../../harness/running-process.ts';
import { noNodes, TemporaryNodes } from '../../harness/temporary-nodes.ts';

let nodes: TemporaryNodes;

beforeEach(() => {
  nodes = new TemporaryNodes();
});

afterEach(() => nodes.remove());

async function startDev(nodeCount: number, ...flags: readonly string[]) {
  const args = ['dev', '--nodes', String(nodeCount), '--port', '0', ...flags];
  const command = [process.execPath, fencepostCommand, ...args];
  const dev = new RunningProcess({ command, env: { TMPDIR: nodes.folder } });
  onTestFinished(async () => void (await dev.end('SIGTERM')));
  await expect.poll(() => dev.output, { timeout: 100_000 }).toContain('Ready.');
  const rows = [...dev.output.matchAll(/^[0-9] +redis:\/\/(\S+) +(\S+) +([0-9]+)$/gm)];
  const members = rows.map(([, address = '', httpUrl = '', pid]) => {
    return { address, httpUrl, pid: Number(pid) };
  });
  return { dev, members };
}

test('three nodes keep a lock when one is killed, and Ctrl-C leaves nothing', async () => {
  const { dev, members } = await startDev(3);
  const addresses = members.map(({ address }) => address);
  expect(addresses).toHaveLength(3);
  expect(dev.output).toContain(`export FENCEPOST_NODES=${addresses.join(',')}\n`);
  for (const { httpUrl } of members) expect((await fetch(`${httpUrl}/readyz`)).status).toBe(200);
  expect(dev.output).toMatch(/^only for Redlock libraries: (127\.0\.0\.1:\d+,?){3}$/m);
  const locks = new FencepostClient({ nodes: addresses });
  onTestFinished(() => locks.close());
  const lock = await locks.acquire('report', { ttlMs: 600_000 });
  for (const { pid } of members.slice(0, 1)) process.kill(pid, 'SIGKILL');
  await expect.poll(() => dev.output).toContain('node 1 has ended: SIGKILL');
  const env = { FENCEPOST_NODES: addresses.join(',') };
  const get = async () => (await runFencepost(['get', 'report'], { env })).stdout;
  await expect.poll(get).toContain(lock.owner);
  await lock.release();
  expect(await dev.end('SIGINT')).toEqual({ code: 0, signal: null });
  expect(nodes.list()).toEqual(noNodes);
});

test('tokens keep growing after a restart', async () => {
  const firstToken = async (): Promise<number> => {
    const { dev, members } = await startDev(1);
    const locks = new FencepostClient({ nodes: members.map(({ address }) => address) });
    const { token } = await locks.acquire('report', { ttlMs: 60_000 });
    await locks.close();
    await dev.end('SIGINT');
    return token;
  };
  expect(await firstToken()).toBeLessThan(await firstToken());
});

test('dev fails when its last node has ended', async () => {
  const { dev, members } = await startDev(1);
  for (const { pid } of members) process.kill(pid, 'SIGKILL');
  expect(await dev.ended()).toEqual({ code: 1, signal: null });
  expect(nodes.list()).toEqual(noNodes);
});

test('dev names a port that is taken, and stops the other nodes', async () => {
  const other = createServer().listen(0, '127.0.0.1');
  onTestFinished(() => void other.close());
  await once(other, 'listening');
  const { port } = other.address() as AddressInfo;
  const args = ['dev', '--nodes', '2', '--port', String(port)];
  const { code, stderr } = await runFencepost(args, { env: { TMPDIR: nodes.folder } });
  expect(stderr).toMatch(/^fencepost: port [0-9]+ .* already in use .* choose another --port.*\n$/);
  expect(code).toBe(1);
  expect(nodes.list()).toEqual(noNodes);
});

test.each([
  ['--nodes three', "argument 'three' is invalid"],
  ['--port 0 --tokens-above soon', '--tokens-above'],
  ['--nodes 10', 'nodes must be a whole number from 1 to 9, got 10'],
  ['--port 70000', 'port must be a whole number from 0 to 65535, got 70000'],
])('dev %s is a usage error', async (args, text) => {
  const result = await runFencepost(['dev', ...args.split(' ')]);
  expect(result).toEqual({ code: 64, stdout: '', stderr: expect.stringContaining(text) });
});
