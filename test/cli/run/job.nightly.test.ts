import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from 'vitest';
import { Connection } from '../../harness/connection.ts';
import { eventually } from '../../harness/eventually.ts';
import { fencepostCommand } from '../../harness/product.ts';
import { lacks } from '../../harness/requirements.ts';
import { RunningProcess } from '../../harness/running-process.ts';
import { type ServerProcess, startServer } from '../../harness/server-process.ts';

const msMax = 30_000;
const folder = mkdtempSync(join(tmpdir(), 'fencepost-job-'));
let server: ServerProcess;
let client: Connection;
let count = 0;

beforeAll(async () => {
  server = await startServer();
  client = await Connection.open(server.port);
});

afterAll(async () => {
  client?.close();
  await server?.stop();
  rmSync(folder, { recursive: true });
});

function isRunning(pid: number): boolean {
  const file = `/proc/${pid}/stat`;
  return existsSync(file) && !readFileSync(file, 'latin1').includes(') Z ');
}

/** In the script, WORK runs until the file `done` exists, and `$READY` waits until it runs. */
async function start(
  script: string,
  { ttl = '30s', terminal = false, suffix = '', flag = '' } = {},
) {
  count += 1;
  const [name, path] = [`job-${count}`, join(folder, `${count}`)];
  const loop = `echo $$ > ${path}.pid; until [ -e ${path}.done ]; do sleep 0.1; done`;
  const ready = `until [ -s ${path}.pid ]; do sleep 0.05; done`;
  const SCRIPT = `echo $PPID > ${path}.run; ${script.replace('WORK', () => `sh -c '${loop}'`)}`;
  const line = `"$NODE" "$FENCEPOST" run ${name} --ttl ${ttl} ${flag} -- sh -c "$SCRIPT" ${suffix}`;
  const programs = { NODE: process.execPath, FENCEPOST: fencepostCommand, SHELL: '/bin/sh' };
  const running = new RunningProcess({
    command: terminal ? ['script', '-qec', line, '/dev/null'] : ['sh', '-c', `exec ${line}`],
    env: { ...programs, SCRIPT: SCRIPT.replace('$READY', ready), FENCEPOST_PORT: `${server.port}` },
  });
  const pidIn = (file: string) => (existsSync(file) && Number(readFileSync(file))) || undefined;
  const worker = await eventually('the worker runs', msMax, () => pidIn(`${path}.pid`));
  const finish = () => spawnSync('touch', [`${path}.done`]);
  onTestFinished(async () => {
    finish();
    await running.end('SIGKILL');
  });
  const pid = pidIn(`${path}.run`) ?? Number.NaN;
  const signal = (kind: NodeJS.Signals) => process.kill(pid, kind);
  return { name, pid, running, worker, finish, signal };
}

async function expectEndedAtNextGrant(job: { name: string; worker: number }): Promise<void> {
  const token = await client.send('KLOCK', job.name, 'next', '1000', 'WAIT', `${msMax}`);
  expect([typeof token, isRunning(job.worker)]).toEqual(['number', false]);
}

describe.skipIf(process.platform !== 'linux').each([
  ['without a terminal', false],
  ['in a terminal', true],
])('%s', (_name, terminal) => {
  beforeEach(({ skip }) => skip(terminal && lacks('script')));

  test.each(['WORK &', 'setsid -f WORK;'])('a failed command stops %s', async (started) => {
    await expectEndedAtNextGrant(await start(`${started} $READY; exit 3`, { terminal }));
  });

  const titled = `perl -e '$0 = "worker"; %ENV = (); system @ARGV' WORK`;
  test.for(['env -i WORK &', 'env -i setsid -f WORK;', `setsid -f ${titled};`])(
    'an orphan without the variable is found: %s',
    async (started, { skip }) => {
      skip(started.includes('perl') && lacks('perl'));
      const script = `trap "" HUP; ${started} $READY; exit 3`;
      await expectEndedAtNextGrant(await start(script, { terminal }));
    },
  );

  test('SIGTERM reaches a worker that has an empty environment', async () => {
    const job = await start('env -i WORK; true', { terminal });
    job.signal('SIGTERM');
    await expectEndedAtNextGrant(job);
  });

  test('a worker that ignores SIGTERM is killed when the lock is lost', async () => {
    const job = await start('trap "" TERM; WORK; true', { ttl: '3s', terminal });
    await client.send('KFORCE', job.name);
    expect((await job.running.ended()).code).not.toBe(0);
    expect(isRunning(job.worker)).toBe(false);
  });

  test('a worker that ignores SIGTERM ends in time if run is killed', async () => {
    const job = await start('trap "" TERM HUP; setsid -f WORK; sleep 60', { ttl: '3s', terminal });
    job.signal('SIGKILL');
    await expectEndedAtNextGrant(job);
  });
});

describe.skipIf(process.platform !== 'linux')('run', () => {
  test('keeps the lock for the background work of a successful command', async () => {
    const job = await start('WORK & $READY');
    const notice = /keeping the lock until its processes do: ([\d ]+)\./;
    const pids = await eventually('run waits', msMax, () => notice.exec(job.running.output)?.[1]);
    // The worker's `sleep` may be listed first, for example after the ids have wrapped around.
    expect(pids.split(' ')).toContain(`${job.worker}`);
    expect(await client.send('EXISTS', job.name)).toBe(1);
    job.finish();
    expect((await job.running.ended()).code).toBe(0);
    await expectEndedAtNextGrant(job);
  });

  test.each([0, 3])('--allow-daemons leaves a daemon alone after exit code %i', async (code) => {
    const script = `WORK >/dev/null 2>&1 & $READY; exit ${code}`;
    const job = await start(script, { flag: '--allow-daemons' });
    expect((await job.running.ended()).code).toBe(code);
    expect([await client.send('EXISTS', job.name), isRunning(job.worker)]).toEqual([0, true]);
  });

  test.each(['SIGTERM', 'SIGKILL', 'KFORCE'] as const)(
    '--allow-daemons still stops all processes after %s',
    async (end) => {
      const job = await start('setsid -f WORK; sleep 60', { ttl: '3s', flag: '--allow-daemons' });
      if (end === 'KFORCE') {
        await client.send('KFORCE', job.name);
        await job.running.ended();
      } else job.signal(end);
      await expectEndedAtNextGrant(job);
    },
  );

  test('leaves a service alone that is started as the reference says', async () => {
    const job = await start('env -u FENCEPOST_JOB setsid -f WORK >/dev/null 2>&1; $READY');
    expect((await job.running.ended()).code).toBe(0);
    expect(isRunning(job.worker)).toBe(true);
  });

  test('leaves a service without an environment alone if it closes the marker', async () => {
    const service = `bash -c 'env -i setsid -f "$@" {FENCEPOST_JOB_FD}<&-' bash WORK`;
    const job = await start(`${service} >/dev/null 2>&1; $READY`);
    expect((await job.running.ended()).code).toBe(0);
    expect(isRunning(job.worker)).toBe(true);
  });

  test.each(['SIGKILL', 'SIGSTOP'] as const)('replaces a dead guard before %s', async (signal) => {
    const job = await start('WORK; true', { ttl: '3s' });
    const findGuard = () =>
      readFileSync(`/proc/${job.pid}/task/${job.pid}/children`, 'latin1')
        .split(' ')
        .map(Number)
        .find((pid) => pid > 0 && readFileSync(`/proc/${pid}/cmdline`).includes('job-guard'));
    process.kill(findGuard() ?? Number.NaN, 'SIGKILL');
    const notice = 'the guard process has died';
    await eventually('run notices', msMax, () => job.running.output.includes(notice) || undefined);
    await eventually('another guard runs', msMax, findGuard);
    job.signal(signal);
    await eventually('the worker ends', msMax, () => !isRunning(job.worker) || undefined);
  });

  test('that is stopped has its job stopped by the guard', async () => {
    const job = await start('WORK; true', { ttl: '3s' });
    job.signal('SIGSTOP');
    await eventually('the worker ends', msMax, () => !isRunning(job.worker) || undefined);
    job.signal('SIGCONT');
    expect((await job.running.ended()).code).not.toBe(0);
  });

  test('passes on open descriptors', async () => {
    const job = await start('echo through >&7; WORK', { suffix: '7>&1' });
    job.finish();
    await job.running.ended();
    expect(job.running.output).toBe('through\n');
  });
});
