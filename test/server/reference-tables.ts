import { type ErrorInfo, errorCodes } from '../../src/base/errors.ts';
import { limits } from '../../src/base/limits.ts';
import type { ArgumentDoc, Command, CommandGroup } from '../../src/commands/command.ts';
import type { ChosenSetting } from '../../src/config/config-table.ts';
import type { MetricInfo } from '../../src/telemetry/metrics.ts';

/** Returns the table for `docs/reference/settings.md`. */
export function settingsTable(settings: readonly ChosenSetting[]): string {
  const rows = settings.map((setting) => [
    `\`--${setting.flag} <${setting.placeholder}>\``,
    setting.initial === '' ? '' : `\`${setting.initial}\``,
    setting.changes === 'live' ? 'yes' : '',
    setting.name === setting.flag
      ? setting.summary
      : `${setting.summary}. In CONFIG: \`${setting.name}\``,
  ]);
  return table(['flag', 'default', 'CONFIG SET', 'meaning'], rows);
}

/** Returns the table for `docs/reference/metrics.md`. */
export function metricsTable(metrics: Readonly<Record<string, MetricInfo>>): string {
  const rows = Object.entries(metrics).map(([name, { type, help, label }]) => [
    label === undefined ? `\`${name}\`` : `\`${name}{${label}}\``,
    type,
    help,
  ]);
  return table(['metric', 'type', 'meaning'], rows);
}

/** Returns the table of operating errors for `docs/reference/errors.md`. */
export function errorTable(): string {
  const infos: readonly (readonly [string, ErrorInfo])[] = Object.entries(errorCodes);
  const rows = infos.map(([code, { cause, remedy }]) => [`\`${code}\``, cause, remedy]);
  return table(['code', 'cause', 'remedy'], rows);
}

const titles: Readonly<Record<CommandGroup, string>> = {
  lease: 'Locks',
  string: 'Strings',
  hash: 'Hashes',
  list: 'Lists',
  set: 'Sets',
  'sorted-set': 'Sorted sets',
  generic: 'Keys',
  scripting: 'Scripts',
  transactions: 'Transactions',
  pubsub: 'Publish and subscribe',
  connection: 'Connections',
  server: 'Server and cluster',
  cluster: 'Redis Cluster',
};

/** These differ from Redis 7.0 in their options or effect. */
const differing = new Set(['publish', 'set', 'spublish', 'type', 'wait']);

/** Returns the sections for `docs/reference/commands.md`, one per command group. */
export function commandTables(commands: readonly Command[]): string {
  return Object.entries(titles)
    .flatMap(([group, title]) => {
      const members = commands.filter((command) => command.group === group);
      if (members.length === 0) return [];
      const names = members.filter(isAsInRedis).map(({ name }) => `\`${name.toUpperCase()}\``);
      const rows = members.filter((command) => !isAsInRedis(command)).map(commandRow);
      return [
        `## ${title}\n`,
        ...(names.length === 0 ? [] : [`As in Redis 7.0: ${names.join(', ')}.\n`]),
        ...(rows.length === 0 ? [] : [table(['command', 'effect'], rows)]),
      ];
    })
    .join('\n');
}

/** Returns whether the documentation of Redis 7.0 describes the command well enough. */
function isAsInRedis({ name, group, since, subcommands = [] }: Command): boolean {
  if (group === 'server' || group === 'cluster' || subcommands.length > 0) return false;
  return /^([1-6]\.|7\.0\.)/.test(since) && !differing.has(name);
}

function commandRow(command: Command): readonly string[] {
  const { name, summary, group, subcommands = [] } = command;
  const syntax = [name.toUpperCase(), ...command.arguments.map(syntaxOf)].join(' ');
  const names = subcommands.map((each) => each.name.slice(name.length + 1).toUpperCase());
  const listed = group === 'cluster' ? [] : names.filter((each) => each !== 'HELP');
  const more = listed.length === 0 ? '' : ` ${listed.map((each) => `\`${each}\``).join(', ')}`;
  return [`\`${syntax}\``, `${summary}${more}`];
}

function syntaxOf(argument: ArgumentDoc): string {
  const once = bareSyntaxOf(argument);
  const text = argument.multiple === true ? `${once} …` : once;
  return argument.optional === true ? `[${text}]` : text;
}

function bareSyntaxOf({ type, name, token, arguments: inner = [] }: ArgumentDoc): string {
  const lead = token === undefined ? '' : `${token} `;
  if (type === 'pure-token') return token ?? name.toUpperCase();
  if (type === 'oneof') return `${lead}${inner.map(syntaxOf).join(' | ')}`;
  if (type === 'block') return `${lead}${inner.map(syntaxOf).join(' ')}`;
  return `${lead}${name}`;
}

/** Returns the tables for `docs/reference/limits.md`: limits that users and operators can reach. */
export function limitTables(): string {
  return Object.entries(limitRows)
    .map(([title, rows]) => `## ${title}\n\n${table(['what', 'limit', 'if exceeded'], rows)}`)
    .join('\n');
}

const refused = 'an error reply';
const undone = 'an error reply, and the command is rolled back';
const closed = 'the connection is closed';

const limitRows: Readonly<Record<string, readonly (readonly string[])[]>> = {
  'Keys and requests': [
    ['key, channel, pattern, or element of a hash or set', bytes(limits.keyBytesMax), refused],
    [
      'key in a command that only reads, extends or deletes it, ' +
        '[for data of an earlier release](old-upgrades.md#long-keys)',
      `${bytes(limits.storedKeyBytesMax)}; ` +
        `a connection can watch ${count(limits.watchedLongKeyCountMax)} such keys`,
      refused,
    ],
    ['value (the owner of a lock)', bytes(limits.valueBytesMax), refused],
    [
      'hash, list, set or sorted set',
      `${count(limits.elementCountMax)} elements, ${bytes(limits.collectionBytesMax)} together`,
      refused,
    ],
    [
      'request',
      `${count(limits.argumentCountMax)} arguments of ${bytes(limits.argumentBytesMax)} each, ` +
        `${bytes(limits.queryBytesMax)} together (\`--client-query-buffer-limit\`)`,
      refused,
    ],
    [
      'request before login',
      `${limits.unauthenticatedArgumentCountMax} arguments of ` +
        `${bytes(limits.unauthenticatedArgumentBytesMax)} each`,
      closed,
    ],
    [
      'request that another node has to run',
      bytes(limits.forwardedBytesMax),
      `${refused}; send it to the leader`,
    ],
    ['databases for `SELECT`', count(limits.databaseCount), refused],
  ],
  'Commands, transactions and scripts': [
    [
      'CPU time of a command, script or transaction',
      `100 ms (\`--command-time-limit\`), plus ${limits.callMicros} µs for each of the first ` +
        `${count(limits.creditedCallCountMax)} commands that it calls`,
      undone,
    ],
    ['reply', bytes(limits.replyBytesMax), undone],
    [
      'transaction',
      `${count(limits.transactionCommandCountMax)} commands of ` +
        `${bytes(limits.transactionBytesMax)} together, ` +
        `${bytes(limits.transactionEffectBytesMax)} of changes`,
      undone,
    ],
    ['source of a script', `${count(limits.scriptTokenCountMax)} lexical tokens`, refused],
    [
      'script',
      `${bytes(limits.scriptBytesMax)} of memory, ` +
        `${bytes(limits.scriptEffectBytesMax)} of changes`,
      undone,
    ],
    ['nested calls in a script', count(limits.scriptDepthMax), 'a stack overflow in the script'],
    ['string as a table key in a script', bytes(limits.keyBytesMax), undone],
    [
      'scripts cached for `EVALSHA`',
      `${bytes(limits.scriptCacheBytesMax)} together, including 1 KiB of overhead each`,
      'all others are forgotten, as by `SCRIPT FLUSH`',
    ],
    [
      'keys that one `SCAN` call examines',
      count(limits.scanCountMax),
      'the reply has fewer keys than `COUNT`; continue with its cursor',
    ],
    [
      'matching a pattern with a name',
      `${limits.globBacktrackBytesMax} failed comparisons per byte of the name, which no name ` +
        `up to ${4 * limits.globBacktrackBytesMax} bytes reaches`,
      'the name counts as not matching',
    ],
  ],
  Connections: [
    [
      'connections',
      `${count(limits.sessionCountMax)} (\`--maxclients\`), and ` +
        `${limits.operatorSessionCountMax} more from the same machine; fewer if the ` +
        '[limit of open files](../operate/sizing.md#open-files) is too low',
      'new connections are refused',
    ],
    [
      'unread replies of a connection',
      `${bytes(limits.outputBytesMax)} (\`--output-buffer-limit\`)`,
      closed,
    ],
    [
      'requests and unread replies of all connections',
      'a tenth of `--maxmemory`',
      'the connections that hold the most are closed',
    ],
    ['name of a connection', bytes(limits.clientNameBytesMax), refused],
    ['watched keys of a connection', count(limits.watchedKeyCountMax), refused],
    [
      'subscriptions of a connection',
      `${count(limits.subscriptionCountMax)}, with names of ` +
        `${bytes(limits.subscriptionBytesMax)} together`,
      refused,
    ],
    [
      'published messages that a node still has to deliver',
      bytes(limits.deliveryBytesMax),
      'further messages are dropped, and their subscribers are disconnected',
    ],
    [
      'clients that wait for a lock or a list',
      `${count(limits.waitingPerKeyMax)} per key, ${count(limits.waitingCountMax)} per ` +
        `partition; ${count(limits.waitingCountMax)} per node, with commands of ` +
        `${bytes(limits.waitingBytesMax)} together`,
      refused,
    ],
    ['random elements for a negative count (`HRANDFIELD`)', count(limits.elementCountMax), refused],
    ['keys that one client waits for (`BLPOP`)', count(limits.waitedKeyCountMax), refused],
    [
      'locks with `KLOCK … SESSION`',
      `${count(limits.sessionLocksPerConnectionMax)} per connection; ` +
        `${count(limits.sessionLockCountMax)} per node, with commands of ` +
        `${bytes(limits.sessionLockBytesMax)} together`,
      refused,
    ],
    [
      'extensions of these locks, three per time to live',
      `${count(limits.sessionExtensionsPerConnectionMax)} per second and connection; ` +
        `${count(limits.sessionExtensionsMax)} per second and node`,
      refused,
    ],
    [
      'clients that hold a lock together',
      count(limits.holderCountMax),
      'nil, as for any lock that is taken',
    ],
    [
      'holders of one lock that `KLOCKS` and `KLOCK … GET` list',
      count(limits.listedHolderCountMax),
      'the field `holder-count` has their number; `KGET` lists all',
    ],
    ['locks that `KMLOCK` acquires at once', count(limits.lockGroupCountMax), refused],
    [
      'owner that counts as [unique](../use/redlock.md)',
      `${count(limits.uniqueOwnerBytesMin)} to ${count(limits.uniqueOwnerBytesMax)} bytes and no ` +
        `number, among the last ${count(limits.ownerArgumentCountMax)} arguments, for a key ` +
        `of up to ${count(limits.uniqueKeyBytesMax)} bytes`,
      'a second node refuses it, as any owner',
    ],
    [
      'events in `KHISTORY`',
      `${count(limits.lockEventCountMax)} per lock, ` +
        `${bytes(limits.lockHistoryBytesMax)} for all locks of a node`,
      'the oldest are forgotten',
    ],
    [
      'groups of findings in `KDOCTOR`',
      count(limits.findingGroupCountMax),
      'the oldest of the least serious are forgotten',
    ],
    [
      'expired leases that the doctor and the guard remember',
      `${count(limits.lapsesPerKeyMax)} per lock, ${bytes(limits.lapseBytesMax)} per node; ` +
        `for similar unguarded keys, ${count(limits.lapsesPerSecondMax)} per second ` +
        'after the first ' +
        count(limits.lapseBurstCount),
      'some leases of the most frequent keys are forgotten',
    ],
    [
      'stuck locks that the doctor follows',
      `${count(limits.stuckLockCountMax)} per node, and half of that for one key pattern`,
      'further ones are found once there is room',
    ],
    ['clients that use `MONITOR`', count(limits.monitorCountMax), refused],
    ['command in a line of `MONITOR`', bytes(limits.monitorLineBytesMax), 'it is shortened'],
  ],
  HTTP: [
    [
      'connections',
      count(limits.httpConnectionCountMax),
      'the oldest one that is idle or has not logged in is closed',
    ],
    [
      'requests that wait for a lock',
      count(limits.httpWaiterCountMax),
      'the status 503 if the lock is taken',
    ],
    ['other requests in progress', count(limits.httpRequestCountMax), 'the status 503'],
    ['clients that receive events', count(limits.httpEventStreamCountMax), 'the status 503'],
    [
      'time in which the connection of such a client accepts no data',
      `${limits.httpEventTimeoutMs / 1000} s`,
      'the connection is closed',
    ],
    ['URL and headers of a request', bytes(limits.httpHeaderBytesMax), 'the status 431'],
    ['body of a request', bytes(limits.httpBodyBytesMax), 'the status 413'],
  ],
  'Memory and cluster': [
    [
      'data',
      "`--maxmemory`, by default 40 % of the machine's or container's memory",
      `\`OOM\`, except for new locks of up to ${limits.lockBytesMax} bytes and ` +
        `${limits.lockMsMax / 3_600_000} hour`,
    ],
    ['resource of `KFENCE`', 'about 300 bytes, until the next `FLUSHALL` or `FLUSHDB`', '`OOM`'],
    ['nodes', count(limits.peerCountMax), refused],
    ['partitions', '256 (`--partitions`)', 'the server does not start'],
    [
      'wait for a leader',
      `${limits.leaderWaitMs / 1000} s`,
      '`CLUSTERDOWN`, or `UNCERTAIN` if the command may have run',
    ],
    [
      'commands in flight on a connection',
      `${count(limits.shareCountMax)}, with ${bytes(limits.shareBytesMax)} of arguments and as ` +
        `much of replies; the connections of a node that pipeline divide ` +
        `${count(limits.sharedRequestCount)} and ${bytes(limits.sharedBytes)}`,
      'the connection is not read until earlier commands are answered',
    ],
    [
      'slow commands that wait for their turn on a leader',
      count(limits.slowRequestCountMax),
      refused,
    ],
  ],
};

/** `16,000 bytes`, `64 KiB` or `1 MiB`: whatever is exact. */
function bytes(value: number): string {
  for (const [unit, size] of [
    ['MiB', 1024 ** 2],
    ['KiB', 1024],
  ] as const) {
    if (value % size === 0) return `${count(value / size)} ${unit}`;
  }
  return `${count(value)} bytes`;
}

function count(value: number): string {
  return value.toLocaleString('en-US');
}

function table(heads: readonly string[], rows: readonly (readonly string[])[]): string {
  const lines = [heads, heads.map(() => '---'), ...rows];
  return lines
    .map((cells) => `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |\n`)
    .join('');
}
