import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, expect, onTestFinished, test } from 'vitest';
import { clusterStatusOf } from '../../../src/inspection/cluster-status.ts';
import { type CertificatePaths, TestAuthority } from '../../harness/certificates.ts';
import { NodeGroup } from '../../harness/node-group.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { buildRelease, lacksRelease, lastRelease } from '../../harness/release-build.ts';

const [authority, next] = [new TestAuthority(), new TestAuthority()];
const good = authority.issue('good');
const ids = [1, 2, 3];
let group: NodeGroup;

afterAll(() => {
  authority.remove();
  next.remove();
});

const poll = (read: () => unknown) => expect.poll(read, { timeout: 30_000 });
const fileOf = (id: number, end: string) => join(group.folder, `${id}.${end}`);
const statusOf = async (id: number) => clusterStatusOf(await group.ask(id, 'FENCEPOST', 'STATUS'));
const stateOf = (id: number) => poll(async () => (await statusOf(id)).state);
const get = async (id: number, path: string) =>
  (await fetch(`http://127.0.0.1:${group.sparePortOf(id)}${path}`)).text();
const writeUsers = (id: number, password: string) =>
  writeFileSync(fileOf(id, 'acl'), `user app on >${password} ~* +@lock\n`);

function install(id: number, { cert, key }: CertificatePaths, trusted = [authority]): void {
  copyFileSync(cert, fileOf(id, 'crt'));
  copyFileSync(key, fileOf(id, 'key'));
  writeFileSync(fileOf(id, 'ca'), trusted.map((each) => readFileSync(each.cert)).join(''));
}

function flagsOf(id: number): readonly string[] {
  return [
    ...group.foundingFlags(id),
    ...['--tls-cert-file', fileOf(id, 'crt'), '--tls-key-file', fileOf(id, 'key')],
    ...['--tls-ca-cert-file', fileOf(id, 'ca'), '--tls-cluster', 'yes'],
    ...['--aclfile', fileOf(id, 'acl'), '--http-port', String(group.sparePortOf(id))],
  ];
}

async function choose(): Promise<void> {
  group = await NodeGroup.choose({ partitionCount: 1 });
  onTestFinished(() => group.stop());
  for (const id of ids) install(id, good);
  for (const id of ids) writeUsers(id, 'old');
}

async function launch(thirdBuild = repositoryFolder()): Promise<void> {
  for (const id of ids) {
    if (id === 3) group.useBuild(thirdBuild);
    const server = group.launch(id, flagsOf(id));
    onTestFinished(async () => void (await server.stop()));
    await poll(() => server.output).toContain('waiting for a cluster');
  }
}

async function create(): Promise<void> {
  await group.init(1);
  for (const id of ids) await group.untilServing(id);
  for (const id of ids) await stateOf(id).toBe('ok');
}

test("every node reports one node's bad renewal, until it is repaired", async () => {
  await choose();
  await launch();
  await create();
  for (const [usage, links] of [
    ['serverAuth', '3 to 1, 3 to 2'],
    ['clientAuth', '1 to 3, 2 to 3'],
  ] as const) {
    install(3, authority.issueFor(usage));
    const problem = new RegExp(
      `^degraded: new TLS connections fail from node ${links} .*purpose`,
      'i',
    );
    for (const id of ids) await stateOf(id).toMatch(problem);
    expect(await get(1, '/metrics')).toContain('\nfencepost_tls_peer_handshakes_failing 2\n');
    expect(await get(3, '/stopz')).toContain("[-]majority failed: node 3 couldn't rejoin");
    expect(await get(1, '/stopz')).toMatch(/^ok/);
    install(3, good);
    for (const id of ids) await stateOf(id).toBe('ok');
  }
}, 120_000);

test.skipIf(lacksRelease(lastRelease))(
  'replacing the authority raises no alarm, also with the last release or a stopped peer',
  async () => {
    await choose();
    await launch(await buildRelease(lastRelease));
    await create();
    const renewed = next.issue('renewed');
    const reload = async (nodeIds: number[], paths: CertificatePaths, trusted: TestAuthority[]) => {
      for (const id of nodeIds) {
        const count = () => group.server(id).output.split('loaded the changed TLS').length;
        const before = count();
        install(id, paths, trusted);
        await poll(count).toBeGreaterThan(before);
      }
    };
    await reload(ids, good, [authority, next]);
    await reload(ids, renewed, [authority, next]);
    await reload(ids, renewed, [next]);
    for (const id of ids) await stateOf(id).toBe('ok');
    const stopped = await group.end(2, 'SIGKILL');
    await reload([1, 3], next.issue('last'), [next]);
    await stateOf(1).toBe('degraded: 2 of 3 voters reachable');
    for (const { output } of [stopped, group.server(1), group.server(3)]) {
      expect(output).not.toMatch(
        /new TLS connections|handshake on|no valid handshake|invalid data/,
      );
    }
    install(1, next.issueFor('serverAuth'), [next]);
    await stateOf(1).toContain('new TLS connections fail from node 1 to 3 (');
  },
  300_000,
);

test('new nodes name the TLS error that keeps them apart', async () => {
  await choose();
  install(3, authority.issueFor('serverAuth'));
  const { code, stderr } = await group.runUntilExit(group.place(3), flagsOf(3));
  expect([code, stderr]).toEqual([64, expect.stringContaining('INVALID_PURPOSE')]);
  install(3, next.issue('other'), [next]);
  await launch();
  const init = await group.runClusterCommand(1, 'init', '--timeout', '4s');
  expect(init.stderr).toMatch(
    /node 3 at .*: not reachable \(TLS handshake failed: the peer's cert/,
  );
}, 120_000);

test('a new cluster stores the present users file, and reports later differences', async () => {
  await choose();
  await launch();
  for (const id of ids) writeUsers(id, 'new');
  await create();
  const warningOf = (id: number) => poll(async () => (await statusOf(id)).usersWarning);
  expect(await group.ask(1, 'AUTH', 'app', 'new')).toBe('OK');
  await warningOf(1).toBeUndefined();
  writeUsers(2, 'newer');
  rmSync(fileOf(3, 'acl'));
  for (const id of ids) await warningOf(id).toMatch(/node 2 differs.* node 3 is unreadable/);
  await group.ask(2, 'ACL', 'LOAD');
  await warningOf(2).toContain('of node 1 differs');
  for (const id of ids) writeUsers(id, 'newer');
  for (const id of ids) await warningOf(id).toBeUndefined();
}, 120_000);
