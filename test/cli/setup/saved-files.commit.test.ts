import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, expect, test } from 'vitest';
import { setUp } from '../../../src/cli/setup/setup.ts';
import { fencepostVersion } from '../../../src/telemetry/version.ts';

const addresses = ['10.0.0.1', '10.0.0.2', '10.0.0.3'];
const ownFiles = [
  '.gitignore',
  'ca.crt',
  'ca.key',
  'admin.password',
  'cluster.env',
  'history.json',
  'revisions',
];
const nodeFiles = ['fencepost.conf', 'users.acl', 'cluster-secret', 'ca.crt', 'node.key'];
let folder = '';

const read = (name: string): string => fs.readFileSync(join(folder, name), 'utf8');

beforeEach(async () => {
  folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-saved-'));
  fs.writeFileSync(join(folder, `fencepost-${fencepostVersion}.tgz`), 'archive');
  await setUp(folder, addresses, { prefix: 'app:' });
  return () => fs.rmSync(folder, { recursive: true });
});

test('a space after a password is named as the cause of a mismatch', async () => {
  fs.writeFileSync(join(folder, 'app.password'), read('app.password').replace('\n', ' \n'));
  await expect(setUp(folder, [], {})).rejects.toThrow('app.password, which includes the spaces');
});

test('git ignores the secrets of a new cluster in a folder that has a .gitignore', async () => {
  const repository = join(folder, 'repository');
  execFileSync('git', ['init', '-q', repository]);
  fs.writeFileSync(join(repository, '.gitignore'), '*.log');
  fs.writeFileSync(join(repository, `fencepost-${fencepostVersion}.tgz`), 'archive');
  await setUp(repository, addresses, {});
  const names = [
    'a.log',
    'ca.key',
    'admin.password',
    'fencepost/cluster-secret',
    'node-1/node.env',
  ];
  const ignored = execFileSync('git', ['check-ignore', 'ca.crt', ...names], { cwd: repository });
  expect(String(ignored).trim().split('\n')).toEqual(names);
});

test.each<[string, (text: string) => string | Buffer]>([
  ['UTF-16', (text) => Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le')],
  ['UTF-8 with a mark', (text) => `\ufeff${text}`],
  ['lines that end with CR', (text) => text.replaceAll('\n', '\r')],
])('a folder that was saved in %s renews, and gives the nodes UTF-8', async (_, save) => {
  const forNode = (): readonly string[] =>
    nodeFiles.map((name) => read(`node-1/fencepost/${name}`).replace(/\r\n?/g, '\n'));
  const forOthers = (): readonly string[] => ['cluster.env', '.gitignore'].map(read);
  const before = [forNode(), forOthers()];
  const certificate = read('node-1/fencepost/node.crt');

  for (const name of [...ownFiles, ...nodeFiles.map((each) => `fencepost/${each}`)]) {
    fs.writeFileSync(join(folder, name), save(read(name)));
  }
  await setUp(folder, addresses, { prefix: 'app:', renew: true });
  expect([forNode(), forOthers()]).toEqual(before);
  expect(read('node-1/fencepost/node.crt')).not.toBe(certificate);
});
