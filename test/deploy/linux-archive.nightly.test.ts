import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { fencepostVersion } from '../../src/telemetry/version.ts';
import {
  buildArchive,
  findOfficialNode,
  linuxArchive,
  linuxFolder,
} from '../harness/linux-archive.ts';
import { blocksOf } from '../harness/manual.ts';
import { repositoryFolder } from '../harness/product.ts';
import { buildRelease, lacksRelease } from '../harness/release-build.ts';
import { lacks } from '../harness/requirements.ts';
import { Site } from '../harness/site.ts';

/** Any release whose version differs from this build's. */
const otherRelease = '73dafd8b';

const slow = { timeout: 600_000 };
const cannotRun =
  lacks('official-node', () => (findOfficialNode() ? undefined : 'no node can be bundled')) ||
  lacksRelease(otherRelease);

describe.skipIf(cannotRun)('the Linux archive', slow, () => {
  let site: Site;
  beforeAll(async () => {
    site = await Site.create();
    await buildArchive(site.workstation);
  }, slow.timeout);
  afterAll(() => site.remove());

  const install = () => site.install('fencepost cluster setup');
  const state = () => site.on(1, 'cat ../pid; readlink /opt/fencepost; ls /opt/fencepost-releases');
  const hold = () => site.asAdmin('fencepost call KLOCK kept me 3600000');

  test('has checksums and licences, and runs outside the checkout', async () => {
    const output = await site.paste(`sha256sum -c SHA256SUMS
      mkdir 'a folder'; cd 'a folder'
      tar -xzf ../${linuxArchive} --strip-components 1 2>&1
      sha256sum --quiet -c SHA256SUMS
      ls LICENSE runtime/LICENSE node_modules/classic-level/deps/leveldb/*/LICENSE > /dev/null
      grep -q @hono/zod-openapi dist/LICENSES.txt
      env -i PATH=/missing NODE_OPTIONS=--unknown bin/fencepost --version`);
    expect(output).toBe(`${linuxArchive}: OK\n${fencepostVersion}\n`);
  });

  test("packs itself for the installers, without the user's files", async () => {
    const output = await site.paste(`rm ${linuxArchive}; touch 'a folder/private.key'
      'a folder/bin/fencepost' cluster setup 10.0.0.1; tar -tf ${linuxArchive}`);
    expect(output).toContain(`The installers contain ${linuxArchive}.`);
    expect(output).not.toContain('private.key');
  });

  test('installs a node that runs on the bundled Node.js', async () => {
    await site.paste('scp -rp node-1 10.0.0.1:');
    expect(await site.on(1, 'sh node-1/install.sh --check && ls /opt')).toBe('');
    await site.paste('ssh 10.0.0.1 sh node-1/install.sh', { NODE: '/missing' });
    expect(await site.paste(blocksOf(3).join(''))).toContain('it works');
    const info = await site.asAdmin('fencepost call INFO');
    expect(info).toMatch(/executable:.*fencepost-releases.*runtime\/node/);
    const version = await site.on(1, '/opt/fencepost/runtime/node -p process.versions.node');
    expect(info).toContain(`nodejs_version:${version.trim()}`);
    expect(await site.on(1, '/usr/local/bin/fencepost --version')).toContain(fencepostVersion);
  });

  test.for(['rm runtime/node', 'chmod -x bin/fencepost', 'rm archive.sha256'])(
    'replaces a release after %j, and deletes none',
    async (damage) => {
      const releases = async () => (await site.on(1, 'ls /opt/fencepost-releases')).split('\n');
      const before = await releases();
      await site.on(1, `cd /opt/fencepost && ${damage}`);
      expect(await install()).toMatch(/installing the program.*matches this folder/s);
      expect(await releases()).toEqual(expect.arrayContaining(before));
    },
  );

  test.for([
    'NODE_OPTIONS="--max-old-space-size=2048 --tls-min-v1.3"\r',
    ' NODE_OPTIONS = --max-old-space-size=2048 \\\n  --tls-min-v1.3',
  ])('refuses to drop an option of %j', async (line) => {
    await site.on(1, `cp /etc/fencepost.env saved; printf '%s\\n' '${line}' >> /etc/fencepost.env`);
    await expect(install()).rejects.toThrow('would ignore --tls-min-v1.3 in');
    await site.on(
      1,
      '(echo NODE_OPTIONS=--max-old-space-size=2048; cat saved) > /etc/fencepost.env',
    );
  });

  test('changes nothing if it is the same, damaged, too old or for another processor', async () => {
    const before = await state();
    await install();
    await site.paste(`truncate -s 1M ${linuxArchive}`);
    await expect(install()).rejects.toThrow("can't unpack");
    await expect(site.asAdmin('fencepost cluster apply --wait 1s')).rejects.toThrow(
      'another archive',
    );
    site.writeArchive('/missing');
    await expect(install()).rejects.toThrow("doesn't run on this machine");
    site.writeArchive(repositoryFolder());
    await site.paste(`gzip -dc ${linuxArchive} | tar --delete ${linuxFolder}/node_modules |
      gzip > without-leveldb; mv without-leveldb ${linuxArchive}`);
    await expect(install()).rejects.toThrow("doesn't run on this machine");
    site.writeArchive(await buildRelease(otherRelease));
    await expect(install()).rejects.toThrow('contains version');
    const other = process.arch === 'x64' ? 'arm64' : '"x64"';
    await site.paste(`mv ${linuxArchive} ${linuxArchive.replace(process.arch, other)}`);
    await expect(install()).rejects.toThrow(`put ${linuxArchive} into`);
    expect(await state()).toBe(before);
  });

  test('changes nothing on a machine without libatomic, and names that library', async () => {
    const before = await state();
    const error = 'node: error while loading shared libraries: libatomic.so.1';
    site.writeArchive(repositoryFolder());
    await site.paste(`mkdir stub; cd stub; tar -xzf ../${linuxArchive}
      echo 'echo ${error} >&2; exit 127' > node; chmod +x node; mv node ${linuxFolder}/runtime
      tar -czf ../${linuxArchive} ${linuxFolder}`);
    await expect(install()).rejects.toThrow('libatomic is missing');
    expect(await state()).toBe(before);
  });

  test('keeps only the previous release', async () => {
    const current = () => site.on(1, 'basename $(readlink /opt/fencepost)');
    for (let count = 0; count < 2; count += 1) {
      const previous = await current();
      site.writeArchive(repositoryFolder());
      await install();
      const kept = [previous, await current()].sort().join('');
      expect(await site.on(1, 'LC_ALL=C ls /opt/fencepost-releases')).toBe(kept);
    }
  });

  test('stays if the Node.js of the machine is too old for the npm archive', async () => {
    const before = await state();
    const pretend = "Object.defineProperty(process.versions, 'node', { value: '24.16.0' });";
    await site.paste(`rm fencepost-*.tar.gz; echo "${pretend}" > old.cjs`);
    site.write(`fencepost-${fencepostVersion}.tgz`, repositoryFolder());
    site.write('old-node', `node -r '${site.workstation}/old.cjs' "$@"`);
    await site.paste('chmod +x old-node; fencepost cluster setup');
    const script = 'scp -rp node-1 10.0.0.1: && ssh 10.0.0.1 sh node-1/install.sh';
    const installed = site.paste(script, { NODE: `${site.workstation}/old-node` });
    await expect(installed).rejects.toThrow('Node.js 26 or newer');
    expect(await state()).toBe(before);
  });

  test('gives way to the npm archive, although its copy is still on the machine', async () => {
    const token = await hold();
    await install();
    const output = await site.on(1, 'readlink /opt/fencepost; ls /usr/local/bin');
    expect(output).toMatch(/npm\/fencepost\n$/);
    expect(await hold()).toBe(token);
    await site.asAdmin('fencepost backup locks.backup');
    await site.install('fencepost cluster setup --restore locks.backup --wait 1s');
    expect(await site.asAdmin('fencepost call GET kept')).toContain('me');
  });
});
