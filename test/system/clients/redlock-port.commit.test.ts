import { readFileSync } from 'node:fs';
import { Redis } from 'ioredis';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { TestAuthority } from '../../harness/certificates.ts';
import { askOnce } from '../../harness/connection.ts';
import { findFreePort } from '../../harness/free-port.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { runFencepost } from '../../harness/run-command.ts';
import { startServer } from '../../harness/server-process.ts';

const ids = [1, 2, 3];
const setNx = (key: string) => ['SET', key, 'a-random-owner-1', 'NX', 'PX', '600000'];
const askPort = (group: NodeGroup, id: number, ...args: string[]) =>
  askOnce({ port: group.sparePortOf(id) }, args, 20_000);
const askList = (group: NodeGroup, ...args: string[]) =>
  Promise.all(ids.map((id) => askPort(group, id, ...args)));

let jobCount = 0;

/** Acts as a library with the wrong ports, and returns the logs of the nodes. */
async function listClientPorts(group: NodeGroup): Promise<string> {
  jobCount += 1;
  await Promise.all(ids.map((id) => group.ask(id, ...setNx(`job:${jobCount}`))));
  return ids.map((id) => group.server(id).output).join();
}

describe('a cluster with --redlock-port and --cluster-enabled yes', () => {
  let group: NodeGroup;
  const list = () => ids.map((id) => `127.0.0.1:${group.sparePortOf(id)}`).join(',');

  beforeAll(async () => {
    const flagsOf = (port: number) => ['--redlock-port', `${port}`, '--cluster-enabled', 'yes'];
    group = await NodeGroup.start({ partitionCount: 1, flagsOf });
  }, 120_000);

  afterAll(() => group.stop());

  test('grants a lock through every Redlock port, and not on the client port', async () => {
    expect(await askList(group, ...setNx('report'))).toEqual(['OK', 'OK', 'OK']);
    expect(await group.ask(1, ...setNx('report'))).toBe(null);
  });

  test.each([
    ['INFO', /redis_mode:standalone.*connected_slaves:0.*cluster_enabled:0/s],
    ['HELLO', /mode,standalone/],
    ['CONFIG GET cluster-enabled', /,no$/],
    ['CLUSTER NODES', /cluster support disabled/],
    ['CLUSTER SLOTS', /cluster support disabled/],
    ['CLUSTER SHARDS', /cluster support disabled/],
    ['SENTINEL MASTERS', /unknown command/],
    ['SENTINEL GET-MASTER-ADDR-BY-NAME mymaster', /unknown command/],
  ])('answers %s there as a standalone server', async (line, reply) => {
    expect(String(await askPort(group, 1, ...line.split(' ')))).toMatch(reply);
    expect(String(await group.ask(1, ...line.split(' ')))).not.toMatch(reply);
  });

  test('shows the list in its status', async () => {
    const status = async (...flags: string[]) =>
      (await group.runClusterCommand(2, 'status', ...flags)).stdout;
    await expect.poll(() => status()).toContain(`\nonly for Redlock libraries: ${list()}\n`);
    const nodes: { redlockAddress: string }[] = JSON.parse(await status('--json')).nodes;
    expect(nodes.map(({ redlockAddress }) => redlockAddress).join()).toBe(list());
  });

  test('names the list in the log and the doctor if a library uses the client ports', async () => {
    await expect
      .poll(() => listClientPorts(group))
      .toContain(`${list()}. That port is only for Redlock libraries`);
    expect((await runFencepost(['doctor', '--port', `${group.portOf(1)}`])).stdout).toContain(
      list(),
    );
  });
});

test('the Redlock port has the TLS and the password of the client port', async () => {
  const authority = new TestAuthority();
  onTestFinished(() => authority.remove());
  const { cert, key } = authority.issue('server');
  const [port, tlsPort] = [await findFreePort(), await findFreePort()];
  const server = await startServer({
    args: [
      ...['--redlock-port', `${port}`, '--tls-port', `${tlsPort}`, '--requirepass', 'secret'],
      ...['--tls-cert-file', cert, '--tls-key-file', key, '--tls-auth-clients', 'no'],
    ],
  });
  onTestFinished(async () => void (await server.stop()));
  const tls = { ca: readFileSync(authority.cert) };
  const client = new Redis({ host: '127.0.0.1', port, tls, protocol: 2, enableReadyCheck: false });
  onTestFinished(() => client.disconnect());
  await expect(client.get('report')).rejects.toThrow('NOAUTH');
  await client.auth('secret');
  expect(await client.get('report')).toBe(null);
  await expect(client.call('SENTINEL', 'MASTERS')).rejects.toThrow('on the Redlock port');
});

test('a Redlock port that equals the client port is rejected', async () => {
  const port = await findFreePort();
  const starting = startServer({ port, args: ['--redlock-port', `${port}`] });
  await expect(starting).rejects.toThrow('is the same as --port');
});
