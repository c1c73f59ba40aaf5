import { mkdir } from 'node:fs/promises';
import { join } from 'node:path';
import { eventually } from '../harness/eventually.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { SharedLoad } from '../harness/shared-load.ts';
import { findEtcdVersion, readMetric, startEtcdGroup } from './cluster-target.ts';
import { EtcdClient } from './etcd-client.ts';
import { releaseSha1 } from './requests.ts';
import { loadScripts } from './target.ts';

/** `kill -9`, which closes the leader's connections, or SIGSTOP, which closes nothing. */
export type Fault = 'kill' | 'freeze';

export interface FailoverContender {
  readonly name: string;
  /** How many clusters share the faults, at the same time. */
  readonly clusterCount: number;
  start(number: number): Promise<FailingCluster>;
}

/** Three nodes, which are identified by numbers. */
export interface FailingCluster {
  /** Waits until all nodes are healthy. Returns the leader, followed by the others. */
  roles(): Promise<readonly number[]>;
  open(node: number): Promise<LockingClient>;
  /** Starts clients that share keys. Absent for etcd, which lacks their commands. */
  shareKeys?(nodes: readonly number[], prefix: string): Promise<SharedLoad>;
  inject(fault: Fault, node: number): Promise<void>;
  recover(fault: Fault, node: number): Promise<void>;
  countLocks(node: number, prefix: string): Promise<number>;
  stop(): Promise<void>;
}

interface LockingClient {
  /** Acquires a free lock, and returns a function that releases it. Both reject on any failure. */
  acquire(key: string): Promise<() => Promise<void>>;
  close(): void;
}

const ttlSeconds = 120;
const healthyMsMax = 60_000;
/** etcd's clients wait for seconds after each fault, so its clusters are idle most of the time. */
const etcdClusterCount = 6;

/** @param builds two checkouts to measure instead of this one */
export function failoverContenders(
  folder: string,
  builds: readonly [old: string, new: string] | undefined,
): readonly FailoverContender[] {
  const fencepost = (name: string, build?: string): FailoverContender => ({
    name,
    clusterCount: 1,
    start: () => startFencepost(join(folder, `failover ${name}`), build),
  });
  const version = findEtcdVersion();
  const etcd: FailoverContender = {
    name: `etcd ${version}`,
    clusterCount: etcdClusterCount,
    start: (number) => startEtcd(join(folder, `failover-etcd-${number}`)),
  };
  return [
    ...(builds === undefined ? [] : [fencepost('Fencepost, old', builds[0])]),
    fencepost('Fencepost', builds?.[1]),
    ...(version === undefined ? [] : [etcd]),
  ];
}

async function startFencepost(folder: string, build: string | undefined): Promise<FailingCluster> {
  await mkdir(folder, { recursive: true });
  const group = await NodeGroup.start({ partitionCount: 1, folder, build });
  await loadScripts(group.place(1));
  let leader = 0;
  return {
    // The nodes take turns. An explicit transfer also keeps leadership from moving on its own.
    roles: async () => {
      leader = (leader % 3) + 1;
      await eventually(`node ${leader} leads`, healthyMsMax, async () => {
        await group.ask(leader, 'FENCEPOST', 'TRANSFER', 'ALL', `${leader}`);
        return (await group.leaders()).every((id) => id === leader) || undefined;
      });
      return [leader, ...group.running.filter((id) => id !== leader)];
    },
    open: async (node) => {
      const connection = await group.connect(node);
      const expect = async (expected: string | number, ...args: string[]): Promise<void> => {
        const reply = await connection.send(...args);
        if (reply !== expected) throw new Error(`${args[0]} replied ${reply}`);
      };
      return {
        acquire: async (key) => {
          await expect('OK', 'SET', key, 'bench', 'NX', 'EX', `${ttlSeconds}`);
          return () => expect(1, 'EVALSHA', releaseSha1, '1', key, 'bench');
        },
        close: () => connection.close(),
      };
    },
    shareKeys: (nodes, prefix) =>
      SharedLoad.start({ ports: nodes.map((node) => group.portOf(node)), prefix, clientCount: 2 }),
    inject: async (fault, node) => {
      if (fault === 'kill') await group.end(node, 'SIGKILL');
      else group.server(node).signal('SIGSTOP');
    },
    recover: async (fault, node) => {
      if (fault === 'kill') await group.start(node);
      else group.server(node).signal('SIGCONT');
      await group.leaders();
    },
    countLocks: async (node, prefix) => {
      const keys = await group.ask(node, 'KEYS', `${prefix}*`);
      if (!Array.isArray(keys)) throw new Error(`KEYS replied ${keys}`);
      return keys.length;
    },
    stop: async () => {
      await Promise.all(group.running.map((id) => group.end(id, 'SIGKILL')));
    },
  };
}

async function startEtcd(folder: string): Promise<FailingCluster> {
  const group = await startEtcdGroup(folder);
  const nodes = [...group.members.keys()];
  const portOf = (node: number): number => group.members[node]?.port ?? 0;
  let leaseId = 0;
  return {
    roles: () =>
      eventually('etcd has one leader', healthyMsMax, async () => {
        await group.untilHealthy();
        const leads = await Promise.all(
          nodes.map((node) => readMetric(portOf(node), 'etcd_server_is_leader')),
        );
        const followers = nodes.filter((node) => leads[node] === 0);
        return followers.length === 2 ? [leads.indexOf(1), ...followers] : undefined;
      }),
    open: async (node) => {
      leaseId += 1;
      const lease = leaseId;
      const client = await EtcdClient.open(portOf(node));
      await client.grantLease(lease, ttlSeconds);
      return {
        acquire: async (name) => {
          const key = await client.lock(name, lease);
          return () => client.unlock(key);
        },
        close: () => client.close(),
      };
    },
    inject: async (fault, node) => {
      if (fault === 'kill') await group.process(node).end('SIGKILL');
      else group.process(node).signal('SIGSTOP');
    },
    recover: async (fault, node) => {
      if (fault === 'kill') group.launch(node);
      else group.process(node).signal('SIGCONT');
    },
    countLocks: async (node, prefix) => {
      const base64 = (text: string): string => Buffer.from(text, 'latin1').toString('base64');
      const range = { key: base64(prefix), range_end: base64(`${prefix}\xff`), count_only: true };
      const url = `http://127.0.0.1:${portOf(node)}/v3/kv/range`;
      const response = await fetch(url, { method: 'POST', body: JSON.stringify(range) });
      const text = await response.text();
      if (!response.ok) throw new Error(`etcd can't count its keys: ${text}`);
      return Number(JSON.parse(text).count ?? 0);
    },
    stop: async () => {
      await Promise.all(nodes.map((node) => group.process(node).end('SIGKILL')));
    },
  };
}
