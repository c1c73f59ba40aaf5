import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import { blocksOf, blockWith } from '../../harness/manual.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { Site } from '../../harness/site.ts';

/* Pastes docs/operate/production.md, and checks what its installers and the other guides refuse. */

const isLinux = process.platform === 'linux';
const slow = { timeout: 600_000 };
const setup = blocksOf('Change the cluster').join('');
const untilOk = 'fencepost cluster status --wait';
const addSetting = `echo 'maxclients 999' >> fencepost/fencepost.conf; ${setup}`;

/** Returns the process ID, the program and the installed files of node 1. */
function stateOf(site: Site): Promise<string> {
  return site.on(
    1,
    'cat ../pid; readlink /opt/fencepost /opt/fencepost/bin; find /etc/ -type f | xargs cksum',
  );
}

async function expectRefusal(site: Site, run: () => Promise<string>, text: string): Promise<void> {
  const before = await stateOf(site);
  await expect(run()).rejects.toThrow(text);
  expect(await stateOf(site)).toBe(before);
}

describe.skipIf(!isLinux)('a new cluster', slow, () => {
  let site: Site;
  beforeAll(async () => {
    site = await Site.create();
    await site.paste(`mkdir node_modules; ln -s '${repositoryFolder()}' node_modules/fencepost`);
  });
  afterAll(() => site.remove());

  async function runApplication(): Promise<number> {
    const [program = '', run = ''] = blocksOf(4);
    site.write('app.mjs', site.here(program));
    return Number(/^token (\d+)$/m.exec(await site.paste(run))?.[1]);
  }

  test('grants a lock over TLS once a machine that was down is back', async () => {
    const steps = [...blocksOf(1), ...blocksOf(2)].join('');
    await site.loseMachine(3);
    await expect(site.paste(steps)).rejects.toThrow('no route');
    await expect(site.asAdmin('fencepost cluster init --timeout 5s')).rejects.toThrow('3');
    site.addMachine(3);
    await site.install(blocksOf(1).join(''));
    expect(await site.paste(blocksOf(3).join(''))).toMatch(/\nit works\n$/);
    expect(await site.asAdmin(untilOk)).toMatch(/ 1\/2\/3\n\nonly for Redlock/);
    const call = 'fencepost call --node 10.0.0.2:7379 --cacert ca.crt';
    const asApp = `${call} --user app --requirepass-file app.password`;
    expect(await site.paste(`${asApp} KLOCK any me 1000`)).toContain('(integer)');
    await expect(site.paste(`${asApp} FLUSHALL`)).rejects.toThrow('NOPERM');
    await expect(site.paste(`${call} GET any`)).rejects.toThrow('NOAUTH');
  });

  test('lets Prometheus scrape every node, but only with its login', async () => {
    const [check = '', yaml = ''] = blocksOf(5);
    expect(await site.paste(check)).toBe('fencepost_voters 3\n');
    const [job] = parse(site.read(parse(yaml).scrape_config_files[0])).scrape_configs;
    const login = `-u ${job.basic_auth.username}:$(cat ${job.basic_auth.password_file})`;
    const [{ targets }] = job.static_configs;
    expect(targets).toHaveLength(3);
    for (const target of targets) {
      const url = `${job.scheme}://${target}/metrics`;
      const scrape = `curl -fsS --cacert ${job.tls_config.ca_file} ${url}`;
      expect(await site.paste(`${scrape} ${login}`)).toContain('\nfencepost_voters 3\n');
      await expect(site.paste(scrape)).rejects.toThrow('401');
    }
  });

  test('is unchanged by a repeated installer', async () => {
    await site.on(1, 'sed -i 1iFENCEPOST_LOG_LEVEL=info /etc/fencepost.env');
    const before = await stateOf(site);
    expect(await site.install(setup)).toMatch(/^(node \d: ready\n){3}the cluster is ok.*\n$/);
    expect(await stateOf(site)).toBe(before);
  });

  test.for([
    ['node', 'sed -i s/id=1/id=2/ node.env', 'this machine is node 1'],
    ['address', 'echo address=10.0.0.7 >> node.env', 'the node is running at'],
    ['cluster', 'openssl rand -hex 32 > fencepost/cluster-secret', 'another cluster secret'],
  ])('refuses the installer of another %s', async ([name, change, text = '']) => {
    const script = `cp -r node-1 ${name} && cd ${name} && ${change} && sh install.sh`;
    await expectRefusal(site, () => site.on(1, script), text);
  });

  test('serves the application and the backup without the first node', async () => {
    const before = await runApplication();
    await site.on(1, 'systemctl kill');
    expect(await runApplication()).toBeGreaterThan(before);
    expect(await site.paste(blocksOf(6).join(''))).toMatch(/^saved \d+ bytes.*LAST TOKEN/s);
    expect(await site.install(setup)).toContain('node 1: starting\nnode 1: ready\n');
  });

  test('restarts no node that the majority needs, but still renews its certificate', async () => {
    await site.loseMachine(3);
    await expect(site.install(blockWith('--renew', 'tls'))).rejects.toThrow('no route');
    expect(await site.on(2, 'cat /etc/fencepost/node.crt')).toBe(site.read('fencepost/node.crt'));
    await expectRefusal(site, () => site.install(addSetting), 'the majority needs node 1');
  });

  test('passes the check before emptying a node only with a majority', async () => {
    const check = () => site.asAdmin(blocksOf('Before you empty', 'recover').join(''));
    expect(await check()).toMatch(/^saved \d+ bytes/);
    await site.on(2, 'systemctl stop');
    await expect(check()).rejects.toThrow('CLUSTERDOWN');
  });

  test("shows the log if a node can't start", async () => {
    await site.on(1, 'systemctl stop; echo FENCEPOST_PORT=none >> /etc/fencepost.env');
    await expect(site.install(setup)).rejects.toThrow(/FENCEPOST_PORT.*node 1: not ready/s);
  });
});

test.skipIf(!isLinux)('a cluster of one gets two more nodes', slow, async () => {
  const site = await Site.create();
  onTestFinished(() => site.remove());
  await site.paste('fencepost cluster setup 10.0.0.1');
  await expect(site.install(setup)).rejects.toThrow('cluster init');
  await site.paste(blocksOf(3).join(''));
  await site.install(blocksOf(1).join(''));
  expect(await site.asAdmin(untilOk)).toContain(' 1/2/3\n');
});
