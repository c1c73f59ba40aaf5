import { join } from 'node:path';
import { describe, expect, onTestFailed, onTestFinished, test } from 'vitest';
import { askOnce } from '../../../test/harness/connection.ts';
import { findFreePort } from '../../../test/harness/free-port.ts';
import { RunningProcess } from '../../../test/harness/running-process.ts';
import { withServer } from '../../harness/target.ts';
import { run } from '../run.ts';
import { packageFolder, pathOf, preparePython } from './form.ts';

/* The cases that need more than redis-py: greenlets, and web servers that fork. */

interface Attempt {
  readonly outcome: string;
  readonly pid: number;
  /** The process that has loaded the application. */
  readonly loader: number;
}

const python = preparePython() ?? '';
const env = { PYTHONPATH: `${packageFolder}/src:${pathOf('.')}` };

describe.skipIf(python === '')('the package for Python', { timeout: 180_000 }, () => {
  test.for([
    ['keep_lock_if_child_exits', 'nothing'],
    ['keep_lock_if_child_exits', 'everything'],
    ['fork_among_busy_threads', 'nothing'],
    ['fork_among_busy_threads', 'everything'],
    ['serve_waiting_greenlet', 'everything'],
    ['wake_greenlet_at_loss', 'everything'],
    ['refuse_partial_patch', 'sockets'],
  ] as const)('%s if gevent patches %s', async ([name, patches]) => {
    await withServer({}, async ({ port }) => {
      const command = [python, 'forks.py', name, String(port), patches];
      expect(await run(command, pathOf('.'), env)).toBe('passed\n');
    });
  });

  const gunicorn = ['gunicorn', '--preload', '--workers', '4', '--no-control-socket'];
  const uwsgi = ['uwsgi', '--master', '--processes', '4', '--die-on-term'];
  test.for([
    ['gunicorn', [...gunicorn, 'web', '--bind'], ''],
    ['gunicorn with gevent', [...gunicorn, '-k', 'gevent', 'web', '--bind'], ''],
    ['gunicorn with gevent, patched first', [...gunicorn, '-k', 'gevent', 'web', '--bind'], '1'],
    ['uWSGI', [...uwsgi, '--module', 'web', '--http-socket'], ''],
  ] as const)('works in the forked workers of %s', async ([, [program, ...args], patchFirst]) => {
    await withServer({}, async ({ port }) => {
      await askOnce({ port }, ['KLOCK', 'taken', 'test', '600000'], 30_000);
      const address = `127.0.0.1:${await findFreePort()}`;
      const web = new RunningProcess({
        command: [join(python, '..', program), ...args, address],
        env: { ...env, LOCK_PORT: String(port), PATCH_FIRST: patchFirst },
      });
      onTestFailed(() => console.log(web.output));
      onTestFinished(async () => void (await web.end('SIGTERM')));
      const get = async (name: string) =>
        (await (await fetch(`http://${address}/${name}`)).json()) as Attempt;
      await expect.poll(() => get('first')).toMatchObject({ outcome: 'ran' });
      const workers = new Set<number>();
      for (let round = 0; round < 10 || workers.size < 2; round += 1) {
        const names = Array.from({ length: 16 }, (_, at) => (at % 2 ? 'taken' : `free:${at}`));
        const attempts = await Promise.all(names.map(get));
        const expected = names.map((name) => (name === 'taken' ? 'LockTakenError' : 'ran'));
        expect(attempts.map(({ outcome }) => outcome)).toEqual(expected);
        for (const { pid, loader } of attempts) if (pid !== loader) workers.add(pid);
      }
      expect(await askOnce({ port }, ['KEYS', '*'], 30_000)).toEqual(['taken']);
      expect(web.output).not.toContain('Traceback');
    });
  });
});
