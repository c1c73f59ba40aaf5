import { X509Certificate } from 'node:crypto';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { withDraft } from '../../../src/cli/setup/draft.ts';
import { readHistory } from '../../../src/cli/setup/history.ts';
import { recordCluster } from '../../../src/cli/setup/progress.ts';
import { setUp } from '../../../src/cli/setup/setup.ts';
import { readTarget } from '../../../src/cli/setup/target.ts';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { blocksOf, printedCommands } from '../../harness/manual.ts';

const addresses = ['10.0.0.1', '10.0.0.2', '10.0.0.3'];
const flags = { name: ['locks.internal'], prefix: 'app:' };
let folder = '';
let output = '';

const read = (name: string) => fs.readFileSync(join(folder, name), 'utf8');
const write = (name: string, text: string) =>
  fs.writeFileSync(join(folder, name), text, { mode: 0o600 });
const names = () => fs.readdirSync(folder, { recursive: true, encoding: 'utf8' });
const statOf = (name: string) => fs.statSync(join(folder, name));
const contents = () => new Map(names().map((it) => [it, statOf(it).isFile() ? read(it) : '']));
const certificate = () => new X509Certificate(read('node-1/fencepost/node.crt'));

beforeEach(async () => {
  folder = fs.mkdtempSync(join(tmpdir(), "fencepost's setup-"));
  write(`fencepost-${fencepostVersion}.tgz`, 'archive');
  output = await setUp(folder, addresses, flags);
  return () => fs.rmSync(folder, { recursive: true });
});

test('the guide shows the printed commands, and takes a lock with its tenth command', () => {
  expect(printedCommands(output)).toBe(blocksOf(2).join('').trim());
  const script = [1, 2, 3].flatMap((step) => blocksOf(step)).join('');
  const commands = script.split(/[\n;&|]+/).filter((each) => each.trim() !== '');
  expect(commands.length).toBeLessThanOrEqual(10);
  expect(commands.at(-1)).toMatch(/^fencepost run /);
});

test("all files are private, and the nodes get neither the CA's key nor a password", async () => {
  expect(names().filter((name) => (statOf(name).mode & 0o077) !== 0)).toEqual([]);
  write('fencepost/users.acl.original', read('fencepost/users.acl'));
  await setUp(folder, [], {});
  const shipped = [...contents()].filter(([name]) => name.startsWith('node-')).join();
  for (const name of ['ca.key', 'admin.password', 'app.password']) {
    expect(shipped + output).not.toContain(read(name).trim());
  }
  expect(output).not.toContain(read('fencepost/cluster-secret').trim());
});

test("the installers get this version's Linux archives instead of the npm archive", async () => {
  write('fencepost-0.0.1-linux-x64.tar.gz', 'old');
  expect(await setUp(folder, [], {})).toContain(`contain fencepost-${fencepostVersion}.tgz.`);
  for (const name of ['x64', 'arm64'])
    write(`fencepost-${fencepostVersion}-linux-${name}.tar.gz`, name);
  await setUp(folder, [], {});
  expect(
    names()
      .filter((name) => /^node-1.*gz$/.test(name))
      .map(read)
      .sort(),
  ).toEqual(['arm64', 'x64']);
});

test('the history.json of 0.7.0 keeps its content', async () => {
  const stored = {
    users: [['user former off -@all']],
    peers: ['1=10.0.0.9:17379'],
    adminPasswords: ['former'],
    hasCluster: true,
  };
  write('history.json', JSON.stringify(stored));
  expect(await withDraft(folder, readHistory)).toEqual(stored);
});

test('a second run changes nothing, and needs no key of the CA', async () => {
  fs.rmSync(join(folder, 'ca.key'));
  const before = contents();
  await setUp(folder, addresses.toReversed(), flags);
  expect(contents()).toEqual(before);
});

test('a new address changes only the lists and the certificate, and keeps edits', async () => {
  const edited = ['cluster.env', 'prometheus-job.yml', 'fencepost/fencepost.conf'];
  for (const name of edited) write(name, `${read(name)}# mine\n`.replaceAll('\n', '\r\n'));
  const before = contents();
  const report = await setUp(folder, addresses.with(1, '10.0.0.9'), {});
  expect(report).toContain('node 2: 10.0.0.9 (was 10.0.0.2)');
  expect(printedCommands(report)).toMatch(/^.* apply --addresses &&\nscp -rp node-2 10.0.0.9:/);
  expect(await setUp(folder, [], {})).toContain(report.slice(report.indexOf('Install')));
  for (const name of edited) before.set(name, before.get(name)?.replaceAll('\r', '') ?? '');
  for (const [name, text] of contents()) {
    if (/node.crt$|^node-|^history|^revisions/.test(name)) continue;
    expect(text, name).toBe(before.get(name)?.replace('10.0.0.2', '10.0.0.9'));
  }
  expect(read('node-3/fencepost/fencepost.conf')).toBe(read('fencepost/fencepost.conf'));
  expect(certificate().subjectAltName).toMatch(/^[^2]*10.0.0.9[^2]*DNS:locks.internal$/);
});

test('a renewed certificate keeps its names', async () => {
  const report = await setUp(folder, ['fd00::1', 'b.example', '10.0.0.3'], { name: ['fd00::9'] });
  expect(report).toContain("node-1 '[fd00::1]:' && ssh -t fd00::1 ");
  const before = certificate();
  await setUp(folder, [], { renew: true });
  expect(certificate().serialNumber).not.toBe(before.serialNumber);
  expect(certificate().subjectAltName).toBe(before.subjectAltName);
});

test("a removed node's folder is deleted, but no folder of the operator", async () => {
  fs.mkdirSync(join(folder, 'node-4'));
  await expect(setUp(folder, [...addresses, '10.0.0.4'], {})).rejects.toThrow('move it aside');
  await setUp(folder, addresses.slice(1), {});
  expect(names().filter((name) => /^node-\d$/.test(name))).toEqual(['node-2', 'node-3', 'node-4']);
});

test.for([
  ['fencepost/fencepost.conf', 'prot 1', "line 1: unknown setting 'prot'"],
  ['fencepost/fencepost.conf', '', "lacks 'peers'"],
  ['fencepost/fencepost.conf', undefined, 'is missing'],
  ['fencepost/cluster-secret', 'short', 'shorter'],
  ['fencepost/cluster-secret', undefined, 'is missing'],
  ['fencepost/users.acl', 'user app on password', 'Syntax error'],
  ['fencepost/users.acl', '', 'without a password'],
  ['fencepost/users.acl', undefined, 'is missing'],
  ['fencepost/node.crt', '', 'is empty'],
  ['app.password', 'another', 'lacks the password in app.password'],
  ['history.json', '{}', 'is damaged'],
  ['ca.key', undefined, 'needs ca.key'],
] as const)('nothing changes if %s is %j', async ([name, text, message]) => {
  if (text === undefined) fs.rmSync(join(folder, name));
  else write(name, text);
  const before = contents();
  await expect(setUp(folder, [...addresses, '10.0.0.4'], {})).rejects.toThrow(message);
  expect(contents()).toEqual(before);
});

test.for(['dir /var/ssd', 'BIND 0.0.0.0', 'peer-bind ::', 'node-id 2', 'member-file /m'])(
  '%s is refused, because the installer would override it',
  async (line) => {
    write('fencepost/fencepost.conf', `${read('fencepost/fencepost.conf')}${line}\n`);
    const before = contents();
    await expect(setUp(folder, [], {})).rejects.toThrow('has no effect, so remove it');
    expect(contents()).toEqual(before);
  },
);

test('the loss of two machines leads to a recovery, not to a new cluster', async () => {
  const report = await setUp(folder, ['10.0.0.1', '10.0.0.8', '10.0.0.9'], {});
  expect(report).toContain('--from-survivors');
  expect(report).not.toContain('init');
});

test('users that would lock the administrator out are not applied', async () => {
  const users = read('fencepost/users.acl');
  for (const rule of ['-@dangerous', 'off']) {
    write('fencepost/users.acl', users.replace('+@all', `+@all ${rule}`));
    await expect(withDraft(folder, (draft) => readTarget(draft, {}))).rejects.toThrow('file would');
  }
});

test('the present and later installers know that the cluster exists', async () => {
  expect(read('node-2/node.env')).toContain('has_cluster=false');
  await withDraft(folder, (draft) => recordCluster(draft, readTarget(draft, {}).members));
  expect(read('node-2/node.env')).toContain('has_cluster=true');
  await setUp(folder, [], {});
  expect(read('node-2/node.env')).toContain('has_cluster=true');
});

test('two ports need different numbers', async () => {
  write('fencepost/fencepost.conf', read('fencepost/fencepost.conf').replace('8379', '7379'));
  await expect(setUp(folder, [], {})).rejects.toThrow("can't both be 7379");
});

test('a prefix can neither add rules nor change an existing user', async () => {
  await expect(setUp(folder, [], { prefix: 'a +@all' })).rejects.toThrow('takes letters');
  await expect(setUp(folder, [], { prefix: 'other:' })).rejects.toThrow('edit the user app');
});

test('an expired certificate goes to no node', async () => {
  vi.setSystemTime(Date.parse(certificate().validTo) + 1000);
  onTestFinished(() => void vi.useRealTimers());
  await expect(setUp(folder, [], {})).rejects.toThrow('use --renew');
});

test.for(['ca.crt', 'fencepost/ca.crt'])('%s must have signed the certificate', async (name) => {
  write(name, read('fencepost/node.crt'));
  await expect(setUp(folder, [], {})).rejects.toThrow(`${name} lacks the CA`);
});
