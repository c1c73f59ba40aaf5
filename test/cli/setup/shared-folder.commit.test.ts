import { execSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { type AddressInfo, createServer, Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { setUp } from '../../../src/cli/setup/setup.ts';
import { fencepostVersion } from '../../../src/telemetry/version.ts';
import { lacks } from '../../harness/requirements.ts';

const config = 'fencepost/fencepost.conf';
let root = '';

const sh = (script: string) => execSync(script, { cwd: root, encoding: 'utf8' });
const setup = (name: string) => setUp(join(root, name), ['127.0.0.1'], {});
const authority = (script: string) => sh(`set -eu; ${script}; printf %s "$FENCEPOST_CACERT"`);

const archive = `fencepost-${fencepostVersion}.tgz`;
const users = 'fencepost/users.acl';
const check =
  `"${process.execPath}" check.mjs --etc ../../etc --program ../../etc --id 1 ` +
  `--address 127.0.0.1 --new-program ${fencepostVersion} ` +
  `${config} ${users} fencepost/cluster-secret`;

/** Returns the installer's refusal, or installs the files and returns its warnings. */
async function install(name: string, flags = ''): Promise<string> {
  await setup(name);
  const { status, stderr } = spawnSync('sh', ['-c', `${check} ${flags}`], {
    cwd: join(root, name, 'node-1'),
  });
  if (status === 0) {
    sh(`cp -r ${name}/node-1/fencepost etc; sha256sum < ${name}/${archive} > etc/archive.sha256
      tail -n 1 ${name}/revisions > etc/fencepost/.revision`);
  }
  return String(stderr);
}

/** Returns the exit code of the installer's check at a terminal. */
function answer(name: string, input: string, command = check): number | null {
  const cwd = join(root, name, 'node-1');
  return spawnSync('script', ['-qec', command, '/dev/null'], { cwd, input }).status;
}

/** Lets the folder `a` install a change. Its copy `b` gets only the files that git carries. */
async function pullAfter(change: string): Promise<void> {
  sh(`echo 'user leaver off' >> a/${users}`);
  await install('a');
  sh(`cp -r a b; cd a; ${change}`);
  expect(await install('a')).toBe('');
  sh(`cp a/revisions b; cp a/${config} b/fencepost`);
}

const changes = [
  ['archive', `echo fix > ${archive}`],
  ['user:leaver', `sed -i 's/^user leaver off/& ~a/' ${users}`],
  ['fencepost/cluster-secret', 'openssl rand -hex 32 >> fencepost/cluster-secret'],
];
const nightly = { tags: 'nightly' };
const addUser = `echo 'user new off' >> b/${users}`;

beforeEach(async () => {
  root = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), "fencepost's $& folder-")));
  sh(`mkdir a etc; touch a/fencepost-${fencepostVersion}.tgz`);
  await setup('a');
  return () => fs.rmSync(root, { recursive: true });
});

test('an old copy brings a removed setting back only after the printed command', async () => {
  sh(`cp a/${config} first; printf 'max-ttl 5000\\nmasterauth hunter2\\n' >> a/${config}`);
  expect(await install('a')).toBe('');
  sh(`cp -r a b; cp first a/${config}`);
  expect(await install('a')).toBe('');
  const refusal = await install('b');
  expect(refusal).toContain('+ max-ttl 5000\n    + masterauth (hidden)\n');
  sh(`cd b; ${/"(echo .*?)"/.exec(refusal)?.[1]}`);
  expect(await install('b')).toBe('');
});

test('a folder without revisions counts as an old copy', async () => {
  expect(await install('a')).toBe('');
  sh(`rm a/revisions; echo max-ttl 5000 >> a/${config}`);
  expect(await install('a')).toMatch(/\+ max-ttl 5000.*This node is unchanged/s);
  expect(sh(`cat etc/${config}`)).not.toContain('max-ttl 5000');
});

test('the revisions of 0.8.0 still count, in the folder and on a node', async () => {
  fs.copyFileSync(new URL('revisions-0.8.0.txt', import.meta.url), join(root, 'sample'));
  sh('mkdir etc/fencepost; tail -n 1 sample > etc/fencepost/.revision');
  expect(await install('a')).toContain('This node is unchanged');
  sh('cp sample a/revisions');
  expect(await install('a')).toBe('');
  expect(sh('cat a/revisions')).toContain(sh('cat sample'));
});

test.each(changes)('a pull gets a warning until it has the %s', nightly, async (part, change) => {
  await pullAfter(change);
  sh(`${addUser}; cp -r etc before`);
  const warning = new RegExp(`warning: your folder hasn't had this node's ${part},`);
  expect(await install('b')).toMatch(warning);
  sh('diff -r before etc');
  expect(await install('b', '--yes')).toMatch(warning);
  sh(`cp -r before/. etc; cp -r a/fencepost a/${archive} b; ${addUser}`);
  expect(await install('b')).toBe('');
});

const atTerminal = test.skipIf(lacks('script'));

atTerminal.each(changes)('a pull without the %s asks at a terminal', nightly, async (_, change) => {
  await pullAfter(change);
  await setup('b');
  expect(['no\n', '\x04', 'yes\n'].map((input) => answer('b', input))).toEqual([1, 1, 0]);
});

atTerminal('the installer asks only if its question is visible, unlike under Ansible', async () => {
  await pullAfter(`echo fix > ${archive}`);
  await setup('b');
  expect(answer('b', 'no\n')).toBe(1);
  expect(answer('b', 'yes\n', `${check} 2> ../log`)).toBe(1);
  expect(sh('cat b/log')).toMatch(/warning: .* archive,.*get the newest files.*add --yes/s);
});

test("a script brings an old secret back only with the node's revision and --yes", async () => {
  await install('a');
  sh('cp -r a b; openssl rand -hex 32 >> a/fencepost/cluster-secret');
  await install('a');
  expect(await install('b')).toContain('This node is unchanged');
  sh('cat etc/fencepost/.revision >> b/revisions');
  expect(await install('b')).toContain('add --yes');
  expect(await install('b', '--yes')).toMatch(/warning: .* fencepost\/cluster-secret,/);
  expect(sh('cat etc/fencepost/cluster-secret')).toBe(sh('cat b/fencepost/cluster-secret'));
});

test('a user that was received and changed again gets a warning', nightly, async () => {
  await pullAfter(`sed -i 's/^user leaver off/& ~a/' ${users}`);
  sh(`sed 's/^user leaver off/& ~b/' a/${users} > b/${users}`);
  expect(await install('b', '--yes')).toMatch(/warning: .* user:leaver,/);
  expect(sh(`cat etc/${users}`)).toContain('~b ~a');
});

test('a user that may have been received and deleted gets a warning', nightly, async () => {
  await pullAfter(`echo 'user guest off' >> ${users}`);
  sh(addUser);
  expect(await install('b')).toMatch(/warning: .* user:guest,/);
});

test('a user that a colleague has deleted gets a warning', nightly, async () => {
  await pullAfter(`sed -i '/^user leaver/d' ${users}`);
  sh(addUser);
  expect(await install('b')).toMatch(/warning: .* deletion of user:leaver,/);
});

test('a user that was added before a pull is installed with --yes', nightly, async () => {
  await install('a');
  sh(`cp -r a b; ${addUser}`);
  await setup('b');
  sh('cp b/revisions a');
  sh(`echo max-ttl 5000 >> a/${config}`);
  expect(await install('a')).toBe('');
  sh(`cp a/revisions b; cp a/${config} b/fencepost`);
  await install('b', '--yes');
  expect(sh(`cat etc/${users}`)).toContain('user new');
});

test("an outdated copy's commit doesn't disturb the complete folder", nightly, async () => {
  await pullAfter(`echo fix > ${archive}`);
  await setup('b');
  sh(`cp b/revisions a; echo max-ttl 5000 >> a/${config}`);
  expect(await install('a')).toBe('');
});

test('a fresh checkout needs --yes if its secrets differ', async () => {
  await install('a');
  sh(`cp -r a b; rm -r b/node-1 b/history.json; echo max-ttl 5000 >> b/${config}`);
  expect(await install('b')).toBe('');
  sh(`rm -r b/node-1 b/history.json; echo fix > b/${archive}`);
  expect(await install('b', '--yes')).toMatch(/warning: .* archive,/);
  expect(sh('cat etc/archive.sha256')).toBe(sh(`sha256sum < b/${archive}`));
});

test('a script needs --yes for a downgrade, but not for an upgrade', nightly, async () => {
  sh(`echo '{ "version": "0.5.0" }' > etc/package.json`);
  expect(await install('a')).toBe('');
  sh(`echo '{ "version": "0.100.0" }' > etc/package.json; echo max-ttl 5000 >> a/${config}`);
  expect(await install('a')).toContain(`downgrade from 0.100.0 to ${fencepostVersion}`);
  expect(sh(`cat etc/${config}`)).not.toContain('max-ttl 5000');
  await install('a', '--yes');
  expect(sh(`cat etc/${config}`)).toContain('max-ttl 5000');
});

test('the installer orders 0.10.0 after 0.9.0, and before 1.0.0', () => {
  const warningOf = ({ from, to }: { from: string; to: string }) => {
    sh(`echo '{ "version": "${from}" }' > etc/package.json`);
    return sh(`cd a/node-1; ${check} --new-program ${to} --yes 2>&1`);
  };
  for (const [older, newer] of [
    ['0.9.0', '0.10.0'],
    ['0.10.0', '1.0.0'],
  ] as const) {
    expect(warningOf({ from: older, to: newer })).toBe('');
    expect(warningOf({ from: newer, to: older })).toContain(`downgrade from ${newer} to ${older}`);
  }
});

atTerminal('the installer asks before a downgrade at a terminal', nightly, () => {
  sh(`echo '{ "version": "0.100.0" }' > etc/package.json`);
  expect(['no\n', '\x04', 'yes\n'].map((input) => answer('a', input))).toEqual([1, 1, 0]);
});

test('a job for 0.7.0 finds the files through a link to cluster.env', () => {
  const job = 'mkdir job; cd job; ln -s ../a/cluster.env .; . ./cluster.env';
  expect(authority(job)).toBe(`${root}/a/ca.crt`);
});

test('a folder of an earlier release survives autocrlf, and ignores node_modules', async () => {
  sh("rm a/.gitattributes; printf '/node-*/' > a/.gitignore");
  await setup('a');
  await setup('a');
  expect(sh('cat a/.gitignore')).toBe('/node-*/\n/node_modules/\n');
  sh(`cd a; git init -q; git add -A; git -c core.autocrlf=true checkout-index -a --prefix=../b/
    cmp cluster.env ../b/cluster.env && cmp ${config} ../b/${config}`);
});

test('cluster.env names its own folder, also in a copy, and from another folder', async () => {
  expect(authority('cp -r a b; cd b; . ./cluster.env')).toBe(`${root}/b/ca.crt`);
  await setup('b');
  expect(authority('cd a; . ../b/cluster.env')).toBe(`${root}/b/ca.crt`);
});

test('git takes no secret and no archive', () => {
  const names = sh('cd a; git init -q; git ls-files -o --exclude-per-directory=.gitignore | xargs');
  expect(names).toBe(
    `.gitattributes .gitignore ca.crt cluster.env fencepost/ca.crt ${config} ` +
      'fencepost/node.crt prometheus-job.yml revisions\n',
  );
});

test("a restore stops at a silent old node, and if it can't look for one", async () => {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const lost = [{ host: '127.0.0.1', port: (server.address() as AddressInfo).port }];
  const plan = { backup: { cluster: '', description: '' }, working: [], members: [], lost };
  sh(`mkdir a/restore-job; echo '${JSON.stringify(plan)}' > a/restore-job/plan.json`);
  const probe = () => setUp(join(root, 'a'), [], { restoreCheck: 'lost' });
  await expect(probe().finally(() => server.close())).rejects.toThrow('still running');
  await expect(probe()).resolves.toBe('');
  const connect = vi.spyOn(Socket.prototype, 'connect').mockImplementation(() => {
    throw Object.assign(new Error('not permitted'), { code: 'EPERM' });
  });
  onTestFinished(() => connect.mockRestore());
  await expect(probe()).rejects.toThrow("can't look for an old node");
});
