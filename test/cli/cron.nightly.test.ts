import { execFile } from 'node:child_process';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test } from 'vitest';
import { setUp } from '../../src/cli/setup/setup.ts';
import { fencepostVersion } from '../../src/telemetry/version.ts';
import { findFreePort } from '../harness/free-port.ts';
import { writeLinkedProgram } from '../harness/linux-archive.ts';
import { type ServerProcess, startServer } from '../harness/server-process.ts';

/*
 * Pastes docs/use/cron.md on three machines, each of which is a home folder. The server has TLS and
 * the users of docs/operate/production.md. A link to the checkout replaces the installed archive.
 */

const root = fileURLToPath(new URL('../..', import.meta.url));
const page = fs.readFileSync(join(root, 'docs/use/cron.md'), 'utf8');
const folder = fs.mkdtempSync(join(tmpdir(), 'fencepost-cron-'));
const workstation = join(folder, 'workstation');
const [first = '', ...others] = [1, 2, 3].map((id) => join(folder, `machine ${id}`));
const homes = [first, ...others];
let server: ServerProcess;
let tlsPort: number;

interface Outcome {
  readonly code: number;
  /** Everything that was printed. Cron mails it, unless it is empty. */
  readonly output: string;
}

beforeAll(async () => {
  for (const path of [workstation, join(folder, 'bin'), ...homes]) fs.mkdirSync(path);
  fs.symlinkSync(writeLinkedProgram(join(folder, 'program')), join(folder, 'bin/fencepost'));
  tlsPort = await findFreePort();
  fs.writeFileSync(join(workstation, `fencepost-${fencepostVersion}.tgz`), '');
  await setUp(workstation, ['127.0.0.1'], { prefix: 'app:' });
  const variables = join(workstation, 'cluster.env');
  fs.appendFileSync(variables, `FENCEPOST_NODES=127.0.0.1:${tlsPort}\n`);
  for (const home of homes) {
    for (const name of ['ca.crt', 'app.password']) {
      fs.copyFileSync(join(workstation, name), join(home, name));
    }
  }
  const cert = join(workstation, 'fencepost/node.crt');
  const key = join(workstation, 'fencepost/node.key');
  const tls = ['--tls-port', `${tlsPort}`, '--tls-cert-file', cert, '--tls-key-file', key];
  const aclFile = join(workstation, 'fencepost/users.acl');
  server = await startServer({ args: [...tls, '--tls-auth-clients', 'no', '--aclfile', aclFile] });
});

afterAll(async () => {
  await server?.stop();
  fs.rmSync(folder, { recursive: true, force: true });
});

function blocksOf(heading: string): readonly string[] {
  const section = page.split(/^## /m).find((each) => each.startsWith(heading)) ?? '';
  return Array.from(section.matchAll(/```\w+\n(.*?)```/gs), ([, block = '']) => block);
}

async function runShell(args: readonly string[], HOME: string, PATH: string): Promise<Outcome> {
  const options = { cwd: HOME, env: { HOME, PATH } };
  const result = await promisify(execFile)('/bin/sh', args, options).catch((failure) => failure);
  return { code: result.code ?? 0, output: result.stdout + result.stderr };
}

/** Runs commands in a login shell, whose path has `fencepost` and `node`. */
function paste(script: string, home: string): Promise<Outcome> {
  const path = `${join(folder, 'bin')}:${dirname(process.execPath)}:${process.env.PATH}`;
  const local = script.replaceAll(/10\.0\.0\.\d:7379/g, `127.0.0.1:${tlsPort}`);
  return runShell(['-ec', local], home, path);
}

/** Runs a line of a crontab as cron does: with a short path, and up to an unescaped `%`. */
function runCronJob(crontab: string, home: string): Promise<Outcome> {
  const [, line = ''] = /^(?:[\d*]+ ){5}(.*)$/m.exec(crontab) ?? [];
  const command = line.replace(/(?<!\\)%.*/, '').replaceAll('\\%', '%');
  return runShell(['-c', command], home, '/usr/bin:/bin');
}

function invoiceCount(): number {
  const logs = homes.map((home) => join(home, 'invoices.log')).filter(fs.existsSync);
  return logs.flatMap((log) => fs.readFileSync(log, 'utf8').trim().split('\n')).length;
}

const ran = { code: 0, output: '' };
const skipped = { code: 75, output: '' };
const [createJob = '', daily = ''] = blocksOf('3. ');

test('the saved login works in an empty environment', async () => {
  for (const home of homes) {
    expect(await paste(blocksOf('2. ').join(''), home)).toEqual({ code: 0, output: 'it works\n' });
    expect(await paste(createJob, home)).toEqual(ran);
  }
});

test.for([
  ['the login', '. "$HOME/app.env" && ', '', /not found/],
  ['the prefix', 'app:invoices', 'invoices', /NOPERM/],
] as const)('the job fails without %s', async ([, part, replacement, error]) => {
  const { output } = await runCronJob(daily.replace(part, replacement), first);
  expect(output).toMatch(error);
  expect(invoiceCount()).toBe(0);
});

test('one of three machines runs the daily job, and no machine sends mail', async () => {
  const outcomes = await Promise.all(homes.map((home) => runCronJob(daily, home)));
  expect(outcomes.toSorted((one, other) => one.code - other.code)).toEqual([ran, skipped, skipped]);
  expect(await runCronJob(daily, first)).toEqual(skipped);
  expect(invoiceCount()).toBe(1);
  const [check = ''] = blocksOf('4. ');
  expect((await paste(check, first)).output).toMatch(
    /^TIME .*\n\S+ +granted .* app@.*\n(\S+ +extended .*\n)?$/,
  );
});

test('the daily job runs again after an operator has freed its lock', async () => {
  const [force = '', again = ''] = blocksOf('If the job fails');
  expect((await paste(force, workstation)).output).toMatch(/^released 'app:invoices'/);
  expect(await paste(again, first)).toEqual(ran);
  expect(invoiceCount()).toBe(2);
});

test('the hourly job is skipped only while another machine runs it', async () => {
  const [hourly = ''] = blocksOf('A job that must not overlap');
  const [second = ''] = others;
  const wait = 'touch started; until [ -e done ]; do sleep 0.1; done';
  fs.writeFileSync(join(first, 'backup.sh'), `#!/bin/sh\n${wait}\n`, { mode: 0o755 });
  fs.writeFileSync(join(second, 'backup.sh'), '#!/bin/sh\necho saved\n', { mode: 0o755 });
  const slow = runCronJob(hourly, first);
  await expect.poll(() => fs.existsSync(join(first, 'started')), { timeout: 30_000 }).toBe(true);
  const meanwhile = await runCronJob(hourly, second);
  fs.writeFileSync(join(first, 'done'), '');
  expect([await slow, meanwhile]).toEqual([ran, skipped]);
  expect(await runCronJob(hourly, second)).toEqual({ code: 0, output: 'saved\n' });
});
