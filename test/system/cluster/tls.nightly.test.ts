import { copyFileSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { FencepostClient } from '../../../src/index.ts';
import { TestAuthority } from '../../harness/certificates.ts';
import { eventually } from '../../harness/eventually.ts';
import { reservePorts } from '../../harness/free-port.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { runFencepost } from '../../harness/run-command.ts';

const [oldAuthority, newAuthority] = [new TestAuthority(), new TestAuthority()];
const ids = [1, 2, 3];
let group: NodeGroup;
let tlsPort: number;

beforeAll(async () => {
  group = await NodeGroup.start({ partitionCount: 1 });
  tlsPort = await reservePorts(ids.length);
});

afterAll(async () => {
  await group.stop();
  oldAuthority.remove();
  newAuthority.remove();
});

const fileOf = (id: number, end: string) => join(group.folder, `tls-${id}.${end}`);

function installCertificate(id: number, authority: TestAuthority): void {
  const { cert, key } = authority.issue(`node-${id}`);
  copyFileSync(cert, fileOf(id, 'crt'));
  copyFileSync(key, fileOf(id, 'key'));
}

/** Changes the authorities of all running nodes, one after the other. */
async function trust(...authorities: readonly TestAuthority[]): Promise<void> {
  const text = authorities.map(({ cert }) => readFileSync(cert, 'utf8')).join('');
  for (const id of ids) {
    const loadedCount = () => group.server(id).output.split('loaded the changed TLS').length;
    const before = loadedCount();
    writeFileSync(fileOf(id, 'ca'), text);
    await eventually('the node loads the file', 10_000, () => loadedCount() > before || undefined);
  }
}

async function restart(id: number, mode: 'optional' | 'yes'): Promise<void> {
  await group.end(id, 'SIGTERM');
  await group.start(id, [
    ...group.foundingFlags(id),
    ...['--tls-cert-file', fileOf(id, 'crt'), '--tls-key-file', fileOf(id, 'key')],
    ...['--tls-ca-cert-file', fileOf(id, 'ca'), '--tls-port', String(tlsPort + id - 1)],
    ...['--tls-cluster', mode],
  ]);
  await group.leaders();
}

test('changing to TLS and replacing the secret and the authority loses no lock', async () => {
  const nodes = ids.map((id) => `127.0.0.1:${group.place(id).port}`);
  const client = new FencepostClient({ nodes });
  const lock = await client.acquire('report', { ttlMs: 5_000 });

  const oldSecret = readFileSync(group.secretFile, 'utf8');
  const newSecret = `${'new'.repeat(10)}\n`;
  writeFileSync(group.secretFile, oldSecret + newSecret);
  for (const id of ids) {
    installCertificate(id, oldAuthority);
    copyFileSync(oldAuthority.cert, fileOf(id, 'ca'));
    await restart(id, 'optional');
  }
  await trust(oldAuthority, newAuthority);
  writeFileSync(group.secretFile, newSecret);
  for (const id of ids) {
    installCertificate(id, newAuthority);
    await restart(id, 'yes');
  }
  await trust(newAuthority);
  await restart(1, 'yes');

  const kept = readFileSync(join(group.place(1).folder, 'cluster-secret'), 'utf8');
  expect(kept).toContain(newSecret.trim());
  expect(kept).not.toContain(oldSecret.trim());
  expect(lock.signal.aborted).toBe(false);
  expect((await client.get('report'))?.token).toBe(lock.token);
  expect(await lock.release()).toBe(true);
  await client.close();
}, 120_000);

test('clients that use TLS learn the TLS ports of the other nodes', async () => {
  const { cert, key } = newAuthority.issue('client');
  const files = ['--cacert', newAuthority.cert, '--cert', cert, '--key', key];
  const ask = (...args: readonly string[]) =>
    runFencepost(['call', '--tls', ...files, '--port', String(tlsPort), ...args]);
  const { stdout } = await ask('CLUSTER', 'NODES');
  const status = await runFencepost([
    ...['cluster', 'status', '--tls', ...files],
    ...['--port', String(tlsPort)],
  ]);
  for (const id of ids) {
    expect(stdout).toContain(`127.0.0.1:${tlsPort + id - 1}@`);
    expect(status.stdout).toContain(`127.0.0.1:${tlsPort + id - 1} `);
  }
  const address = ['--node', `127.0.0.1:${tlsPort}`];
  const { code } = await runFencepost(['lock', 'other', '--tls', ...files, ...address]);
  expect(code).toBe(0);
});
