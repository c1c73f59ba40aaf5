/* The settings of Redis and Valkey that Fencepost lacks, as they appear in a `redis.conf`. */

/** Returns whether Redis has this setting, and ignoring it harms neither security nor locks. */
export function isHarmless(name: string): boolean {
  const current = name.replace(/\bslave(s?)\b/, 'replica$1').replace('ziplist', 'listpack');
  return harmless.has(current.replaceAll('_', '-')) || dangers.has(name);
}

/** Returns why a line must not be ignored, if it must not. */
export function findDanger(name: string, value: string): string | undefined {
  const danger = dangers.get(name);
  return danger === undefined || danger.unless?.test(value) ? undefined : danger.reason;
}

interface Danger {
  readonly reason: string;
  /** The values that ask for nothing, or for what Fencepost does anyway. */
  readonly unless?: RegExp;
}

export const separateServers =
  'this would be a separate server that grants the same locks; form a cluster with --peers';
const replica: Danger = { reason: separateServers, unless: /^no one$/i };
const copies: Danger = {
  reason: 'only a cluster copies each change, to a majority of its nodes; see --peers',
  unless: /^0$/,
};
const ciphers: Danger = { reason: "set the ciphers with Node.js' option --tls-cipher-list" };
const oneCertificate: Danger = { reason: 'nodes connect to each other with tls-cert-file' };
const passphrase: Danger = { reason: "decrypt the key with 'openssl pkey'" };

const dangers: ReadonlyMap<string, Danger> = new Map(
  Object.entries<Danger>({
    'rename-command': { reason: 'the command would stay available; deny it with an ACL rule' },
    user: { reason: 'put users into a file of their own, see --aclfile' },
    replicaof: replica,
    slaveof: replica,
    sentinel: { reason: 'every node answers Sentinel clients, see --sentinel-port' },
    'min-replicas-to-write': copies,
    'min-slaves-to-write': copies,
    'tls-replication': {
      reason: 'encrypt connections between nodes with tls-cluster',
      unless: /^no$/i,
    },
    'tls-protocols': {
      reason: "TLS 1.2 and 1.3 are on; Node.js' option --tls-min-v1.3 turns the first off",
      unless: /^$|^(?=.*TLSv1\.2)(?=.*TLSv1\.3)/i,
    },
    'tls-ciphers': ciphers,
    'tls-ciphersuites': ciphers,
    'tls-ca-cert-dir': { reason: 'put all authorities into tls-ca-cert-file' },
    'tls-client-cert-file': oneCertificate,
    'tls-client-key-file': oneCertificate,
    'tls-key-file-pass': passphrase,
    'tls-client-key-file-pass': passphrase,
  }),
);

/** Whole names, not prefixes: a misspelt `cluster-secret-file` must remain an error. */
const harmless: ReadonlySet<string> = new Set(
  `acl-pubsub-default acllog-max-len active-defrag-cycle-max active-defrag-cycle-min
  active-defrag-ignore-bytes active-defrag-max-scan-fields active-defrag-threshold-lower
  active-defrag-threshold-upper active-expire-effort activedefrag activerehashing always-show-logo
  aof-disable-auto-gc aof-load-truncated aof-rewrite-cpulist aof-rewrite-incremental-fsync
  aof-timestamp-enabled aof-use-rdb-preamble appenddirname appendfilename auto-aof-rewrite-min-size
  auto-aof-rewrite-percentage bgsave-cpulist bind-source-addr bio-cpulist busy-reply-threshold
  client-output-buffer-limit cluster-allow-pubsubshard-when-down cluster-allow-reads-when-down
  cluster-allow-replica-migration cluster-announce-bus-port cluster-announce-hostname
  cluster-announce-ip cluster-announce-port cluster-announce-tls-port cluster-config-file
  cluster-link-sendbuf-limit cluster-migration-barrier cluster-node-timeout cluster-port
  cluster-preferred-endpoint-type cluster-replica-no-failover cluster-replica-validity-factor
  cluster-require-full-coverage crash-log-enabled crash-memcheck-enabled daemonize dbfilename
  disable-thp dynamic-hz enable-debug-command enable-module-command enable-protected-configs
  hash-max-listpack-entries hash-max-listpack-value hll-sparse-max-bytes hz ignore-warnings
  io-threads io-threads-do-reads jemalloc-bg-thread latency-tracking
  latency-tracking-info-percentiles lazyfree-lazy-eviction lazyfree-lazy-expire
  lazyfree-lazy-server-del lazyfree-lazy-user-del lazyfree-lazy-user-flush lfu-decay-time
  lfu-log-factor list-compress-depth list-max-listpack-entries list-max-listpack-size
  list-max-listpack-value loadmodule locale-collate logfile lua-time-limit masterauth masteruser
  maxmemory-eviction-tenacity maxmemory-samples min-replicas-max-lag no-appendfsync-on-rewrite
  oom-score-adj oom-score-adj-values pidfile primaryauth primaryuser proc-title-template
  propagation-error-behavior rdb-del-sync-files rdb-save-incremental-fsync rdb-version-check
  rdbchecksum rdbcompression repl-backlog-size repl-backlog-ttl repl-disable-tcp-nodelay
  repl-diskless-load repl-diskless-sync repl-diskless-sync-delay repl-diskless-sync-max-replicas
  repl-ping-replica-period repl-timeout replica-announce-ip replica-announce-port replica-announced
  replica-ignore-disk-write-errors replica-ignore-maxmemory replica-lazy-flush replica-priority
  replica-serve-stale-data sanitize-dump-payload server-cpulist set-max-intset-entries
  set-max-listpack-entries set-max-listpack-value set-proc-title shutdown-on-sigint
  shutdown-on-sigterm shutdown-timeout socket-mark-id stop-writes-on-bgsave-error
  stream-node-max-bytes stream-node-max-entries supervised syslog-enabled syslog-facility
  syslog-ident tcp-backlog tls-dh-params-file tls-prefer-server-ciphers tls-session-cache-size
  tls-session-cache-timeout tls-session-caching tracking-table-max-keys unixsocket unixsocketgroup
  unixsocketperm zset-max-listpack-entries zset-max-listpack-value
  dual-channel-replication-enabled`.split(/\s+/),
);
