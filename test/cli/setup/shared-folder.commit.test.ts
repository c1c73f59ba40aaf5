import { execSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { type AddressInfo, createServer, Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { setUp } from '../../../src/cli/setup/setup.ts';
import { fencepostVersion } from '../../../src/telemetry/version.ts';

const config = 'fencepost/fencepost.conf';
let root = '';

const sh = (script: string) => execSync(script, { cwd: root, encoding: 'utf8' });
const setup = (name: string) => setUp(join(root, name), ['127.0.0.1'], {});
const authority = (script: string) => sh(`set -eu; ${script}; printf %s "$FENCEPOST_CACERT"`);

/** Returns the installer's refusal, or installs the files. */
async function install(name: string): Promise<string> {
  await setup(name);
  const args = `check.mjs --etc ../../etc --id 1 --address 127.0.0.1 ${config}`.split(' ');
  const { status, stderr } = spawnSync(process.execPath, args, { cwd: join(root, name, 'node-1') });
  if (status === 0)
    sh(`cp -r ${name}/fencepost etc; tail -n 1 ${name}/revisions > etc/fencepost/.revision`);
  return String(stderr);
}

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

test('a pipeline that keeps no revisions, as for 0.7.0, only gets a warning', async () => {
  expect(await install('a')).toBe('');
  sh(`rm a/revisions; echo max-ttl 5000 >> a/${config}`);
  expect(await install('a')).toMatch(/warning: .*\+ max-ttl 5000/s);
  expect(sh(`cat etc/${config}`)).toContain('max-ttl 5000');
});

test('the revisions of 0.8.0 still count, in the folder and on a node', async () => {
  fs.copyFileSync(new URL('revisions-0.8.0.txt', import.meta.url), join(root, 'sample'));
  sh('mkdir etc/fencepost; tail -n 1 sample > etc/fencepost/.revision');
  expect(await install('a')).toContain('This node is unchanged');
  sh('cp sample a/revisions');
  expect(await install('a')).toBe('');
  expect(sh('cat a/revisions')).toContain(sh('cat sample'));
});

test('setup warns if a revision has arrived without its secrets', async () => {
  const stderr = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  onTestFinished(() => stderr.mockRestore());
  sh("cp -r a b; echo 'user new off' >> a/fencepost/users.acl");
  await setup('a');
  expect(stderr.mock.calls.join()).not.toContain('earlier revision');
  sh('cp a/revisions b');
  await setup('b');
  await setup('b');
  expect(stderr.mock.calls.join().match(/earlier revision/g)).toHaveLength(2);
});

test('cluster.env names its own folder, also in a copy, and from another folder', async () => {
  expect(authority('cp -r a b; cd b; . ./cluster.env')).toBe(`${root}/b/ca.crt`);
  await setup('b');
  expect(authority('cd a; . ../b/cluster.env')).toBe(`${root}/b/ca.crt`);
});

test("the cluster.env of 0.7.0 follows its folder, but keeps the operator's paths", async () => {
  const own = `export FENCEPOST_REQUIREPASS_FILE='${root.replace("'", "'\\''")}/admin.password'\n`;
  const text = `export FENCEPOST_NODES=\nexport FENCEPOST_CACERT="/moved/away/ca.crt"\n${own}`;
  fs.writeFileSync(join(root, 'a/cluster.env'), text);
  sh('touch admin.password');
  await setup('a');
  expect(authority('. a/cluster.env')).toBe(`${root}/a/ca.crt`);
  expect(sh('cat a/cluster.env')).toContain(own);
});

test('git takes no secret and no archive', () => {
  const names = sh('cd a; git init -q; git ls-files -o --exclude-per-directory=.gitignore | xargs');
  expect(names).toBe(
    `.gitignore ca.crt cluster.env fencepost/ca.crt ${config} fencepost/node.crt ` +
      'prometheus-job.yml revisions\n',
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
