import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { mkdtemp, rm } from 'node:fs/promises';
import { connect, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { connect as connectTls, createSecureContext } from 'node:tls';
import { TestAuthority } from '../harness/certificates.ts';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { findFreePort } from '../harness/free-port.ts';
import { RunningProcess } from '../harness/running-process.ts';
import type { BenchOptions } from './options.ts';
import { durableRedis, keyCount, startTarget } from './target.ts';

/* A pool of clients connects at once to a saturated server, as after a failover. */

const host = '127.0.0.1';
/** As in Jedis. It covers the connection and the first reply. */
const timeoutMs = 2_000;
const retryMs = 100;
const stormMsMax = 30_000;

interface Storm {
  readonly server: 'Fencepost' | 'Redis';
  readonly usesTls: boolean;
  readonly count: number;
}

/** Returns a table with a row for each server, with and without TLS. */
export async function measureReconnects(
  { reconnectCount: count }: Pick<BenchOptions, 'reconnectCount'>,
  progress: (line: string) => void,
): Promise<readonly (readonly string[])[]> {
  const rows = [['server', 'TLS', 'connected', 'seconds', 'attempts']];
  for (const usesTls of [true, false]) {
    for (const server of ['Fencepost', 'Redis'] as const) {
      progress(`reconnects: ${server}${usesTls ? ' with TLS' : ''}`);
      rows.push([
        server,
        usesTls ? 'yes' : 'no',
        ...(await measureRow({ server, usesTls, count })),
      ]);
    }
  }
  return rows;
}

async function measureRow(storm: Storm): Promise<string[]> {
  const cleanUps: (() => unknown)[] = [];
  try {
    return await runStorm(storm, cleanUps);
  } finally {
    for (const cleanUp of cleanUps.reverse()) await cleanUp();
  }
}

async function runStorm(
  { server, usesTls, count }: Storm,
  cleanUps: (() => unknown)[],
): Promise<string[]> {
  const authority = new TestAuthority();
  cleanUps.push(() => authority.remove());
  const folder = await mkdtemp(join(tmpdir(), 'fencepost-reconnects-'));
  cleanUps.push(() => rm(folder, { recursive: true, force: true }));
  const { cert, key } = authority.issue('node');
  const tlsPort = await findFreePort();
  const tls = ['--tls-port', `${tlsPort}`, '--tls-auth-clients', 'no'];
  const args = [...tls, '--tls-cert-file', cert, '--tls-key-file', key];
  const target = await startTarget(
    server === 'Redis'
      ? { kind: 'redis-memory', folder, args: [...args, ...durableRedis] }
      : { kind: 'fencepost', folder, args },
  );
  cleanUps.push(() => target.end('SIGKILL'));
  const pipelines = `-h ${host} -p ${target.port} -q -c 50 -P ${usesTls ? 16 : 64} -l -r 100000`;
  const command = `redis-benchmark ${pipelines} SET load:__rand_int__ owner NX PX 1000`.split(' ');
  const load = new RunningProcess({ command });
  cleanUps.push(() => load.end('SIGKILL'));
  await elapse(3_000);
  if ((await keyCount(target)) === 0) throw new Error(`there is no load: ${load.output}`);
  const secureContext = createSecureContext({ ca: readFileSync(authority.cert) });
  const open = (): Socket =>
    usesTls ? connectTls({ host, port: tlsPort, secureContext }) : connect(target.port, host);
  const figures = await connectAll(count, open);
  if (!load.isRunning) throw new Error(`the load has ended: ${load.output}`);
  return figures;
}

async function connectAll(count: number, open: () => Socket): Promise<string[]> {
  const beganMs = monotonicMs();
  const connected: Socket[] = [];
  let attemptCount = 0;
  // One attempt starts in each pass. Otherwise, this process' own handshakes cause the timeouts.
  let pass = Promise.resolve();
  const retry = async (id: number): Promise<void> => {
    while (monotonicMs() - beganMs < stormMsMax) {
      pass = pass.then(() => setImmediate());
      await pass;
      attemptCount += 1;
      const socket = open().on('error', () => undefined);
      socket.write(`SET job:${id} owner NX PX 500\r\n`);
      const signal = AbortSignal.timeout(timeoutMs);
      const [reply] = await once(socket, 'data', { signal }).catch(() => []);
      if (/^[+$]/.test(`${reply}`)) return void connected.push(socket);
      socket.destroy();
      await elapse(retryMs);
    }
  };
  await Promise.all(Array.from({ length: count }, (_, id) => retry(id)));
  const seconds = ((monotonicMs() - beganMs) / 1_000).toFixed(1);
  for (const socket of connected) socket.destroy();
  return [`${connected.length} of ${count}`, seconds, `${attemptCount}`];
}
