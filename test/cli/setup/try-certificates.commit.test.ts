import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';
import { setUp } from '../../../src/cli/setup/setup.ts';
import { fencepostVersion } from '../../../src/telemetry/version.ts';

const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-setup-'));
const read = (name: string) => fs.readFileSync(join(folder, name), 'utf8');
const write = (name: string, text: string) => fs.writeFileSync(join(folder, name), text);
const openssl = (words: string) =>
  execFileSync('openssl', words.split(' '), { cwd: folder, stdio: 'pipe' });
const update = () => setUp(folder, [], {});

beforeAll(async () => {
  write(`fencepost-${fencepostVersion}.tgz`, 'archive');
  await setUp(folder, ['10.0.0.1', '10.0.0.2', '10.0.0.3'], {});
});

afterAll(() => fs.rmSync(folder, { recursive: true }));

/** Uses `openssl ca`, because `openssl x509` can't set the first day before OpenSSL 3.4. */
function issue({
  name = 'fencepost/node',
  signer = 'ca',
  extension = '',
  curve = 'named_curve',
  dates = '-days 30',
}): void {
  const settings = 'database=index\nrand_serial=yes\nnew_certs_dir=.\npolicy=policy';
  const names = 'subjectAltName=IP:10.0.0.1,IP:10.0.0.2,IP:10.0.0.3';
  write('index', '');
  write('ca.cnf', `[own]\n${settings}\n[policy]\nCN=supplied\n[added]\n${names}\n${extension}\n`);
  openssl(`ecparam -name prime256v1 -param_enc ${curve} -genkey -noout -out ${name}.key`);
  openssl(`req -new -subj /CN=below-${signer} -key ${name}.key -out request`);
  const files = `-cert ${signer}.crt -keyfile ${signer}.key -in request -out ${name}.crt`;
  openssl(
    `ca -batch -notext -md sha256 -config ca.cnf -name own -extensions added ${dates} ${files}`,
  );
}

function replace(name: string, text: string): void {
  const before = read(name);
  write(name, text);
  onTestFinished(() => write(name, before));
}

test.each([
  [{ extension: 'extendedKeyUsage=serverAuth' }, /TLS client: INVALID_PURPOSE/],
  [{ extension: 'extendedKeyUsage=clientAuth' }, /TLS server: .* purpose/],
  [{ curve: 'explicit' }, /other nodes couldn't connect/],
  [{ dates: '-startdate 20990101000000Z -enddate 20990201000000Z' }, /not yet valid/],
])('a certificate with %j goes to no node', async (request, error) => {
  const before = read('node-1/fencepost/node.crt');
  issue(request);
  await expect(update()).rejects.toThrow(error);
  expect(read('node-1/fencepost/node.crt')).toBe(before);
});

test('an intermediate CA needs its root, for the nodes and for clients', async () => {
  const root = read('ca.crt');
  issue({ name: 'issuer', extension: 'basicConstraints=critical,CA:TRUE' });
  issue({ signer: 'issuer' });
  for (const name of ['ca.crt', 'fencepost/ca.crt']) replace(name, read('issuer.crt'));
  await expect(update()).rejects.toThrow(/^other nodes .* unable to get issuer certificate/);
  write('fencepost/ca.crt', read('issuer.crt') + root);
  await expect(update()).rejects.toThrow(/^clients .* unable to get issuer certificate/);
  write('ca.crt', read('issuer.crt') + root);
  await update();
});

test('the settings decide which files are tried, and for which use', async () => {
  const name = 'fencepost/fencepost.conf';
  issue({});
  issue({ name: 'fencepost/other', extension: 'extendedKeyUsage=serverAuth' });
  replace(name, read(name).replace('node.crt', 'other.crt'));
  await expect(update()).rejects.toThrow('does not match');
  write(name, read(name).replace('node.key', 'other.key'));
  await expect(update()).rejects.toThrow('INVALID_PURPOSE');
  write(name, read(name).replace('tls-cluster yes', 'tls-cluster no'));
  await update();
});
