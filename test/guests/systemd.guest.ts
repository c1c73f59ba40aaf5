import { join } from 'node:path';
import { expect, onTestFinished, test } from 'vitest';
import { buildArchive, linuxArchive } from '../harness/linux-archive.ts';
import { blocksOf, blockWith, oldBlocksOf, printedCommands } from '../harness/manual.ts';
import { repositoryFolder } from '../harness/product.ts';
import { buildRelease, lastRelease } from '../harness/release-build.ts';
import { Guest } from './guest.ts';
import { paths, shell } from './host.ts';
import { Workers } from './workers.ts';

/*
 * Follows docs/operate/production.md, and the guides that continue with its cluster. The host is
 * the workstation. On the machines, the reader is an ordinary user with sudo. They have
 * Node.js only while they run the last release.
 */

const first = new Guest({ number: 1 });
const second = new Guest({ number: 2 });
const third = new Guest({ number: 3 });
const machines = [first, second, third];
const removeNode = 'rm /usr/bin/{node,npm,npx}; mv /opt/node /opt/unused; ! command -v node';
const restoreNode = 'mv /opt/unused /opt/node; ln -s /opt/node/bin/{node,npm,npx} /usr/bin';
const workstation = join(paths.run, 'workstation');

test('the workstation has the command, and reaches three machines', async () => {
  await shell(`mkdir -p workstation/bin
    for tool in ssh scp; do
      printf '#!/bin/sh\\nexec %s -F ${paths.sshConfig} -o User=ops "$@"' "$(command -v $tool)" |
        install /dev/stdin workstation/bin/$tool
    done`);
  await buildArchive(workstation);
  await onWorkstation(
    blocksOf(2, 'install')
      .join('')
      .replaceAll('sudo ', '')
      .replaceAll(/ \/(opt|usr\/local)/g, ` ${workstation}`),
  );
  for (const machine of machines) await prepare(machine);
});

test('the production guide creates a cluster, after a typing error in an address', async () => {
  const mistyped = blocksOf(1).join('').replace(third.address, '10.0.0.30');
  await expect(install(mistyped)).rejects.toThrow(/node 2: running.*10.0.0.30 port 22/s);
  await expect(onWorkstation(installerOf(3))).rejects.toThrow("doesn't have the address");
  await expect(onWorkstation('fencepost cluster init --timeout 15s')).rejects.toThrow(/node 3/);
  // The earlier request may already have created the cluster.
  const output = await install(blocksOf(1).join('')).catch(String);
  expect(output).toMatch(/CLUSTERDOWN|matches this folder/);
  expect(await onWorkstation(blocksOf(3).join(''))).toContain('it works');
  await waitForCluster();
  expect(await onWorkstation(blockWith('/metrics'))).toBe('fencepost_voters 3\n');
  const limits = await first.run('cat /proc/$(systemctl show -P MainPID fencepost)/limits');
  expect(limits).toMatch(/open files +65536 +65536/);
});

test('the nodes load a renewed certificate without a restart', async () => {
  const processes = () => on(machines, 'systemctl show -P MainPID fencepost');
  const serial = () => onWorkstation('openssl x509 -noout -serial -in fencepost/node.crt');
  const before = { processes: await processes(), serial: await serial() };
  const [renew = '', check = ''] = blocksOf('Renew certificates', 'tls');
  await install(renew);
  expect(await serial()).not.toBe(before.serial);
  for (const { address } of machines) {
    const served = `openssl s_client -connect ${address}:7379 | openssl x509 -noout -serial`;
    await expect.poll(() => shell(served)).toBe(await serial());
  }
  await onWorkstation(check);
  expect(await processes()).toEqual(before.processes);
});

test('systemd keeps restarting a node until its address is back', async () => {
  await third.run(`cp /etc/fencepost.env saved.env
    sed -i 's/^FENCEPOST_HOST=.*/& 10.0.0.33/' /etc/fencepost.env
    systemctl kill --signal KILL fencepost`);
  const property = (name: string) => third.run(`systemctl show -P ${name} fencepost`);
  await expect.poll(async () => Number(await property('NRestarts'))).toBeGreaterThan(1);
  // The guest is too slow to reach the default limit of five starts in ten seconds.
  expect(await property('StartLimitIntervalUSec')).toBe('0\n');
  await third.run('ip address add 10.0.0.33/32 dev lo');
  await waitForCluster();
  await third.run('mv saved.env /etc/fencepost.env');
});

test('the installer restarts no node while a machine is down', async () => {
  await third.run('sync');
  await third.cutPower();
  const change = 'echo "max-ttl 86400000" >> fencepost/fencepost.conf; fencepost cluster setup';
  await expect(install(change)).rejects.toThrow('the majority needs node 1');
  expect(await first.run('cat /etc/fencepost/fencepost.conf')).not.toContain('max-ttl');
  const token = await acquire('degraded');
  await third.boot();
  await expectKept('degraded', token);
});

test('a lock survives a power cut of all machines', async () => {
  await on(machines, 'sync');
  const token = await acquire('blackout');
  await on(machines, 'echo data > unsynced');
  await Promise.all(machines.map((machine) => machine.cutPower()));
  await Promise.all(machines.map((machine) => machine.boot()));
  expect(await on(machines, 'cat unsynced || true')).toContain('');
  await expectKept('blackout', token);
});

test('a restore brings back the locks of the backup, and repeats no later token', async () => {
  const token = await acquire('saved');
  await onWorkstation(blocksOf(6).join(''));
  const laterToken = await acquire('unsaved');
  await install(blockWith('--restore', 'backup'));
  await expectRestored('saved', token);
  expect(await acquire('unsaved')).toBeGreaterThan(laterToken);
});

test('the printed commands revoke leaked passwords, under load', async () => {
  const workers = startWorkers();
  await workers.untilUsed();
  await install(`for user in backup admin; do
    mv $user.password $user.leaked
    openssl rand -hex 32 > $user.password
    sed -i "s/$(cat $user.leaked)/$(cat $user.password)/" fencepost/users.acl
  done
  fencepost cluster setup`);
  for (const { address } of machines) {
    for (const user of ['backup', 'admin']) {
      const download = `fencepost backup trial --node ${address} --user ${user} --requirepass-file`;
      await expect(onWorkstation(`${download} ${user}.leaked`)).rejects.toThrow('WRONGPASS');
      await onWorkstation(`${download} ${user}.password`);
    }
  }
  await workers.untilUsed();
  expect(workers.problems).toEqual([]);
  expect(workers.errors).toEqual([]);
});

test('eight commands replace two lost machines, and grant no held lock early', async () => {
  const workers = startWorkers();
  await workers.untilUsed();
  const token = await acquire('survivor');
  await expect.poll(() => third.run('grep -rl survivor /var/lib/fencepost')).not.toBe('');
  // Only the recovery period can protect this lock, because the survivor never hears of it.
  for (const sender of [first, second]) await sender.run(`ip route add blackhole ${third.address}`);
  const ttlMs = 420_000;
  const request = `fencepost call --node ${first.address}:7379 KLOCK unknown holder ${ttlMs}`;
  await expect.poll(() => onWorkstation(request)).toContain('integer');
  const endMs = performance.now() + ttlMs;
  for (const machine of [first, second]) await machine.discard();
  const rivalMs = workers.timeOfGrant('unknown', ttlMs);
  await Promise.all([first, second].map(prepare));

  const typed = blockWith('--from-survivors', 'recover');
  const printed = printedCommands(await onWorkstation(typed));
  expect(await onWorkstation('cat survivors.backup')).not.toContain('unknown');
  expect(await onWorkstation(printed)).toContain('matches this folder');
  expect(performance.now(), 'the lost lease outlasts the recovery').toBeLessThan(endMs);
  const commandCount = `. ./cluster.env\n${typed}${printed}`.split(/&&\s*|\n/).length;
  expect(commandCount).toBeLessThanOrEqual(8);
  const marginMs = (await rivalMs) - endMs;
  expect(marginMs).toBeGreaterThan(0);
  await expectRestored('survivor', token);
  await workers.untilUsed();
  expect(workers.problems).toEqual([]);
  console.log({ commandCount, marginMs, jobCount: workers.jobCount });
});

test('two machines that return after a recovery never grant a held lock', async () => {
  const lost = [second, third];
  const expectDead = async () => {
    const show = 'systemctl show -p ActiveState -p ExecMainStatus fencepost | sort | xargs';
    const dead = lost.map(() => 'ActiveState=failed ExecMainStatus=64\n');
    await expect.poll(() => on(lost, show)).toEqual(dead);
  };
  await on(lost, 'sync');
  await Promise.all(lost.map((machine) => machine.cutPower()));
  await install(`fencepost backup returning.backup --from-survivors &&
    fencepost cluster setup --restore returning.backup --wait 0 ${first.address}`);
  const token = await acquire('payout');
  await Promise.all(lost.map((machine) => machine.boot()));
  await expectDead();

  await first.run('systemctl stop fencepost');
  await Promise.all(lost.map((machine) => machine.cutPower()));
  await Promise.all(lost.map((machine) => machine.boot()));
  await expectDead();
  for (const machine of lost) {
    expect(await machine.run('journalctl -b -u fencepost')).toContain('#old-machines-return');
    const rival = `fencepost call --node ${machine.address}:7379 KLOCK payout b 1000 || echo $?`;
    expect(await onWorkstation(rival)).toMatch(/^69$/m);
  }
  await first.run('systemctl start fencepost');
  await expect.poll(() => onWorkstation('fencepost call KGET payout')).toContain(String(token));
});

test('a cluster of the last release moves from npm to the Linux archive, under load', async () => {
  await startLastRelease();
  const before = await runtimes();
  expect(before).toEqual(machines.map(() => '/opt/node/bin/node\n'));
  await upgrade('from-npm');
});

test('another archive replaces that one without Node.js, under load', async () => {
  for (const machine of machines) await machine.run(removeNode);
  await onWorkstation(`zcat ${linuxArchive} | gzip -1 > other; mv other ${linuxArchive}`);
  await upgrade('from-archive');
});

test('cron runs a job on only one of the machines', async () => {
  const steps = (...numbers: number[]) => numbers.flatMap((step) => blocksOf(step, '../use/cron'));
  const [createJob, line = ''] = steps(3);
  const crontab = `${line.trim().replace('0 6', '* *')}; echo $? >> "$HOME/codes"\n`;
  for (const machine of machines) {
    await onWorkstation(`scp ca.crt app.password ${machine.address}:`);
    expect(await on([machine], steps(2).join('') + createJob)).toEqual(['it works\n']);
    await machine.run('mkdir /crontabs; cat > /crontabs/ops', { input: crontab });
  }
  await on(machines, 'sudo systemd-run busybox crond -f -c /crontabs');
  const codes = async () => (await on(machines, 'head -n 1 codes')).sort();
  await expect.poll(codes).toEqual(['0\n', '75\n', '75\n']);
  expect((await on(machines, 'cat invoices.log || true')).join('')).toBe('invoices sent\n');
});

async function upgrade(lock: string): Promise<void> {
  const before = await runtimes();
  const token = await acquire(lock);
  const workers = startWorkers();
  workers.expectsRestarts = true;
  for (const step of [2, 3, 4, 5]) {
    await onWorkstation(blocksOf(step, 'upgrade').join(''));
    await workers.untilUsed();
  }
  for (const runtime of await runtimes()) {
    expect(runtime).toMatch(/^\/opt\/fencepost-releases\/.*\/runtime\/node\n$/);
    expect(before).not.toContain(runtime);
  }
  await expectKept(lock, token);
  expect(workers.problems).toEqual([]);
  expect(workers.errors).toEqual([]);
  console.log({ jobCount: workers.jobCount });
}

function runtimes(): Promise<string[]> {
  return on(machines, 'sudo readlink /proc/$(systemctl show -P MainPID fencepost)/exe');
}

async function prepare(machine: Guest): Promise<void> {
  await machine.boot();
  await machine.run(`useradd --create-home --shell /bin/bash --password '*' ops
    cp -r .ssh ~ops
    chown -R ops ~ops
    echo 'ops ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/ops
    ${removeNode}`);
}

function startWorkers(): Workers {
  const workers = new Workers(
    workstation,
    machines.map(({ address }) => `${address}:7379`),
  );
  onTestFinished(() => workers.stop());
  return workers;
}

function onWorkstation(script: string): Promise<string> {
  const env = { PATH: `${workstation}/bin:${process.env.PATH}`, npm_config_prefix: workstation };
  return shell(`[ ! -f cluster.env ] || . ./cluster.env\n${script}`, { cwd: workstation, env });
}

/** Pastes a block that runs `cluster setup`, and then the commands that it prints. */
async function install(block: string): Promise<string> {
  return await onWorkstation(printedCommands(await onWorkstation(block)));
}

function installerOf(id: number): string {
  return blockWith('install.sh').split('&&\n')[id - 1] ?? 'false';
}

function on(guests: readonly Guest[], script: string): Promise<string[]> {
  return Promise.all(guests.map((guest) => guest.run(script, { user: 'ops' })));
}

/** A guest can take longer to start than `cluster init` waits. */
async function waitForPorts(): Promise<void> {
  for (const { address } of machines) {
    await expect.poll(() => shell(`: < /dev/tcp/${address}/7379`)).toBe('');
  }
}

async function waitForCluster(): Promise<void> {
  await waitForPorts();
  await onWorkstation('fencepost cluster status --wait');
}

async function acquire(name: string): Promise<number> {
  const reply = await onWorkstation(`fencepost call KLOCK ${name} "owner-$$" 3600000`);
  const token = Number(reply.replace('(integer)', ''));
  expect(token).toBeGreaterThan(0);
  return token;
}

async function expectKept(name: string, token: number): Promise<void> {
  await waitForCluster();
  expect(await onWorkstation(`fencepost call KGET ${name}`)).toContain(String(token));
  expect(await acquire(`after-${name}`)).toBeGreaterThan(token);
}

/** A restored lock gets a new token. */
async function expectRestored(name: string, oldToken: number): Promise<void> {
  await waitForCluster();
  const lock = await onWorkstation(`fencepost call KGET ${name}`);
  expect(Number(/"token"\n.* (\d+)/.exec(lock)?.[1])).toBeGreaterThan(oldToken);
  await onWorkstation(blockWith('end-recovery', 'backup'));
}

/** Erases the machines and the folder, and follows the last release's production guide with npm. */
async function startLastRelease(): Promise<void> {
  const release = await buildRelease(lastRelease);
  await shell(`tar -xf ${paths.archive}
    rm -r package/{bin,dist,deploy,node_modules}
    cp -r ${release}/{bin,dist,node_modules,package.json} package
    git -C ${repositoryFolder()} archive ${lastRelease} deploy | tar -x -C package
    find workstation -mindepth 1 -maxdepth 1 ! -name bin ! -name '*-linux-*' -exec rm -r {} +
    mv workstation/${linuxArchive} .`);
  for (const machine of machines) {
    await machine.run(`systemctl disable --now fencepost
      rm -r /{etc,opt,var/lib,usr/local/bin}/fencepost* ~ops/node-*
      ${restoreNode}`);
  }
  for (const step of ['1. ', '2. ', '3. ']) {
    const block = oldBlocksOf(step, 'production').join('');
    await onWorkstation(block.replace(/^fencepost /gm, 'node ../package/bin/fencepost.js '));
  }
  await shell(`mv ${linuxArchive} workstation`);
  await waitForCluster();
}
