import { spawnSync } from 'node:child_process';
import { get } from 'node:http';
import { join } from 'node:path';
import { partitionOfSlot, slotOf } from '../../src/keyspace/slot.ts';
import { eventually } from '../harness/eventually.ts';
import { findFreePort } from '../harness/free-port.ts';
import { NodeGroup } from '../harness/node-group.ts';
import { RunningProcess } from '../harness/running-process.ts';
import { loadScripts, type Target } from './target.ts';

/** Servers that are benchmarked as a unit, such as the nodes of a cluster. */
export interface TargetGroup {
  readonly members: readonly Target[];
  stop(): Promise<void>;
}

const memberCount = 3;
const startMsMax = 120_000;

export function portsOf({ members }: Pick<TargetGroup, 'members'>): readonly number[] {
  return members.map(({ port }) => port);
}

/** Starts a Fencepost cluster and loads the release script. */
export async function startFencepostGroup(folder: string, partitions: number): Promise<NodeGroup> {
  const group = await NodeGroup.start({
    nodeCount: memberCount,
    partitionCount: partitions,
    folder,
  });
  await loadScripts(group.place(1));
  return group;
}

/** Returns the running nodes as a group. Each node accepts commands for all keys. */
export function groupOf(nodes: NodeGroup): TargetGroup {
  const members = nodes.running.map((id) => nodes.server(id));
  return { members, stop: () => nodes.stop() };
}

/** Returns the port of the leader for each hash tag, as a cluster-aware client would look it up. */
export async function leaderPortsOf(
  nodes: NodeGroup,
  tags: readonly string[],
): Promise<readonly number[]> {
  const leaders = await nodes.leaders();
  return tags.map((tag) => {
    const partition = partitionOfSlot(slotOf(tag), nodes.partitionCount);
    return nodes.place(leaders[partition] ?? 1).port;
  });
}

async function endAll(members: readonly RunningProcess[]): Promise<void> {
  await Promise.all(members.map((member) => member.end('SIGTERM')));
}

export function findEtcdVersion(): string | undefined {
  const { stdout } = spawnSync('etcd', ['--version'], { encoding: 'utf8' });
  return /etcd Version: (\S+)/.exec(stdout ?? '')?.[1];
}

/** The nodes are numbered from 0. */
interface EtcdGroup extends TargetGroup {
  process(node: number): RunningProcess;
  /** Starts a node again after it has ended. */
  launch(node: number): void;
  untilHealthy(): Promise<void>;
}

/** Starts a three-node etcd cluster. By default, etcd fsyncs every entry. */
export async function startEtcdGroup(folder: string): Promise<EtcdGroup> {
  const ports: number[] = [];
  const peerPorts: number[] = [];
  for (let number = 1; number <= memberCount; number += 1) {
    ports.push(await findFreePort());
    peerPorts.push(await findFreePort());
  }
  const url = (port: number | undefined): string => `http://127.0.0.1:${port}`;
  const all = peerPorts.map((port, place) => `n${place + 1}=${url(port)}`).join(',');
  const started = ports.map((port, place) => {
    const name = `n${place + 1}`;
    const client = ['--listen-client-urls', url(port), '--advertise-client-urls', url(port)];
    const peerUrl = url(peerPorts[place]);
    const peer = ['--listen-peer-urls', peerUrl, '--initial-advertise-peer-urls', peerUrl];
    const cluster = ['--initial-cluster', all, '--initial-cluster-state', 'new'];
    const quiet = ['--logger', 'zap', '--log-level', 'error'];
    const where = ['--name', name, '--data-dir', join(folder, `etcd-${name}`)];
    const command = ['etcd', ...where, ...client, ...peer, ...cluster, ...quiet];
    return { child: new RunningProcess({ command }), command, port };
  });
  const getNode = (node: number) => {
    const found = started[node];
    if (found === undefined) throw new RangeError(`there is no node ${node}`);
    return found;
  };
  const untilHealthy = async (): Promise<void> => {
    for (const { child, port } of started) {
      await eventually(`etcd serves on port ${port}`, startMsMax, async () => {
        if (!child.isRunning) throw new Error(`etcd exited during its start:\n${child.output}`);
        return (await isHealthy(port)) ? true : undefined;
      });
    }
  };
  await untilHealthy();
  return {
    members: started.map(({ child: { pid }, port }) => ({ pid, port })),
    process: (node) => getNode(node).child,
    launch: (node) => {
      getNode(node).child = new RunningProcess({ command: getNode(node).command });
    },
    untilHealthy,
    stop: () => endAll(started.map(({ child }) => child)),
  };
}

/** Reads a Prometheus metric that has one value. */
export async function readMetric(port: number, name: string): Promise<number> {
  const text = await (await fetch(`http://127.0.0.1:${port}/metrics`)).text();
  const value = new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'm').exec(text)?.[1];
  if (value === undefined) throw new Error(`port ${port} has no metric ${name}`);
  return Number(value);
}

/** Checks etcd's `/health` endpoint, which reports true if the node knows a leader. */
async function isHealthy(port: number): Promise<boolean> {
  return await new Promise((resolve) => {
    const request = get({ host: '127.0.0.1', port, path: '/health' }, (response) => {
      let text = '';
      response.on('data', (chunk: Buffer) => {
        text += chunk.toString('utf8');
      });
      response.on('end', () => resolve(/"health":\s*"true"/.test(text)));
    });
    request.on('error', () => resolve(false));
  });
}
