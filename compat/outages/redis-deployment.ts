import { strictEqual } from 'node:assert';
import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { askOnce, Connection } from '../../test/harness/connection.ts';
import { eventually } from '../../test/harness/eventually.ts';
import { reservePorts } from '../../test/harness/free-port.ts';
import { RunningProcess } from '../../test/harness/running-process.ts';
import { outageMs } from './deployment.ts';
import type { Mode } from './setups.ts';
import { Witness } from './witness.ts';

/** The control: one redis-server with three Sentinels. The other modes connect to it directly. */
export class RedisDeployment {
  readonly witness = new Witness(() => Connection.open(this.#port), 'redis');
  readonly #port: number;
  readonly #folder: string;
  readonly #processes: RunningProcess[] = [];

  private constructor(port: number, folder: string) {
    this.#port = port;
    this.#folder = folder;
  }

  static async start(): Promise<RedisDeployment> {
    const folder = await mkdtemp(join(tmpdir(), 'fencepost-redis-'));
    const redis = new RedisDeployment(await reservePorts(4), folder);
    await redis.#launch();
    return redis;
  }

  portsOf(mode: Mode): readonly number[] {
    return (mode === 'Sentinel' ? [1, 2, 3] : [0]).map((offset) => this.#port + offset);
  }

  /** Takes about as long as the cluster's staggered restart. */
  async restart(): Promise<void> {
    await this.witness.ask('SET', 'written', 'before the restart');
    await this.#kill();
    await delay(2 * outageMs);
    await this.#launch();
    strictEqual(await this.witness.ask('GET', 'written'), null);
  }

  async pause(): Promise<void> {
    await this.witness.ask('CLIENT', 'PAUSE', '60000', 'WRITE');
  }

  /** Ends a pause by closing the connections with their requests, as the crash of a node does. */
  async dropRequests(countMin: number): Promise<void> {
    // A worker rests for this long.
    await delay(5_000);
    await eventually('the requests are in flight', 50_000, async () => {
      const info = String(await this.witness.ask('INFO', 'clients'));
      return Number(/blocked_clients:(\d+)/.exec(info)?.[1]) >= countMin || undefined;
    });
    await this.witness.ask('CLIENT', 'KILL', 'TYPE', 'normal');
    await this.witness.ask('CLIENT', 'UNPAUSE');
  }

  async stop(): Promise<void> {
    await this.#kill();
    await rm(this.#folder, { recursive: true });
  }

  async #launch(): Promise<void> {
    for (const port of [this.#port, ...this.portsOf('Sentinel')]) {
      const isSentinel = port !== this.#port;
      const file = join(this.#folder, `${port}.conf`);
      const role = isSentinel ? `sentinel monitor mymaster 127.0.0.1 ${this.#port} 2` : 'save ""';
      await writeFile(file, `bind 127.0.0.1\nport ${port}\ndir "${this.#folder}"\n${role}\n`);
      const command = ['redis-server', file, ...(isSentinel ? ['--sentinel'] : [])];
      this.#processes.push(new RunningProcess({ command }));
      await eventually('Redis replies', 30_000, () => askOnce({ port }, ['PING'], 5_000));
    }
  }

  async #kill(): Promise<void> {
    await Promise.all(this.#processes.splice(0).map((each) => each.end('SIGKILL')));
  }
}
