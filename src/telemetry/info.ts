import { arch, release, totalmem, type } from 'node:os';
import { asciiLower, type ByteString, byteStringOfText, copyPrefix } from '../base/byte-string.ts';
import { Histogram } from '../base/histogram.ts';
import { limits } from '../base/limits.ts';
import { type RollbackLimit, type ServerPort, subscriptionCount } from '../commands/context.ts';
import { type ClusterView, redundancyOf } from '../commands/server/cluster-view.ts';
import { raftLine } from '../commands/server/fencepost.ts';
import type { RedisMode } from '../commands/server/presentation.ts';
import type { Config } from '../config/config.ts';
import { effectiveBytesMax } from '../node/memory.ts';
import type { KeyCountStatus, NodeStatus } from '../node/status.ts';
import {
  type DoctorEvent,
  type Finding,
  isRedlockList,
  isSerious,
  isSuspicion,
} from '../policies/doctor/finding.ts';
import type { ErrorReply, RefusalReason } from '../resp/reply.ts';
import { archiveChecksum, fencepostVersion } from './version.ts';

export interface InfoSources {
  readonly config: Config;
  readonly statistics: Statistics;
  readonly sessions: ServerPort['sessions'];
  readonly subscriptions: ServerPort['subscriptions'];
  readonly tracking: ServerPort['tracking'];
  readonly status: () => NodeStatus;
  readonly cluster: () => ClusterView;
  /** Undefined if the server has no TLS certificate. */
  readonly certificates:
    | { readonly expiresAtMs: number; readonly warnAtMs?: number; readonly fingerprint?: string }
    | undefined;
  readonly wallMicros: () => number;
  readonly uptimeSeconds: () => number;
  /** 40 hexadecimal digits, different after each start. */
  readonly runId: string;
}

type Fields = Readonly<Record<string, string | number>>;

interface Section {
  readonly title: string;
  /** Whether INFO without arguments includes this section. */
  readonly byDefault: boolean;
  readonly read: (sources: InfoSources, mode: RedisMode) => Fields;
}

/*
 * The sections of INFO (redis.io/commands/info): the Redis fields that clients, dashboards and
 * exporters read, and a section about Fencepost. Redis fields that don't apply are omitted, except
 * those that clients depend on.
 */
const sections: Readonly<Record<string, Section>> = {
  server: { title: 'Server', byDefault: true, read: serverFields },
  clients: { title: 'Clients', byDefault: true, read: clientFields },
  memory: { title: 'Memory', byDefault: true, read: memoryFields },
  persistence: { title: 'Persistence', byDefault: true, read: persistenceFields },
  stats: { title: 'Stats', byDefault: true, read: statsFields },
  replication: { title: 'Replication', byDefault: true, read: replicationFields },
  cpu: { title: 'CPU', byDefault: true, read: cpuFields },
  tls: { title: 'TLS', byDefault: true, read: tlsFields },
  modules: { title: 'Modules', byDefault: true, read: () => ({}) },
  commandstats: { title: 'Commandstats', byDefault: false, read: commandFields },
  errorstats: { title: 'Errorstats', byDefault: true, read: errorFields },
  cluster: { title: 'Cluster', byDefault: true, read: clusterFields },
  // Not shown by default: its field names also occur in `fencepost`, and clients merge all
  // sections.
  raft: { title: 'Raft', byDefault: false, read: raftFields },
  fencepost: { title: 'Fencepost', byDefault: true, read: fencepostFields },
  keyspace: { title: 'Keyspace', byDefault: true, read: keyspaceFields },
};

/** Longer than any section's name. Very long strings are slow to hash (see `keyBytesMax`). */
const nameBytesMax = 32;

/** Returns the text of the requested sections, in a fixed order. Unknown names are ignored. */
export function infoText(
  sources: InfoSources,
  asked: readonly ByteString[],
  mode: RedisMode,
): ByteString {
  const names = new Set(asked.map((name) => asciiLower(name.slice(0, nameBytesMax))));
  const showsAll = names.has('all') || names.has('everything');
  const showsDefault = names.size === 0 || names.has('default');
  return Object.entries(sections)
    .filter(([name, { byDefault }]) => showsAll || names.has(name) || (showsDefault && byDefault))
    .map(([, section]) => sectionText(section, sources, mode))
    .join('\r\n');
}

function sectionText({ title, read }: Section, sources: InfoSources, mode: RedisMode): ByteString {
  const lines = Object.entries(read(sources, mode)).map(([name, value]) => `${name}:${value}\r\n`);
  return byteStringOfText(`# ${title}\r\n${lines.join('')}`);
}

function serverFields(sources: InfoSources, mode: RedisMode): Fields {
  const { config, uptimeSeconds, wallMicros, runId } = sources;
  const uptime = Math.floor(uptimeSeconds());
  return {
    redis_version: config.text('redis-version'),
    redis_mode: mode,
    fencepost_version: fencepostVersion,
    archive_sha256: archiveChecksum,
    nodejs_version: process.versions.node,
    os: `${type()} ${release()} ${arch()}`,
    arch_bits: 64,
    process_id: process.pid,
    run_id: runId,
    tcp_port: config.number('port') || config.number('tls-port'),
    server_time_usec: wallMicros(),
    uptime_in_seconds: uptime,
    uptime_in_days: Math.floor(uptime / 86_400),
    executable: process.execPath,
    config_file: config.text('config-file'),
  };
}

function clientFields({ config, sessions, tracking }: InfoSources): Fields {
  let connected = 0;
  let subscribed = 0;
  let waiting = 0;
  for (const session of sessions.all()) {
    if (!session.isInternal) connected += 1;
    if (session.connection.isWaiting) waiting += 1;
    if (subscriptionCount(session) > 0) subscribed += 1;
  }
  return {
    connected_clients: connected,
    maxclients: config.number('maxclients'),
    blocked_clients: waiting,
    tracking_clients: tracking.clientCount,
    pubsub_clients: subscribed,
  };
}

/**
 * `used_memory` is the memory that `maxmemory` limits (see `MemoryStatus`). The process uses more:
 * about 80 MB without any data, plus garbage that hasn't been collected yet.
 */
function memoryFields({ config, status }: InfoSources): Fields {
  const { rss, heapUsed, heapTotal, external } = process.memoryUsage();
  const { memory, scriptCount, scriptBytes } = status();
  const { usedBytes, dataBytes, connectionBytes } = memory;
  const bytesMax = config.number('maxmemory');
  return {
    used_memory: usedBytes,
    used_memory_human: humanBytes(usedBytes),
    used_memory_rss: rss,
    used_memory_rss_human: humanBytes(rss),
    allocator_allocated: heapUsed,
    allocator_active: heapTotal,
    total_system_memory: totalmem(),
    total_system_memory_human: humanBytes(totalmem()),
    number_of_cached_scripts: scriptCount,
    used_memory_scripts: scriptBytes,
    used_memory_dataset: dataBytes,
    mem_clients_normal: connectionBytes,
    maxmemory: bytesMax,
    maxmemory_human: humanBytes(bytesMax),
    maxmemory_policy: 'noeviction',
    mem_fragmentation_ratio: (rss / (heapUsed + external)).toFixed(2),
  };
}

/** Each change is on disk before its reply, so there are never unsaved changes. */
function persistenceFields(): Fields {
  return {
    loading: 0,
    rdb_changes_since_last_save: 0,
    rdb_bgsave_in_progress: 0,
    rdb_last_bgsave_status: 'ok',
    aof_enabled: 1,
    aof_rewrite_in_progress: 0,
    aof_last_bgrewrite_status: 'ok',
    aof_last_write_status: 'ok',
  };
}

function statsFields({ statistics, subscriptions, tracking, status }: InfoSources): Fields {
  const keyCounts = statistics.keyCountsSince(status().keyCounts);
  return {
    total_connections_received: statistics.connectionCount,
    total_commands_processed: statistics.commandCount,
    instantaneous_ops_per_sec: statistics.commandsPerSecond,
    total_net_input_bytes: statistics.inputBytes,
    total_net_output_bytes: statistics.outputBytes,
    instantaneous_input_kbps: statistics.inputKilobytesPerSecond.toFixed(2),
    instantaneous_output_kbps: statistics.outputKilobytesPerSecond.toFixed(2),
    rejected_connections: statistics.refusedConnectionCount,
    expired_keys: keyCounts.expiredCount,
    evicted_keys: 0,
    evicted_clients: statistics.evictedConnectionCount,
    keyspace_hits: keyCounts.hitCount,
    keyspace_misses: keyCounts.missCount,
    pubsub_channels: subscriptions.channels(undefined).length,
    pubsub_patterns: subscriptions.patternCount(),
    pubsubshard_channels: subscriptions.channels(undefined, undefined, 'shard').length,
    tracking_total_keys: tracking.keyCount,
    tracking_total_items: tracking.itemCount,
    tracking_total_prefixes: tracking.prefixCount,
    total_error_replies: statistics.errorCount,
  };
}

/** Every node reports itself as a master, because it accepts commands for all keys. */
function replicationFields({ runId }: InfoSources): Fields {
  return {
    role: 'master',
    connected_slaves: 0,
    master_replid: runId,
    master_repl_offset: 0,
  };
}

/** The name is that of Valkey 9.1. 0 means that there is no certificate. */
function tlsFields({ certificates, wallMicros }: InfoSources): Fields {
  const expiresInMs = certificates && certificates.expiresAtMs - wallMicros() / 1_000;
  return {
    tls_server_cert_expires_in_seconds: Math.floor((expiresInMs ?? 0) / 1_000),
    ...(certificates?.fingerprint && { tls_fingerprint: certificates.fingerprint }),
  };
}

/** In Redis the `children` fields count the processes that save snapshots. Fencepost has none. */
function cpuFields(): Fields {
  const { user, system } = process.cpuUsage();
  return {
    used_cpu_sys: (system / 1_000_000).toFixed(6),
    used_cpu_user: (user / 1_000_000).toFixed(6),
    used_cpu_sys_children: '0.000000',
    used_cpu_user_children: '0.000000',
  };
}

function commandFields({ statistics }: InfoSources): Fields {
  const fields: Record<string, string> = {};
  for (const [name, command] of statistics.commands) {
    const { callCount, micros, rejectedCount, failedCount } = command;
    const perCall = callCount === 0 ? 0 : micros / callCount;
    const counts = `rejected_calls=${rejectedCount},failed_calls=${failedCount}`;
    const time = `usec=${Math.round(micros)},usec_per_call=${perCall.toFixed(2)}`;
    fields[`cmdstat_${name}`] = `calls=${callCount},${time},${counts}`;
  }
  return fields;
}

function errorFields({ statistics }: InfoSources): Fields {
  return Object.fromEntries(
    [...statistics.errorCodes].map(([code, count]) => [`errorstat_${code}`, `count=${count}`]),
  );
}

function clusterFields(_sources: InfoSources, mode: RedisMode): Fields {
  return { cluster_enabled: mode === 'cluster' ? 1 : 0 };
}

/** Shows the state of each Raft group, as known to this node's replica. */
function raftFields({ cluster }: InfoSources): Fields {
  const groups = cluster().groups();
  return Object.fromEntries(
    groups.map((group) => [`partition${group.partition}`, raftLine(group)]),
  );
}

function fencepostFields({ config, statistics, status, cluster }: InfoSources): Fields {
  const { partitions, log, memory, waiting, lockCounts, queue } = status();
  const groups = cluster().groups();
  const { voterCount, reachableCount } = redundancyOf(groups);
  const sum = (read: (partition: (typeof partitions)[number]) => number) =>
    partitions.reduce((total, partition) => total + read(partition), 0);
  const fields: Record<string, string | number> = {
    fencepost_version: fencepostVersion,
    // Partition 0 stores cluster metadata, not leases.
    partitions: partitions.filter(({ id }) => id > 0).length,
    partitions_ready: groups.filter(({ partition, isServed }) => isServed && partition > 0).length,
    voters: voterCount,
    voters_reachable: reachableCount,
    // Increases only when all members have been upgraded.
    cluster_protocol_version: cluster().protocolVersion,
    leases: sum(({ leaseCount }) => leaseCount),
    locks_granted: lockCounts.events.granted,
    locks_refused: lockCounts.refusalCount,
    doctor_findings: [...statistics.findings.values()].reduce((all, count) => all + count, 0),
    doctor_serious_findings: statistics.seriousFindingCount,
    guard_withheld: statistics.blockedCount,
    doctor_suspicions: statistics.suspicionCount,
    lock_waiters: waiting.count,
    longest_wait_ms: waiting.longestMs,
    replies_waiting: sum(({ waitingCount }) => waitingCount),
    log_entries_waiting: sum(({ lastIndex, appliedIndex }) => lastIndex - appliedIndex),
    log_writes_in_flight: log.turnsInFlight,
    log_segments: log.segmentCount,
    log_bytes_since_checkpoint: log.bytesSinceCheckpoint,
    checkpoints: log.checkpointCount,
    // Leaders enforce the smallest `maxmemory` of all members.
    cluster_maxmemory: memory.clusterBytesMax,
    effective_maxmemory: effectiveBytesMax(memory),
    heap_data_bytes: memory.heapBytes,
    heap_data_bytes_max: memory.heapBytesMax,
    queue_delay_ms: queue.delayMs,
    loop_delay_ms: Math.round(statistics.loopDelayMs),
    lease_guard_percent: config.text('lease-guard').replace('auto', '1'),
  };
  for (const partition of partitions) {
    const { id, ready, term, lastIndex, appliedIndex } = partition;
    const { lastToken, leaseCount, waitingCount } = partition;
    const position = `term=${term},last_index=${lastIndex},applied_index=${appliedIndex}`;
    const leases = `leases=${leaseCount},last_token=${lastToken}`;
    const state = `ready=${ready ? 1 : 0},${position},${leases},replies_waiting=${waitingCount}`;
    fields[`partition${id}`] = state;
  }
  return fields;
}

function keyspaceFields({ status }: InfoSources): Fields {
  return Object.fromEntries(
    status().databases.map(({ db, keyCount, expiringCount }) => [
      `db${db}`,
      `keys=${keyCount},expires=${expiringCount},avg_ttl=0`,
    ]),
  );
}

const units = ['B', 'K', 'M', 'G', 'T'];

/** Formats a size as Redis does: `21.17M`. */
function humanBytes(bytes: number): string {
  const power = bytes < 1 ? 0 : Math.min(Math.floor(Math.log2(bytes) / 10), units.length - 1);
  return `${power === 0 ? bytes : (bytes / 1024 ** power).toFixed(2)}${units[power]}`;
}

/** The counters for one command in INFO commandstats. */
interface CommandStatistics {
  callCount: number;
  micros: number;
  /**
   * Calls that were rejected before they ran, for example because of a wrong number of arguments.
   */
  rejectedCount: number;
  /** Calls that ran and returned an error. */
  failedCount: number;
}

/** INFO reports average rates over the last 16 samples, taken every 100 ms, as in Redis. */
export const sampleMs = 100;

const sampleCountMax = 16;

/**
 * INFO doesn't count error codes longer than this. A script can raise errors with arbitrary codes.
 */
const codeBytesMax = 64;

const loopDelayMsBounds = [1, 5, 10, 25, 50, 100, 250, 500, 1_000, 2_500];

interface Sample {
  readonly elapsedMs: number;
  readonly commandsPerSecond: number;
  readonly inputBytesPerSecond: number;
  readonly outputBytesPerSecond: number;
}

/** Counters for INFO. CONFIG RESETSTAT sets them to zero. */
export class Statistics {
  connectionCount = 0;
  refusedConnectionCount = 0;
  /** Connections that were closed because all clients together used too much memory. */
  evictedConnectionCount = 0;
  commandCount = 0;
  inputBytes = 0;
  outputBytes = 0;
  errorCount = 0;
  readonly commands = new Map<ByteString, CommandStatistics>();
  readonly errorCodes = new Map<ByteString, number>();
  /** How late each sample was, since the start. */
  readonly loopDelays = new Histogram(loopDelayMsBounds);
  /** Events of locks that are missing in the audit log, since the start. */
  lostAuditEventCount = 0;
  /** Calls of Redis commands that Fencepost lacks, since the start. See `findMissingName`. */
  readonly missingCommands = new Map<ByteString, number>();
  /** Errors that Redis wouldn't have returned, since the start. */
  readonly refusals = new Map<RefusalReason, number>();
  /** Scripts and transactions that were rolled back, since the start. */
  readonly rollbacks = new Map<RollbackLimit, number>();
  /** The bugs that this node has survived, since the start. */
  readonly bugCounts = { command: 0, doctor: 0 };
  /** The doctor's findings in the requests that this node ran, since the start. */
  readonly findings = new Map<Finding['kind'], number>();
  seriousFindingCount = 0;
  suspicionCount = 0;
  redlockListCount = 0;
  /** Changes that the guard blocked, since the start. */
  blockedCount = 0;
  /** The keyspaces' counters at the last reset. The keyspaces themselves never reset them. */
  #keyCountsBefore: KeyCountStatus = { hitCount: 0, missCount: 0, expiredCount: 0 };
  #samples: Sample[] = [];
  #sampledAtMs: number | undefined;
  #sampledCommandCount = 0;
  #sampledInputBytes = 0;
  #sampledOutputBytes = 0;

  countConnection(): void {
    this.connectionCount += 1;
  }

  /** Counts a connection rejected because of `maxclients` or protected mode. */
  countRefusedConnection(): void {
    this.refusedConnectionCount += 1;
  }

  /**
   * Counts a command that ran.
   *
   * @param name the full name, such as `client|list`
   * @param micros how long it ran, not including the wait for its commit
   * @param failure the reply, if it was an error
   */
  countCommand(name: ByteString, micros: number, failure?: ErrorReply): void {
    const command = this.#statisticsOf(name);
    this.commandCount += 1;
    command.callCount += 1;
    command.micros += micros;
    if (failure === undefined) return;
    command.failedCount += 1;
    if (failure.isCounted !== true) this.countError(failure.text);
  }

  /** Adds time to a command that has already been counted. */
  addTime(name: ByteString, micros: number): void {
    this.#statisticsOf(name).micros += micros;
  }

  /** Counts a command that was rejected before it ran. `name` is undefined if it doesn't exist. */
  countRejected(name: ByteString | undefined, errorText: ByteString): void {
    if (name !== undefined) this.#statisticsOf(name).rejectedCount += 1;
    this.countError(errorText);
  }

  countRefusal(reason: RefusalReason): void {
    this.refusals.set(reason, (this.refusals.get(reason) ?? 0) + 1);
  }

  countMissing(name: ByteString): void {
    const count = this.missingCommands.get(name);
    // The name may be a slice that keeps a whole request in memory.
    if (count === undefined) this.missingCommands.set(copyPrefix(name, name.length), 1);
    else this.missingCommands.set(name, count + 1);
  }

  countRollback(limit: RollbackLimit): void {
    this.rollbacks.set(limit, (this.rollbacks.get(limit) ?? 0) + 1);
  }

  countDoctorEvent({ finding, blocked }: DoctorEvent): void {
    if (blocked !== undefined) this.blockedCount += 1;
    if (finding === undefined) return;
    const { kind, isRepeated } = finding;
    if (!isRepeated) this.findings.set(kind, (this.findings.get(kind) ?? 0) + 1);
    if (isSerious(finding)) this.seriousFindingCount += 1;
    if (isSuspicion(finding)) this.suspicionCount += 1;
    if (isRedlockList(finding)) this.redlockListCount += 1;
  }

  countError(errorText: ByteString): void {
    this.errorCount += 1;
    const code = errorText.split(' ', 1)[0] ?? '';
    const count = this.errorCodes.get(code);
    if (count !== undefined) {
      this.errorCodes.set(code, count + 1);
    } else if (code.length <= codeBytesMax && this.errorCodes.size < limits.errorCodeCountMax) {
      this.errorCodes.set(copyPrefix(code, code.length), 1);
    }
  }

  /** Takes a sample for the rates. Must be called every `sampleMs`. */
  sample(monotonicMs: number): void {
    const elapsedMs = monotonicMs - (this.#sampledAtMs ?? monotonicMs);
    if (elapsedMs > 0) {
      this.loopDelays.add(Math.max(0, elapsedMs - sampleMs));
      const perSecond = (now: number, before: number) => ((now - before) * 1000) / elapsedMs;
      this.#samples.push({
        elapsedMs,
        commandsPerSecond: perSecond(this.commandCount, this.#sampledCommandCount),
        inputBytesPerSecond: perSecond(this.inputBytes, this.#sampledInputBytes),
        outputBytesPerSecond: perSecond(this.outputBytes, this.#sampledOutputBytes),
      });
      if (this.#samples.length > sampleCountMax) this.#samples.shift();
    }
    this.#sampledAtMs = monotonicMs;
    this.#sampledCommandCount = this.commandCount;
    this.#sampledInputBytes = this.inputBytes;
    this.#sampledOutputBytes = this.outputBytes;
  }

  get commandsPerSecond(): number {
    return Math.round(this.#mean((sample) => sample.commandsPerSecond));
  }

  get inputKilobytesPerSecond(): number {
    return this.#mean((sample) => sample.inputBytesPerSecond) / 1024;
  }

  get outputKilobytesPerSecond(): number {
    return this.#mean((sample) => sample.outputBytesPerSecond) / 1024;
  }

  /** The longest event loop delay among the last samples. */
  get loopDelayMs(): number {
    return this.#samples.reduce((most, { elapsedMs }) => Math.max(most, elapsedMs - sampleMs), 0);
  }

  /** Returns the keyspaces' counters since the last reset. */
  keyCountsSince(now: KeyCountStatus): KeyCountStatus {
    const before = this.#keyCountsBefore;
    return {
      hitCount: now.hitCount - before.hitCount,
      missCount: now.missCount - before.missCount,
      expiredCount: now.expiredCount - before.expiredCount,
    };
  }

  /**
   * Sets all counters to zero.
   *
   * @param keyCounts the keyspaces' current counters
   */
  reset(keyCounts: KeyCountStatus): void {
    this.#keyCountsBefore = keyCounts;
    this.connectionCount = 0;
    this.refusedConnectionCount = 0;
    this.evictedConnectionCount = 0;
    this.commandCount = 0;
    this.inputBytes = 0;
    this.outputBytes = 0;
    this.errorCount = 0;
    this.commands.clear();
    this.errorCodes.clear();
    this.#samples = [];
    this.#sampledAtMs = undefined;
  }

  #mean(read: (sample: Sample) => number): number {
    if (this.#samples.length === 0) return 0;
    return this.#samples.reduce((sum, sample) => sum + read(sample), 0) / this.#samples.length;
  }

  #statisticsOf(name: ByteString): CommandStatistics {
    let command = this.commands.get(name);
    if (command === undefined) {
      command = { callCount: 0, micros: 0, rejectedCount: 0, failedCount: 0 };
      this.commands.set(name, command);
    }
    return command;
  }
}
