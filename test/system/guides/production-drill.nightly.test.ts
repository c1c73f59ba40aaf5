import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { blocksOf, printedCommands } from '../../harness/manual.ts';
import { Site } from '../../harness/site.ts';
import { rehearse, waiveLostMachines } from './production-drill.ts';

/* Restores after the operator has removed machines from `lost`. The tests share a cluster. */

const status = 'fencepost call FENCEPOST STATUS';
let site: Site;

const processes = () => site.paste('cat "$SITE"/hosts/*.[123]/pid');
const restoreWithoutLogin = `cd ../drill
  sed -i '/"adminPasswords"/{n;s/".*"/"wrong"/}' history.json
  echo wrong > admin.password; sed -i '/^user admin /d' fencepost/users.acl
  sh restore-job/restore.sh 2>&1`;
const untilOk = () => site.asAdmin('fencepost cluster status --wait');

describe.skipIf(process.platform !== 'linux')('a restore', { timeout: 600_000 }, () => {
  beforeAll(async () => {
    site = await Site.create();
    for (const step of [1, 2, 3]) await site.paste(blocksOf(step).join(''));
    await site.asAdmin('fencepost call KLOCK kept keeper 3600000; fencepost backup locks.backup');
  }, 600_000);
  afterAll(() => site.remove());

  test('refuses a drill on a member, and stops no node', async () => {
    const before = await processes();
    await expect(rehearse(site, '10.0.0.3')).rejects.toThrow(/is a member of .*stopped no node/s);
    expect(await processes()).toBe(before);
    await untilOk();
  });

  test("recognizes a member by its data if it can't log in", async () => {
    const { code, stdout } = await site.paste(restoreWithoutLogin).catch((failure) => failure);
    expect(stdout).toMatch(/is a member of a cluster, .*can't log in there: .*stopped no node/s);
    expect(code).toBeGreaterThan(0);
  });

  // The check reads the script's copy of the identity file, so the test damages that copy.
  test('refuses a node with unreadable data if it serves, without a login', async () => {
    const check = () =>
      site.paste('cd ../drill; fencepost cluster setup --restore-check data 2>&1');
    const state = '../drill/restore-job/3.state';
    site.write(state, site.read(state).replace(/^identity .*/m, 'identity AAAA'));
    const { code, stdout } = await check().catch((failure) => failure);
    expect(stdout).toMatch(/is unreadable.* is serving, and may be a member of a cluster/s);
    expect(code).toBeGreaterThan(0);
    site.write(state, 'identity AAAA\n');
    expect(await check()).toContain('this restore is a drill');
  });

  test('runs a drill without a login, as 0.8.0 does', async () => {
    const before = await processes();
    site.addMachine(8);
    await site.asAdmin(`rm -rf ../drill; cp -a . ../drill; cd ../drill
      fencepost cluster setup --restore locks.backup --wait 0 1=10.0.0.8`);
    waiveLostMachines(site, '../drill');
    expect(await site.paste(restoreWithoutLogin)).toMatch(/a cluster is still working .* a drill/);
    expect(site.read('../drill/restore-job/kind')).toBe('drill\n');
    await site.loseMachine(8);
    await untilOk();
    expect(await processes()).toBe(before);
  });

  test('records no predecessor in a drill on a spare machine', async () => {
    site.addMachine(9);
    expect(await rehearse(site)).toContain('this restore is a drill');
    const state = await site.paste(
      `cd ../drill; . ./cluster.env; fencepost call GET kept; ${status}`,
    );
    expect(state).toContain('keeper');
    expect(state).not.toContain('predecessors');
    expect(await untilOk()).toContain(' 1/2/3\n');
  });

  test("refuses a member in the drill's folder, which has forgotten production", async () => {
    const before = await processes();
    await site.on(9, 'systemctl kill');
    const prepare = 'fencepost cluster setup --restore locks.backup --wait 0 3=10.0.0.3';
    const script = site.paste(`cd ../drill; ${prepare}; sh restore-job/restore.sh`);
    await expect(script).rejects.toThrow(/is a member of .*stopped no node/s);
    expect(await processes()).toBe(before);
  });

  test('records a predecessor if the waived machines are off, or lack a majority', async () => {
    for (const number of [1, 3]) await site.on(number, 'systemctl kill');
    const prepare = 'fencepost cluster setup --restore locks.backup --wait 0 10.0.0.3';
    const commands = printedCommands(await site.paste(prepare));
    waiveLostMachines(site);
    await site.paste(commands);
    expect(await site.asAdmin(status)).toContain(`@${site.addressOf(1)}:`);
    const files = () => site.on(2, 'ls /var/lib/fencepost');
    await expect.poll(files, { timeout: 90_000 }).toContain('superseded');
  });
});
