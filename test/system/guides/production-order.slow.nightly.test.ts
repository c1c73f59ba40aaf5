import { once } from 'node:events';
import { connect } from 'node:tls';
import { expect, onTestFinished, test } from 'vitest';
import { blocksOf, blockWith, printedCommands } from '../../harness/manual.ts';
import { Prng } from '../../harness/prng.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { Site } from '../../harness/site.ts';
import { seedOf } from '../../seed.ts';
import { rehearseRestore } from './production-drill.ts';
import { findDifferences } from './production-folder.ts';
import { Load } from './production-load.ts';

/*
 * Pastes the operators' guides on one cluster, in a random order, under load. After `cluster
 * setup`, it runs only the printed commands, and compares the cluster with the folder. Each guide
 * ends with three healthy nodes, which the next guide again calls 10.0.0.1 to 10.0.0.3.
 *
 * Left out: growing a single server, `moved yes`, the loss of all disks, and a downgrade.
 */

const nodes = [1, 2, 3];
const setup = blocksOf('Change the cluster').join('');
const loadUsers = blocksOf('Change the users', 'users').join('');
const disable = 'sudo systemctl disable --now fencepost';
const retired: { user: string; password: string }[] = [];
const users = ['admin', 'app', 'backup', 'prometheus'];
let site: Site;
let load: Load;

const guides = [
  renewCertificate,
  replaceAuthority,
  replaceSecret,
  changeSetting,
  freeStuckLock,
  addAndRemoveUser,
  changePassword,
  changeAdministrator,
  changeHttpPort,
  loseAdministrator,
  addAndRemoveNode,
  replaceNode,
  moveNode,
  moveCluster,
  emptyNode,
  upgrade,
  stopFully,
  restoreOldBackup,
  drill,
  loseMajority,
  useStaleCopy,
  pullWithoutArchive,
  repeatOldRestore,
  bootLostMachines,
];

test.skipIf(process.platform !== 'linux')(
  'the guides work one after another, lose no lock, and revive no password',
  { timeout: 3_600_000 },
  async () => {
    const prng = new Prng(seedOf());
    site = await Site.create();
    load = new Load(site);
    onTestFinished(() => load.close().then(() => site.remove()));
    for (const step of [1, 2, 3]) await site.paste(blocksOf(step).join(''));
    await load.start();
    await site.paste(blocksOf(6).join(''));
    const left = [...guides];
    const order = guides.flatMap(() => left.splice(prng.below(left.length), 1));
    // In every order, each guide then has a password that it could revive.
    for (const guide of [changePassword, ...order]) {
      console.log(`${guide.name} begins`);
      await guide();
      expect(await untilOk()).toContain(' 1/2/3\n');
      await load.check();
      console.log(`${load.jobCount} jobs so far; longest gap: ${load.takeLongestGapMs()} ms`);
      expect([...load.problems]).toEqual([]);
      expect(await findWrongLogins()).toEqual([]);
      expect(await findDifferences(site)).toEqual([]);
    }
    await checkNegativeControls();
  },
);

async function renewCertificate(): Promise<void> {
  const [renew = '', check = ''] = blocksOf('Renew', 'tls');
  expect(await site.install(renew)).not.toContain('starting');
  expect((await site.asAdmin(check)).match(/:31\d{6}/g)).toHaveLength(3);
}

async function replaceAuthority(): Promise<void> {
  for (const block of blocksOf('Replace the authority', 'tls')) {
    expect(await site.install(block)).not.toContain('starting');
    await load.deploy();
    await load.check();
  }
}

async function replaceSecret(): Promise<void> {
  const old = site.read('fencepost/cluster-secret');
  for (const block of blocksOf('Replace the cluster secret', 'tls')) await site.install(block);
  expect(await site.on(3, 'cat /etc/fencepost/cluster-secret')).not.toContain(old);
}

async function changeSetting(): Promise<void> {
  await site.install(`echo 'maxclients 999' >> fencepost/fencepost.conf; ${setup}`);
  const ask = 'fencepost call --node 10.0.0.3:7379 CONFIG GET maxclients';
  expect(await site.asAdmin(ask)).toContain('999');
}

async function freeStuckLock(): Promise<void> {
  const acquire = (owner: string) => `fencepost call KLOCK app:orders ${owner} 86400000\n`;
  await site.asAdmin(acquire('dead') + acquire('next').repeat(3));
  const step = (number: number) => blocksOf(number, 'stuck-lock')[0] ?? '';
  expect(await site.asAdmin(step(1))).toContain('app:orders');
  const [token = ''] = /--token \d+/.exec(await site.asAdmin(step(2))) ?? [];
  await site.asAdmin(step(3).replace(/--token \d+/, token));
  expect(await site.asAdmin(acquire('next'))).toContain('(integer)');
  expect(await site.asAdmin(step(4))).toContain('worker-7 has died');
}

async function addAndRemoveUser(): Promise<void> {
  const [create = '', session = ''] = blocksOf('Add a user', 'users');
  await site.install(create + loadUsers);
  const commands = (session.match(/(?<=^\$ ).*/gm) ?? []).map((it) => `${it} 2>&1 || true\n`);
  expect(await site.asAdmin(commands.join(''))).toBe(session.replace(/^\$ .*\n/gm, ''));
  retired.push({ user: 'orders', password: passwordOf('orders') });
  editUsers((text) => text.replace(/^user orders .*\n/m, ''));
  await site.install(`rm orders.password; ${loadUsers}`);
}

/** Node 1 is down while the old password is removed. */
async function changePassword(): Promise<void> {
  const password = passwordOf('app');
  await site.paste('openssl rand -hex 32 > new.password');
  editUsers((text) => text.replace(password, `$& >${passwordOf('new')}`));
  await site.install(loadUsers);
  await site.paste('mv new.password app.password');
  await load.deploy();
  await site.on(1, 'systemctl kill');
  editUsers((text) => text.replace(`>${password} `, ''));
  await expect(site.paste('fencepost cluster apply --wait 1s')).rejects.toThrow('node 1 at');
  expect(await accepts(2, `app ${password}`)).toBe(false);
  retired.push({ user: 'app', password });
  await site.install(setup);
}

async function changeAdministrator(): Promise<void> {
  const password = passwordOf('admin');
  await site.paste('openssl rand -hex 32 > admin.password');
  editUsers((text) => text.replace(password, passwordOf('admin')));
  await site.install(setup);
  retired.push({ user: 'admin', password });
}

async function changeHttpPort(): Promise<void> {
  await site.install(`sed -i 's/^http-port .*/http-port 8443/' fencepost/fencepost.conf; ${setup}`);
}

async function loseAdministrator(): Promise<void> {
  const password = passwordOf('admin');
  await site.paste('openssl rand -hex 32 > admin.password');
  editUsers((text) => text.replace(password, passwordOf('admin')));
  const [install = '', restart = ''] = blocksOf('After losing', 'users');
  await site.paste(install);
  await site.on(1, restart);
  await expect.poll(() => site.on(1, 'cat ../log')).toContain('replaced all users');
  retired.push({ user: 'admin', password });
  await site.install(setup);
}

async function addAndRemoveNode(): Promise<void> {
  const [list = ''] = blocksOf('Add a node', 'cluster');
  const [remove = '', clean = ''] = blocksOf('Remove a node', 'cluster');
  site.addMachine(4);
  await site.install(list);
  const status = await site.asAdmin('fencepost cluster status --wait --node 10.0.0.4:7379');
  expect(status).toContain(' 1/2/3/4\n');
  await site.install(remove);
  await site.on(4, clean);
}

async function replaceNode(): Promise<void> {
  await site.loseMachine(2);
  site.addMachine(9);
  await installAtNewAddress();
}

async function moveNode(): Promise<void> {
  await site.on(2, disable);
  site.moveMachine({ from: 2, to: 9 });
  await installAtNewAddress();
}

async function installAtNewAddress(): Promise<void> {
  await site.install(blocksOf('Replace a node', 'cluster').join(''));
  site.swap(2, 9);
  await load.deploy();
}

async function moveCluster(): Promise<void> {
  await onAll(disable);
  for (const from of nodes) site.moveMachine({ from, to: from + 10 });
  await site.install(blocksOf('Move the cluster', 'cluster').join(''));
  for (const number of nodes) site.swap(number, number + 10);
  await load.deploy();
}

async function emptyNode(): Promise<void> {
  await site.on(3, 'systemctl kill');
  await site.asAdmin(blocksOf('Before you empty', 'recover').join(''));
  await site.on(3, blocksOf('A cluster node was rolled back', 'recover').join(''));
  expect((await site.on(3, 'ls /var/lib')).split('\n')).not.toContain('fencepost');
  await site.on(3, blockWith('systemctl restart', 'recover'));
}

/** Another archive of the same build. `production.nightly.test.ts` starts from a release. */
async function upgrade(): Promise<void> {
  site.writeArchive(`${repositoryFolder()}/.`);
  let output = '';
  for (const step of [1, 2, 3, 4, 5])
    output += await site.paste(blocksOf(step, 'upgrade').join(''));
  expect(output.match(/installing the program/g)).toHaveLength(3);
}

async function stopFully(): Promise<void> {
  await onAll('sudo systemctl stop fencepost');
  expect((await site.install(setup)).match(/starting/g)).toHaveLength(3);
}

async function restoreOldBackup(): Promise<void> {
  await load.stop();
  await restore(blockWith('--restore', 'backup'));
}

async function drill(): Promise<void> {
  await rehearseRestore(site);
}

async function loseMajority(): Promise<void> {
  await load.stop();
  for (const number of [1, 2]) await site.loseMachine(number);
  site.swap(2, 5);
  for (const number of [1, 2]) site.addMachine(number);
  await restore(blockWith('--from-survivors', 'recover'));
}

/** A colleague pulls an upgrade and adds a user, first without the archive, and then with it. */
async function pullWithoutArchive(): Promise<void> {
  const commit = 'git add -A; git -c user.name=a -c user.email=a@example.invalid commit -qm a';
  await site.paste(`git init -qb main; ${commit}; cp -a . ../colleague`);
  site.writeArchive(repositoryFolder());
  await site.install(setup);
  await site.paste(`${commit}; cd ../colleague; git pull -q ../workstation main
    echo 'user colleague off' >> fencepost/users.acl`);
  const commands = printedCommands(await site.paste(`cd ../colleague; ${setup}`));
  const decline = 'cd ../colleague; echo no | script -qec "$COMMANDS" /dev/null >&2';
  await expect(site.paste(decline, { COMMANDS: commands })).rejects.toThrow(
    /node's archive.*cancelled, so this node is unchanged/s,
  );
  await site.paste(`cp *.tar.gz ../colleague; cd ../colleague; ${setup}`);
  expect(await site.paste(`cd ../colleague; ${commands}`)).not.toContain('starting');
  await site.paste('cd ../colleague; cp --parents revisions fencepost/users.acl ../workstation');
  await site.install(setup);
}

async function useStaleCopy(): Promise<void> {
  await site.paste('cp -a . ../stale');
  await site.install(`echo 'max-ttl 172800000' >> fencepost/fencepost.conf; ${setup}`);
  const commands = printedCommands(
    await site.paste('cd ../stale; fencepost cluster setup --renew'),
  );
  await expect(site.paste(`cd ../stale; ${commands}`)).rejects.toThrow('- max-ttl 172800000');
}

/** A second restore would change the token of the lock that the load keeps. */
async function repeatOldRestore(): Promise<void> {
  const prepare = 'fencepost cluster setup --restore locks.backup --wait 1s';
  await load.stop();
  await site.paste(`${prepare}; cp -a . ../unused`);
  await restore(`${prepare}; cp -a . ../used`);
  expect(await site.paste('sh ../used/restore-job/restore.sh')).toContain('already been restored');
  await expect(site.paste('sh ../unused/restore-job/restore.sh')).rejects.toThrow('is outdated');
}

async function bootLostMachines(): Promise<void> {
  await load.stop();
  for (const number of [1, 2]) {
    await site.on(number, 'systemctl kill');
    site.swap(number, number + 20);
    site.addMachine(number);
  }
  await restore(blockWith('--from-survivors', 'recover'));
  for (const old of [21, 22]) await site.on(old, 'systemctl start');
  for (const old of [21, 22]) {
    const files = () => site.on(old, 'systemctl is-active || ls /var/lib/fencepost');
    await expect.poll(files, { timeout: 90_000 }).toContain('superseded');
  }
  await site.on(3, 'systemctl stop');
  for (const old of [21, 22]) await site.on(old, 'systemctl start');
  for (const old of [21, 22]) {
    const state = () => site.on(old, 'systemctl is-active || echo exited');
    await expect.poll(state, { timeout: 90_000 }).toContain('exited');
  }
  await site.on(3, 'systemctl start');
}

/** The workers have finished their jobs, so the operator ends the recovery period. */
async function restore(block: string): Promise<void> {
  // The backup may be from before an earlier restore, and there is no terminal to confirm that.
  const commands = printedCommands(await site.asAdmin(block));
  await site.paste(commands.replace('restore.sh', 'restore.sh --yes'));
  await site.asAdmin(blockWith('end-recovery', 'backup'));
  expect(await site.asAdmin('fencepost call GET kept')).toContain('keeper');
  await load.start();
}

async function checkNegativeControls(): Promise<void> {
  await site.asAdmin(`fencepost call ACL SETUSER app '>${retired[0]?.password}'`);
  await expect.poll(findWrongLogins).toContain('node 3 accepts a retired password of app');
  await site.asAdmin('fencepost call CONFIG SET maxclients 998');
  expect(await findDifferences(site)).toEqual(
    expect.arrayContaining(['node 1: maxclients', 'node 1: passwords']),
  );
  await site.asAdmin('fencepost call DEL kept');
  await Promise.all([load.runJob('one', 1), load.runJob('other', 2), load.check()]);
  const all = ['lost lock', 'lost the kept lock', 'overlap', 'smaller token'];
  expect([...load.problems].sort()).toEqual(all);
}

async function findWrongLogins(): Promise<readonly string[]> {
  const problems: string[] = [];
  for (const number of nodes) {
    for (const { user, password } of retired) {
      if (!(await accepts(number, `${user} ${password}`))) continue;
      problems.push(`node ${number} accepts a retired password of ${user}`);
    }
    for (const user of users) {
      if (await accepts(number, `${user} ${passwordOf(user)}`)) continue;
      problems.push(`node ${number} refuses ${user}`);
    }
  }
  return problems;
}

async function accepts(number: number, login: string): Promise<boolean> {
  const socket = connect({ host: site.addressOf(number), port: 7379, ca: site.read('ca.crt') });
  socket.write(`AUTH ${login}\r\n`);
  const reply = String(await once(socket, 'data').finally(() => socket.destroy()));
  expect(reply).toMatch(/^(\+OK|-WRONGPASS)/);
  return reply.startsWith('+OK');
}

function untilOk(): Promise<string> {
  return site.asAdmin('fencepost cluster status --wait');
}

async function onAll(script: string): Promise<void> {
  for (const number of nodes) await site.on(number, script);
}

function passwordOf(user: string): string {
  return site.read(`${user}.password`).trim();
}

function editUsers(change: (text: string) => string): void {
  site.write('fencepost/users.acl', change(site.read('fencepost/users.acl')));
}
