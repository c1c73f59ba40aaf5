import { performance } from 'node:perf_hooks';
import type { FencepostError } from '../base/errors.ts';
import type { Log } from '../base/log.ts';
import { createCommandTable } from '../commands/command.ts';
import { clusterSettings } from '../config/config.ts';
import type { ReadFile } from '../config/secret-files.ts';
import { FolderWatch } from '../node/folder-watch.ts';
import { limitHeapGrowth } from '../node/memory.ts';
import { createLoop, Node } from '../node/node.ts';
import { allCommands } from '../policies/hooks.ts';
import { MemberFile } from '../recovery/member-file.ts';
import { makeContentPrivate } from '../store/private-folder.ts';
import { AuditLog } from '../telemetry/audit-log.ts';
import { BugLog } from '../telemetry/bug-log.ts';
import { sampleMs } from '../telemetry/info.ts';
import { fencepostVersion } from '../telemetry/version.ts';
import { listen, type PortParts, serveUntilJoined, stopGraceMs } from './client-ports.ts';
import { HttpPort } from './http-port.ts';
import { KeepAlive } from './keep-alive.ts';
import type { ListenAddress } from './listener.ts';
import { nodeSettingsOf, sharedSettingsOf } from './node-settings.ts';
import { OpenFiles } from './open-files.ts';
import { closeListeners, listenerOf } from './partition-listener.ts';
import { PortSockets } from './port-sockets.ts';
import { readinessOf } from './readiness.ts';
import { Server } from './server.ts';
import { repeatEvery } from './shared-timer.ts';
import { stopChecksOf } from './stop-check.ts';
import { openCertificates, peerTls } from './tls.ts';

interface StartOptions extends Pick<PortParts, 'config' | 'log' | 'createsCluster'> {
  readonly readFile: ReadFile;
  /** Called by SHUTDOWN. The caller should then call `stop`. */
  readonly onShutdown: () => void;
  /**
   * Called when the disk has failed or the data folder is lost. All waiting clients have received
   * an error, and the process must exit.
   */
  readonly onFailure: (failure: FencepostError) => void;
}

export interface RunningServer {
  readonly addresses: readonly ListenAddress[];
  /** The ID of this node; undefined if it isn't part of a cluster. */
  readonly nodeId: number | undefined;
  /** Number of leases recovered at startup. */
  readonly leaseCount: number;
  /** Returns whether all checks of `/readyz` pass. */
  isReady(): boolean;
  /** Stops accepting requests, sends all pending replies, and closes everything. */
  stop(): Promise<void>;
}

/**
 * Starts a server. Opens the data folder first and the port last, so that clients never connect to
 * a server that isn't ready. Only a new data folder is created after the port has opened, while the
 * first clients wait.
 *
 * @throws FencepostError if the data folder or an address can't be used
 */
export async function startServer(options: StartOptions): Promise<RunningServer> {
  const { config, log } = options;
  const openFiles = new OpenFiles({ config, log });
  const keepAlive = new KeepAlive({ seconds: () => config.number('tcp-keepalive'), log });
  const certificates = openCertificates(config, log);
  let http: HttpPort | undefined;
  let sockets: PortSockets | undefined;
  try {
    http = await HttpPort.open({ config, log, certificates, keepAlive, budget: openFiles.http });
    sockets = new PortSockets(config, certificates);
    return await start({ ...options, http, sockets, certificates, openFiles, keepAlive });
  } catch (failure) {
    certificates?.stop();
    await Promise.all([http?.stop(0), sockets?.close()]);
    throw failure;
  }
}

/** The options, and what is open before the node starts. */
type Opened = StartOptions &
  Pick<PortParts, 'http' | 'sockets' | 'certificates' | 'openFiles' | 'keepAlive'>;

/** Builds the loop, the node and the server, each on those before it. Then opens the data. */
async function start(options: Opened): Promise<RunningServer> {
  const { config, log, http, certificates, openFiles, onShutdown } = options;
  limitHeapGrowth();
  const commands = createCommandTable(allCommands);
  const { clock, loop } = createLoop();
  const nodeLog: Log = (message, details, level = 'info') => log[level](details, message);
  const memberPath = config.text('member-file');
  const memberFile = memberPath === '' ? undefined : new MemberFile(memberPath, nodeLog);
  const node: Node = new Node({
    ...nodeSettingsOf(config),
    settings: sharedSettingsOf(config, log),
    masterNames: () => server.discovery.askedNames,
    version: fencepostVersion,
    usersFileState: () => server.usersFile.state,
    onLeftOut: ({ ageMs, channels }) =>
      closeListeners(server, log, { connectedByMs: clock.wallMs - ageMs, channels }),
    clock,
    loop,
    cluster: {
      ...clusterSettings(config, options.readFile, peerTls(config, certificates)),
      wasMember: memberFile?.exists() === true,
    },
    openPorts: () => options.sockets.openAll(),
    memberFile,
    log: nodeLog,
    onFailure: options.onFailure,
  });
  const { turn } = loop;
  const { deliveries } = turn;
  const server = new Server({ config, log, certificates, openFiles, deliveries, node, onShutdown });
  const { statistics, sessions } = server;
  // The project's tests set this variable, because they would overlook a bug that a node survives.
  if (process.env.EXIT_ON_FENCEPOST_BUG !== '1') {
    const bugLog = new BugLog(statistics, log, () => performance.now());
    server.onBug = (bug) => bugLog.write(bug);
  }
  const auditFile = config.text('audit-file');
  const audit = auditFile === '' ? undefined : new AuditLog({ file: auditFile, log, statistics });
  const parts = { ...options, server, turn };

  makeContentPrivate(config.text('dir'));
  const opened = await node.open(listenerOf(server, log, audit));
  const data = 'waiting' in opened ? await serveUntilJoined(opened, parts) : opened;
  memberFile?.create();
  const connectionBytes = (): number => sessions.heldBytes;
  const running = await node.start(data, { commands, server, connectionBytes });
  const leaseCount = running.status().databases.reduce((sum, { keyCount }) => sum + keyCount, 0);
  const listeners = await listen(running, parts, { commands, wallMs: () => clock.wallMs });
  const sources = server.infoSources;
  const checks = readinessOf(running, sources.cluster);
  const stopChecks = stopChecksOf(sources.cluster, log);
  const isSettling = (): boolean => running.router.isSettling;
  http?.serve({ listener: listeners.main, turn, isSettling, sources, checks, stopChecks });
  running.router.onSuspended = () => http?.closeConnections();
  const folder = config.text('dir');
  const folderWatch = new FolderWatch({ folder, onLost: (failure) => running.fail(failure) });
  const stopSampling = repeatEvery(sampleMs, () => server.observer.sample(performance.now()));
  return {
    addresses: listeners.main.addresses,
    nodeId: running.view?.self,
    leaseCount,
    isReady: () => Object.values(checks()).every((problem) => problem === ''),
    stop: async () => {
      stopSampling();
      folderWatch.stop();
      certificates?.stop();
      await Promise.all([http?.stop(stopGraceMs), listeners.stop()]);
      await running.stop();
      await audit?.flush();
    },
  };
}
