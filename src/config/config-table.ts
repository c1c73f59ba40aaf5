import { limits } from '../base/limits.ts';
import { findCanonicalFlags } from '../partition/key-events.ts';
import { addPatterns, splitPatterns } from './key-patterns.ts';

/**
 * All settings of the server. The documentation and both groups of `serve --help` list those with a
 * flag in this order.
 */

const int32Max = 2_147_483_647;

const gigabyte = 1024 ** 3;

/** Settings that an operator can change. */
const configurable = [
  {
    name: 'config-file',
    flag: 'config',
    placeholder: 'file',
    kind: 'text',
    initial: '',
    changes: 'start',
    summary: 'File with further settings, in the syntax of `redis.conf`',
  },
  {
    name: 'bind',
    flag: 'host',
    placeholder: 'addresses',
    kind: 'text',
    pattern: /\S/,
    requirement: 'argument must name at least one address',
    initial: '127.0.0.1',
    changes: 'start',
    summary: 'Addresses to listen on, separated by spaces or commas; `*` for all IPv4 addresses',
  },
  {
    name: 'port',
    flag: 'port',
    placeholder: 'number',
    kind: 'integer',
    min: 0,
    max: 65_535,
    initial: '7379',
    changes: 'start',
    summary: 'TCP port for clients; 0 picks a free port, or turns it off if `--tls-port` is set',
  },
  {
    name: 'tls-port',
    flag: 'tls-port',
    placeholder: 'number',
    kind: 'integer',
    min: 0,
    max: 65_535,
    initial: '0',
    changes: 'start',
    summary: 'Port for clients that use TLS; 0: none',
  },
  {
    name: 'tls-cert-file',
    flag: 'tls-cert-file',
    placeholder: 'file',
    kind: 'text',
    initial: '',
    changes: 'start',
    summary: "PEM file with the server's certificate; loaded again when it changes",
  },
  {
    name: 'tls-key-file',
    flag: 'tls-key-file',
    placeholder: 'file',
    kind: 'text',
    initial: '',
    changes: 'start',
    summary: 'PEM file with the key of the certificate',
  },
  {
    name: 'tls-ca-cert-file',
    flag: 'tls-ca-cert-file',
    placeholder: 'file',
    kind: 'text',
    initial: '',
    changes: 'start',
    summary: 'PEM file with the certificate authorities of clients and other nodes',
  },
  {
    name: 'tls-auth-clients',
    flag: 'tls-auth-clients',
    placeholder: 'yes|no|optional',
    kind: 'choice',
    choices: ['yes', 'no', 'optional'],
    initial: 'yes',
    changes: 'start',
    summary: 'Whether clients that use TLS need a certificate',
  },
  {
    name: 'tls-auth-clients-user',
    flag: 'tls-auth-clients-user',
    placeholder: 'off|CN',
    kind: 'choice',
    choices: ['off', 'CN'],
    initial: 'off',
    changes: 'live',
    summary: '`CN`: a client certificate logs in the user named by its common name',
  },
  {
    name: 'tls-cluster',
    flag: 'tls-cluster',
    placeholder: 'yes|no|optional',
    kind: 'choice',
    choices: ['yes', 'no', 'optional'],
    initial: 'no',
    changes: 'start',
    summary: 'Whether nodes use TLS between them; `optional` while you change it node by node',
  },
  {
    name: 'http-port',
    flag: 'http-port',
    placeholder: 'number',
    kind: 'integer',
    min: -1,
    max: 65_535,
    initial: '-1',
    changes: 'start',
    summary:
      'TCP port for HTTP on the same addresses; 0 turns it off. -1 means `--port` plus 1000, ' +
      'only for clients on this machine',
  },
  {
    name: 'dir',
    flag: 'data',
    placeholder: 'folder',
    kind: 'text',
    pattern: /./,
    requirement: 'argument must name a folder',
    initial: './data',
    changes: 'start',
    summary: 'Data folder; created if it does not exist',
  },
  {
    name: 'partitions',
    flag: 'partitions',
    placeholder: 'number',
    kind: 'integer',
    min: 0,
    max: 256,
    initial: '0',
    changes: 'start',
    summary: 'Number of partitions, fixed at the first start; 0: the existing number, or 1',
  },
  {
    name: 'node-id',
    flag: 'node-id',
    placeholder: 'number',
    kind: 'integer',
    min: 0,
    max: 1_000_000,
    initial: '0',
    changes: 'start',
    summary: 'ID of this node in its cluster; 0: a single node',
  },
  {
    name: 'peers',
    flag: 'peers',
    placeholder: 'list',
    kind: 'text',
    pattern: /^$|^[1-9][0-9]{0,6}=[^\s,=]+:[0-9]{1,5}(,[1-9][0-9]{0,6}=[^\s,=]+:[0-9]{1,5})*$/,
    requirement: "argument must be a list such as '1=10.0.0.1:17379,2=10.0.0.2:17379'",
    initial: '',
    changes: 'start',
    summary: 'Peer addresses of all nodes, `1=host:17379,2=…`',
  },
  {
    name: 'peer-port',
    flag: 'peer-port',
    placeholder: 'number',
    kind: 'integer',
    min: 0,
    max: 65_535,
    initial: '0',
    changes: 'start',
    summary: 'Port for connections from other nodes; 0: the port listed in `--peers`',
  },
  {
    name: 'peer-bind',
    flag: 'peer-host',
    placeholder: 'address',
    kind: 'text',
    initial: '',
    changes: 'start',
    summary:
      'Address to listen on for other nodes; `::`: all, with IPv4 and IPv6; ' +
      'empty: the host listed in `--peers`',
  },
  {
    name: 'cluster-secret-file',
    flag: 'cluster-secret-file',
    placeholder: 'file',
    kind: 'text',
    initial: '',
    changes: 'start',
    summary: 'File with the secret shared by all nodes; required unless all are on loopback',
  },
  {
    name: 'join',
    flag: 'join',
    placeholder: 'yes|no',
    kind: 'yes-no',
    initial: 'no',
    changes: 'start',
    summary: 'With an empty data folder, only join the cluster of `--peers`; never help create one',
  },
  {
    name: 'moved',
    flag: 'moved',
    placeholder: 'yes|no',
    kind: 'yes-no',
    initial: 'no',
    changes: 'start',
    summary: 'The nodes have moved: `--peers` replaces the addresses that the data folder stores',
  },
  {
    name: 'tokens-above',
    flag: 'tokens-above',
    placeholder: 'token|now',
    kind: 'integer',
    word: 'now',
    min: 0,
    max: 2 ** 52,
    initial: '0',
    changes: 'start',
    summary:
      '`now`: keep tokens above the clock, so that no loss of data repeats one; they then have ' +
      'up to 14 digits. A number: start the tokens of a new single node, or a restore, above it',
  },
  {
    name: 'announce',
    flag: 'announce',
    placeholder: 'host:port',
    kind: 'text',
    pattern: /^$|^\S+:[0-9]{1,5}$/,
    requirement: 'argument must be a host and a port such as 10.0.0.1:7379',
    initial: '',
    changes: 'start',
    summary:
      'Address announced to cluster and Sentinel clients; empty: the address this node listens on',
  },
  {
    name: 'cluster-enabled',
    flag: 'cluster-enabled',
    placeholder: 'auto|yes|no',
    kind: 'choice',
    choices: ['auto', 'yes', 'no'],
    initial: 'auto',
    changes: 'start',
    summary:
      'Whether clients see the nodes as a Redis Cluster. `no`: as a standalone Redis, for use ' +
      'behind a load balancer. `auto`: yes, except for StackExchange.Redis',
  },
  {
    name: 'sentinel-port',
    flag: 'sentinel-port',
    placeholder: 'number',
    kind: 'integer',
    min: 0,
    max: 65_535,
    initial: '0',
    changes: 'start',
    summary: 'Port on which Sentinel clients find the nodes without a password; 0: none',
  },
  {
    name: 'sentinel-masters',
    flag: 'sentinel-masters',
    placeholder: 'names',
    kind: 'text',
    initial: 'mymaster',
    changes: 'live',
    summary:
      'Names that `SENTINEL MASTERS` lists, separated by commas; redis-py needs its name here',
  },
  {
    name: 'requirepass',
    flag: 'requirepass',
    placeholder: 'password',
    kind: 'text',
    initial: '',
    changes: 'live',
    summary: 'Password that clients must send with AUTH or HELLO; empty: no password',
  },
  {
    name: 'requirepass-file',
    flag: 'requirepass-file',
    placeholder: 'file',
    kind: 'text',
    initial: '',
    changes: 'start',
    summary: 'File whose first line is the password; keeps it out of process listings',
  },
  {
    name: 'aclfile',
    flag: 'aclfile',
    placeholder: 'file',
    kind: 'text',
    initial: '',
    changes: 'start',
    summary: 'File with users, read by ACL LOAD and when a new server or cluster has none',
  },
  {
    name: 'aclfile-at-start',
    flag: 'aclfile-at-start',
    placeholder: 'yes|no',
    kind: 'yes-no',
    initial: 'no',
    changes: 'start',
    summary: 'Run ACL LOAD when the node starts, for example after losing a password',
  },
  {
    name: 'protected-mode',
    flag: 'protected-mode',
    placeholder: 'yes|no',
    kind: 'yes-no',
    initial: 'yes',
    changes: 'live',
    summary: 'If no password is set, accept only connections from this machine',
  },
  {
    name: 'maxclients',
    flag: 'maxclients',
    placeholder: 'number',
    kind: 'integer',
    min: 1,
    max: 1_000_000,
    initial: String(limits.sessionCountMax),
    changes: 'live',
    summary: 'Maximum number of client connections; eight more are reserved for local clients',
  },
  {
    name: 'maxmemory',
    flag: 'maxmemory',
    placeholder: 'bytes',
    kind: 'bytes',
    min: 0,
    max: Number.MAX_SAFE_INTEGER,
    initial: '0',
    changes: 'live',
    summary:
      'Memory limit for data, such as `2gb`; above it, only small locks with an expiry are ' +
      "granted. 0 means 40 % of the machine's or container's memory",
  },
  {
    name: 'timeout',
    flag: 'timeout',
    placeholder: 'seconds',
    kind: 'integer',
    min: 0,
    max: int32Max,
    initial: '0',
    changes: 'live',
    summary:
      'Close connections that have been idle for this long, unless they wait, subscribe or hold ' +
      'a lock with SESSION; 0: never',
  },
  {
    name: 'tcp-keepalive',
    flag: 'tcp-keepalive',
    placeholder: 'seconds',
    kind: 'integer',
    min: 0,
    max: int32Max,
    initial: '300',
    changes: 'live',
    summary: 'Send TCP keepalive probes on connections idle for this long; 0: never',
  },
  {
    name: 'command-time-limit',
    flag: 'command-time-limit',
    placeholder: 'milliseconds',
    kind: 'integer',
    min: 10,
    max: 1_000,
    initial: '100',
    changes: 'live',
    summary:
      'CPU time after which a command, script or transaction is rolled back. ' +
      'Values above the default can cause elections',
  },
  {
    name: 'lease-guard',
    flag: 'lease-guard',
    placeholder: 'percent',
    kind: 'text',
    pattern: /^(?:auto|100(?:\.0+)?|\d{1,2}(?:\.\d+)?|\.\d+)$/,
    requirement: 'argument must be between 0 and 100 inclusive, or auto',
    initial: 'auto',
    changes: 'start',
    summary:
      'Margin for clock drift that the server adds to every lease, such as 0.5. `auto`: 1 % up ' +
      'to 100 ms, or 0.1 % if that is more',
  },
  {
    name: 'max-ttl',
    flag: 'max-ttl',
    placeholder: 'seconds',
    kind: 'integer',
    min: 0,
    max: int32Max,
    initial: '0',
    changes: 'live',
    summary:
      'Maximum time to live of a key. Keys without an expiry get this one. Longer times are ' +
      'refused, which a library may take for a held lock. 0: no limit',
  },
  {
    name: 'unique-owners',
    flag: 'unique-owners',
    placeholder: 'pattern',
    kind: 'patterns',
    initial: '',
    changes: 'live',
    summary:
      'Keys, such as `lock:*`, for which every acquisition has a new random value, so that a ' +
      'Redlock library can use several nodes. Repeat it for each pattern',
  },
  {
    name: 'guard-locks',
    flag: 'guard-locks',
    placeholder: 'pattern',
    kind: 'patterns',
    initial: '',
    changes: 'live',
    summary:
      "Keys, such as `lock:*`, that only their holders release. A late holder then can't delete " +
      'the next lease, and no SET can overwrite it. Repeat it for each pattern',
  },
  {
    name: 'fsync',
    flag: 'fsync',
    placeholder: 'mode',
    kind: 'choice',
    choices: ['auto', 'on-loop', 'asynchronous'],
    initial: 'auto',
    changes: 'start',
    summary: 'How to sync the log before replying: `asynchronous`, `on-loop` or `auto`',
  },
  {
    name: 'durability',
    flag: 'durability',
    placeholder: 'mode',
    kind: 'choice',
    choices: ['durable', 'ephemeral'],
    initial: 'durable',
    changes: 'live',
    summary:
      'When to reply to changes of keys: `durable` waits for the disks; `ephemeral` does not, ' +
      'so a power failure can undo them',
  },
  {
    name: 'redis-version',
    flag: 'redis-version',
    placeholder: 'version',
    kind: 'text',
    pattern: /^[0-9]{1,3}\.[0-9]{1,3}\.[0-9]{1,3}$/,
    requirement: 'argument must be a version such as 8.4.0',
    initial: '8.4.0',
    changes: 'start',
    summary: 'Redis version reported by HELLO and INFO; some clients choose commands based on it',
  },
  {
    name: 'loglevel',
    flag: 'log-level',
    placeholder: 'level',
    kind: 'choice',
    choices: ['debug', 'info', 'warn', 'error', 'silent'],
    synonyms: { verbose: 'info', notice: 'info', warning: 'warn', nothing: 'silent' },
    initial: 'info',
    changes: 'live',
    summary: 'Log level: `debug`, `info`, `warn`, `error` or `silent`',
  },
  {
    name: 'log-format',
    flag: 'log-format',
    placeholder: 'text|json',
    kind: 'choice',
    choices: ['text', 'json'],
    synonyms: { legacy: 'text', logfmt: 'text' },
    initial: 'text',
    changes: 'start',
    summary: 'Log format: readable text, or one JSON object per line',
  },
  {
    name: 'audit-file',
    flag: 'audit-file',
    placeholder: 'file',
    kind: 'text',
    initial: '',
    changes: 'start',
    summary: 'File for the audit log, which contains the events of all locks; empty: none',
  },
  {
    name: 'slowlog-log-slower-than',
    flag: 'slowlog-log-slower-than',
    placeholder: 'microseconds',
    kind: 'integer',
    min: -1,
    max: Number.MAX_SAFE_INTEGER,
    initial: '10000',
    changes: 'live',
    summary: 'Add commands that take longer than this to the slow log; -1 disables it',
  },
  {
    name: 'slowlog-max-len',
    flag: 'slowlog-max-len',
    placeholder: 'number',
    kind: 'integer',
    min: 0,
    max: limits.slowlogLengthMax,
    initial: '128',
    changes: 'live',
    summary: 'Maximum number of entries in the slow log',
  },
  {
    name: 'notify-keyspace-events',
    flag: 'notify-keyspace-events',
    placeholder: 'flags',
    kind: 'event-flags',
    initial: '',
    changes: 'live',
    summary:
      'Publish events about changed keys, with the flags of Redis, such as `KEA`; empty: none',
  },
  {
    name: 'client-query-buffer-limit',
    flag: 'client-query-buffer-limit',
    placeholder: 'bytes',
    kind: 'bytes',
    min: limits.argumentBytesMax,
    max: gigabyte,
    initial: String(limits.queryBytesMax),
    changes: 'start',
    summary: 'Maximum total size of unprocessed requests per connection',
  },
  {
    name: 'output-buffer-limit',
    flag: 'output-buffer-limit',
    placeholder: 'bytes',
    kind: 'bytes',
    min: limits.argumentBytesMax,
    max: gigabyte,
    initial: String(limits.outputBytesMax),
    changes: 'start',
    summary: 'Close a connection when its unread replies exceed this size',
  },
] as const satisfies readonly Setting[];

/** Fixed values that Redis clients read with CONFIG GET. */
const fixedSettings = [
  fixed('appendfsync', 'always', 'Every change is synced before the reply'),
  fixed('appendonly', 'yes', 'Every change is written to a log'),
  fixed('databases', String(limits.databaseCount), 'Databases for SELECT'),
  fixed('latency-monitor-threshold', '0', 'Latency monitoring is not supported'),
  fixed(
    'maxmemory-clients',
    '10%',
    'If connections use more of maxmemory than this, the largest are closed',
  ),
  fixed('maxmemory-policy', 'noeviction', 'Locks are never evicted'),
  fixed('proto-max-bulk-len', String(limits.argumentBytesMax), 'Maximum size of an argument'),
  fixed('replica-read-only', 'yes', 'Same value as on a Redis master'),
  fixed('save', '', 'RDB snapshots are not supported'),
  fixed('slave-read-only', 'yes', 'Same value as on a Redis master'),
] as const;

export const settings = [...configurable, ...fixedSettings] as const;

export function findSetting(name: string): Setting | undefined {
  return settings.find((setting) => setting.name === name);
}

export type ChosenSetting = (typeof configurable)[number];

export const chosenSettings: readonly ChosenSetting[] = configurable;

type NameOfKind<Kind> = Extract<(typeof configurable)[number], { readonly kind: Kind }>['name'];

export type NumberName = NameOfKind<'integer'> | NameOfKind<'bytes'>;

export type YesNoName = NameOfKind<'yes-no'>;

export type TextName = NameOfKind<'text' | 'choice' | 'event-flags' | 'patterns'>;

/** Returns the name of the environment variable that corresponds to the flag. */
export function variableOf({ flag }: Pick<ChosenSetting, 'flag'>): string {
  return `FENCEPOST_${flag.toUpperCase().replaceAll('-', '_')}`;
}

function fixed(name: string, initial: string, summary: string) {
  return { name, kind: 'text', initial, changes: 'never', summary } as const;
}

/**
 * A server setting. The flags of `fencepost serve`, the `FENCEPOST_…` variables, CONFIG GET and
 * SET, and the table in the documentation are generated from the settings.
 */
interface SettingInfo {
  /** The name in CONFIG GET and SET. If Redis has the same setting, this is Redis' name for it. */
  readonly name: string;
  /** The flag of `serve`, without dashes. A setting without a flag has a fixed value. */
  readonly flag?: string;
  /** The placeholder for the flag's value in the help text. */
  readonly placeholder?: string;
  /** The default, in canonical form. */
  readonly initial: string;
  /**
   * `live`: CONFIG SET can change it; `start`: only a flag, an environment variable or the
   * configuration file can set it; `never`: fixed.
   */
  readonly changes: 'live' | 'start' | 'never';
  readonly summary: string;
}

export type Setting = SettingInfo &
  (
    | { readonly kind: 'text'; readonly pattern?: RegExp; readonly requirement?: string }
    /** Accepts `word` too, for which `Config.number` returns 0. */
    | {
        readonly kind: 'integer';
        readonly min: number;
        readonly max: number;
        readonly word?: string;
      }
    /** A size in bytes. Accepts units such as `64kb`, as Redis does. */
    | { readonly kind: 'bytes'; readonly min: number; readonly max: number }
    | { readonly kind: 'yes-no' }
    | {
        readonly kind: 'choice';
        readonly choices: readonly string[];
        /** Redis' names for some of the choices. */
        readonly synonyms?: Readonly<Record<string, string>>;
      }
    | { readonly kind: 'event-flags' }
    /** See `key-patterns.ts`. Its flag and its line in a file can be repeated. */
    | { readonly kind: 'patterns' }
  );

/** The value in canonical form, or the reason why it is invalid, in Redis' wording. */
type Checked =
  | { readonly ok: true; readonly text: string }
  | { readonly ok: false; readonly problem: string };

/** Validates a value from a flag, an environment variable or CONFIG SET. */
export function checkSetting(setting: Setting, given: string): Checked {
  switch (setting.kind) {
    case 'text': {
      const isValid = setting.pattern?.test(given) ?? true;
      return isValid ? valid(given) : invalid(setting.requirement ?? 'argument is not valid');
    }
    case 'integer': {
      const { word } = setting;
      if (word !== undefined && given.toLowerCase() === word) return valid(word);
      if (!/^-?[0-9]{1,15}$/.test(given)) {
        const other = word === undefined ? '' : `, and isn't '${word}'`;
        return invalid(`argument couldn't be parsed into an integer${other}`);
      }
      return checkRange(setting, Number(given));
    }
    case 'bytes': {
      const bytes = parseBytes(given);
      if (bytes === undefined) return invalid('argument must be a memory value');
      return checkRange(setting, bytes);
    }
    case 'yes-no': {
      const lower = given.toLowerCase();
      const isValid = lower === 'yes' || lower === 'no';
      return isValid ? valid(lower) : invalid("argument must be 'yes' or 'no'");
    }
    case 'choice': {
      const lower = given.toLowerCase();
      const wanted = setting.synonyms?.[lower] ?? lower;
      const choice = setting.choices.find((each) => each.toLowerCase() === wanted);
      if (choice !== undefined) return valid(choice);
      const choices = setting.choices.join(', ');
      return invalid(`argument(s) must be one of the following: ${choices}`);
    }
    case 'event-flags': {
      const flags = findCanonicalFlags(given);
      if (flags !== undefined) return valid(flags);
      return invalid("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.");
    }
    case 'patterns':
      return valid(addPatterns('', splitPatterns(given)));
  }
}

function checkRange({ min, max }: { readonly min: number; readonly max: number }, value: number) {
  if (value >= min && value <= max) return valid(String(value));
  return invalid(`argument must be between ${min} and ${max} inclusive`);
}

/** Redis' units: `kb`, `mb`, `gb` are powers of 1024, `k`, `m`, `g` of 1000. */
const unitBytes: Readonly<Record<string, number>> = {
  '': 1,
  b: 1,
  k: 1000,
  kb: 1024,
  m: 1000 ** 2,
  mb: 1024 ** 2,
  g: 1000 ** 3,
  gb: 1024 ** 3,
};

function parseBytes(given: string): number | undefined {
  const parts = /^([0-9]{1,16})([a-z]*)$/i.exec(given);
  const unit = unitBytes[parts?.[2]?.toLowerCase() ?? 'none'];
  return unit === undefined ? undefined : Number(parts?.[1]) * unit;
}

function valid(text: string): Checked {
  return { ok: true, text };
}

function invalid(problem: string): Checked {
  return { ok: false, problem };
}
