import { type ChildProcess, fork } from 'node:child_process';
import { constants } from 'node:os';
import { fileURLToPath } from 'node:url';
import { FencepostError } from '../../base/errors.ts';
import { exitCodes } from '../exit-codes.ts';
import { Output } from '../output.ts';
import { startCluster } from './dev.ts';

const ttlMs = 3_000;

/**
 * `fencepost demo`: shows how a token protects against the late write of a paused worker. The
 * server, the lock and the pause are real; the two databases are variables of this process.
 */
export async function demo(): Promise<number> {
  if (process.platform === 'win32') {
    throw new FencepostError('BAD_OPTION', "the demo needs SIGSTOP, which Windows doesn't have");
  }
  const workers: ChildProcess[] = [];
  process.once('exit', () => {
    // Unlike SIGTERM, SIGKILL also ends a paused process.
    for (const worker of workers) worker.kill('SIGKILL');
  });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) {
    process.once(signal, () => process.exit(128 + constants.signals[signal]));
  }
  const { server } = await startCluster({});
  const startWorker = (): ChildProcess => {
    const file = fileURLToPath(new URL('demo-worker.js', import.meta.url));
    const worker = fork(file, [`${server.host}:${server.port}`, String(ttlMs)]);
    workers.push(worker);
    return worker;
  };
  await tellStory(startWorker, new Output(process.stdout, false));
  await server.stop();
  return exitCodes.done;
}

async function tellStory(startWorker: () => ChildProcess, output: Output): Promise<void> {
  const startMs = performance.now();
  const tell = (who: string, text: string): void => {
    const seconds = ((performance.now() - startMs) / 1_000).toFixed(1).padStart(4);
    output.print({}, `${seconds} s  ${who.padEnd(8)}  ${text}`);
  };
  const plain = new Report(false);
  const fenced = new Report(true);
  const write = async (worker: ChildProcess, name: string): Promise<void> => {
    const token = await nextToken(worker);
    plain.write(name, token);
    const isAccepted = fenced.write(name, token);
    const result = isAccepted
      ? output.paint('green', 'accepted')
      : output.paint('yellow', `rejected, because ${token} is less than ${fenced.token}`);
    tell(name, `writes its report with token ${token}: ${result}`);
  };

  output.print({}, output.paint('bold', 'Two workers write the same report, protected by a lock.'));
  const first = startWorker();
  tell(
    'worker 1',
    `acquires the lock for ${ttlMs / 1_000} s, and gets token ${await nextToken(first)}`,
  );
  first.kill('SIGSTOP');
  tell('worker 1', 'is paused (SIGSTOP), as in a long garbage collection');
  const second = startWorker();
  tell('worker 2', 'waits for the lock');
  tell(
    'worker 2',
    `gets token ${await nextToken(second)}, because the lock of worker 1 has expired`,
  );
  second.send('write');
  await write(second, 'worker 2');
  first.send('write');
  first.kill('SIGCONT');
  tell('worker 1', 'continues (SIGCONT), and still believes that it holds the lock');
  await write(first, 'worker 1');

  output.print({}, '');
  output.print({}, `A database that ignores tokens now has the report of ${plain.author}.`);
  output.print({}, `A database that checks them has the report of ${fenced.author}.`);
  output.print({}, 'In SQL, the check is one more condition: UPDATE … AND token <= :token');
}

/** Waits for the next message of a worker, which is the token of its lock. */
async function nextToken(worker: ChildProcess): Promise<number> {
  return await new Promise((resolve, reject) => {
    worker.once('message', (token) => resolve(Number(token)));
    const failure = new FencepostError('NO_REPLY', 'a worker of the demo has failed');
    worker.once('exit', () => reject(failure));
  });
}

/** A row in a database that may check tokens. */
class Report {
  author = '';
  token = 0;
  readonly #checksToken: boolean;

  constructor(checksToken: boolean) {
    this.#checksToken = checksToken;
  }

  /** Returns false if the write was rejected. */
  write(author: string, token: number): boolean {
    if (this.#checksToken && token < this.token) return false;
    this.author = author;
    this.token = token;
    return true;
  }
}
