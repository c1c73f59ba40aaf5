import { Connection } from '../harness/connection.ts';
import type { LoadResult } from './load-result.ts';
import { type PairJob, PairNames, runPairs } from './pair-load.ts';
import { ZooKeeperClient } from './zookeeper-load.ts';

/* All clients wait for one lock, and release it at once. So each pair is one handover. */

export interface BusyJob extends PairJob {
  readonly port: number;
}

const name = 'bench-busy';
const minuteMs = '60000';

export async function runBusyKlock(job: BusyJob): Promise<LoadResult> {
  return await runPairs(job, async (number) => {
    const connection = await Connection.open(job.port);
    const names = new PairNames(number, Date.now());
    let owner = '';
    return {
      acquire: async () => {
        owner = names.next().owner;
        const reply = await connection.send('KLOCK', name, owner, minuteMs, 'WAIT', minuteMs);
        if (typeof reply !== 'number') throw new Error(`KLOCK replied ${reply}`);
      },
      release: async () => {
        const reply = await connection.send('KUNLOCK', name, owner);
        if (reply !== 1) throw new Error(`KUNLOCK replied ${reply}`);
      },
      close: async () => connection.close(),
    };
  });
}

export async function runBusyZooKeeper(job: BusyJob): Promise<LoadResult> {
  return await runPairs(job, async () => {
    const client = await ZooKeeperClient.open(job.port);
    await client.ensureParent(`/${name}`);
    let path = '';
    return {
      acquire: async () => {
        path = await client.lock(`/${name}`);
      },
      release: () => client.delete(path),
      close: () => client.close(),
    };
  });
}
