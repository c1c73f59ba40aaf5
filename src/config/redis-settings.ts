/* The settings of Redis and Valkey that Fencepost lacks, as they appear in a `redis.conf`. */

/** Returns whether Redis has this setting, and ignoring it harms neither security nor locks. */
export function isHarmless(name: string): boolean {
  const current = name.replace(/\bslave(s?)\b/, 'replica$1').replaceAll('_', '-');
  const isInFamily = harmlessFamilies.some((family) => current.startsWith(`${family}-`));
  return isInFamily || harmless.has(current) || dangers.has(name);
}

/**
 * Reads the words after `user` if they describe an unrestricted user `default`.
 *
 * @returns the SHA-256 of its only password; empty for `nopass`; undefined for any other user
 */
export function findDefaultPassword([name, ...rules]: readonly string[]): string | undefined {
  const isUnrestricted = ['on', '~*', '+@all'].every((rule) => rules.includes(rule));
  const [login = '', ...others] = rules.filter((rule) => !unrestrictedRule.test(rule));
  if (name !== 'default' || !isUnrestricted || others.length > 0) return undefined;
  return login === 'nopass' ? '' : /^#([0-9a-f]{64})$/.exec(login)?.[1];
}

const unrestrictedRule = /^(on|~\*|&\*|\+@all|alldbs|(skip-)?sanitize-payload)$/;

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
    user: { reason: 'put users into a file of their own: move these lines to an --aclfile' },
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

/**
 * Prefixes of features that Fencepost lacks, so that their future settings are ignored too.
 * A misspelt `cluster-secret-file` must remain an error.
 */
const harmlessFamilies: readonly string[] =
  `active-defrag aof array auto-aof-rewrite bf cf cluster-allow cluster-announce cluster-replica
  cluster-slot commandlog hash lazyfree lfu list rdb rdma repl replica search set shutdown stream
  syslog tls-session ts zset`.split(/\s+/);

const harmless: ReadonlySet<string> = new Set(
  `acl-pubsub-default acllog-max-len active-expire-effort activedefrag activerehashing
  always-show-logo appenddirname appendfilename availability-zone bgsave-cpulist bind-source-addr
  bio-cpulist busy-reply-threshold client-output-buffer-limit cluster-blacklist-ttl
  cluster-compatibility-sample-ratio cluster-config-file cluster-config-save-behavior
  cluster-databases cluster-link-sendbuf-limit cluster-manual-failover-timeout
  cluster-migration-barrier cluster-node-timeout cluster-port cluster-preferred-endpoint-type
  cluster-require-full-coverage crash-log-enabled crash-memcheck-enabled daemonize dbfilename
  disable-thp dual-channel-replication-enabled dynamic-hz enable-debug-command
  enable-module-command enable-protected-configs events-per-io-thread extended-redis-compatibility
  hide-user-data-from-log hll-sparse-max-bytes hz ignore-warnings import-mode io-threads
  io-threads-do-reads jemalloc-bg-thread key-memory-histograms latency-tracking
  latency-tracking-info-percentiles loadmodule locale-collate log-timestamp-format logfile
  lookahead lua-time-limit masterauth masteruser max-new-connections-per-cycle
  max-new-tls-connections-per-cycle maxmemory-eviction-tenacity maxmemory-samples
  min-replicas-max-lag mptcp no-appendfsync-on-rewrite oom-score-adj oom-score-adj-values pidfile
  prefetch-batch-max-size primaryauth primaryuser proc-title-template propagation-error-behavior
  rdbchecksum rdbcompression sanitize-dump-payload server-cpulist
  slot-migration-max-failover-repl-bytes slowlog-entry-max-argc slowlog-entry-max-string-len
  socket-mark-id stop-writes-on-bgsave-error supervised tcp-backlog tls-auto-reload-interval
  tls-dh-params-file tls-prefer-server-ciphers tracking-table-max-keys unixsocket unixsocketgroup
  unixsocketperm vset-force-single-threaded-execution`.split(/\s+/),
);
