import fs from 'node:fs';
import { expect, onTestFinished, test } from 'vitest';
import { printedCommands } from '../../harness/manual.ts';
import { repositoryFolder } from '../../harness/product.ts';
import { lacks } from '../../harness/requirements.ts';
import { Site } from '../../harness/site.ts';

const setup = 'fencepost cluster setup';

test.skipIf(process.platform !== 'linux' || lacks('script'))(
  'a declined restore names the nodes that it has changed, and its advice leads back',
  { timeout: 400_000 },
  async () => {
    const site = await Site.create();
    onTestFinished(() => site.remove());
    await site.paste(printedCommands(await site.paste(`${setup} 10.0.0.1 10.0.0.2 10.0.0.3`)));
    await site.asAdmin('fencepost cluster init; fencepost cluster status --wait');
    await site.asAdmin('fencepost backup locks.backup; fencepost call SET later kept');
    site.writeArchive(repositoryFolder());
    await site.asAdmin(`${setup} --restore locks.backup --wait 0`);
    const programs = () => [1, 2, 3].map((id) => fs.realpathSync(site.pathOn(id, 'opt/fencepost')));
    const before = programs();
    const findChangedNodes = () =>
      programs().flatMap((it, at) => (it === before[at] ? [] : at + 1));

    /** The installer asks before a downgrade. Returns the output after the answer. */
    const declineOn = async (id: number) => {
      const manifest = site.pathOn(id, 'opt/fencepost/package.json');
      fs.writeFileSync(manifest, '{ "version": "100.0.0" }');
      const output = await site.paste(
        "echo no | script -qec 'sh restore-job/restore.sh' /dev/null || echo exit code $?",
      );
      fs.rmSync(manifest);
      expect(output).toMatch(/exit code 1\n$/);
      return output.split(`node ${id}: cancelled, so this node is unchanged`)[1];
    };

    expect(await declineOn(1)).toMatch(/has stopped no node\.\s+exit code/);
    expect(findChangedNodes()).toEqual([]);

    const outcome = await declineOn(2);
    expect(findChangedNodes()).toEqual([1]);
    expect(outcome).toMatch(/changed no data.*replaced the program.* on node 1\./s);
    expect(outcome).toContain(`To keep the present data instead, run "${setup}"`);

    expect(await site.install(setup)).toContain('matches this folder');
    expect(await site.asAdmin('fencepost call GET later')).toContain('kept');
  },
);
