import { execFileSync } from 'node:child_process';
import { mkdir, writeFile } from 'node:fs/promises';
import { connect } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { eventually } from '../harness/eventually.ts';
import { reservePorts } from '../harness/free-port.ts';
import { findFailure, findMissingFile } from '../harness/requirements.ts';
import { RunningProcess } from '../harness/running-process.ts';
import { portsOf, type TargetGroup } from './cluster-target.ts';

export interface ZooKeeperOptions {
  readonly folder: string;
  readonly nodeCount: number;
  readonly heapMibMax: number;
}

/** The limit that Apache's `zkEnv.sh` sets. The JVM's default depends on the machine's memory. */
export const usualHeapMib = 1_000;

const jar = '/usr/share/java/zookeeper.jar';
/** Without a logger, a server that can't start doesn't say why. */
const classPath = `${jar}:/usr/share/java/slf4j-simple.jar`;
/** The package's own Java. On Java 25, three nodes can close the load's connections. */
const java = '/usr/lib/jvm/default-java/bin/java';
const startMsMax = 120_000;
const statusMsMax = 2_000;

/** Returns what to install, or undefined if ZooKeeper can run. */
export function findZooKeeperProblem(): string | undefined {
  return (
    findMissingFile(jar, 'zookeeper') ??
    findFailure([java, '--version'], 'Debian: default-jre-headless')
  );
}

/** Returns the versions of ZooKeeper and of the JVM. */
export function describeZooKeeper(): string {
  const versionOf = (...args: string[]): string =>
    /\d[\d.]*/.exec(execFileSync(java, args, { encoding: 'utf8' }))?.[0] ?? 'unknown';
  const version = versionOf('-cp', jar, 'org.apache.zookeeper.version.VersionInfoMain');
  return `ZooKeeper ${version} on Java ${versionOf('--version')}`;
}

/** Starts a standalone server or an ensemble on loopback, and waits until every node serves. */
export async function startZooKeeperGroup(options: ZooKeeperOptions): Promise<TargetGroup> {
  const ports: number[] = [];
  // Each client port is followed by the node's ports for replication and for elections.
  while (ports.length < options.nodeCount) ports.push(await reservePorts(3));
  const nodes: { readonly child: RunningProcess; readonly port: number }[] = [];
  const stop = async (): Promise<void> => {
    await Promise.all(nodes.map(({ child }) => child.end('SIGKILL')));
  };
  try {
    for (const [at, port] of ports.entries()) {
      nodes.push({ child: await launch(options, at + 1, ports), port });
    }
    await eventually('ZooKeeper serves', startMsMax, async () => {
      const crashed = nodes.find(({ child }) => child.hasCrashed);
      if (crashed) throw new Error(`ZooKeeper exited during its start:\n${crashed.child.output}`);
      const modes = await Promise.all(ports.map(findMode));
      return modes.includes(undefined) ? undefined : true;
    });
  } catch (failure) {
    await stop();
    throw failure;
  }
  return { members: nodes.map(({ child: { pid }, port }) => ({ pid, port })), stop };
}

/** Returns `standalone`, `leader` or `follower`, or undefined if the node doesn't serve. */
export async function findMode(port: number): Promise<string | undefined> {
  const socket = connect({ host: '127.0.0.1', port });
  socket.setTimeout(statusMsMax, () => socket.destroy());
  socket.write('srvr');
  return /^Mode: (\w+)/m.exec(await text(socket).catch(() => ''))?.[1];
}

export async function findLeaderPort(group: TargetGroup): Promise<number> {
  const modes = await Promise.all(portsOf(group).map(findMode));
  return portsOf(group)[modes.indexOf('leader')] ?? 0;
}

/** Runs `java` directly, because `zkServer.sh` also opens a port for JMX. */
async function launch(
  { folder, heapMibMax }: ZooKeeperOptions,
  id: number,
  ports: readonly number[],
): Promise<RunningProcess> {
  const dataFolder = join(folder, `${id}`);
  const peers = ports.map((port, at) => `server.${at + 1}=127.0.0.1:${port + 1}:${port + 2}`);
  const settings = [
    // The timeouts of Debian's zoo.cfg.
    ...['tickTime=2000', 'initLimit=10', 'syncLimit=5'],
    `dataDir=${dataFolder}`,
    'forceSync=yes',
    'clientPortAddress=127.0.0.1',
    `clientPort=${ports[id - 1]}`,
    // All clients have the same address.
    'maxClientCnxns=0',
    'admin.enableServer=false',
    ...(ports.length > 1 ? peers : []),
  ];
  const file = join(dataFolder, 'zoo.cfg');
  await mkdir(dataFolder, { recursive: true });
  await writeFile(file, `${settings.join('\n')}\n`);
  await writeFile(join(dataFolder, 'myid'), `${id}\n`);
  const flags = [`-Xmx${heapMibMax}m`, '-Dorg.slf4j.simpleLogger.defaultLogLevel=error'];
  const main = 'org.apache.zookeeper.server.quorum.QuorumPeerMain';
  return new RunningProcess({ command: [java, ...flags, '-cp', classPath, main, file] });
}
