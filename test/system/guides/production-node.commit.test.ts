import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { lacks } from '../../harness/requirements.ts';
import { Site } from '../../harness/site.ts';

/* Runs the installer, `cluster apply` and the restore script on one node, which the tests share. */

const setup = 'fencepost cluster setup';
const prepare = `${setup} --restore locks.backup --wait`;
const restore = 'sh restore-job/restore.sh';
const nightly = { tags: 'nightly' };
let site: Site;

const call = (command: string) => site.asAdmin(`fencepost call ${command}`);
const untilOk = () => site.asAdmin('fencepost cluster status --wait');

describe.skipIf(process.platform !== 'linux')('an installed node', { timeout: 400_000 }, () => {
  beforeAll(async () => {
    site = await Site.create();
    await site.paste(`${setup} 10.0.0.1; cp -a . ../stale
      echo 'max-ttl 3600000' >> fencepost/fencepost.conf; ${setup}; scp -rp node-1 10.0.0.1:`);
    await site.on(1, 'sh node-1/install.sh --no-start && systemctl start');
    await site.asAdmin('fencepost cluster init');
  }, 400_000);
  afterAll(() => site.remove());

  test('gets a user from apply, but not from a dry run', async () => {
    const history = site.read('history.json');
    await site.paste("echo 'user new off' >> fencepost/users.acl");
    expect(await site.paste('fencepost cluster apply --dry-run')).toBe("would add user 'new'\n");
    expect(site.read('history.json')).toBe(history);
    expect(await site.install(setup)).toMatch(/ready\nadd user 'new': done\nthe cluster is ok/);
  });

  test('names the client of a password before apply removes it', async () => {
    await site.paste(`mv app.password old.password; echo changed > app.password
      sed -i "s/$(cat old.password)/changed/" fencepost/users.acl`);
    const job = 'fencepost run --quiet --user app --requirepass-file old.password report --';
    const client = "node 1: \\S+ .*still uses an old password of user 'app'\n";
    const preview = await site.asAdmin(`${job} fencepost cluster apply --dry-run`);
    expect(preview).toMatch(new RegExp(`^would change user 'app'\n${client}`));
    expect(await site.install(setup)).toMatch(/ready\nchange user 'app': done\nthe cluster is ok/);
  });

  test('refuses an old copy of the folder, and shows the difference', async () => {
    const install = 'cd ../stale; scp -rp node-1 10.0.0.1:; ssh 10.0.0.1 sh node-1/install.sh';
    await expect(site.paste(install)).rejects.toThrow('- max-ttl 3600000');
    expect(await site.on(1, 'cat /etc/fencepost/fencepost.conf')).toContain('max-ttl');
  });

  test('is restored only after the wait', nightly, async () => {
    await site.asAdmin(`fencepost call SET n 10; fencepost backup locks.backup
      fencepost call SET n 20; ${prepare} 2s; cp -a . ../copy`);
    const stamp = 'while read -r line; do echo "$(date +%s%3N) $line"; done';
    const output = await site.paste(`${restore} 2>&1 | ${stamp}`);
    const timeOf = (text: string) => Number(new RegExp(`^(\\d+) ${text}`, 'm').exec(output)?.[1]);
    // On a busy machine, the program's start alone can take this long, so the text counts too.
    expect(output).toMatch(/waiting .* 2s left/);
    expect(timeOf('restored') - timeOf('2. Stopping')).toBeGreaterThanOrEqual(2000);
    await untilOk();
    expect(await call('INCR n')).toContain('11');
  });

  test(
    "isn't restored again from a copy of the folder, even while it is stopped",
    nightly,
    async () => {
      await site.on(1, 'systemctl stop');
      expect(await site.paste(`cd ../copy; ${restore}`)).toContain('already been restored');
      await untilOk();
      expect(await call('GET n')).toContain('11');
    },
  );

  test('refuses the restore for an outage that is over', nightly, async () => {
    await site.on(1, 'systemctl stop');
    await site.paste(`${prepare} 0`);
    await site.on(1, 'systemctl start');
    await untilOk();
    await expect(site.paste(restore)).rejects.toThrow('is outdated');
    await site.paste(`cp -a . ../locked-out; cd ../locked-out
      rm history.json; echo wrong > admin.password; sed -i '/^user admin /d' fencepost/users.acl`);
    const script = site.paste(`cd ../locked-out; ${restore}`, { BREAK_AFTER: '*check' });
    await expect(script).rejects.toThrow(/the outage may be over.*with --yes.*stopped no node/s);
  });

  test.skipIf(lacks('script'))("asks before it takes another cluster's data", nightly, async () => {
    const answer = (word: string) =>
      site.paste(`echo ${word} | script -qec '${restore}' /dev/null >&2`, {
        BREAK_AFTER: '*.sh restore',
      });
    await site.paste(`${prepare} 0`);
    await expect(answer('no')).rejects.toThrow(/from cluster .*has cluster .*working.*cancelled/s);
    await site.on(1, 'systemctl stop');
    await expect(site.paste(`${restore} --dry-run`)).rejects.toThrow('The only option is --yes');
    await expect(site.paste(restore)).rejects.toThrow(/has cluster.*with --yes.*stopped no node/s);
    const script = site.paste(`${restore} --yes`, { BREAK_AFTER: '*check --yes' });
    await expect(script).rejects.toThrow(/warning: .*has cluster.*broken pipe/s);
    await expect(answer('replace')).rejects.toThrow('broken pipe');
    expect(await site.paste(`${restore} 2>&1`)).not.toContain('another cluster');
    await untilOk();
    expect(await call('GET n')).toContain('10');
    const status = await call('FENCEPOST STATUS');
    expect(new Set(status.match(/\w{32}@/g)).size).toBe(2);
  });

  test('has the files from which a lost folder is rebuilt', nightly, async () => {
    // sed undoes the paths of the test's machine.
    const output = await site.install(`mkdir ../lost; mv * ../lost
      cp -r ../lost/*.tar.gz ../lost/admin.password ${site.pathOn(1, 'etc/fencepost')} .
      sed -i 's| /.*/etc/| /etc/|' fencepost/fencepost.conf
      cp fencepost/ca.crt . && cp fencepost/.revision revisions
      echo 'maxclients 999' >> fencepost/fencepost.conf; ${setup}`);
    expect(output).toContain('matches this folder');
  });
});
