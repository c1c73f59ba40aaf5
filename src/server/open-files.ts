import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import type { Logger } from 'pino';
import type { ByteString } from '../base/byte-string.ts';
import { FencepostError } from '../base/errors.ts';
import { limits } from '../base/limits.ts';
import { checkSetting } from '../config/check-setting.ts';
import { type Config, setFailure } from '../config/config.ts';
import { findSetting } from '../config/config-table.ts';
import { minimumKeptCount } from '../http/admission.ts';
import type { ErrorReply } from '../resp/reply.ts';
import { stateFileCountMax } from '../store/level-state.ts';
import { ConnectionBudget } from './connection-budget.ts';

interface OpenFilesOptions {
  readonly config: Config;
  readonly log: Pick<Logger, 'warn'>;
  /** Tests replace the operating system. */
  readonly system?: SystemFiles;
}

interface SystemFiles {
  /** Returns the limit of open files; Infinity if there is none. */
  readonly readLimit: () => number;
  /** The number of files that are already open, including inherited ones. */
  readonly openCount: number;
}

/**
 * Divides the process's limit of open files. The store and the peers get a reserve, because the
 * node has to stop if it can't open a log segment. The ports for clients share the rest.
 */
export class OpenFiles {
  readonly #budget = new ConnectionBudget(() => this.#connectionCountMax());
  // In the order in which their idle connections are closed.
  readonly http = this.#budget.addPort();
  readonly sentinel = this.#budget.addPort();
  readonly clients = this.#budget.addPort(limits.operatorSessionCountMax);
  readonly #config: Config;
  readonly #log: OpenFilesOptions['log'];
  readonly #system: SystemFiles;
  /** The value of `maxclients` that the operator chose. */
  #wantedCount = 0;
  #limit: number;
  /** Returns the number of nodes in the cluster; 0 for a single node. */
  #countNodes = (): number => 0;
  /** False until the data folder has shown whether this node has peers. */
  #isFitted = false;

  /** @throws FencepostError `TOO_MANY_OPEN_FILES` if the limit is too low even for a single node */
  constructor({ config, log, system = operatingSystem() }: OpenFilesOptions) {
    this.#config = config;
    this.#log = log;
    this.#system = system;
    this.#limit = system.readLimit();
    config.onChange('maxclients', () => {
      this.#wantedCount = config.number('maxclients');
      this.#divide();
    });
    this.#checkRoom(this.#divide());
  }

  /**
   * Sets the reserve for the peers, and lowers `maxclients` if it doesn't fit.
   *
   * @param countNodes returns the number of nodes in the cluster; 0 for a single node
   * @throws FencepostError `TOO_MANY_OPEN_FILES` if the limit leaves no room for clients
   */
  fit(countNodes: () => number): void {
    this.#countNodes = countNodes;
    this.#isFitted = true;
    const fitting = this.#divide();
    this.#checkRoom(fitting);
    if (this.#config.number('maxclients') <= fitting) return;
    this.#config.resolve('maxclients', fitting);
    this.#log.warn(
      `maxclients has been reduced from ${this.#wantedCount} to ${fitting}, because the limit of ` +
        `open files is ${this.#limit}; ${this.#advice()}`,
    );
  }

  /** Whether the limit of open files, rather than the operator, has determined `maxclients`. */
  get hasLoweredMaxClients(): boolean {
    return this.#config.number('maxclients') < this.#wantedCount;
  }

  /** Returns Redis' error if CONFIG SET asks for more clients than fit. */
  refuse(pairs: readonly (readonly [ByteString, ByteString])[]): ErrorReply | undefined {
    const [, value] = pairs.find(([name]) => /^maxclients$/i.test(name)) ?? [];
    if (!isValidCount(value)) return undefined;
    // `prlimit` can raise the limit of a running process.
    this.#limit = Math.max(this.#limit, this.#system.readLimit());
    const fitting = this.#divide();
    if (Number(value) <= fitting) return undefined;
    const problem = 'The operating system is not able to handle the specified number of clients';
    return setFailure('maxclients', `${problem}, try with ${fitting}`);
  }

  /** Sets how many connections each port keeps, and returns the highest possible `maxclients`. */
  #divide(): number {
    const total = this.#limit - this.#reserveCount();
    const httpCount = this.#config.number('http-port') === 0 ? 0 : minimumKeptCount;
    const wanted = Math.min(Math.ceil(total / sentinelDivisor), limits.sentinelKeptCountMax);
    const sentinelCount = this.#config.number('sentinel-port') === 0 ? 0 : Math.max(1, wanted);
    const fitting = total - httpCount - sentinelCount;
    this.http.keptCount = Math.max(this.http.keptCount, httpCount);
    this.sentinel.keptCount = sentinelCount;
    // HTTP requests that wait for a lock can't take more than the other half.
    this.clients.keptCount = Math.min(Math.ceil(fitting / 2), this.#wantedCount);
    return fitting;
  }

  #checkRoom(fitting: number): void {
    if (fitting >= Math.min(this.#wantedCount, clientCountMin)) return;
    const problem = `the limit of open files is ${this.#limit}, which leaves no room for clients`;
    throw new FencepostError('TOO_MANY_OPEN_FILES', `${problem}; ${this.#advice()}`);
  }

  #advice(): string {
    const sentinelCount = this.sentinel.keptCount === 0 ? 0 : limits.sentinelKeptCountMax;
    const needed = this.#reserveCount() + minimumKeptCount + sentinelCount + this.#wantedCount;
    return `raise it to at least ${needed} ('ulimit -n', or LimitNOFILE in systemd)`;
  }

  /** Until `fit`, the only open port is that for HTTP, and its kept connections are enough. */
  #connectionCountMax(): number {
    return this.#isFitted ? this.#limit - this.#reserveCount() : 0;
  }

  #reserveCount(): number {
    const redlockCount = this.#config.number('redlock-port') === 0 ? 0 : 1;
    const listeningCount = (portCountMax + redlockCount) * this.#config.hosts.length;
    const ownCount = this.#system.openCount + listeningCount + limits.ownFileCountMax;
    const extraCount = limits.operatorSessionCountMax + limits.refusedConnectionCountMax;
    return ownCount + extraCount + stateFileCountMax(this.#limit) + this.#peerFileCount();
  }

  #peerFileCount(): number {
    const nodeCount = this.#countNodes();
    if (nodeCount === 0) return 0;
    // Strangers get past the TLS handshake only if it is optional.
    const stageCount = this.#config.text('tls-cluster') === 'optional' ? 2 : 1;
    const linkCount = filesPerPeer * Math.max(nodeCount, expectedNodeCount);
    return stageCount * limits.peerHandshakeCountMax + linkCount;
  }
}

/** The ports for clients, TLS, Sentinel and HTTP. */
const portCountMax = 4;

/** A link in each direction, one that replaces an old link, and the socket of a name lookup. */
const filesPerPeer = 4;

/** A cluster can grow to this size without taking connections from `maxclients`. */
const expectedNodeCount = 7;

/** The Sentinel port keeps an eighth of all connections. */
const sentinelDivisor = 8;

/** A server that can't accept this many clients doesn't start. */
const clientCountMin = 10;

/** Other values get the usual error of CONFIG SET. */
function isValidCount(value: ByteString | undefined): boolean {
  const setting = findSetting('maxclients');
  return setting !== undefined && value !== undefined && checkSetting(setting, value).ok;
}

/** Node.js has already raised the soft limit as far as it can. */
function operatingSystem(): SystemFiles {
  const limit = findLinuxLimit() ?? Math.min(reportedLimit(), findMacLimit() ?? Infinity);
  const openCount = attempt(() => readdirSync('/dev/fd').length) ?? 0;
  return {
    readLimit: () => findLinuxLimit() ?? limit,
    openCount: Math.max(openCount, runtimeFileCount),
  };
}

/** Node.js opens about this many files itself. Some systems list only three in `/dev/fd`. */
const runtimeFileCount = 20;

function findLinuxLimit(): number | undefined {
  const text = attempt(() => readFileSync('/proc/self/limits', 'latin1')) ?? '';
  const [, soft] = /^Max open files +(\d+)/m.exec(text) ?? [];
  return soft === undefined ? undefined : Number(soft);
}

/** The report resolves the name of every open socket, so this must run before there are any. */
function reportedLimit(): number {
  if (process.platform === 'win32') return Infinity;
  const report: { userLimits?: { open_files?: { soft?: unknown } } } = process.report.getReport();
  const soft = report.userLimits?.open_files?.soft;
  return typeof soft === 'number' ? soft : Infinity;
}

/** macOS accepts a higher limit for a process than its kernel allows. */
function findMacLimit(): number | undefined {
  if (process.platform !== 'darwin') return undefined;
  const text = attempt(() => execFileSync('/usr/sbin/sysctl', ['-n', 'kern.maxfilesperproc']));
  return Number(text?.toString()) || undefined;
}

function attempt<Result>(read: () => Result): Result | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
