import { execFileSync, spawnSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { get } from 'node:https';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { expect, onTestFinished, test } from 'vitest';
import { fencepostVersion } from '../../src/telemetry/version.ts';
import { findFreePort } from '../harness/free-port.ts';
import { commandIn, repositoryFolder } from '../harness/product.ts';
import { lacks } from '../harness/requirements.ts';
import { RunningProcess } from '../harness/running-process.ts';

const read = (path: string): string => readFileSync(join(repositoryFolder(), path), 'utf8');
const blocksIn = (path: string): readonly string[] =>
  [...read(path).matchAll(/```sh\n(.*?)```/gs)].map(([, x = '']) => x);
const blocks = blocksIn('docs/operate/tls.md');
const blocksWith = (start: string): string => blocks.filter((x) => x.startsWith(start)).join('');

const serverCertificate = 'fencepost/node.crt';
const program = `"${process.execPath}" "${commandIn(repositoryFolder())}"`;
const shells = lacks('zsh') ? ['sh'] : ['sh', 'zsh'];

function createCertificates(shell: string): string {
  const cwd = mkdtempSync(join(tmpdir(), 'fencepost-recipe-'));
  onTestFinished(() => rmSync(cwd, { recursive: true }));
  writeFileSync(join(cwd, `fencepost-${fencepostVersion}.tgz`), '');
  const [setup] = /(?<=`fencepost )cluster setup 127[^`]+/.exec(read('docs/operate/tls.md')) ?? [];
  const script = `${program} ${setup}\n${blocksWith('openssl req -newkey')}`;
  execFileSync(shell, ['-ec', script], { cwd, stdio: 'pipe' });
  return cwd;
}

test.each(shells)('the certificates from %s pass the strict checks of Python 3.13', (shell) => {
  const cwd = createCertificates(shell);
  const args = ['verify', '-x509_strict', '-CAfile', 'ca.crt', serverCertificate, 'client.crt'];
  const output = execFileSync('openssl', args, { cwd, encoding: 'utf8' });
  expect(output).toBe(`${serverCertificate}: OK\nclient.crt: OK\n`);
  // rustls refuses version 1, which OpenSSL 3.0 writes if there is no extension.
  const fields = execFileSync('openssl', ['x509', '-text', '-in', 'client.crt'], { cwd });
  expect(String(fields)).toContain('Version: 3');
});

test("the page's server grants a lock, reports its expiry and is healthy", async () => {
  const cwd = createCertificates('sh');
  const [port, httpPort] = [await findFreePort(), await findFreePort()];
  const env = { FENCEPOST_HTTP_PORT: `${httpPort}`, FENCEPOST_PORT: `${port}` };
  const serve = blocksWith('fencepost serve').replace('7379', `${port}`);
  const script = `cd "${cwd}" && exec ${program} ${serve.replace('fencepost ', '')}`;
  const server = new RunningProcess({ command: ['sh', '-c', script], env });
  const statusOf = (command: string): number | null => {
    const options = { cwd, env: { PATH: process.env.PATH, ...env } };
    return spawnSync('sh', ['-c', `fencepost() { ${program} "$@"; }; ${command}`], options).status;
  };
  const dockerfile = read('deploy/Dockerfile').replaceAll('\\\n', '');
  const [, healthCheck = ''] = /^HEALTHCHECK .* CMD (.+)$/m.exec(dockerfile) ?? [];
  try {
    await expect.poll(() => server.output, { timeout: 60_000 }).toContain('ready on');
    const [lock = 'false'] = /^fencepost lock .*/m.exec(blocks.join('')) ?? [];
    expect([statusOf(lock), statusOf(healthCheck)]).toEqual([0, 0]);
    const [ca, cert, key, own = ''] = ['ca.crt', 'client.crt', 'client.key', serverCertificate].map(
      (name) => readFileSync(join(cwd, name)),
    );
    const request = get(`https://127.0.0.1:${httpPort}/metrics`, { ca, cert, key, agent: false });
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    const expiry = Date.parse(new X509Certificate(own).validTo) / 1000;
    const metrics = await text(response);
    expect(metrics).toContain(`certificate_expiry_timestamp_seconds ${expiry}\n`);
    expect(metrics).toContain(`certificate_warning_timestamp_seconds ${expiry - 14 * 86_400}\n`);
  } finally {
    await server.end('SIGTERM');
  }
  expect(statusOf(healthCheck)).toBe(1);
});
