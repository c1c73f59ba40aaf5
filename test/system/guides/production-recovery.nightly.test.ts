import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { blocksOf, blockWith, printedCommands } from '../../harness/manual.ts';
import { Site } from '../../harness/site.ts';
import { findDifferences } from './production-folder.ts';

/*
 * An operator's mistakes and interruptions during changes and restores. The tests share a cluster.
 */

const setup = 'fencepost cluster setup';
const restore = `${setup} --restore locks.backup`;
const apply = 'fencepost cluster apply --wait 3s';
let site: Site;

const call = (command: string) => site.asAdmin(`fencepost call ${command}`);
const processes = () => site.paste('cat "$SITE"/hosts/*/pid');

describe.skipIf(process.platform !== 'linux')(
  'a cluster from a folder',
  { timeout: 600_000 },
  () => {
    beforeAll(async () => {
      site = await Site.create();
      await site.paste(blocksOf(1).join(''));
      await site.paste(`echo 'user early off' >> fencepost/users.acl; ${setup}`);
      await site.paste(blocksOf(2).join(''));
      await site.paste("echo 'user late off' >> fencepost/users.acl");
      await site.paste(blocksOf(3).join(''));
      await call('KLOCK kept keeper 3600000');
    });
    afterAll(() => site.remove());

    test('knows which users it had at its creation', async () => {
      expect(site.read('node-1/node.env')).toContain('has_cluster=true');
      await call('ACL DELUSER early');
      await expect(site.paste(apply)).rejects.toThrow("can't add user 'early'");
      expect(await call('ACL USERS')).toContain('late');
      await site.paste("sed -i '/^user early /d' fencepost/users.acl");
    });

    test('revives no revoked password, but takes the other changes', async () => {
      await call('ACL SETUSER app resetpass');
      await site.paste("rm backup.password; sed -i '/^user backup /d' fencepost/users.acl");
      await expect(site.install(setup)).rejects.toThrow(/can't change user 'app'.*--overwrite/);
      expect(await call('ACL LIST')).not.toMatch(/user app .*#|user backup/);
      const report = await site.asAdmin(`fencepost backup locks.backup; ${restore} --wait 0`);
      expect(report).toContain("which will change user 'app'.");
      await site.paste(`${apply} --overwrite`);
      expect(await findDifferences(site)).toEqual([]);
    });

    test('names a setting and a certificate that the nodes lack', async () => {
      await site.paste(`echo 'maxclients 999' >> fencepost/fencepost.conf; ${setup} --renew`);
      await expect(site.paste(apply)).rejects.toThrow(
        /node 3 .*certificates.*\n.*node 3 has maxclients/,
      );
      await site.install(setup);
      expect(await findDifferences(site)).toEqual([]);
    });

    test('keeps running with a bad backup, or with a live old node', async () => {
      const before = await processes();
      await site.asAdmin('fencepost backup locks.backup; head -c -1 locks.backup > locks.backup2');
      await expect(site.install(`${restore}2 --wait 0`)).rejects.toThrow('incomplete');
      const damage = `${restore} --wait 0; cp locks.backup2 node-1/restore.backup`;
      await expect(site.install(damage)).rejects.toThrow(/incomplete.*stopped no node/s);
      await expect(site.install(`${restore} --wait 0 10.0.0.1`)).rejects.toThrow('still running');
      await site.paste(blocksOf(1).join(''));
      expect(await processes()).toBe(before);
    });

    test('is restored despite an interruption after every step, and only once', async () => {
      const commands = printedCommands(
        await site.paste(`${restore} --wait 1s --tokens-above ${2 ** 49}`),
      );
      expect(commands).toBe(blockWith('restore.sh', 'backup').trim());
      await call('KLOCK unsaved me 3600000');
      const steps = ['2*check', '1*empty', '2*empty', '3*empty', '1*restore', '1*.sh', '2*.sh'];
      for (const step of steps) {
        await expect(site.paste(commands, { BREAK_AFTER: `*node-${step}` })).rejects.toThrow(
          'broken pipe',
        );
      }
      expect(await call('KLOCK later me 3600000')).toMatch(/\d{15}/);
      await site.paste(commands);
      expect(await call('MGET kept unsaved later')).toBe('1) "keeper"\n2) (nil)\n3) "me"\n');
      expect(await site.on(3, 'fencepost backup --check /var/lib/fencepost.old --json')).toContain(
        '"keys":2',
      );
      expect(await findDifferences(site)).toEqual([]);
    });

    test("is restored onto one machine from a survivor's folder, and grows again", async () => {
      for (const number of [1, 2]) await site.loseMachine(number);
      await expect(site.install(`${setup} 10.0.0.8 10.0.0.9 10.0.0.3`)).rejects.toThrow(
        '--from-survivors',
      );
      await site.on(3, blockWith('--from-folder', 'recover'));
      await site.install(
        `cp ${site.pathOn(3, 'home/node.backup')} locks.backup; ${restore} 10.0.0.3`,
      );
      await expect(call('KLOCK lost other 3600000')).rejects.toThrow('cluster end-recovery');
      for (const number of [1, 2]) site.addMachine(number);
      await site.install(blocksOf(1).join(''));
      expect(await call('GET later')).toContain('me');
      await site.asAdmin(blockWith('end-recovery', 'backup'));
      expect(await call('KLOCK lost other 3600000')).toMatch(/\d{15}/);
      expect(await findDifferences(site)).toEqual([]);
    });

    test('starts over only on request once all machines are lost', async () => {
      for (const number of [1, 2, 3])
        await site.loseMachine(number).then(() => site.addMachine(number));
      const failure = await site.install(setup).catch(({ stdout, stderr }) => stdout + stderr);
      expect(failure).toContain('recover.md');
      expect(failure).not.toContain('init');
      await expect(site.asAdmin('fencepost cluster init')).rejects.toThrow('has held a cluster');
      await site.asAdmin('fencepost cluster init --start-over');
      expect(await call('GET kept')).toContain('nil');
      await expect(call('KLOCK kept other 3600000')).rejects.toThrow('cluster end-recovery');
    });
  },
);
