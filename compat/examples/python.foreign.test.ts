import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { askOnce } from '../../test/harness/connection.ts';
import { findFreePort } from '../../test/harness/free-port.ts';
import { fencepostCommand } from '../../test/harness/product.ts';
import { RunningProcess } from '../../test/harness/running-process.ts';
import { withServer } from '../harness/target.ts';
import { pathOf, preparePython } from './forms.ts';
import { run } from './run.ts';

/* The cases that only Python has: event loops, forks, greenlets and the servers that use them. */

const python = preparePython() ?? '';
const env = {
  PYTHONPATH: `${pathOf('../../examples/python')}:${pathOf('.')}`,
  PYTHONDONTWRITEBYTECODE: '1',
};

describe.skipIf(python === '')('the Python files', () => {
  test.for([
    'release_at_end_of_asyncio_run',
    'release_if_every_step_is_cancelled',
    'cancel_block_if_login_cannot_be_fetched',
    'extend_during_clean_up_at_end_of_asyncio_run',
    'use_one_locks_in_several_event_loops',
    'requeue_if_event_loop_was_blocked_after_grant',
    'end_dropped_locks',
    'close_without_leftovers',
    'report_wrong_path_of_certificate',
    'release_after_exceptions_from_signal_handler',
    'continue_after_exception_at_any_line_of_refused_call',
    'accept_decimal_times',
  ])('%s', (name) => expectPass('endings.py', name));

  test.for([
    ['keep_lock_if_child_exits', 'nothing'],
    ['keep_lock_if_child_exits', 'everything'],
    ['fork_among_busy_threads', 'nothing'],
    ['fork_among_busy_threads', 'everything'],
    ['serve_waiting_greenlet', 'everything'],
    ['serve_waiting_greenlet', 'sockets'],
    ['wake_greenlet_at_loss', 'everything'],
    ['wake_greenlet_at_loss', 'sockets'],
  ] as const)('%s if gevent patches %s', ([name, patches]) =>
    expectPass('forks.py', name, patches),
  );

  const gunicorn = ['gunicorn', '--preload', '--workers', '4', '--no-control-socket'];
  const uwsgi = ['uwsgi', '--master', '--processes', '4', '--die-on-term'];
  test.for([
    ['gunicorn', [...gunicorn, 'web', '--bind'], ''],
    ['gunicorn with gevent', [...gunicorn, '-k', 'gevent', 'web', '--bind'], ''],
    ['gunicorn with gevent, patched first', [...gunicorn, '-k', 'gevent', 'web', '--bind'], '1'],
    ['uWSGI', [...uwsgi, '--module', 'web', '--http-socket'], ''],
  ] as const)('work in the forked workers of %s', async ([, [program, ...args], patchFirst]) => {
    await withServer({}, async ({ port }) => {
      await askOnce({ port }, ['KLOCK', 'taken', 'test', '600000'], 30_000);
      const address = `127.0.0.1:${await findFreePort()}`;
      const web = new RunningProcess({
        command: [join(python, '..', program), ...args, address],
        env: { ...env, LOCK_PORT: String(port), PATCH_FIRST: patchFirst },
      });
      onTestFinished(async () => void (await web.end('SIGTERM')));
      const get = async (name: string) =>
        (await (await fetch(`http://${address}/${name}`)).json()) as Attempt;
      await expect.poll(() => get('first')).toMatchObject({ outcome: 'ran' });
      const workers = new Set<number>();
      for (let round = 0; round < 10 || workers.size < 2; round += 1) {
        const names = Array.from({ length: 16 }, (_, at) => (at % 2 ? 'taken' : `free:${at}`));
        const attempts = await Promise.all(names.map(get));
        const expected = names.map((name) => (name === 'taken' ? 'LockError' : 'ran'));
        expect(attempts.map(({ outcome }) => outcome)).toEqual(expected);
        for (const { pid, loader } of attempts) if (pid !== loader) workers.add(pid);
      }
      expect(await askOnce({ port }, ['KEYS', '*'], 30_000)).toEqual(['taken']);
      expect(web.output).not.toContain('Traceback');
    });
  });

  test("pass the test on the examples' page, whose fixture starts a server", async () => {
    const page = readFileSync(pathOf('../../examples/README.md'), 'utf8');
    const blocks = [...page.matchAll(/```python\n(.*?)```/gs)].map(([, block = '']) => block);
    const cwd = mkdtempSync(join(tmpdir(), 'fencepost-pytest-'));
    onTestFinished(() => rmSync(cwd, { recursive: true }));
    writeFileSync(join(cwd, 'test_page.py'), blocks.find((each) => each.includes('pytest')) ?? '');
    const launcher = `#!/bin/sh\nexec '${process.execPath}' '${fencepostCommand}' "$@"\n`;
    writeFileSync(join(cwd, 'fencepost'), launcher, { mode: 0o755 });
    const variables = { ...env, PATH: `${cwd}:${process.env.PATH}` };
    expect(await run([python, '-m', 'pytest', '-Werror'], cwd, variables)).toContain('1 passed');
  });
});

interface Attempt {
  readonly outcome: string;
  readonly pid: number;
  /** The process that has loaded the application. */
  readonly loader: number;
}

async function expectPass(file: string, name: string, ...args: readonly string[]): Promise<void> {
  await withServer({}, async ({ port }) => {
    const command = [python, file, name, String(port), ...args];
    expect(await run(command, pathOf('.'), env)).toBe('passed\n');
  });
}
