import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect, type Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { connect as connectTls, createSecureContext } from 'node:tls';
import { elapse, monotonicMs } from '../harness/elapse.ts';
import { RunningProcess } from '../harness/running-process.ts';
import { getCpuMs, keyCount, startTlsTarget, type Target } from './target.ts';
import type { Sample } from './target-results.ts';
import { scaled, type Trial, type TrialSetting, untilKeyCount } from './target-trials.ts';

/* A pool of clients connects at once to a saturated server, as after a failover. */

/** On two cores, 3,000 handshakes and their retries can take longer than `stormMsMax`. */
export const reconnectCounts = { plain: 3_000, tls: 500 };

const host = '127.0.0.1';
/** As in Jedis. It covers the connection and the first reply. */
const timeoutMs = 2_000;
const retryMs = 100;
const stormMsMax = 120_000;

/** The length of a measurement is the time for which the load runs before the clients connect. */
export async function reconnectTrial(setting: TrialSetting, usesTls: boolean): Promise<Trial> {
  const { entrant, folder } = setting;
  const count = scaled(reconnectCounts[usesTls ? 'tls' : 'plain'], setting);
  // An attempt that has timed out counts against the limit until the server notices its end.
  const args = count > reconnectCounts.plain ? ['--maxclients', `${3 * count}`] : [];
  const { server, tlsPort, caFile, close } = await startTlsTarget({ ...entrant, folder, args });
  const secureContext = createSecureContext({ ca: readFileSync(caFile) });
  const open = (): Socket =>
    usesTls ? connectTls({ host, port: tlsPort, secureContext }) : connect(server.port, host);
  // With `-l`, the load would reconnect after each pass, and pause until it is admitted.
  const pipelines = `-h ${host} -p ${server.port} -q -c 50 -P 64 -n ${2 ** 30} -r 100000`;
  const command = `redis-benchmark ${pipelines} SET load:__rand_int__ owner NX PX 1000`.split(' ');
  const measure = async (ms: number): Promise<Sample> => {
    const load = new RunningProcess({ command });
    try {
      await elapse(ms);
      if ((await keyCount(server)) === 0) throw new Error(`there is no load: ${load.output}`);
      const sample = await connectAll(server, count, open);
      if (!load.isRunning) throw new Error(`the load has ended: ${load.output}`);
      return sample;
    } finally {
      await load.end('SIGKILL');
      // Expiries would take CPU time from the next server's turn.
      await untilKeyCount(server, 0);
    }
  };
  return { measure, close };
}

async function connectAll(server: Target, count: number, open: () => Socket): Promise<Sample> {
  const cpuMs = await getCpuMs(server);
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
  const elapsedMs = monotonicMs() - beganMs;
  const cpuMicros = (((await getCpuMs(server)) - cpuMs) * 1_000) / count;
  for (const socket of connected) socket.destroy();
  if (connected.length < count) {
    throw new Error(`only ${connected.length} of ${count} clients connected in ${stormMsMax} ms`);
  }
  return { perSecond: (count * 1_000) / elapsedMs, cpuMicros, elapsedMs, attemptCount };
}
